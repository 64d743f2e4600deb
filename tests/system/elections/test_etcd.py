"""A cluster whose record store is in etcd, while members of etcd are killed."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from ballot.cli.status import etcd_warnings
from ballot.client import CommandTimeout, Elections
from ballot.cluster.embedded import Cluster
from ballot.cluster.records import EtcdOptions
from tests.support.etcd import WITHOUT_ETCD, EtcdMembers, etcd_members, installed
from tests.support.ports import ports_in_a_row
from tests.system.elections.polls import Poll

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not installed(), reason=WITHOUT_ETCD),
]

NODES_AND_HOST = 9
BALLOTS = 30


@pytest.fixture
def etcd(tmp_path: Path) -> Iterator[EtcdMembers]:
    with etcd_members(tmp_path / "etcd", 3) as members:
        yield members


@pytest.fixture
def cluster(etcd: EtcdMembers, tmp_path: Path) -> Cluster:
    """A cluster that has not started yet."""
    options = EtcdOptions(endpoints=etcd.endpoints)
    return Cluster(base_port=ports_in_a_row(NODES_AND_HOST), run_dir=tmp_path, etcd=options)


def connected(cluster: Cluster) -> Elections:
    return Elections([cluster.socket_dir(node) for node in cluster.nodes], token=cluster.token)


def test_elections_continue_while_members_of_etcd_are_killed(
    etcd: EtcdMembers, cluster: Cluster
) -> None:
    async def test() -> None:
        async with connected(cluster) as elections:
            running, orphaned = [await Poll(cluster, elections).opened() for _ in range(2)]
            await asyncio.to_thread(etcd.kill, 0)
            (warning,) = etcd_warnings(EtcdOptions(endpoints=etcd.endpoints))
            assert etcd.endpoints[0] in warning
            await running.kill_writer()
            await running.vote(BALLOTS)
            created = await Poll(cluster, elections).opened()

            await asyncio.to_thread(etcd.kill, 1)  # no quorum
            await asyncio.to_thread(running.kill, running.members[1], "manager")
            await running.vote(BALLOTS)
            await orphaned.kill_writer()
            vote = orphaned.ballot("ann")
            with pytest.raises(CommandTimeout):
                await elections.command(vote, timeout=4.0)
            await created.vote(BALLOTS)

            await asyncio.to_thread(etcd.start, 1)
            orphaned.keep(vote, await orphaned.must(vote))
            for poll in (running, orphaned, created, await Poll(cluster, elections).opened()):
                await poll.vote()
                await poll.check()

    with cluster:
        asyncio.run(test())


def test_nodes_start_before_etcd(etcd: EtcdMembers, cluster: Cluster) -> None:
    async def test() -> None:
        async with connected(cluster) as elections:
            poll = await Poll(cluster, elections).opened()
            await poll.vote(BALLOTS)
            await poll.check()

    etcd.kill()
    starting = threading.Thread(target=etcd.start)
    starting.start()
    with cluster:
        starting.join()
        asyncio.run(test())
