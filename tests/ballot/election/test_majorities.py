"""Motions by statutes that count votes, members, or both."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ballot.election.counting.tally import METHODS, CountInputs, Shares, count
from ballot.election.majorities import majority, problem
from ballot.election.messages import VOTE, Rules
from ballot.election.validation import definition_problem
from ballot.report.reason import headline_with_reason
from tests.ballot.samples import chosen, definition

YES, NO, ABSTAIN = (chosen("v", "") for _ in range(3))
YES, NO, ABSTAIN = (type(YES)("v", ((word,),)) for word in ("yes", "no", "abstain"))
OWNERS = 12
ALL_VOTES = 1_000 * VOTE


def decided(yes, no, *, majorities, quorums=(), eligible=OWNERS, everybody=ALL_VOTES):
    """`yes` and `no` have the votes and the members."""
    rules = Rules(majorities=majorities, quorums=quorums or None or Rules().quorums)
    what = definition("motion", roll="shares", rules=rules)
    result = count(
        what,
        {YES: yes[0] * VOTE, NO: no[0] * VOTE},
        CountInputs(eligible=eligible, shares=Shares({YES: yes[1], NO: no[1]}, everybody)),
    )
    return result.winners


GERMANY = ("more than 2/3 of members", "more than 1/2 of all votes")
SWITZERLAND = ("more than 1/2 of all members", "more than 1/2 of all votes")
SPAIN = ("3/5 of all members", "3/5 of all votes")


@pytest.mark.parametrize(
    ("law", "yes", "no", "carried"),
    [
        (GERMANY, (501, 7), (300, 3), True),
        (GERMANY, (500, 7), (300, 3), False),  # half of all votes is not more than half
        (GERMANY, (501, 6), (300, 3), False),  # 2/3 of the members is not more than 2/3
        (SWITZERLAND, (501, 7), (0, 0), True),
        (SWITZERLAND, (501, 6), (0, 0), False),
        (SWITZERLAND, (500, 7), (0, 0), False),
        (SPAIN, (600, 8), (400, 4), True),
        (SPAIN, (599, 8), (401, 4), False),
        (SPAIN, (600, 7), (400, 5), False),
    ],
)
def test_a_law_is_carried_or_rejected_by_one_vote(law, yes, no, carried):
    assert decided(yes, no, majorities=law) == (("yes",) if carried else ("no",))


def test_a_quorum_leaves_the_question_open():
    rules = {"majorities": ("1/2 of votes",), "quorums": ("1/2 of all votes", "5 members")}
    assert decided((300, 3), (200, 2), **rules) == ("yes",)
    assert decided((300, 3), (199, 2), **rules) == ()
    assert decided((300, 3), (200, 1), **rules) == ()
    what = definition("motion", rules=Rules(**rules))
    result = count(what, {YES: 3, NO: 1}, CountInputs(eligible=6))  # here, members are votes
    assert headline_with_reason(what, result, "closed") == (
        "The motion is not decided: the quorum of 5 members was not reached"
    )


@pytest.mark.parametrize("law", ["1/2 of votes", "1/3 of all votes", "1/3 of members"])
def test_a_motion_always_needs_more_yes_than_no(law):
    assert decided((500, 5), (500, 5), majorities=(law,)) == ("no",)
    assert decided((400, 4), (600, 6), majorities=(law,)) == ("no",)
    assert decided((501, 6), (499, 4), majorities=(law,)) == ("yes",)


def test_without_the_number_of_members_nobody_decides():
    what = definition("motion", rules=Rules(majorities=("1/2 of all members",)))
    result = count(what, {YES: 3, NO: 1})
    assert result.winners == () and "was not checked" in result.notes[0]


@given(
    yes=st.integers(0, 50),
    no=st.integers(0, 50),
    law=st.sampled_from([GERMANY, SWITZERLAND, SPAIN, ("2/3 of votes",), ("1/2 of votes",)]),
)
def test_one_more_yes_never_makes_a_motion_fail(yes, no, law):
    def carried(yes):
        return decided((yes * 5, yes), (no * 5, no), majorities=law, eligible=110) == ("yes",)

    assert not carried(yes) or carried(yes + 1)


PEOPLE = st.lists(st.tuples(st.sampled_from("abc"), st.integers(1, 9)), min_size=1, max_size=12)


@pytest.mark.long
@pytest.mark.parametrize("method", sorted({*METHODS} - {"motion"}))
@given(people=PEOPLE)
def test_two_halves_of_a_share_count_like_one(method, people):
    kind = {"approval": "a", "plurality": "v"}.get(method)
    whole, halves = {}, {}
    for letter, share in people:
        choice = chosen(kind, letter) if kind else chosen("r", letter)
        if method == "star":
            choice = type(choice)("s", ((letter,),))
        whole[choice] = whole.get(choice, 0) + 2 * share
        for _ in range(2):
            halves[choice] = halves.get(choice, 0) + share
    what = definition(method, roll="shares")
    if method.startswith("stv"):
        assert "whole votes" in definition_problem(what)
        return
    one, two = count(what, whole, CountInputs(lot="x")), count(what, halves, CountInputs(lot="x"))
    assert one == two


@pytest.mark.parametrize(
    "text",
    ["2/3", "2/3 of owners", "more than 1/1 of votes", "0/3 of votes", "3/2 of votes", "of votes"],
)
def test_majorities_that_say_nothing(text):
    assert problem((text,), ())


def test_words_of_a_majority():
    found = majority("More than 66.7% of all members")
    assert (found.part, found.whole, found.is_more, found.of_all, found.of_members) == (
        *(667, 1000, True, True, True),
    )
