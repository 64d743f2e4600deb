"""A result as `--json` prints it."""

from __future__ import annotations

from typing import Any

import msgspec

from ballot.election.counting.motion import corrected
from ballot.election.counting.result import Result
from ballot.election.messages import Definition


def result_fields(definition: Definition, result: Result) -> dict[str, Any]:
    """Returns the result for `--json`, with the names of candidates beside their ids."""
    names = {candidate.id: candidate.name for candidate in definition.contest.candidates}
    fields = {**msgspec.to_builtins(result), "names": names}
    if right := corrected(definition, result):
        fields["corrected_result"] = msgspec.to_builtins(right)
    return fields
