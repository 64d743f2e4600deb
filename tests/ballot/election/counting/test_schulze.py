"""The Schulze method: known examples, and Debian's constitution word by word."""

from __future__ import annotations

from collections import Counter
from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from ballot.election.counting.result import Result
from ballot.election.counting.tally import CountInputs, count
from ballot.election.counting.ties import draw_lots
from ballot.election.messages import Choice, Definition, Rules
from ballot.election.quorum import quorum_number
from ballot.election.validation import definition_problem
from tests.ballot import naive_methods
from tests.ballot.samples import definition, ranked

SEED = "seed"


def schulze(
    ballots: dict[str, int],
    candidates: str = "a b c",
    *,
    eligible: int | None = None,
    seats: int = 1,
    **rules: Any,
) -> Result:
    """Count rankings such as "ab c": a and b are equal, and better than c."""
    given = Rules(**{"ties_allowed": True, **rules})
    what = definition("schulze", candidates, rules=given, seats=seats)
    choices = {ranked(b): n for b, n in ballots.items()}
    return count(what, choices, CountInputs(lot=SEED, eligible=eligible))


def test_the_example_of_the_inventor() -> None:
    """Markus Schulze's example with 45 voters: the order is e a c b d."""
    ballots = {
        "a c b e d": 5,
        "a d e c b": 5,
        "b e d a c": 8,
        "c a b e d": 3,
        "c a e b d": 7,
        "c b a d e": 2,
        "d c e b a": 7,
        "e b a d c": 8,
    }
    found = schulze(ballots, "a b c d e")
    assert (found.winners, found.order, found.ties) == (("e",), ("e", "a", "c", "b", "d"), ())
    assert found.pairwise is not None
    assert (found.pairwise["a"]["b"], found.pairwise["b"]["a"]) == (20, 25)
    assert schulze(ballots, "a b c d e", seats=2).winners == ("e", "a")


def test_equal_ranks_and_candidates_without_a_rank() -> None:
    found = schulze({"ab": 3, "c": 2, "": 1})
    assert found.pairwise == {
        "a": {"a": 0, "b": 0, "c": 3},
        "b": {"a": 0, "b": 0, "c": 3},
        "c": {"a": 2, "b": 2, "c": 0},
    }
    lots = draw_lots(SEED.encode(), "1 elected", "ab")
    assert (found.winners, found.ties[0].candidates) == ((lots[0],), ("a", "b"))
    assert (found.votes, found.blank) == (5, 1)


def test_candidates_without_a_rank_can_be_left_out() -> None:
    ballots = {"a c": 4, "b a c": 3, "bc": 1, "a": 2}
    last, left_out = schulze(ballots), schulze(ballots, unranked="not-compared")
    assert (last.winners, last.notes, left_out.winners) == (("a",), (), ("b",))
    assert left_out.pairwise == {
        "a": {"a": 0, "b": 0, "c": 7},
        "b": {"a": 3, "b": 0, "c": 3},
        "c": {"a": 0, "b": 0, "c": 0},
    }
    assert left_out.votes == 10
    assert "left out" in left_out.notes[0]


def test_no_stored_election_leaves_candidates_out() -> None:
    fault = definition_problem(definition("schulze", "a b", rules=Rules(unranked="not-compared")))
    assert fault is not None
    assert "only for files" in fault


def test_where_ties_are_not_allowed_an_overvote_is_one() -> None:
    found = schulze({"ab c": 2, "a": 1}, ties_allowed=False, overvote="skip")
    assert found.pairwise is not None and found.pairwise["c"]["a"] == 2


NOTA = {"a d b c": 5, "b a d c": 3, "d a b c": 3}


def test_the_default_option_drops_candidates() -> None:
    found = schulze(NOTA, "a b c d", default_option="d")
    assert (found.winners, found.order) == (("a",), ("a", "d", "b", "c"))
    assert "b cannot win: 3 ballots prefer b to d, 8 the reverse." in found.notes


def test_a_majority_of_three_to_one() -> None:
    found = schulze(NOTA, "a b c d", default_option="d", majority="3:1 over the default option")
    assert found.winners == ("d",)


def test_a_quorum_needs_the_number_of_people() -> None:
    quorum = "3*sqrt(developers)/2 votes over the default option"
    rules: Any = {"default_option": "d", "quorum": quorum}
    unknown = schulze(NOTA, "a b c d", **rules)
    assert unknown.winners == ("a",)
    assert any(note.startswith("The quorum was not checked") for note in unknown.notes)
    reached = schulze(NOTA, "a b c d", eligible=28, **rules)
    assert (reached.winners, reached.notes[0]) == (("a",), "The quorum is 8 votes over d.")
    assert reached.definition == unknown.definition
    assert reached.rules == unknown.rules
    assert schulze(NOTA, "a b c d", eligible=29, **rules).winners == ("d",)


@pytest.mark.parametrize(
    ("quorum", "eligible", "needed"),
    [
        (45, None, 45),
        ("45", None, 45),
        ("45 votes", None, 45),
        ("47.69 votes over the default option", None, 48),
        ("1/3", 100, 34),
        ("1/3 of the members", 99, 33),
        ("25%", 401, 101),
        ("12.5 %", 80, 10),
        ("sqrt(members)", 100, 10),
        ("sqrt(members)", 101, 11),
        ("3*sqrt(developers)/2 votes over the default option", 1_011, 48),
        ("3*sqrt(developers)/2", None, None),
    ],
)
def test_quorums(quorum: int | str, eligible: int | None, needed: int | None) -> None:
    assert quorum_number(quorum, eligible) == needed


CELLS = st.lists(st.sampled_from(["a", "b", "c", "d", "e", "ab", "cd", ""]), max_size=5)


@given(
    st.lists(st.tuples(CELLS, st.integers(1, 9)), min_size=1, max_size=9),
    st.sampled_from([None, "e"]),
    st.integers(0, 6),
)
def test_the_winner_is_that_of_the_constitution(
    ballots: list[tuple[list[str], int]], default: str | None, quorum: int
) -> None:
    choices: Counter[Choice] = Counter()
    for cells, n in ballots:
        choices[Choice("r", tuple(tuple(cell) for cell in cells))] += n
    rules = Rules(ties_allowed=True)
    if default:
        rules = Rules(ties_allowed=True, default_option=default, quorum=quorum)
    what: Definition = definition("schulze", "a b c d e", rules=rules)
    found = count(what, choices, CountInputs(lot=SEED))
    lines = [{"r": [list(c) for c in choice.marks]} for choice in choices.elements()]
    contest = msgspec.to_builtins(what.contest)
    if not found.votes:
        assert found.winners == ()
        return
    left = naive_methods.debian(contest, lines, quorum)
    assert found.winners[0] in left
    assert {c for tie in found.ties for c in tie.candidates} == (left if len(left) > 1 else set())
