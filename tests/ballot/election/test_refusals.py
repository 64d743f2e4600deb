"""The reasons of refusals, by which programs decide what to do next."""

from __future__ import annotations

import pytest

from ballot.election import messages as m
from ballot.election.officers import CLUSTER, REQUESTS_MAX
from tests.ballot.election.test_candidates import Meeting
from tests.ballot.samples import AT, accept, cast, command, opened, refuse
from tests.ballot.secret import CODES, envelope

CODE = bytes(16)


def incomplete():
    """Returns a vote whose list of members has not arrived."""
    meeting = Meeting("Ann")
    meeting.state.complete = False
    return meeting.state


def two_officers():
    return Meeting("Ann", "Ben").state


def full_of_requests():
    meeting = Meeting("Ann", "Ben")
    for _ in range(REQUESTS_MAX):
        meeting.does(m.OpenElection, lasting=True)
    return meeting.state


def closed():
    meeting = Meeting("Ann")
    meeting.does(m.OpenElection)
    meeting.does(m.CloseElection)
    return meeting.state


@pytest.mark.parametrize(
    ("make_state", "kind", "fields", "reason", "text"),
    [
        (two_officers, m.ConfirmAction, {}, "bad_state", "no longer pending"),
        (two_officers, m.ExtendElection, {"closes": AT}, "bad_command", "not in the future"),
        (closed, m.ExtendElection, {"closes": AT + 1}, "bad_state", "is closed"),
        (closed, m.GiveSlips, {"credentials": (CODE,)}, "bad_state", "nobody can vote on paper"),
        (incomplete, m.RemoveVoters, {"credentials": (CODE,)}, "bad_state", "not complete"),
        (opened, m.WithdrawCandidate, {"candidate": "a"}, "bad_state", "with codes"),
        (opened, m.ConfirmAction, {}, "bad_state", "has no officers"),
        (two_officers, m.OpenElection, {"actor": CLUSTER}, "not_authorized", "/office/lake/board"),
        (full_of_requests, m.OpenElection, {}, "bad_state", "50 requests are pending"),
    ],
)
def test_a_refusal_has_its_reason(make_state, kind, fields, reason, text):
    state = make_state()
    refused = refuse(state, command(kind, **{"actor": "Ann", "seen": state.changed, **fields}))
    assert refused.reason == reason
    assert text in refused.text


def test_a_vote_that_is_not_secret_refuses_envelopes():
    refused = refuse(opened(), envelope(CODES[0], b"sealed"))
    assert refused.reason == "bad_ballot"
    assert refused.text.endswith("accepts no envelopes")


def test_a_second_ballot_is_refused_with_the_round_if_there_are_several():
    state = opened()
    for ending in ("has already voted", "has already voted in round 2"):
        accept(state, cast("ida"))
        assert refuse(state, cast("ida")).text.endswith(ending)
        accept(state, *map(command, (m.CloseElection, m.InvalidateElection, m.OpenElection)))
