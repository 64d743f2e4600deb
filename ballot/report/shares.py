"""Converts results weighted by share into votes, and hides totals that are not public.

Neighbours know the shares. In a small house, the exact votes for "yes" can reveal what each of them
has chosen. So only officers get totals. `has_public_totals` decides this, and `public_result`
makes the only kind of result that public pages and the API get.
"""

from __future__ import annotations

from decimal import Decimal
from typing import Any, Final

from msgspec import UNSET
from msgspec.structs import asdict, replace

from ballot.election.counting.result import Result, Round, Transfer, Votes
from ballot.election.messages import VOTE, Definition
from ballot.i18n.language import later, say_count
from ballot.i18n.numbers import percent
from ballot.i18n.rounding import Share

ONLY_OFFICERS: Final = later(
    "Members have different numbers of votes here. A neighbour who knows those numbers could use "
    "the exact figures to work out who chose what, so only the officers of this vote can see the "
    "figures."
)


def votes(parts: Votes) -> Votes:
    """Returns a number of votes: 85.25 for 85,250 parts."""
    return int(parts) // VOTE if parts % VOTE == 0 else Share(Decimal(parts) / VOTE)


def in_votes(definition: Definition, result: Result) -> Result:
    """Returns a result by share with votes in place of their parts, and others as they are."""
    if not definition.by_share or result.members is UNSET:
        return result

    def each(tally: Any) -> Any:
        return None if tally is None else {id: votes(parts) for id, parts in tally.items()}

    def moved(transfer: Transfer) -> Transfer:
        return replace(transfer, votes=votes(transfer.votes))

    def round_of(round_: Round) -> Round:
        return replace(
            round_,
            tally=each(round_.tally),
            exhausted=votes(round_.exhausted),
            transfers=tuple(map(moved, round_.transfers)),
        )

    numbers = ("ballots", "votes", "blank", "overvoted", "informal")
    changed: dict[str, Any] = {name: votes(getattr(result, name)) for name in numbers}
    pairs = result.pairwise and {id: each(others) for id, others in result.pairwise.items()}
    return replace(
        result,
        **changed,
        tally=each(result.tally),
        rounds=tuple(map(round_of, result.rounds)),
        pairwise=pairs,
    )


class PublicResult(Result, frozen=True):
    """The part of a result that everybody may see. `public_result` makes it."""


def has_public_totals(definition: Definition) -> bool:
    """Returns whether everybody may see the exact totals and the ballots of an election."""
    return not definition.by_share


def public_result(definition: Definition, result: Result) -> PublicResult:
    """Returns what everybody may see of a result.

    Without public totals, `ballots` and `votes` are the members who have voted. Winners are in the
    order of the ballot paper: that of their votes is a figure, too.
    """
    if has_public_totals(definition):
        return PublicResult(**asdict(result))
    members = result.members.ballots if result.members else 0
    order = [each.id for each in definition.contest.candidates]
    return PublicResult(
        definition=result.definition,
        method=result.method,
        rules=result.rules,
        winners=tuple(sorted(result.winners, key=order.index)),
        ballots=members,
        votes=members,
        blank=0,
        overvoted=0,
        informal=0,
        changes=result.changes,
        quorum_check=result.quorum_check,
        vacant=result.vacant,
    )


def hides_totals(definition: Definition, result: Result) -> bool:
    """Returns whether this is a public result whose totals were left out."""
    return not has_public_totals(definition) and result.members is UNSET


def members_sentence(voted: int, eligible: int | None) -> str:
    """Returns how many members have voted."""
    if eligible is None:
        return say_count(voted, "{n} member has voted.", "{n} members have voted.")
    return say_count(
        eligible,
        "{voted} of {n} member has voted ({percent}).",
        "{voted} of {n} members have voted ({percent}).",
        voted=voted,
        percent=percent(voted, eligible),
    )
