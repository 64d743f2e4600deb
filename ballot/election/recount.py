"""Says without which candidates officers can count a closed question again.

A recount is no event of the log, and changes no result. It counts the export as if these candidates
had withdrawn.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from ballot.election import messages as m
from ballot.election.candidates import withdrawal_problem
from ballot.election.paper_totals import is_exact_without
from ballot.election.phrases import later

NOBODY_LEFT = later("At least one candidate must remain.")
NOT_EXACT = later(
    "A recount would not be exact: the paper ballots were entered as totals, which do not show how "
    "many of them would become blank. Every other candidate keeps the same number of votes."
)


def offered(
    definition: m.Definition, changes: m.CandidateChanges, totals: m.Totals | None
) -> Iterator[str]:
    """Yields the id of each candidate whom a recount can leave out."""
    for each in definition.contest.candidates:
        if recount_problem(definition, changes, totals, [each.id]) is None:
            yield each.id


def recount_problem(
    definition: m.Definition,
    changes: m.CandidateChanges,
    totals: m.Totals | None,
    gone: Sequence[str],
) -> str | None:
    """Returns why there is no recount without these candidates, as a sentence for `say`.

    The sentence assumes that each of them alone could withdraw.
    """
    for id in gone:
        if withdrawal_problem(definition, changes, id):
            return NOBODY_LEFT
        changes = replace(changes, withdrawn=(*changes.withdrawn, id))
    if totals and not is_exact_without(totals, definition.contest.choices_limit, changes.withdrawn):
        return NOT_EXACT
    return None
