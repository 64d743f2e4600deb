"""Elections with a damaged log, with slow disks, and with a writer that cannot be killed."""

import asyncio
import signal

import psutil
import pytest

from ballot.cluster.embedded import Cluster
from tests.otp.durable.cluster.test_sick_machines import flip_text
from tests.otp.durable.test_on_a_node import NEEDS_CC, with_disk
from tests.support.ports import ports_in_a_row
from tests.system.elections.clusters import KILLS_NODES
from tests.system.elections.polls import Poll, until
from tests.system.elections.test_etcd import NODES_AND_HOST, connected

pytestmark = [KILLS_NODES, pytest.mark.long]


def test_a_running_copy_repairs_an_entry_from_the_journal(cluster):
    async def test(elections):
        poll = await Poll(cluster, elections).opened()
        vote = poll.ballot("rare-name")
        poll.keep(vote, await poll.must(vote))
        node = poll.members[2]
        file = poll.copy_folder(node) / "data.mdb"

        async def is_in_journal():
            files = cluster.run_dir.glob(f"**/journal/{node}.sqlite*")
            return any(b"rare-name" in one.read_bytes() for one in files)

        async def is_repaired():
            await elections.copy(poll.key, node)
            return b"rare-name" in file.read_bytes()

        await until(is_in_journal)
        before = poll.processes()
        flip_text(file, b"rare-name")
        await until(is_repaired)
        (copy,) = (at for at in before if at[0] == node and at[1].endswith(poll.path(node)))
        assert poll.processes()[copy] == before[copy]
        await poll.check()

    cluster.run(test)


def test_a_writer_on_a_disk_is_replaced_although_nobody_kills_it(tmp_path):
    async def test(cluster):
        async with connected(cluster) as elections:
            poll = await Poll(cluster, elections).opened()
            writer = await poll.writer()
            with cluster.node(writer) as node:
                pids = {row.path: row.pid for row in (*node.processes(), *cluster.host.processes())}
            # Its supervisor stands still too, so that the heartbeat has no effect.
            path = f"node/{poll.path(writer)}"
            frozen = [psutil.Process(pids[at]) for at in (f"ballot/nodes/{writer}", path)]
            try:
                for process in frozen:
                    process.send_signal(signal.SIGSTOP)
                await poll.vote(3)
                assert frozen[1].status() == psutil.STATUS_STOPPED
            finally:
                for process in reversed(frozen):
                    process.send_signal(signal.SIGCONT)
            await poll.check()

    port = ports_in_a_row(NODES_AND_HOST)
    with Cluster(base_port=port, run_dir=tmp_path / "run", data_dir=tmp_path / "data") as cluster:
        asyncio.run(test(cluster))


@NEEDS_CC
def test_disks_that_are_all_equally_slow_cause_no_failover(tmp_path, monkeypatch):
    async def test(cluster):
        async with connected(cluster) as elections:
            poll = await Poll(cluster, elections).opened()
            writer = await poll.writer()
            before = await elections.copy(poll.key, writer)
            switch.symlink_to("crawls")
            try:
                await poll.vote()
            finally:
                switch.unlink()
            await poll.check()
            after = await elections.copy(poll.key, writer)
            assert (after.role, after.epoch) == ("writer", before.epoch)

    switch = tmp_path / "disk"
    for name, value in with_disk("sick_disk", switch).items():
        monkeypatch.setenv(name, value)
    port = ports_in_a_row(NODES_AND_HOST)
    with Cluster(base_port=port, run_dir=tmp_path / "run", data_dir=tmp_path / "data") as cluster:
        asyncio.run(test(cluster))
