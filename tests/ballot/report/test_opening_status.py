"""What officers and readers learn while envelopes are opened."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from ballot.election.messages import Report, SkipCommunity
from ballot.election.opening import ABSENT_MS
from ballot.report.opening_status import opening_status
from tests.ballot.secret import CODES, Vote


@pytest.fixture
def vote():
    """A vote with five ballots, after the close."""
    vote = Vote().open()
    for code in CODES[:5]:
        vote.cast(code, [1, 0, 0])
    return vote.close()


def news(vote, ballots=5):
    """Returns what people read, and whom officers can leave out."""
    found = opening_status(vote.state.opening, ballots)
    return found.text, found.missing


def test_each_step_names_who_must_do_something(vote):
    assert news(vote) == ("The sites of CA and MI must now open their envelopes.", ("CA", "MI"))
    vote.report("MI", "outer")
    assert news(vote) == ("The site of CA must now open its envelopes.", ("CA",))
    vote.report("CA", "outer")
    assert news(vote)[0] == "The list of ballots is being recorded."
    vote.record("outer")
    assert news(vote)[1] == ("NY", "TX")


def test_two_lists_name_both_communities(vote):
    vote.report("CA", "outer", Report(5, (bytes(32),)))
    vote.report("MI", "outer")
    text, missing = news(vote)
    assert text.startswith("CA and MI opened the same envelopes but found different ballots.")
    assert "only declare it void" in text and missing == ()
    assert opening_status(vote.state.opening, 5).only_void


def test_why_nobody_opens_the_envelopes(vote):
    assert "Fewer than 5 ballots" in news(vote, 4)[0]
    other = Vote().open().close()
    other.state.opening = replace(vote.state.opening)
    vote.report("CA", "outer", Report(refused="others"))
    assert "CA previously saw a different set of ballots" in news(vote)[0]


def test_who_was_left_out_is_not_waited_for(vote):
    vote.report("MI", "outer")
    vote.at += ABSENT_MS
    vote.officer(SkipCommunity, community="CA")
    assert news(vote) == ("The list of ballots is being recorded.", ())
