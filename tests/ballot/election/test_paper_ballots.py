"""Ballots on paper beside those from browsers."""

from __future__ import annotations

import re
from typing import Any

import pytest

from ballot.election.audit import BrokenRule
from ballot.election.codes import code_hash, code_hashes, new_code
from ballot.election.history import History
from ballot.election.messages import (
    Choice,
    CloseElection,
    ConfirmAction,
    CountSlips,
    ExtendElection,
    GiveSlips,
    OpenElection,
    RemoveVoters,
    SendMails,
)
from ballot.election.paper_ballots import ON_PAPER, VOTES_ON_PAPER, box_number
from ballot.election.projections import Summary
from ballot.election.rules import ballots_counted, scheduled
from ballot.report.history import sentence
from tests.ballot.election.test_candidates import CODES, Meeting
from tests.ballot.samples import AT, KEY, chosen, ranked, refuse, spoilt
from tests.ballot.secret import Vote, audit
from tests.support.errors import raises

HASHES = [code_hash(code) or b"" for code in CODES]
HOUR = 3_600_000
MANY = [new_code(bytes([number]) * 10) for number in range(1, 15)]


def slips(*ballots: tuple[int, Choice], box: int | None = None, given: int = 1) -> dict[str, Any]:
    total = sum(number for number, _ in ballots)
    return {"ballots": ballots, "box": total if box is None else box, "given": given}


def hall(*officers: str, closes: int = AT + HOUR) -> Meeting:
    """An open vote in which the first member votes on paper."""
    meeting = Meeting(*(officers or ("Ann",)))
    meeting.does(ExtendElection, closes=closes)
    if meeting.state.requests:
        (asked,) = meeting.state.requests
        meeting.does(ConfirmAction, command_id=asked, actor="Ben")
    meeting.does(OpenElection, actor="schedule")
    meeting.does(GiveSlips, credentials=HASHES[:1])
    return meeting


def closes_by_schedule(meeting: Meeting) -> Any:
    due = scheduled(meeting.state, meeting.at)
    return None if due is None else meeting.carries_out(due)


# --- who votes how -------------------------------------------------------------------------------


def test_a_member_votes_in_a_browser_or_on_paper() -> None:
    meeting = hall()
    refused = refuse(meeting.state, meeting.votes(CODES[0], "a"))
    assert refused.reason == "already_voted" and "voting on paper" in refused.text
    assert "paper" in meeting.refused(GiveSlips, "already_voted", credentials=HASHES[:1])
    meeting.carries_out(meeting.votes(CODES[1], "a"))
    assert "online" in meeting.refused(GiveSlips, "already_voted", credentials=HASHES[1:3])
    assert HASHES[2].hex() not in meeting.state.present  # nobody of a refused list is marked


@pytest.mark.parametrize(
    ("codes", "reason", "text"),
    [
        ((), "bad_command", "hash"),
        ((b"short",), "bad_command", "hash"),
        ((HASHES[1], HASHES[1]), "bad_command", "twice"),
        ((bytes(16),), "not_authorized", "codes"),
    ],
)
def test_codes_that_cannot_be_marked(codes: tuple[bytes, ...], reason: str, text: str) -> None:
    assert text in hall().refused(GiveSlips, reason, credentials=codes)


def test_marks_need_one_officer_and_disturb_nobody() -> None:
    meeting = hall("Ann", "Ben")
    asked = meeting.does(ExtendElection, closes=AT + 2 * HOUR, lasting=True)
    seen, old = meeting.state.changed, meeting.state.changed - 1
    meeting.does(GiveSlips, credentials=HASHES[1:2], actor="Ben", seen=old)
    meeting.does(GiveSlips, credentials=HASHES[2:3], actor="Ann", seen=old)
    assert (meeting.state.changed, [*meeting.state.requests]) == (seen, [asked.command_id])
    meeting.does(SendMails, mail="reminder", members=1, seen=seen)


def test_a_returned_ballot_paper_frees_the_member() -> None:
    """Its number stays in `given`: else one that was handed out later could replace it."""
    meeting, new = hall(), code_hash(CODES[3].replace("0", "1")) or b""
    change = {"credentials": HASHES[:1], "replacements": (new,)}
    meeting.refused(RemoveVoters, "other_ballot", **change, ballots=(b"",))
    removed = meeting.does(RemoveVoters, **change, ballots=(ON_PAPER,))
    assert removed.ballots == 0 and meeting.project(Summary()).casted_ballots == 0
    assert (meeting.state.paper_ballots.out, meeting.project(Summary()).slips) == (0, 0)
    meeting.does(GiveSlips, credentials=HASHES[1:2])
    one = (1, ranked("a"))
    meeting.refused(CountSlips, "wrong_version", **slips(one, given=1))
    meeting.does(CountSlips, **slips(one, given=2))


# --- the count -----------------------------------------------------------------------------------


def test_nobody_closes_before_the_count_and_browsers_vote_until_the_closing_time() -> None:
    meeting = hall()
    assert "paper" in meeting.refused(CloseElection, "bad_state")
    meeting.at = AT + HOUR - 1
    meeting.carries_out(meeting.votes(CODES[1], "b"))
    meeting.at += 1
    assert closes_by_schedule(meeting) is None
    late = refuse(meeting.state, meeting.votes(CODES[2], "a"), at=meeting.at)
    assert (late.reason, late.text) == ("not_open", "lake/1: voting has closed")
    assert meeting.project(Summary()).awaits_paper_ballots(meeting.at)
    assert not meeting.project(Summary()).awaits_paper_ballots(meeting.at - 1)
    meeting.does(CountSlips, **slips((1, ranked("c a"))))
    late = refuse(meeting.state, meeting.votes(CODES[2], "a"))
    assert late.reason == "not_open" and "have been counted" in late.text
    assert "counted" in meeting.refused(
        RemoveVoters, "bad_state", credentials=HASHES[:1], ballots=(b"",)
    )
    assert closes_by_schedule(meeting).kind == "election_closed"
    assert ballots_counted(meeting.state) == {ranked("b"): 1, ranked("c a"): 1}
    figures = meeting.project(Summary())
    assert (figures.status, figures.casted_ballots, figures.slips) == ("closed", 2, 1)
    assert not figures.awaits_paper_ballots(meeting.at)


def test_without_a_closing_time_the_count_closes_the_vote() -> None:
    meeting = Meeting("Ann")
    meeting.does(OpenElection)
    meeting.does(GiveSlips, credentials=HASHES)
    assert closes_by_schedule(meeting) is None
    meeting.does(CountSlips, **slips((2, ranked("a")), (1, spoilt("overvote")), given=4))
    assert closes_by_schedule(meeting).actor == "schedule"


@pytest.mark.parametrize(
    ("content", "reason", "text"),
    [
        (slips((1, ranked("a")), box=2), "bad_ballot", "2 ballots were in the box, but 1 "),
        (slips((2, ranked("a")), box=1), "bad_ballot", "1 ballot was in the box, but 2 were "),
        (slips((2, ranked("a")), (-1, ranked("b"))), "bad_ballot", "in the box"),
        (slips((2, ranked("a"))), "bad_ballot", "only 1 member "),
        (slips((1, ranked("a")), given=0), "wrong_version", "reload"),
        (slips((1, ranked("x"))), "unknown_candidate", "'x'"),
        (slips((1, chosen("v", "a"))), "bad_ballot", "ranked"),
    ],
)
def test_contents_that_the_box_cannot_have(content: dict[str, Any], reason: str, text: str) -> None:
    assert text in hall().refused(CountSlips, reason, **content)


def test_a_box_with_too_many_ballots_is_refused_with_both_numbers() -> None:
    meeting = hall()
    meeting.does(GiveSlips, credentials=HASHES[1:2])
    text = meeting.refused(CountSlips, "bad_ballot", **slips((3, ranked("a")), given=2))
    assert "3 paper ballots were entered, but only 2 members were given one" in text


def test_without_paper_there_is_nothing_to_enter() -> None:
    meeting = Meeting("Ann")
    meeting.does(OpenElection)
    assert "no paper ballots" in meeting.refused(CountSlips, "bad_state", **slips(given=0))


def test_two_officers_enter_the_box_and_a_new_closing_time_ends_their_request() -> None:
    meeting = hall("Ann", "Ben")
    asked = meeting.does(CountSlips, **slips((1, ranked("a"))), lasting=True)
    later = meeting.does(ExtendElection, closes=AT + 2 * HOUR, lasting=True)
    meeting.does(ConfirmAction, command_id=later.command_id, actor="Ben")
    assert asked.command_id not in meeting.state.requests
    asked = meeting.does(CountSlips, **slips((1, ranked("a"))), lasting=True)
    meeting.does(GiveSlips, credentials=HASHES[1:2])
    confirm = {"command_id": asked.command_id, "actor": "Ben"}
    assert "paper" in meeting.refused(ConfirmAction, "wrong_version", **confirm)


def test_the_history_names_ballots_on_paper_only_after_their_count() -> None:
    meeting = hall("Ann", "Ben")
    before = meeting.project(History())
    assert not any("paper" in sentence(each, "") for each in before)
    asked = meeting.does(CountSlips, **slips((1, ranked("a"))), lasting=True)
    meeting.does(ConfirmAction, command_id=asked.command_id, actor="Ben")
    assert [sentence(each, "") for each in meeting.project(History())[len(before) :]] == [
        "1 paper ballot was counted (members who were given one: 1), by Ann and Ben. The ballot "
        "box number is 62d4-e415-a8ec-9111. Ann marked 1 member as voting on paper.",
    ]


# --- secret votes --------------------------------------------------------------------------------


def secret_hall(on_paper: int, from_browsers: int) -> Vote:
    vote = Vote(codes=MANY).open()
    if on_paper:
        vote.officer(GiveSlips, credentials=code_hashes(MANY[:on_paper], "secret"))
    for code in MANY[on_paper : on_paper + from_browsers]:
        assert vote.cast(code, [1, 2, 0]).kind == "envelope_casted"
    return vote


def count_box(vote: Vote, number: int, text: str = "b") -> Any:
    content = slips(
        *([(number, ranked(text))] if number else []), given=vote.state.paper_ballots.given
    )
    return vote.officer(CountSlips, **content)


@pytest.mark.parametrize(
    ("on_paper", "in_box", "from_browsers", "is_possible"),
    [
        (5, 5, 5, True),
        (6, 5, 5, True),
        (5, 5, 0, True),
        (1, 0, 5, True),
        (5, 4, 5, False),  # one would show what its voter chose
        (5, 5, 4, False),
        (4, 4, 1, False),  # together they are five, but the envelope would be opened alone
        (4, 4, 0, False),
    ],
)
def test_a_secret_vote_needs_five_of_each_kind(
    on_paper: int, in_box: int, from_browsers: int, is_possible: bool
) -> None:
    vote = secret_hall(on_paper, from_browsers)
    answer = count_box(vote, in_box)
    assert (getattr(answer, "kind", answer) == "slips_counted") == is_possible, answer


def test_a_secret_vote_counts_paper_and_envelopes() -> None:
    vote = secret_hall(5, 6)
    count_box(vote, 5)
    due = scheduled(vote.state, vote.at)
    assert due is not None and vote.do(due).kind == "election_closed"
    assert vote.state.status == "opening"
    vote.open_envelopes()
    assert vote.state.status == "closed"
    assert ballots_counted(vote.state) == {ranked("a b"): 6, ranked("b"): 5}


def test_with_paper_alone_there_is_nothing_to_open() -> None:
    vote, summary = secret_hall(5, 0), Summary()
    count_box(vote, 5)
    vote.do(scheduled(vote.state, vote.at))
    for event in vote.log:
        getattr(summary, event.kind)(event)
    assert (vote.state.status, summary.value().status) == ("closed", "closed")


def test_an_envelope_of_a_member_on_paper_is_not_opened() -> None:
    """A dishonest writer could add it to the log."""
    vote = secret_hall(0, 6)
    vote.officer(GiveSlips, credentials=code_hashes([MANY[6]], "secret"))
    for code in MANY[6:8]:
        vote.state.present.pop(code_hashes([code], "secret")[0].hex(), None)
        vote.cast(code, [1, 2, 0])
    with raises(BrokenRule, kind="envelope_casted", rule=VOTES_ON_PAPER):
        audit(KEY, vote.log)


def test_the_history_says_that_the_box_has_closed_the_vote():
    meeting = hall("Ann")
    meeting.does(CountSlips, **slips((1, ranked("a"))))
    closes_by_schedule(meeting)
    last = sentence(meeting.project(History())[-1], "")
    assert last == "Voting closed because the paper ballots were counted."


def test_the_number_of_a_box_depends_only_on_its_ballots():
    yes, no = Choice("v", (("yes",),)), Choice("v", (("no",),))
    number = box_number([(5, yes), (1, no)])
    assert re.fullmatch("[0-9a-f]{4}(-[0-9a-f]{4}){3}", number)
    assert number == box_number([(1, no), (2, yes), (3, yes)])
    assert number != box_number([(1, yes), (5, no)])
