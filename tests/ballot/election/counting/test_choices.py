"""`Choices` behaves like a dict of choices, and needs far less memory."""

from __future__ import annotations

import tracemalloc
from collections import Counter
from hashlib import sha256

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from ballot.election.counting.choices import Choices
from ballot.election.counting.ranking import first_choices
from ballot.election.counting.tally import ballots_hash
from ballot.election.messages import Choice, Rules
from tests.ballot.samples import definition, ranked

CELLS = st.lists(st.sampled_from(["Zoe", "Ann", "Ann B", "é", "*", "\0", "c1"]), max_size=3)
CHOICES = st.builds(
    Choice, st.sampled_from("ravsx"), st.lists(CELLS.map(tuple), max_size=4).map(tuple)
)


@given(st.dictionaries(CHOICES, st.integers(1, 300), max_size=20))
def test_choices_equal_a_dict(ballots):
    choices = Choices(ballots.items())
    assert choices == ballots
    assert list(choices.items()) == list(ballots.items())
    assert list(choices.values()) == list(ballots.values())
    marks = [({mark for cell in choice.marks for mark in cell}, n) for choice, n in ballots.items()]
    assert choices.uses() == Counter(mark for some, n in marks for mark in [*some] * n)
    ordered = sorted(ballots.items(), key=lambda item: (item[0].kind, item[0].marks))
    assert list(choices.in_order()) == ordered


@pytest.mark.long
@given(st.dictionaries(CHOICES, st.integers(1, 300), max_size=20))
def test_the_hash_is_that_of_a_sorted_list(ballots):
    ordered = sorted((choice.kind, choice.marks, n) for choice, n in ballots.items())
    expected = sha256(msgspec.msgpack.encode(ordered)).hexdigest()[:16]
    assert ballots_hash(ballots) == ballots_hash(Choices(ballots.items())) == expected


RANKS = st.lists(st.sampled_from(["a", "b", "c", "d", "ab", "cba", ""]).map(tuple), max_size=5)
RULES = st.builds(
    Rules,
    overvote=st.sampled_from(["skip", "exhaust"]),
    max_skipped_ranks=st.sampled_from([None, 0, 1]),
    first_preference_required=st.booleans(),
)


@given(st.lists(RANKS, max_size=30), RULES, st.sampled_from([None, 1, 2, 3]))
def test_a_count_gets_the_same_piles_as_from_a_dict(rankings, rules, max_ranks):
    contest = definition("irv", "d a c b", rules=rules).contest
    contest = msgspec.structs.replace(contest, max_ranks=max_ranks)
    ballots = {Choice("r", tuple(marks)): n for n, marks in enumerate(rankings, start=1)}
    ballots[Choice("x", (("blank",),))] = 2
    assert first_choices(contest, Choices(ballots.items())) == first_choices(contest, ballots)


def test_equal_choices_are_added_up():
    choices = Choices([(Choice("r", (("a",),)), 2), (Choice("r", (("a",),)), 3)])
    assert choices == {Choice("r", (("a",),)): 5}
    assert Choice("r", (("b",),)) not in choices


@pytest.mark.long
def test_a_different_choice_needs_about_100_bytes():
    tracemalloc.start()
    choices = Choices(
        (Choice("r", tuple((f"Candidate {i >> 3 * k & 7}",) for k in range(5))), 1)
        for i in range(1 << 13)
    )
    size, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert len(choices) == 1 << 13
    assert size < 150 * len(choices)


@pytest.mark.parametrize("size", [0, 1, 16])
def test_the_hash_from_which_lots_are_drawn_never_changes(size):
    rows = [("v", ((f"c{number:02}",),), number + 1) for number in range(size)]
    ballots = {Choice(kind, marks): n for kind, marks, n in reversed(rows)}

    assert ballots_hash(ballots) == sha256(msgspec.msgpack.encode(rows)).hexdigest()[:16]


def test_a_mark_is_used_once_by_each_ballot_that_has_it():
    choices = Choices([(ranked("a b a"), 3), (ranked("a"), 3), (ranked("bc"), 1)])

    assert choices.uses() == {"a": 6, "b": 4, "c": 1}
