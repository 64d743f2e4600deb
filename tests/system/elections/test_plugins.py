"""A plug-in with a projection on a real cluster: it is read from a follower, and may fail."""

from __future__ import annotations

import pytest

from ballot.client import Elections
from ballot.election.messages import CloseElection, Refused
from tests.system.elections.clusters import (
    KILLS_NODES,
    RealCluster,
)
from tests.system.elections.polls import Poll

pytestmark = [KILLS_NODES, pytest.mark.long]


def test_a_plug_in_is_read_from_followers_and_stops_alone(cluster: RealCluster) -> None:
    async def test(elections: Elections) -> None:
        poll = await Poll(cluster, elections).opened()
        await poll.vote(1)
        await poll.vote(1)
        for node in poll.members:
            found = await elections.projection(poll.key, "voters", node=node)
            assert not isinstance(found, Refused)
            assert (found.value, found.stopped) == (["v1", "v2"], "")
            assert found.position >= 5  # not older than what this client has seen
        await poll.vote(1)
        await poll.must(poll.ballot("spoiler"))
        await poll.vote(1)
        await poll.must(CloseElection(**poll.head()))
        for node in poll.members:
            found = await elections.projection(poll.key, "voters", node=node)
            assert not isinstance(found, Refused)
            assert "ValueError: no spoiler" in found.stopped
            summary = await elections.projection(poll.key, node=node)
            assert not isinstance(summary, Refused)
            assert summary.value["casted_ballots"] == 5
        outcome = await elections.outcome(poll.key, count=True)
        assert not isinstance(outcome, Refused) and outcome.result is not None
        assert outcome.result.ballots == 5

    cluster.run(test)
