"""A ranked count as the JSON that RCVis reads, which is that of the Universal RCV Tabulator."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from decimal import Decimal
from typing import Final

import msgspec

from ballot.election.counting.result import Result, Round, Votes
from ballot.election.counting.vacancies import with_copies
from ballot.election.messages import Candidate, Definition
from ballot.election.short_names import cut, short_names
from ballot.report.names import printable
from ballot.report.rounds import continuing, lacks_quorum

RCVIS_METHODS: Final = ("irv", "stv-scottish-wigm", "stv-minneapolis", "stv-portland", "stv-meek")
"""The format can describe only counts that transfer votes from round to round."""

TITLE_CHARS_MAX: Final = 256
"""RCVis refuses a longer title."""

_EXHAUSTED: Final = "exhausted"
_RESERVED_NAMES: Final = (_EXHAUSTED, "inactive ballots", "residual surplus")
"""RCVis takes these names for votes that reach no candidate."""


def has_rcvis(method: str) -> bool:
    """Returns whether RCVis can show a count by this method."""
    return method in RCVIS_METHODS


def rcvis_json(definition: Definition, result: Result) -> str:
    """Returns the file for RCVis. Raises ValueError for a method without `has_rcvis`.

    Like `result_csv`, it takes the present definition, and a result `in_votes`.
    """
    if not has_rcvis(result.method):
        raise ValueError(f"RCVis cannot show a count by the method {result.method!r}")

    config = {"contest": cut(printable(definition.title), TITLE_CHARS_MAX)}
    quota: Votes | None = result.quota
    candidates = with_copies(definition.contest, result)
    copies = [each.id for each in candidates[len(definition.contest.candidates) :]]
    counted = [*_from_the_start(continuing(result).rounds, copies)]
    if result.method == "stv-meek" and counted:
        quota = counted[-1].quota or None  # the format has a single threshold
        counted = _meek_rounds(counted)
    if quota is not None and not lacks_quorum(result):
        config["threshold"] = _number(quota)

    names = _distinct_names(candidates)
    elected_in = _election_rounds(result)
    rounds = [
        {
            "round": round_.round,
            "tally": {names[id]: _number(votes) for id, votes in round_.tally.items()},
            "tallyResults": [*_outcomes(round_, elected_in, names)],
        }
        for round_ in counted
    ]
    return msgspec.json.encode({"config": config, "results": rounds}).decode() + "\n"


def _from_the_start(rounds: Sequence[Round], copies: Sequence[str]) -> Iterator[Round]:
    """Lists the copies of an option in the rounds before they stand: RCVis lets nobody join."""
    for round_ in rounds:
        copies = [id for id in copies if id not in round_.tally]
        yield msgspec.structs.replace(round_, tally=round_.tally | dict.fromkeys(copies, 0))


def _meek_rounds(rounds: list[Round]) -> list[Round]:
    """Fits the rounds of Meek's method to the format.

    RCVis lets votes fall only once, right after an election. So a winner has the final votes from
    then on, and nobody loses billionths to rounding. The last round may eliminate nobody.
    """
    fitted = [rounds[0]]
    for round_ in rounds[1:]:
        before, winners = fitted[-1].tally, round_.keep or {}
        tally = {
            id: rounds[-1].tally[id] if id in winners else max(votes, before[id])
            for id, votes in round_.tally.items()
        }
        fitted.append(msgspec.structs.replace(round_, tally=tally))
    return [*fitted[:-1], msgspec.structs.replace(fitted[-1], eliminated=())]


def _distinct_names(candidates: Sequence[Candidate]) -> dict[str, str]:
    """Returns a different name for each id, since the format knows candidates only by name."""
    taken = {*_RESERVED_NAMES}
    names = {}
    for place, (id, name) in enumerate(short_names(candidates).items(), start=1):
        text = printable(f"{name.full} ({name.party})" if name.party else name.full)
        while not text or text.casefold() in taken:
            text = f"{text} (no. {place})".strip()
        taken.add(text.casefold())
        names[id] = text
    return names


def _election_rounds(result: Result) -> dict[str, int]:
    """Returns the round in which the file declares each winner elected.

    A surplus can move only in the entry that elects its owner, and RCVis fails on a second such
    entry. So a winner whose surplus has to wait is declared in the round in which it moves.
    """
    elected_in = {id: round_.round for round_ in result.rounds for id in round_.elected}
    for round_ in result.rounds:
        for transfer in round_.transfers:
            if transfer.source in elected_in:
                elected_in[transfer.source] = round_.round
    return elected_in


def _outcomes(
    round_: Round, elected_in: Mapping[str, int], names: Mapping[str, str]
) -> Iterator[dict[str, object]]:
    """Yields an entry for each candidate whom a round elects or eliminates."""
    transfers: dict[str, dict[str, str]] = {}
    for each in round_.transfers:
        target = _EXHAUSTED if each.target is None else names[each.target]
        transfers.setdefault(each.source, {})[target] = _number(each.votes)

    for id, number in elected_in.items():
        if number == round_.round:
            yield {"elected": names[id], "transfers": transfers.get(id, {})}
    for id in round_.eliminated:
        yield {"eliminated": names[id], "transfers": transfers.get(id, {})}


def _number(votes: Votes) -> str:
    """Returns an exact number as text. The format allows no exponent."""
    return f"{Decimal(votes):f}"
