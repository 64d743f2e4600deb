"""The expected result of an election, in result.json, and its comparison with a count."""

from collections.abc import Iterable, Mapping
from decimal import Decimal

import msgspec

from ballot.election.counting.result import Result, Round, Votes


class ExpectedRound(msgspec.Struct, frozen=True):
    """One round of result.json; `compare` ignores a missing `exhausted`."""

    round: int
    tally: dict[str, Votes]
    exhausted: Votes | None = None
    eliminated: tuple[str, ...] = ()
    elected: tuple[str, ...] = ()


class ExpectedStage(msgspec.Struct, frozen=True):
    """One stage of a Scottish count: what was done, and the votes after that.

    `elected` has everybody who is elected up to this stage.
    """

    action: str
    votes: dict[str, Decimal]
    candidate: str | None = None
    nontransferable: Decimal | None = None
    elected: tuple[str, ...] = ()


class ExpectedResult(msgspec.Struct, frozen=True):
    """The content of result.json; unknown fields are ignored."""

    winners: tuple[str, ...]
    rounds: tuple[ExpectedRound, ...] | None = None
    stages: tuple[ExpectedStage, ...] | None = None
    tally: dict[str, int] | None = None
    quota: int | None = None
    by_precinct: dict[str, dict[str, int]] = {}
    pairwise: dict[str, dict[str, int]] | None = None
    schulze_order_with_default_rule: tuple[str, ...] | None = None


def compare(
    result: Result, expected: ExpectedResult, precincts: Mapping[str, Mapping[str, int]] = {}
) -> list[str]:
    """Returns one line for each difference between a result and the expected one.

    Compares winners, and what the method has of rounds, tally, quota, pairwise figures and order.
    Ignores tally entries that are not candidates, such as blank ballots. Also ignores the order of
    candidates that are eliminated together with equal votes.
    """
    differences: list[str] = []
    if result.winners != expected.winners:
        differences.append(f"winners: {_ids(result.winners)}, expected {_ids(expected.winners)}")
    if expected.quota is not None and result.quota not in (None, expected.quota):
        differences.append(f"quota: {result.quota}, expected {expected.quota}")
    if expected.rounds is not None:
        differences += _compare_rounds(result.rounds, expected.rounds)
    elif expected.stages is not None:
        differences += _compare_rounds(result.rounds, _rounds(result, expected.stages))
    elif expected.tally is not None:
        tally = result.tally or {}
        differences += _compare_tallies("tally", tally, tally, expected.tally)
        for precinct, theirs in expected.by_precinct.items() if precincts else ():
            ours = precincts.get(precinct, {})
            differences += _compare_tallies(f"precinct {precinct}", tally, ours, theirs)
    if result.pairwise is not None:
        for c, row in (expected.pairwise or {}).items():
            where = f"ballots that prefer {c}"
            differences += _compare_tallies(where, row, result.pairwise.get(c, {}), row)
        order = expected.schulze_order_with_default_rule  # may lack some candidates
        if order is not None and order != tuple(c for c in result.order if c in order):
            differences.append(f"order: {_ids(result.order)}, expected {_ids(order)}")
    if differences and result.ties:
        differences.append(f"note: {len(result.ties)} tie(s) were decided by rule or by lot")
    return differences


def _rounds(result: Result, stages: tuple[ExpectedStage, ...]) -> tuple[ExpectedRound, ...]:
    """Returns the stages of a Scottish count as rounds.

    A stage names the candidate who was excluded before it. A round names the one after it. Stages
    do not count blank ballots as nontransferable.
    """
    blank = result.blank + result.overvoted
    rounds = []
    for i, stage in enumerate(stages):
        following = stages[i + 1] if i + 1 < len(stages) else None
        excluded = following is not None and following.action == "exclude"
        before = stages[i - 1].elected if i else ()
        rounds.append(
            ExpectedRound(
                round=i + 1,
                tally={**stage.votes},
                exhausted=None if stage.nontransferable is None else stage.nontransferable + blank,
                eliminated=(following.candidate or "",) if following and excluded else (),
                elected=tuple(c for c in stage.elected if c not in before),
            )
        )
    return tuple(rounds)


def _compare_rounds(actual: tuple[Round, ...], expected: tuple[ExpectedRound, ...]) -> list[str]:
    differences: list[str] = []
    if len(actual) != len(expected):
        differences.append(f"{len(actual)} rounds, expected {len(expected)}")
    for ours, theirs in zip(actual, expected, strict=False):
        where = f"round {ours.round}"
        ids = sorted({*ours.tally, *theirs.tally})
        differences += _compare_tallies(where, ids, ours.tally, theirs.tally)
        if theirs.exhausted not in (None, ours.exhausted):
            differences.append(f"{where}: exhausted {ours.exhausted}, expected {theirs.exhausted}")
        for outcome, a, b in (
            ("eliminated", _ascending(ours, ours.eliminated), _ascending(ours, theirs.eliminated)),
            ("elected", ours.elected, theirs.elected),
        ):
            if a != b:
                differences.append(f"{where}: {outcome} {_ids(a)}, expected {_ids(b)}")
    return differences


def _compare_tallies(
    where: str, ids: Iterable[str], actual: Mapping[str, Votes], expected: Mapping[str, Votes]
) -> list[str]:
    return [
        f"{where}: {c} has {actual.get(c, 0)}, expected {expected.get(c, 0)}"
        for c in ids
        if actual.get(c, 0) != expected.get(c, 0)
    ]


def _ascending(round_: Round, ids: tuple[str, ...]) -> tuple[str, ...]:
    """Sorts by votes, then by id, since equal votes have no order."""
    return tuple(sorted(ids, key=lambda c: (round_.tally.get(c, 0), c)))


def _ids(ids: tuple[str, ...]) -> str:
    return ", ".join(ids) or "none"
