"""The rounds of a count: who was still in it, and in which order candidates finished."""

from __future__ import annotations

from collections.abc import Mapping
from decimal import ROUND_HALF_UP, Decimal

import msgspec

from ballot.election.counting.result import Result, Votes
from ballot.i18n.language import later, say
from ballot.i18n.rounding import Share

ROUNDED = later("Votes are shown rounded to two decimal places. The count itself uses nine.")


def round_name(n: int) -> str:
    """Returns the heading of a round."""
    return say("Round {round}", round=n)


def continuing(result: Result) -> Result:
    """Returns the result without the zero votes of candidates who were already out.

    Some methods list them in each round.
    """
    if result.method == "star":  # whoever misses one runoff stands again for the next seat
        return result
    out: set[str] = set()
    rounds = []
    for round_ in result.rounds:
        tally = {id: votes for id, votes in round_.tally.items() if id not in out}
        rounds.append(msgspec.structs.replace(round_, tally=tally))
        out.update(round_.eliminated)
    return msgspec.structs.replace(result, rounds=tuple(rounds))


def lacks_quorum(result: Result) -> bool:
    """Returns whether nobody is elected because of `min_turnout`."""
    return result.quorum_check in ("missed", "unknown")


def seats_won(result: Result) -> tuple[str, ...]:
    """Returns the winners, including the copies of an option that STV has elected."""
    if not (result.rules.vacant_seats and result.rounds):
        return result.winners
    return tuple(id for round_ in result.rounds for id in round_.elected)


def is_bloc_star(result: Result) -> bool:
    """Returns whether STAR has filled several seats."""
    return result.method == "star" and len(result.winners) > 1


def star_seats(result: Result) -> list[Result]:
    """Splits a STAR result into one for each filled seat, with its two rounds and their ties."""
    seats = []
    for i, winner in enumerate(result.winners):
        scores, runoff = rounds = result.rounds[2 * i : 2 * i + 2]
        ties = tuple(tie for tie in result.ties if tie.round in (scores.round, runoff.round))
        seats.append(msgspec.structs.replace(result, winners=(winner,), rounds=rounds, ties=ties))
    return seats


def for_seat(seat: int, text: str) -> str:
    """Returns a text with the number of its seat in front."""
    return say("Seat {seat}: {text}", seat=seat, text=text)


def in_hundredths(votes: Votes) -> Votes:
    """Rounds a figure of Meek's method. As a `Share`, it reads the same in sentences and tables."""
    short = Decimal(votes).quantize(Decimal("0.01"), ROUND_HALF_UP)
    return int(short) if short == int(short) else Share(short)


def readable(result: Result) -> Result:
    """Returns a Meek result with rounded figures, and others as they are."""
    if result.method != "stv-meek":
        return result
    rounds = tuple(
        msgspec.structs.replace(
            round_,
            tally={id: in_hundredths(votes) for id, votes in round_.tally.items()},
            exhausted=in_hundredths(round_.exhausted),
            quota=in_hundredths(round_.quota or 0),
        )
        for round_ in result.rounds
    )
    return msgspec.structs.replace(result, rounds=rounds)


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
    winners = seats_won(result)
    rest = sorted((id for id in last if id not in winners), key=lambda id: last[id])
    return [*winners, *reversed(rest)]


def percent_base(result: Result, tally: Mapping[str, Votes]) -> Votes:
    """Returns what counts as 100% of a tally. A ballot with several votes counts once."""
    if result.method == "approval":
        return result.ballots
    if result.method == "plurality":
        return result.votes
    return sum(tally.values())
