"""What the page of a vote says of a request, before another officer agrees."""

from __future__ import annotations

import pytest

from ballot.election.codes import code_hash
from ballot.election.messages import (
    AddVoters,
    CloseElection,
    ExtendElection,
    InvalidateBallot,
    RemoveVoters,
    SendMails,
    ValidateBallot,
)
from ballot.office.actions import VoteState
from ballot.office.database import Proxy
from ballot.requests import OfficeStatus
from ballot.web.office.waiting_requests import waiting_requests
from tests.ballot.office.mails import KEY, START, member, sample_vote


@pytest.mark.parametrize(
    ("kind", "word"), [(ValidateBallot, "valid"), (InvalidateBallot, "invalid")]
)
def test_the_second_officer_reads_whose_ballot_is_judged_and_how(kind, word):
    zoe = member(1, "Zoe")
    action = kind(command_id=b"7" * 16, key=KEY, actor="Ann", credential=code_hash(zoe.code).hex())
    view = VoteState({KEY: OfficeStatus("closed", 1, True, START, (), (action,), ())}, {})
    (request,) = waiting_requests(sample_vote(), view, [zoe, member(2, "Yan")], "Ben", (), START)
    assert request.text.endswith(f" {word}") and request.members == ["Zoe"]
    assert bool(request.cautions) == (kind is InvalidateBallot)
    assert not request.warnings, "programs could not agree"


def test_the_second_officer_reads_the_whole_text_of_a_mail():
    text = "Dear {name},\n\nhttps://elsewhere.example/?{code}\n{link}\n" + "\n" * 99 + "The end"
    action = SendMails(
        command_id=b"7" * 16,
        key=KEY,
        actor="Ann",
        mail="invitation",
        members=11,
        subject="Vote!",
        text=text,
    )
    view = VoteState({KEY: OfficeStatus("open", 1, True, START, (), (action,), ())}, {})
    (request,) = waiting_requests(sample_vote(), view, [], "Ben", (), START)
    assert request.text.startswith("send 11 members an edited email")
    assert (request.subject, request.mail) == ("Vote!", text)


def asked(kind, number, **fields):
    return kind(command_id=bytes([number]) * 16, key=KEY, actor="Ann", **fields)


def shown(*requests, members=(), ballots=None, now=START):
    view = VoteState({KEY: OfficeStatus("open", 1, True, START, (), requests, ())}, ballots or {})
    return waiting_requests(sample_vote(), view, members, "Ben", (), now)


def test_the_second_officer_reads_the_votes_of_new_members_and_who_gets_the_link():
    proxy = Proxy(1, "Ann Lee", "ann@lake.example")
    kim = member(3, "Kim", code="", offers={member(3).code: ""}, proxy=proxy)
    action = asked(AddVoters, 1, credentials=(code_hash(member(3).code),), shares=(85_250,))
    (request,) = shown(action, members=[member(1), kim])
    assert request.members == [
        "Kim. Votes: 85.25. Ann Lee votes for this member. "
        "The link will be sent to ann@lake.example."
    ]


def test_the_page_names_what_else_ends():
    zoe = {"credentials": (code_hash(member(1).code),)}
    requests = [(CloseElection, {}), (ExtendElection, {"closes": START + 1}), (RemoveVoters, zoe)]
    new = [asked(kind, n, lasting=True, **fields) for n, (kind, fields) in enumerate(requests)]
    close, extend, remove = shown(*new)
    assert close.ends == [extend.text, remove.text]  # nobody can be removed after the close
    assert extend.ends == ["close voting now"] and remove.ends == []
    old = [asked(kind, n, **fields) for n, (kind, fields) in enumerate(requests)]
    assert [len(each.ends) for each in shown(*old)] == [2, 2, 2]


def test_nobody_is_asked_to_agree_to_what_is_not_possible_any_more():
    zoe = member(1, "Zoe")
    late = asked(ExtendElection, 1, closes=START)
    assert [each.problem for each in shown(late)] == ["This time has already passed."]
    assert [each.problem for each in shown(late, now=START - 1)] == [""]
    remove = asked(RemoveVoters, 1, credentials=(code_hash(zoe.code),), ballots=(b"first",))

    def problem(ballot):
        (request,) = shown(remove, members=[zoe], ballots={zoe.code: {KEY: ballot}})
        return request.problem

    assert problem(b"first") == ""
    assert problem(b"second") == "Someone on this list has voted since then."
