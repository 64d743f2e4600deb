"""A result as `--json` prints it."""

from __future__ import annotations

from typing import Any

import msgspec

from ballot.election.counting.motion import corrected
from ballot.election.counting.result import Result
from ballot.election.counting.vacancies import with_copies
from ballot.election.messages import Definition


def result_fields(definition: Definition, result: Result) -> dict[str, Any]:
    """Returns the result for `--json`, with the names of candidates beside their ids."""
    names = {each.id: each.name for each in with_copies(definition.contest, result)}
    fields = {**msgspec.to_builtins(result), "names": names}
    if right := corrected(definition, result):
        fields["corrected_result"] = msgspec.to_builtins(right)
    return fields
