"""With every default, a cluster loses no confirmed ballot when all its machines lose power."""

from __future__ import annotations

import asyncio
import itertools
import os
import shutil
from contextlib import closing, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from ballot.client import Elections
from ballot.election.history import HISTORY, RECOVERED
from ballot.requests import slug
from otp.copies.store_readers import CopyReader
from tests.support.earlier import code_of
from tests.system.elections.clusters import SECONDS_MAX
from tests.system.elections.kept_cluster import IN_RAM, KeptCluster
from tests.system.elections.mixed_cluster import ROOT, TOKEN, DefaultNodes
from tests.system.elections.polls import Poll, until
from tests.system.power.disk import Disk

pytestmark = pytest.mark.long

BALLOTS_MIN = 30


@pytest.fixture
def disk():
    with (
        TemporaryDirectory(dir="/tmp") as scratch,  # short enough for sockets
        Disk(Path(scratch)).mounted() as mounted,
    ):
        yield mounted


async def vote_until_the_power_fails(poll, cluster):
    """Returns the ballot that got no answer."""
    unanswered = []

    async def vote():
        for number in itertools.count():
            unanswered.append(poll.ballot(f"early{number}"))
            answer = await poll.must(unanswered[0])
            poll.keep(unanswered.pop(), answer)

    async def has_enough():
        return len(poll.receipts) >= BALLOTS_MIN or voting.done()

    voting = asyncio.create_task(vote())
    await until(has_enough)
    await asyncio.to_thread(cluster.kill)
    voting.cancel()
    with suppress(asyncio.CancelledError):
        await voting
    return unanswered[0]


def copies_with_all_ballots(poll, disk):
    last, found = max(receipt.position for receipt in poll.receipts.values()), 0
    for folder in disk.path.glob(f"**/{slug(poll.key)}"):
        with closing(CopyReader(folder)) as copy:
            found += copy.voter and copy.last().position >= last
    return found


async def check_without_recovery(poll):
    await poll.vote()
    await poll.check()
    history = await poll.elections.projection(poll.key, HISTORY, timeout=SECONDS_MAX)
    assert RECOVERED not in [change["kind"] for change in history.value]


def test_ballot_cluster_resumes_with_every_confirmed_ballot(disk):
    """Nothing is flushed: the cluster must also sync its folders, records and token."""

    async def hold_election(cluster):
        await asyncio.to_thread(cluster.start, ROOT, "--no-web")
        token = cluster.token
        async with cluster.elections() as elections:
            poll = await Poll(cluster, elections).opened()
            unanswered = await vote_until_the_power_fails(poll, cluster)
        disk.cut_power()
        disk.reboot()
        assert copies_with_all_ballots(poll, disk) >= 3

        await asyncio.to_thread(cluster.start, ROOT, "--no-web")
        async with cluster.elections(token) as poll.elections:
            poll.keep(unanswered, await poll.must(unanswered))
            await check_without_recovery(poll)

    with closing(KeptCluster(disk.path)) as cluster:
        asyncio.run(hold_election(cluster))


def test_nodes_keep_their_ballots_through_an_upgrade_power_cuts_and_a_rollback(disk, tmp_path):
    """All five nodes are upgraded at once, while their copies are only in RAM."""
    earlier = code_of(IN_RAM, tmp_path)

    async def hold_election(cluster):
        def start(code):
            return asyncio.to_thread(cluster.start, code, *cluster.nodes)

        def client():
            return Elections([*map(cluster.socket_dir, cluster.nodes)], token=TOKEN)

        def cut_power():
            disk.cut_power()
            disk.reboot()
            for folder in cluster.in_ram:
                shutil.rmtree(folder, ignore_errors=True)

        await start(earlier)
        async with client() as elections:
            poll = await Poll(cluster, elections).opened()
            await poll.vote(5)
            await poll.five()
        cluster.kill()
        assert all(map(os.listdir, cluster.in_ram))

        cluster.take_over_copies()  # a running copy would hide a missing sync with its own
        assert not any(map(Path.exists, cluster.in_ram))
        cut_power()
        assert copies_with_all_ballots(poll, disk) == 5

        await start(ROOT)
        async with client() as poll.elections:
            unanswered = await vote_until_the_power_fails(poll, cluster)
        cut_power()
        assert copies_with_all_ballots(poll, disk) >= 3

        await start(earlier)
        async with client() as poll.elections:
            poll.keep(unanswered, await poll.must(unanswered))
        cluster.kill()

        await start(ROOT)
        async with client() as poll.elections:
            await check_without_recovery(poll)

    with closing(DefaultNodes(disk.path)) as cluster:
        disk.flush()  # the files that an administrator has written
        asyncio.run(hold_election(cluster))
