"""Ties that officers decide, such as by a lot that somebody draws in the hall."""

from __future__ import annotations

from typing import Any

import pytest

from ballot.election.codes import code_hash
from ballot.election.counting.result import Result
from ballot.election.counting.tally import METHODS, CountInputs, count
from ballot.election.history import History
from ballot.election.messages import (
    Choice,
    CloseElection,
    ConfirmAction,
    CreateElection,
    DecideTie,
    InvalidateBallot,
    OpenElection,
    Rules,
    TieDecision,
    ValidateElection,
)
from ballot.election.projections import Summary
from ballot.election.rules import ballots_counted
from ballot.election.state import Election
from ballot.election.validation import OFFICERS_DECIDE_TIES, definition_problem
from ballot.report.history import sentence
from ballot.report.reason import headline_with_reason
from ballot.report.sentences import outcome, tie_sentences
from tests.ballot.election.test_candidates import CODES, Meeting
from tests.ballot.samples import chosen, command, definition, refuse

OFFICERS = Rules(tie="officers")
HOW = "lot, drawn by Jo Park"


def meeting(votes: str, *officers: str, method: str = "plurality", **given: Any) -> Meeting:
    """A closed vote in which each member has chosen one letter."""
    held = Meeting(*(officers or ("Ann",)), method=method, rules=OFFICERS, **given)
    held.does(OpenElection, actor="schedule")
    for code, letter in zip(CODES, votes, strict=False):
        ballot = held.votes(code, "")
        answer = {"y": "yes", "n": "no"}.get(letter, letter)
        choice = Choice("v", ((answer,),))
        held.carries_out(replaced(ballot, choice))
    held.does(CloseElection, actor="schedule")
    return held


def replaced(ballot: Any, choice: Choice) -> Any:
    from msgspec.structs import replace

    return replace(ballot, ballot=replace(ballot.ballot, choice=choice))


def result(held: Meeting) -> Result:
    what = held.state.definition
    assert what is not None
    return count(what, ballots_counted(held.state), CountInputs(decisions=held.state.ties))


def decides(held: Meeting, tied: str, winners: str, how: str = HOW, **fields: Any) -> Any:
    decision = TieDecision(tuple(tied), tuple(winners), how)
    return held.does(DecideTie, decision=decision, **fields)


def test_the_seat_stays_open_until_officers_decide() -> None:
    held = meeting("aabb")
    what, before = held.state.definition, result(held)
    assert what is not None and before.undecided
    assert (before.winners, before.ties) == ((), ())
    assert (before.undecided.candidates, before.undecided.seats) == (("a", "b"), 1)
    tie = "A tie: a and b have the same number of votes, so "
    assert headline_with_reason(what, before, "closed") == f"{tie}the officers will decide"
    assert headline_with_reason(what, before, "certified") == f"{tie}the seat remains vacant"
    assert outcome(what, before) == "a and b have 2 votes each, and 1 can win."
    decides(held, "ba", "b")
    after = result(held)
    assert (after.winners, after.undecided) == (("b",), before.rules.quota)  # both are unset
    assert tie_sentences(what, after) == (
        f"a and b had 2 votes each. The officers broke the tie: {HOW}. Elected: b.",
    )
    text = "b has won the count; the officers broke the tie between a and b"
    assert headline_with_reason(what, after, "closed") == text
    decides(held, "ab", "a", "the first lot was drawn twice")
    assert result(held).winners == ("a",)
    assert held.project(Summary()).tie_decisions == 2  # sites count again
    held.does(ValidateElection)
    decision = TieDecision(("a", "b"), ("b",), HOW)
    assert "not closed" in held.refused(DecideTie, "bad_state", decision=decision)


def test_only_the_last_seats_are_open() -> None:
    held = meeting("aabc", seats=2)
    first = result(held)
    assert first.winners == ("a",)
    what = held.state.definition
    assert what is not None
    assert headline_with_reason(what, first, "closed") == (
        "a has won the count; b and c have the same number of votes, so the officers will decide"
    )
    decides(held, "bc", "c")
    assert result(held).winners == ("a", "c")


def test_a_decision_counts_only_while_exactly_these_are_tied() -> None:
    held = meeting("aabb")
    decides(held, "ab", "b")
    held.does(InvalidateBallot, credential=(code_hash(CODES[3]) or b"").hex())
    assert result(held).winners == ("a",)


def test_a_motion() -> None:
    held = meeting("yynn", method="motion")
    what = held.state.definition
    assert what is not None
    assert headline_with_reason(what, result(held), "closed").startswith("A tie: yes and no have")
    decision = TieDecision(("yes", "no"), ("yes",), "the chair has the casting vote")
    held.does(DecideTie, decision=decision)
    text = "The motion is carried: the officers broke a tie, with 2 votes each"
    assert headline_with_reason(what, result(held), "certified") == text
    assert result(meeting("yyn", method="motion")).undecided == OFFICERS.quota  # unset


@pytest.mark.parametrize(
    ("tied", "winners", "how", "text"),
    [
        ("ac", "a", HOW, "not tied"),
        ("abc", "a", HOW, "not tied"),
        ("ab", "c", HOW, "only the tied candidates"),
        ("ab", "ab", HOW, "1 of them can win, not 2"),
        ("ab", "", HOW, "1 of them can win, not 0"),
        ("ab", "aa", HOW, "only the tied candidates"),
        ("ab", "a", " ", "say in up to 200 characters"),
        ("ab", "a", "x" * 201, "say in up to 200 characters"),
    ],
)
def test_decisions_that_are_refused(tied: str, winners: str, how: str, text: str) -> None:
    decision = TieDecision(tuple(tied), tuple(winners), how)
    assert text in meeting("aabb").refused(DecideTie, "bad_command", decision=decision)


def test_without_a_tie_there_is_nothing_to_decide() -> None:
    decision = TieDecision(("a", "b"), ("b",), HOW)
    assert "not tied" in meeting("aab").refused(DecideTie, "bad_command", decision=decision)


def test_two_officers_agree_and_the_history_says_who_drew_the_lot() -> None:
    held = meeting("aabb", "Ann", "Ben")
    asked = decides(held, "ab", "b", lasting=True)
    held.does(ConfirmAction, command_id=asked.command_id, actor="Ben")
    assert [sentence(each, "") for each in held.project(History())][-2:] == [
        f"Ann asked to decide the tie between a and b: b ({HOW}).",
        f"The tie between a and b was decided in favour of b ({HOW}), by Ann and Ben.",
    ]


@pytest.mark.parametrize("method", sorted(METHODS))
def test_other_methods_have_rules_of_their_own(method: str) -> None:
    fault = definition_problem(definition(method, rules=OFFICERS))
    assert (fault is None) == (method in OFFICERS_DECIDE_TIES), fault


def test_an_election_without_officers_cannot_leave_ties_to_them() -> None:
    what = definition("plurality", rules=OFFICERS)
    refused = refuse(Election(), command(CreateElection, definition=what))
    assert "only an election with officers" in refused.text


def test_a_lot_is_drawn_as_before_without_this_rule() -> None:
    ballots = {chosen("v", "a"): 1, chosen("v", "b"): 1}
    counted = count(definition("plurality"), ballots)
    assert [tie.by for tie in counted.ties] == ["lot"] and not counted.undecided


@pytest.mark.parametrize(("length", "is_valid"), [(0, False), (1, True), (200, True), (201, False)])
def test_officers_say_briefly_how_they_have_decided(length: int, is_valid: bool) -> None:
    decision = TieDecision(("a", "b"), ("b",), f" {'x' * length} ")
    tied = {chosen("v", "a"): 1, chosen("v", "b"): 1}

    found = count(definition("plurality", rules=OFFICERS), tied, CountInputs(decisions=(decision,)))

    assert found.winners == (("b",) if is_valid else ())
