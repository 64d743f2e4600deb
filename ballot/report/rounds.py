"""The rounds of a count: who was still in it, and in which order candidates finished."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from ballot.election.counting.result import Result, Votes
from ballot.i18n.language import say


def round_name(n: int) -> str:
    """Returns the heading of a round."""
    return say("Round {round}", round=n)


def continuing(result: Result) -> Result:
    """Returns the result without the zero votes of candidates who were already out.

    Some methods list them in each round.
    """
    out: set[str] = set()
    rounds = []
    for round_ in result.rounds:
        tally = {id: votes for id, votes in round_.tally.items() if id not in out}
        rounds.append(msgspec.structs.replace(round_, tally=tally))
        out.update(round_.eliminated)
    return msgspec.structs.replace(result, rounds=tuple(rounds))


def last_tally(result: Result) -> Mapping[str, Votes]:
    """Returns the votes that decided: those of the last round."""
    return result.rounds[-1].tally if result.rounds else result.tally or {}


def standing(result: Result) -> list[str]:
    """Returns all candidates in the order of their success: winners, then the last one out."""
    last: dict[str, tuple[int, Votes]] = {}
    for round_ in result.rounds:
        for id, votes in round_.tally.items():
            last[id] = round_.round, votes
    for id, votes in (result.tally or {}).items():
        last[id] = 1, votes
    rest = sorted((id for id in last if id not in result.winners), key=lambda id: last[id])
    return [*result.winners, *reversed(rest)]


def percent_base(result: Result, tally: Mapping[str, Votes]) -> Votes:
    """Returns what counts as 100% of a tally. A ballot with several votes counts once."""
    if result.method == "approval":
        return result.ballots
    if result.method == "plurality":
        return result.votes
    return sum(tally.values())
