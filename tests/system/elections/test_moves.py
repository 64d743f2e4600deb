"""Elections that move to other nodes while ballots arrive."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

import otp
from ballot.client import RETRYABLE, Elections
from ballot.cluster.embedded import Cluster
from ballot.cluster.topology import MemberList, place
from ballot.requests import MANAGER, slug
from otp.copies.copy_requests import ChangeNodes, ClusterNodes, CopyStatus, GetChanges, StartCopy
from tests.support.ports import ports_in_a_row
from tests.system.elections.clusters import NODES_AND_HOST
from tests.system.elections.polls import Poll, until

pytestmark = pytest.mark.long


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Cluster]:
    monkeypatch.setenv("BALLOT_QUIET_SECONDS", "0.5")
    monkeypatch.setenv("BALLOT_REPLACE_SECONDS", "1")
    with Cluster(base_port=ports_in_a_row(NODES_AND_HOST), run_dir=tmp_path) as cluster:
        yield cluster


async def copy_of(poll: Poll, node: str) -> CopyStatus | None:
    """Asks through two nodes, since a removed one does not reach the others."""
    for _ in range(2):
        with suppress(*RETRYABLE):
            return await poll.elections.copy(poll.key, node)
    return None


async def nodes_of(poll: Poll) -> set[str]:
    """The nodes that have a copy of the whole log now."""
    copies = {node: await copy_of(poll, node) for node in poll.cluster.nodes}
    return {node for node, copy in copies.items() if copy and copy.phase in ("voter", "serve")}


async def writer_of(poll: Poll) -> str:
    for node in poll.cluster.nodes:
        copy = await copy_of(poll, node)
        if copy is not None and copy.phase == "serve":
            return node
    return ""


def managers(poll: Poll) -> dict[str, int]:
    """The process of the manager on each node."""
    return {node: pid for (node, path), pid in poll.processes().items() if path == "node/manager"}


def paths(poll: Poll, node: str) -> list[str]:
    """All processes and supervisors of a node."""
    with poll.cluster.node(node) as handle:
        return [row.path for row in handle.processes()]


def test_an_election_moves_when_a_node_leaves_the_ring(cluster: Cluster) -> None:
    """People remove the writer's node from the record of the nodes."""

    async def test() -> None:
        sockets = [cluster.socket_dir(node) for node in cluster.nodes]
        async with (
            Elections(sockets, token=cluster.token) as elections,
            otp.AsyncClient(f"{sockets[0]}/mailroom.sock") as client,
        ):
            poll = await Poll(cluster, elections).opened()
            await poll.vote(50)
            leaving = poll.members[0]
            current = (await client.call("coordination", GetChanges(0))).members
            assert current is not None and {*current.addresses} == {*cluster.nodes}
            others = {n: at for n, at in current.addresses.items() if n != leaving}
            wanted = ClusterNodes(current.version + 1, others)
            before = managers(poll)
            assert (await client.call("coordination", ChangeNodes(current, wanted)))[0]
            members = place(MemberList(tuple(sorted(others)), wanted.version), poll.key)

            async def moved() -> bool:
                await poll.vote(5)
                return await writer_of(poll) == members[0] and await nodes_of(poll) == {*members}

            async def old_copy_deleted() -> bool:
                return not any(path.endswith(slug(poll.key)) for path in paths(poll, leaving))

            async def is_disconnected() -> bool:
                with cluster.node(members[0]) as writer:
                    return leaving not in writer.nodes()

            async def started_again() -> bool:
                with cluster.node(leaving) as node:
                    node.cast(MANAGER, StartCopy(poll.key))
                return not await old_copy_deleted()

            await until(moved)
            await until(old_copy_deleted)

            # A manager whose record is late starts the copy again. The writer cannot dismiss it.
            await until(is_disconnected)
            await until(started_again)
            await until(old_copy_deleted)

            assert managers(poll) == before, "a manager has crashed"
            poll.members = members
            await poll.check()

    asyncio.run(test())


def test_a_node_that_stays_away_is_replaced(cluster: Cluster) -> None:
    async def test() -> None:
        sockets = [cluster.socket_dir(node) for node in cluster.nodes]
        async with Elections(sockets, token=cluster.token) as elections:
            poll = await Poll(cluster, elections).opened()
            await poll.vote(50)
            gone = poll.members[0]
            with cluster.node("host") as host:
                await asyncio.to_thread(host.terminate_child, "nodes", gone)

            async def replaced() -> bool:
                await poll.vote(5)
                return len(await nodes_of(poll) - {gone}) == 5

            await until(replaced)
            others = MemberList(tuple(n for n in cluster.nodes if n != gone), 1)
            poll.members = place(others, poll.key)
            await poll.check()

    asyncio.run(test())
