"""Secret votes while sites are killed, and after a community is lost."""

from __future__ import annotations

import pytest

from ballot.election.messages import (
    CloseElection,
    OpenElection,
    SkipCommunity,
)
from ballot.election.opening import waits_for_key
from ballot.requests import HOST
from otp.testing import eventually
from tests.system.elections.clusters import (
    KILLS_SITES,
    SECONDS_MAX,
)
from tests.system.visitors import waits
from tests.system.visitors.secret_votes import SecretVote

pytestmark = [KILLS_SITES, pytest.mark.long]

ABSENT_MS = 1000
"""The time that a community of this cluster has for its work."""
KILLS = 2
"""In each step. The pause before a restart grows, so `test_opener` kills after each message."""
ALONE = "alone"
MARKS = [[0, 1, 0], [1, 0, 0]]


def openings(vote):
    """Returns what the communities have done for both questions."""
    return [waits.opening(vote.cluster, key) for key in vote.keys]


def kill_sites(cluster):
    """`kill -9` of all four sites."""
    for name in cluster.sites.urls:
        cluster.kill(HOST, f"sites/{name}")


def kill_sites_at_work(cluster, vote, is_done):
    """Kills all sites each time that one of them has done something, or when all is done."""
    for _ in range(KILLS):
        before = openings(vote)
        eventually(
            lambda before=before: (now := openings(vote)) != before or all(map(is_done, now)),
            within=SECONDS_MAX,
        )
        kill_sites(cluster)


@pytest.mark.very_long
def test_killed_sites_lose_no_key_and_no_ballot(cluster):
    vote = SecretVote(cluster, 6)
    vote.create()
    kill_sites_at_work(cluster, vote, lambda opening: not waits_for_key(opening))
    waits.keys_exchanged(cluster, vote.keys)
    vote.all(OpenElection)
    vote.cast(MARKS, vote.codes[:3])
    kill_sites(cluster)
    vote.cast(MARKS, vote.codes[3:])
    vote.all(CloseElection)
    kill_sites_at_work(cluster, vote, lambda opening: opening.inner.complete)
    ranked, motion = vote.results()
    assert ranked.rounds[0].tally["b"] == motion.tally["yes"] == 6
    assert not any(ALONE in note for result in (ranked, motion) for note in result.notes)


def test_two_officers_go_on_without_a_community_that_is_lost(cluster):
    vote = SecretVote(cluster, 6, ("Ann", "Bob")).open()
    vote.cast(MARKS, vote.codes[:3])
    with cluster.without("sites/CA", "nodes/CA-A-1", "nodes/CA-B-1"):
        vote.cast(MARKS, vote.codes[3:])
        vote.all(CloseElection)
        waits.clock(max(each.outer.since for each in openings(vote)) + ABSENT_MS)
        vote.all(SkipCommunity, community="CA")
        ranked, motion = vote.results()
    assert ranked.rounds[0].tally["b"] == motion.tally["yes"] == 6
    for result in (ranked, motion):
        (note,) = [note for note in result.notes if ALONE in note]
        assert note.startswith("MI opened its envelopes alone, since CA did not take part")
