"""The form of a ballot: each ballot of the page counts, and none that could not."""

from __future__ import annotations

from typing import Any
from urllib.parse import parse_qs, urlencode

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from ballot.election.messages import Choice, Contest, Rules
from ballot.election.validation import BLANK, choice_problem
from ballot.web.voting.ballot_form import FormError, fields, question, read_choice, summary
from tests.ballot.samples import definition, ranked

METHODS = ("irv", "star", "approval", "plurality", "motion", "schulze", "stv-scottish-wigm")


@pytest.mark.parametrize("seats", [1, 2])
def test_star_for_several_seats_says_that_the_count_is_repeated(seats: int) -> None:
    hint = question(1, definition("star", seats=seats), {}, "seed").hint

    assert ("repeated for each seat" in hint) == (seats > 1)


def read(text: str, method: str = "irv", **given: Any) -> Choice:
    return read_choice(1, definition(method, **given), parse_qs(text, keep_blank_values=True))


@pytest.mark.parametrize(
    ("method", "form", "choice"),
    [
        ("irv", "q1.b=1&q1.a=2&q1.c=", ranked("b a")),
        ("irv", "q1.b=3&q1.a=10&q2.c=1", None),  # 10 is no rank among three
        ("irv", "q1.b=1&q1.a=3", ranked("b a")),  # a rank that is left out has no effect
        ("irv", "q1.a=", BLANK),
        ("irv", "", BLANK),
        ("schulze", "q1.b=1&q1.a=2", ranked("b a")),
        ("star", "q1.a=5&q1.b=0&q1.c=2", Choice("s", (("a",), (), (), ("c",)))),
        ("star", "q1.a=0", BLANK),
        ("star", "q1.a=6", None),
        ("approval", "q1=c&q1=a", Choice("a", (("a", "c"),))),
        ("plurality", "q1=b", Choice("v", (("b",),))),
        ("plurality", "q1=", BLANK),
        ("plurality", "q1=b&q1=c", None),
        ("motion", "q1=yes", Choice("v", (("yes",),))),
        ("motion", "q1=yes&q1=no", None),
    ],
)
def test_a_form_is_one_choice(method: str, form: str, choice: Choice | None) -> None:
    if choice is None:
        with pytest.raises(FormError):
            read(form, method)
    else:
        assert read(form, method) == choice


def test_members_read_what_decides() -> None:
    rules = Rules(overvote="not-counted", quorum="25%", threshold="3/4")
    shown = " ".join(question(1, definition("motion", rules=rules), {}, "").rules)
    assert (
        "Quorum: 25% of all voters must vote." in shown and "3/4 of the yes and no votes" in shown
    )


@pytest.mark.parametrize(
    ("form", "text"),
    [
        ("q1.a=1&q1.b=1", "the same number, 1, to a and b"),
        ("q1.a=first", "“first” is not valid"),
        ("q1.a=-1", "“-1” is not valid"),
        ("q1.a=²", "is not valid"),
    ],
)
def test_the_voter_learns_what_to_change(form: str, text: str) -> None:
    with pytest.raises(FormError, match=text):
        read(form)


def test_a_question_with_seats_has_as_many_choices() -> None:
    assert read("q1=a&q1=b", "plurality", seats=2).marks == (("a", "b"),)
    with pytest.raises(FormError, match="up to 2"):
        read("q1=a&q1=b&q1=c", "plurality", seats=2)


def test_equal_ranks_only_where_the_rules_allow_them() -> None:
    tied = definition("schulze")
    rules = tied.contest.rules
    allowed = Contest("q", "schulze", tied.contest.candidates, type(rules)(ties_allowed=True))
    choice = read_choice(1, type(tied)("T", allowed), {"q1.a": ["1"], "q1.b": ["1"]})
    assert choice.marks == (("a", "b"),)


@given(st.data(), st.sampled_from(METHODS))
def test_any_form_is_an_error_or_a_ballot_that_counts_and_can_be_shown_again(
    data: st.DataObject, method: str
) -> None:
    what = definition(method, "a b c d e")
    ids = [each.id for each in what.contest.candidates]
    name = st.sampled_from(["q1", *(f"q1.{id}" for id in ids)])
    value = st.sampled_from(["", "1", "2", "3", "5", "x", *ids])
    pairs = data.draw(st.lists(st.tuples(name, value), max_size=8))
    try:
        choice = read_choice(1, what, parse_qs(urlencode(pairs), keep_blank_values=True))
    except FormError as error:
        assert str(error)
        return
    assert choice_problem(what.contest, choice) is None
    again = parse_qs(urlencode(fields(1, what.contest, choice)))
    assert read_choice(1, what, again) == choice
    assert len(summary(what.contest, choice)) == len(again.get("q1", again))
    shown = question(1, what, again, "seed")
    assert {row.id for row in shown.rows if row.value} == {
        id for ids in choice.marks for id in ids if choice.kind != "x"
    }


def test_each_voter_sees_another_order_except_in_a_motion() -> None:
    def order(method: str, seed: str) -> tuple[str, ...]:
        rows = question(1, definition(method, "a b c d e"), {}, seed).rows
        return tuple(row.id for row in rows)

    assert len({order("irv", str(seed)) for seed in range(20)}) > 5
    assert order("irv", "x") == order("irv", "x")
    what = definition("irv", "a b c none")
    last = replace(what.contest.candidates[-1], none_of_the_above=True)
    people = replace(what.contest, candidates=(*what.contest.candidates[:-1], last))
    what = replace(what, contest=people)
    assert {question(1, what, {}, str(seed)).rows[-1].id for seed in range(9)} == {"none"}
    assert {order("motion", str(seed)) for seed in range(20)} == {("yes", "no", "abstain")}
