"""Loads what jobs need. The node of a site imports this module once, and then forks each job.

Compiling the templates of a result costs more than a small count. So it shows a sample result.
"""

from __future__ import annotations

from ballot.election.counting.tally import count
from ballot.election.messages import Candidate, Contest, Definition, Rules
from ballot.i18n.language import languages
from ballot.web.base.api_types import Count
from ballot.web.office import chosen_file
from ballot.web.results import count_job, export_job
from ballot.web.secret import open_job

JOBS = chosen_file, count_job, export_job, open_job

_contest = Contest("q", "plurality", (Candidate("a", "A"), Candidate("b", "B")), Rules())
_sample = Definition("Sample", _contest, "named", "codes")
count_job.counted("a/b", "closed", Count("A", "A", 1, "", "", 0), _sample, count(_sample, {}))
languages()
