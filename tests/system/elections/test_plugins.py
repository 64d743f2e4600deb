"""A plug-in with a projection on a real cluster: it is read from a follower, and may fail."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from ballot.client import Elections
from ballot.cluster.embedded import Cluster
from ballot.election.messages import CloseElection, Refused
from tests.ports import ports_in_a_row
from tests.system.elections.plug_ins import install
from tests.system.elections.polls import Poll

pytestmark = pytest.mark.long

NODES_AND_HOST = 9
MODULE = """
from ballot.election.projections import Projection

class Voters(Projection):
    public = True

    def __init__(self):
        self.names = []

    def ballot_casted(self, event):
        if event.ballot.credential == "v4":
            raise ValueError("not v4")
        self.names.append(event.ballot.credential)

    def value(self):
        return self.names
"""


@pytest.fixture
def plugin(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    folder = install(tmp_path / "packages", "voters", MODULE)
    monkeypatch.setenv("PYTHONPATH", folder, prepend=":")


def test_a_plug_in_is_read_from_followers_and_stops_alone(plugin: None, tmp_path: Path) -> None:
    async def test(cluster: Cluster) -> None:
        nodes = [cluster.socket_dir(node) for node in cluster.nodes]
        async with Elections(nodes, token=cluster.token) as elections:
            poll = await Poll(cluster, elections).opened()
            await poll.vote(1)
            await poll.vote(1)
            for node in poll.members:
                found = await elections.projection(poll.key, "voters", node=node)
                assert not isinstance(found, Refused)
                assert (found.value, found.stopped) == (["v1", "v2"], "")
                assert found.position >= 5  # not older than what this client has seen
            await poll.vote(1)
            await poll.vote(2)
            await poll.must(CloseElection(**poll.head()))
            for node in poll.members:
                found = await elections.projection(poll.key, "voters", node=node)
                assert not isinstance(found, Refused)
                assert "ValueError: not v4" in found.stopped
                summary = await elections.projection(poll.key, node=node)
                assert not isinstance(summary, Refused)
                assert summary.value["casted_ballots"] == 5
            outcome = await elections.outcome(poll.key, count=True)
            assert not isinstance(outcome, Refused) and outcome.result is not None
            assert outcome.result.ballots == 5

    with Cluster(base_port=ports_in_a_row(NODES_AND_HOST), run_dir=tmp_path / "runs") as cluster:
        asyncio.run(test(cluster))
