"""The pages on which officers prepare votes and run them.

Start with `context`, which all routes share, and `home`, the list of votes. A vote is prepared on
`draft_page`, `list_page` and `seal_page`. It is then run from `vote_page`, which combines
`buttons`, `waiting_requests`, `vote_problems` and `vote_results`. `archive_page` replaces it once
the names are deleted. The logic behind the pages is in `ballot.office`.
"""

from ballot.report.html import Templates
from ballot.web import voting

TEMPLATES = Templates(
    __name__,
    voting.TEMPLATES,
    office_style=["office.css", "desk.css"],
    office_script=["office.js"],
    count_script=["count.js"],
)
