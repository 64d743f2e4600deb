"""Nodes of the previous release and of this code in one cluster, while people vote."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest

from ballot.client import RETRYABLE, Elections
from ballot.cluster.versions import LEVEL
from ballot.demo.audit import in_sync
from ballot.requests import copy_address
from otp.copies.copy_requests import MoveWriter
from tests.system.elections.mixed_cluster import NODES, ROOT, TOKEN, MixedCluster, earlier, mixed
from tests.system.elections.polls import Poll, until

__all__ = ["earlier", "mixed"]  # fixtures

pytestmark = pytest.mark.long

BALLOT_SECONDS = 0.1
"""Time between ballots while a node is replaced. It only limits the load."""


async def hand_over(mixed: MixedCluster, poll: Poll, to: str) -> None:
    """Makes a node the writer. A writer ignores the request while it is busy with another one."""

    async def writes() -> bool:
        copies = [await poll.elections.copy(poll.key, node) for node in NODES]
        writers = [copy.node for copy in copies if copy.phase == "serve"]
        for writer in {*writers} - {to}:
            with mixed.node(writer) as node:
                node.send(copy_address(poll.key, writer), MoveWriter(to))
        return writers == [to]

    await until(writes, ignoring=RETRYABLE)


async def all_have_the_log(poll: Poll) -> None:
    async def equal() -> bool:
        return in_sync([await poll.elections.copy(poll.key, node) for node in NODES])

    await until(equal, ignoring=RETRYABLE)


def test_nodes_are_upgraded_one_by_one_and_back_while_people_vote(
    earlier: Path, mixed: MixedCluster
) -> None:
    """Each node is the writer when it stops. So both versions take over, hand over and follow."""
    mixed.start(earlier, *NODES)
    earlier_level = mixed.level(NODES[0])

    async def vote() -> None:
        cluster: Any = mixed
        async with Elections([*map(mixed.socket_dir, NODES)], token=TOKEN) as elections:
            poll = await Poll(cluster, elections).opened()
            for code, level in ((ROOT, LEVEL), (earlier, earlier_level)):
                for name in NODES:
                    await hand_over(mixed, poll, name)
                    await poll.vote()
                    replaced = asyncio.create_task(asyncio.to_thread(mixed.replace, name, code))
                    try:
                        while not replaced.done():
                            await poll.vote(3)
                            await asyncio.wait([replaced], timeout=BALLOT_SECONDS)
                    finally:
                        await replaced
                    assert mixed.level(name) == level
                    await poll.vote()
                    await all_have_the_log(poll)
            await poll.check()

    asyncio.run(vote())
