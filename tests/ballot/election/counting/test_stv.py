"""The single transferable vote: rows from the rules, and a second implementation."""

from __future__ import annotations

from collections import Counter
from decimal import Decimal
from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from ballot.election.counting.result import Result, Tie
from ballot.election.counting.tally import CountInputs, count
from ballot.election.counting.ties import draw_lots
from ballot.election.messages import Choice, Definition, Rules
from tests.ballot import naive_methods
from tests.ballot.samples import definition, ranked, spoilt

SEED = "seed"
METHODS = ("stv-scottish-wigm", "stv-minneapolis", "stv-portland")
SCOTTISH, PORTLAND = METHODS[0], METHODS[2]


def stv(
    ballots: dict[str, int], candidates: str = "a b c d", *, method: str = SCOTTISH, **given: Any
) -> Result:
    """Count rankings such as "a b"; `given` are seats and rules."""
    seats = given.pop("seats", 2)
    what = definition(method, candidates, seats=seats, rules=Rules(overvote="skip", **given))
    return count(what, {ranked(b): n for b, n in ballots.items()}, CountInputs(lot=SEED))


def steps(found: Result) -> list[str]:
    """Each round: who is elected (with an exclamation mark) or eliminated."""
    return ["".join(f"{c}!" for c in r.elected) + "".join(r.eliminated) for r in found.rounds]


def test_a_surplus_moves_with_a_part_of_each_vote() -> None:
    found = stv({"a b": 8, "a c": 4, "b": 3, "c": 3, "d": 2})  # 20 votes, quota 7
    assert found.quota == 7
    assert found.winners[0] == "a"
    first, second = found.rounds[:2]
    assert (first.elected, first.eliminated) == (("a",), ())
    part = Decimal("0.41666")  # 5 / 12, cut after five decimals
    assert second.tally == {"a": 7, "b": 3 + 8 * part, "c": 3 + 4 * part, "d": 2}
    assert second.exhausted == 5 - 12 * part
    assert [(t.source, t.target, t.votes) for t in first.transfers] == [
        ("a", "b", 8 * part),
        ("a", "c", 4 * part),
        ("a", None, 5 - 12 * part),
    ]


def test_minneapolis_elects_only_the_largest_surplus() -> None:
    """Ordinance 167.70 (c)(1)(d): others who have reached the quota still get votes."""
    ballots = dict.fromkeys(("b a d c", "a b c d", "b c d", "b d a c", "a c b d"), 1)
    options: dict[str, Any] = {"method": "stv-minneapolis", "seats": 3}
    new, old = stv(ballots, one_elected_per_stage=True, **options), stv(ballots, **options)
    assert (sorted(new.winners), steps(new)) == (["a", "b", "c"], ["b!", "a!", "d", "c!"])
    assert sorted(old.winners) == ["a", "b", "d"]


def test_portland_cuts_the_fraction_and_then_each_value() -> None:
    found = stv({"a b": 8, "a c": 4, "b": 3, "c": 3, "d": 2}, method=PORTLAND)
    assert found.rounds[1].tally["b"] == 3 + 8 * Decimal("0.4166")
    five = stv({"a b": 8, "a": 4, "b": 5}, method=PORTLAND, arithmetic="fixed-5-truncate")
    assert five.rounds[1].tally["b"].as_tuple().exponent == -5  # type: ignore[union-attr]


def test_surpluses_move_one_by_one_or_together() -> None:
    ballots = {"a c": 9, "b c": 8, "c": 1, "d": 2, "e": 1}
    one = stv(ballots, "a b c d e", seats=3)
    assert [{t.source for t in r.transfers} for r in one.rounds[:2]] == [{"a"}, {"b"}]
    both = stv(ballots, "a b c d e", seats=3, method=PORTLAND)
    assert {t.source for t in both.rounds[0].transfers} == {"a", "b"}
    changed = stv(ballots, "a b c d e", seats=3, method=PORTLAND, one_transfer_per_stage=True)
    assert {t.source for t in changed.rounds[0].transfers} == {"a"}


def test_the_last_seats_are_filled_without_a_quota() -> None:
    ballots = {"a": 10, "b": 3, "c": 2, "d": 1}
    assert steps(stv(ballots)) == ["a!", "d", "c", "", "b!"]  # in a stage of its own
    assert steps(stv(ballots, method=PORTLAND)) == ["a!", "d", "c", "b!"]
    assert steps(stv(ballots, seats=4)) == ["a!", "b!c!d!"]
    assert steps(stv(ballots, seats=4, method=PORTLAND)) == ["a!b!c!d!"]


def test_more_seats_than_candidates() -> None:
    assert stv({"a": 3, "b": 1}, "a b", seats=5).winners == ("a", "b")
    assert stv({"a": 3, "b": 1}, "a b", seats=5, method=PORTLAND).winners == ("a", "b")


@pytest.mark.parametrize("method", METHODS)
def test_undeclared_write_ins_and_batches(method: str) -> None:
    ballots = {"a": 9, "b": 8, "c a": 2, "d b": 1, "w": 3}
    rules = {"undeclared_write_ins_eliminated_first": True, "eliminate": "batch"}
    found = stv(ballots, "a b c d W", method=method, seats=2, **rules)
    assert found.rounds[0].elected == ("a", "b")
    third = stv({**ballots, "a": 6, "b": 6}, "a b c d W", method=method, **rules)
    assert [r.eliminated for r in third.rounds][:2] == [("w",), ("d", "c")]


def test_equal_surpluses_are_a_tie() -> None:
    found = stv({"a c": 8, "b c": 8, "c": 1, "d": 1, "e": 1}, "a b c d e", seats=3)
    first = draw_lots(SEED.encode(), "1 transferred", "ab")[0]
    assert found.ties[0] == Tie(1, ("a", "b"), "transferred", (first,), "lot")


def test_nobody_has_votes() -> None:
    found = count(definition(SCOTTISH, seats=2), {spoilt("blank"): 3}, CountInputs(lot=SEED))
    assert (found.winners, len(found.rounds), found.rounds[0].exhausted) == ((), 1, 3)


CELLS = st.lists(st.sampled_from(["a", "b", "c", "d", "e", "w", "", "ab"]), max_size=5)
RANKED = CELLS.map(lambda cells: Choice("r", tuple(tuple(cell) for cell in cells)))
DEFINITIONS = st.builds(
    lambda method, seats, rules: definition(method, "a b c d e W", seats=seats, rules=rules),
    st.sampled_from(METHODS),
    st.integers(1, 5),
    st.builds(
        Rules,
        overvote=st.sampled_from(["skip", "exhaust"]),
        eliminate=st.sampled_from(["single", "batch"]),
        undeclared_write_ins_eliminated_first=st.booleans(),
        tie=st.sampled_from(["lot", "most-recent-difference-then-lot"]),
    ),
)


@pytest.mark.long
@given(DEFINITIONS, st.lists(st.tuples(RANKED, st.integers(1, 9)), max_size=12))
def test_every_round_equals_the_naive_one(
    what: Definition, ballots: list[tuple[Choice, int]]
) -> None:
    choices: Counter[Choice] = Counter()
    for choice, n in ballots:
        choices[choice] += n
    found = count(what, choices, CountInputs(lot=SEED))
    lines = [{"r": [list(c) for c in choice.marks]} for choice in choices.elements()]
    naive = naive_methods.stv(
        msgspec.to_builtins(what.contest),
        lines,
        lambda where, tied: draw_lots(SEED.encode(), where, tied),
    )
    assert (list(found.winners), found.quota) == (naive["winners"], naive["quota"])
    one = 100_000 if what.contest.method == SCOTTISH else 10_000
    ours = [
        ({c: v * one for c, v in r.tally.items()}, list(r.elected), sorted(r.eliminated))
        for r in found.rounds
    ]
    assert ours == [(r["tally"], r["elected"], sorted(r["eliminated"])) for r in naive["rounds"]]
    for r, following in zip(found.rounds, found.rounds[1:], strict=False):
        assert sum(r.tally.values()) + r.exhausted == found.ballots
        moved = sum(t.votes for t in r.transfers if t.target is None)
        assert following.exhausted == r.exhausted + moved


# --- ties, batches and the last seats ----------------------------------------------------------

BY_EARLIER_ROUNDS = "most-recent-difference-then-lot"


def test_the_round_before_decides_who_is_eliminated() -> None:
    found = stv({"a": 5, "b": 3, "c": 2, "d c": 1}, seats=1, tie=BY_EARLIER_ROUNDS)

    assert found.ties == (Tie(2, ("b", "c"), "eliminated", ("c",), "most-recent-difference"),)
    assert [r.round for r in found.rounds] == [1, 2, 3, 4, 5]


@pytest.mark.parametrize(
    "rules", [{}, {"method": "stv-minneapolis", "one_elected_per_stage": True}]
)
def test_the_round_before_decides_whose_surplus_moves_first(rules: dict[str, Any]) -> None:
    ballots = {"a": 6, "b": 7, "c": 6, "d": 6, "e a": 3, "e b": 2}

    found = stv(ballots, "a b c d e", seats=3, tie=BY_EARLIER_ROUNDS, **rules)

    assert found.ties[0] == Tie(2, ("a", "b"), "transferred", ("b",), "most-recent-difference")


@pytest.mark.parametrize(("seats", "rounds"), [(2, ["a!", "edc", "b!"]), (3, ["a!", "ed", "b!c!"])])
def test_a_batch_leaves_one_candidate_for_each_free_seat(seats: int, rounds: list[str]) -> None:
    ballots = {"a": 30, "b": 8, "c": 4, "d": 2, "e": 1}

    found = stv(ballots, "a b c d e", method=PORTLAND, seats=seats, eliminate="batch")

    assert steps(found) == rounds


def test_minneapolis_elects_several_at_once_if_they_fill_the_last_seats() -> None:
    ballots = {"a b": 6, "a c": 6, "b": 4, "c": 3}

    found = stv(ballots, method="stv-minneapolis", seats=3, one_elected_per_stage=True)

    assert steps(found) == ["a!", "b!c!"]
