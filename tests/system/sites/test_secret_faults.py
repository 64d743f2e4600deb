"""Secret votes while sites are killed, and after a community is lost."""

from __future__ import annotations

import msgspec
import pytest

import otp
from ballot.client import Elections
from ballot.cluster.embedded import Cluster
from ballot.election.messages import (
    CloseElection,
    ConfirmAction,
    OpenElection,
    Recorded,
    SkipCommunity,
)
from ballot.election.opening import ENVELOPES, waits_for_key
from ballot.election.state import Opening
from ballot.requests import HOST
from otp.testing import eventually
from tests.ports import ports_in_a_row
from tests.system.sites.test_secret_votes import SECONDS_MAX, SecretVote

pytestmark = pytest.mark.long

HOST_NODES_AND_SITES = 13
COMMUNITIES = ("CA", "MI", "NY", "TX")
KILLS = 2
"""In each step. The pause before a restart grows, so `test_opener` kills after each message."""
ALONE = "alone"
MARKS = [[0, 1, 0], [1, 0, 0]]


@pytest.fixture(scope="module")
def cluster(no_orphans, tmp_path_factory):
    """A cluster of these tests, in which a community has a second to do its work."""
    pytest.importorskip("litestar")
    port, runs = ports_in_a_row(HOST_NODES_AND_SITES), tmp_path_factory.mktemp("runs")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("BALLOT_ABSENT_SECONDS", "1")
        with Cluster(base_port=port, run_dir=runs, web=True) as started:
            started.sites.join()
            assert started.sites.problems == {}
            yield started


def openings(vote):
    """Returns what the communities have done for both questions."""

    async def read(cluster, officer):
        return [(await cluster.projection(key, ENVELOPES)).value for key in vote.keys]

    return [msgspec.convert(each, Opening, strict=False) for each in vote.run(read)]


def kill_sites(cluster):
    """`kill -9` of all four sites."""
    with cluster.node(HOST) as host:
        for name in COMMUNITIES:
            eventually(
                lambda name=name: host.kill(f"sites/{name}"),
                within=SECONDS_MAX,
                ignoring=(otp.NoProcess,),
            )


def kill_sites_at_work(cluster, vote, is_done):
    """Kills all sites each time that one of them has done something, or when all is done."""
    for _ in range(KILLS):
        before = openings(vote)
        eventually(
            lambda before=before: (now := openings(vote)) != before or all(map(is_done, now)),
            within=SECONDS_MAX,
        )
        kill_sites(cluster)


def test_killed_sites_lose_no_key_and_no_ballot(cluster):
    vote = SecretVote(cluster, 6)
    vote.run(vote.create)
    kill_sites_at_work(cluster, vote, lambda opening: not waits_for_key(opening))
    vote.all(OpenElection)
    vote.cast(MARKS, vote.codes[:3])
    kill_sites(cluster)
    vote.cast(MARKS, vote.codes[3:])
    vote.all(CloseElection)
    kill_sites_at_work(cluster, vote, lambda opening: opening.inner.complete)
    ranked, motion = vote.results()
    assert ranked.rounds[0].tally["b"] == motion.tally["yes"] == 6
    assert not any(ALONE in note for result in (ranked, motion) for note in result.notes)


class VoteOfTwo(SecretVote):
    """Ann asks for each action, and Bob confirms it."""

    officers = ("Ann", "Bob")

    def all(self, kind, **fields):
        super().all(kind, **fields)
        self.run(self.confirm)

    async def confirm(self, cluster, officer):
        nodes = [self.cluster.socket_dir(node) for node in self.cluster.nodes]
        async with Elections(nodes, token="token of Bob") as bob:
            for key in self.keys:
                status = await bob.office(key)
                id, seen = status.requests[-1].command_id, status.changed
                command = ConfirmAction(command_id=id, key=key, actor="Bob", seen=seen)
                answer = await bob.command(command, timeout=SECONDS_MAX)
                assert isinstance(answer, Recorded), answer


def test_two_officers_go_on_without_a_community_that_is_lost(cluster):
    """The last test of this file: the community stays away."""
    vote = VoteOfTwo(cluster, 6).open()
    vote.cast(MARKS, vote.codes[:3])
    with cluster.node(HOST) as host:
        host.terminate_child("sites", "CA")
        for node in ("CA-A-1", "CA-B-1"):
            host.terminate_child("nodes", node)
    vote.cast(MARKS, vote.codes[3:])
    vote.all(CloseElection)
    vote.all(SkipCommunity, community="CA")
    ranked, motion = vote.results()
    assert ranked.rounds[0].tally["b"] == motion.tally["yes"] == 6
    for result in (ranked, motion):
        (note,) = [note for note in result.notes if ALONE in note]
        assert note.startswith("MI opened its envelopes alone, since CA did not take part")
