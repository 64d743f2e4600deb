"""`Choices` behaves like a dict of choices, and needs far less memory."""

from __future__ import annotations

import tracemalloc
from hashlib import sha256

import msgspec
from hypothesis import given
from hypothesis import strategies as st

from ballot.election.counting.choices import Choices
from ballot.election.counting.tally import ballots_hash
from ballot.election.messages import Choice

CELLS = st.lists(st.sampled_from(["Zoe", "Ann", "Ann B", "é", "*", "\0", "c1"]), max_size=3)
CHOICES = st.builds(
    Choice, st.sampled_from("ravsx"), st.lists(CELLS.map(tuple), max_size=4).map(tuple)
)


@given(st.dictionaries(CHOICES, st.integers(1, 300), max_size=20))
def test_choices_equal_a_dict(ballots):
    choices = Choices(ballots.items())
    assert choices == ballots
    assert list(choices.items()) == list(ballots.items())
    ordered = sorted(ballots.items(), key=lambda item: (item[0].kind, item[0].marks))
    assert list(choices.in_order()) == ordered


@given(st.dictionaries(CHOICES, st.integers(1, 300), max_size=20))
def test_the_hash_is_that_of_a_sorted_list(ballots):
    ordered = sorted((choice.kind, choice.marks, n) for choice, n in ballots.items())
    expected = sha256(msgspec.msgpack.encode(ordered)).hexdigest()[:16]
    assert ballots_hash(ballots) == ballots_hash(Choices(ballots.items())) == expected


def test_equal_choices_are_added_up():
    choices = Choices([(Choice("r", (("a",),)), 2), (Choice("r", (("a",),)), 3)])
    assert choices == {Choice("r", (("a",),)): 5}
    assert Choice("r", (("b",),)) not in choices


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
