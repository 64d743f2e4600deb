"""No officer can leave a new secret vote with too few ballots. Old logs that did so stay valid."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from ballot.election import messages as m
from ballot.election.codes import code_hashes
from ballot.election.edition import with_edition
from ballot.election.rules import scheduled
from tests.ballot.samples import AT, KEY
from tests.ballot.secret import CODES, Vote, audit, secret_definition

CLOSES = AT + 60_000


def voted(ballots, *, is_new=True):
    what = replace(secret_definition(), closes=CLOSES)
    vote = Vote(with_edition(what) if is_new else what).open()
    for code in CODES[:ballots]:
        vote.cast(code, [1, 0, 0])
    return vote


def remove(vote, codes):
    hashes = code_hashes(codes, "secret")
    ballots = tuple(vote.state.present.get(each.hex(), b"") for each in hashes)
    return vote.officer(m.RemoveVoters, credentials=hashes, ballots=ballots)


@pytest.mark.parametrize("ballots", [0, 1, 4])
def test_only_the_clock_closes_with_fewer_than_five(ballots):
    vote = voted(ballots)
    assert vote.officer(m.CloseElection) == "bad_state"
    vote.at = CLOSES
    assert isinstance(vote.do(scheduled(vote.state, CLOSES)), m.ElectionClosed)


def test_the_ballots_are_counted_when_the_second_officer_agrees():
    vote = voted(5)
    vote.state.officers["Ben"] = b"b" * m.CREDENTIAL_HASH_BYTES
    asked = vote.officer(m.CloseElection, lasting=True)
    agreement = m.ConfirmAction(command_id=asked.command_id, key=KEY, actor="Ben", seen=10**6)
    removal = remove(vote, CODES[:1])
    vote.do(replace(agreement, command_id=removal.command_id))
    assert vote.do(agreement) == "bad_state"
    vote.cast(CODES[5], [1, 0, 0])
    assert isinstance(vote.do(agreement), m.ElectionClosed)


def test_five_members_must_be_left():
    vote = voted(0)
    assert remove(vote, CODES[4:]) == "bad_state"
    assert isinstance(remove(vote, CODES[5:]), m.VotersRemoved)


def test_a_log_of_the_first_edition_passes_the_audit_as_before():
    vote = voted(4, is_new=False)
    assert isinstance(remove(vote, CODES[4:]), m.VotersRemoved)
    assert isinstance(vote.officer(m.CloseElection), m.ElectionClosed)
    assert audit(KEY, vote.log).status == "opening"
