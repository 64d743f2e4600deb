"""With `memory_dir` on a disk, a cluster loses no ballot when all its machines lose power."""

from __future__ import annotations

import asyncio
import itertools
from contextlib import closing, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from ballot.client import Elections
from tests.system.elections.mixed_cluster import NODES, ROOT, TOKEN, MixedCluster
from tests.system.elections.polls import Poll, until
from tests.system.power.disk import Disk

pytestmark = pytest.mark.long

BALLOTS_MIN = 100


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


async def hold_election(cluster, disk):
    folders = [cluster.socket_dir(node) for node in NODES]
    await asyncio.to_thread(cluster.start, ROOT, *NODES)
    async with Elections(folders, token=TOKEN) as elections:
        poll = await Poll(cluster, elections).opened()
        unanswered = await vote_until_the_power_fails(poll, cluster)

    disk.cut_power()
    disk.reboot()

    await asyncio.to_thread(cluster.start, ROOT, *NODES)
    async with Elections(folders, token=TOKEN) as elections:
        poll.elections = elections
        poll.keep(unanswered, await poll.must(unanswered))
        await poll.vote()
        await poll.check()


def test_an_election_resumes_with_every_confirmed_ballot():
    with (
        TemporaryDirectory(dir="/tmp") as scratch,  # short enough for sockets
        Disk(Path(scratch)).mounted() as disk,
        closing(MixedCluster(disk.path, disk.path / "records.sqlite")) as cluster,
    ):
        disk.flush()  # the files that an administrator has written
        asyncio.run(hold_election(cluster, disk))
