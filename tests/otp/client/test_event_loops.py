"""An asyncio connection serves one event loop of one process."""

from __future__ import annotations

import asyncio
import os
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest

import otp
import otp.aio
from otp.client.nodes.run_dir import socket_in
from tests.otp.counters import Add, Counter
from tests.support.forks import forks_with_threads
from tests.support.shared_node import Grow


@pytest.fixture
def node(on_shared_node: Grow) -> otp.Node:
    return on_shared_node(otp.Supervisor("root", [otp.ChildSpec("counter", Counter)]))


def test_another_loop_gets_an_error_that_names_both(node: otp.Node) -> None:
    client = otp.AsyncClient(socket_in(node.run_dir, "mailroom.sock"))
    first, second = asyncio.new_event_loop(), asyncio.new_event_loop()
    try:
        assert first.run_until_complete(client.call("counter", Add(1))) == 1
        both = f"{re.escape(repr(first))}.*{re.escape('running=True')}"
        for wrong in (client.call("counter", Add(1)), client.cast("counter", Add(1))):
            with pytest.raises(RuntimeError, match=both):
                second.run_until_complete(wrong)
        assert first.run_until_complete(client.call("counter", Add(1))) == 2
        client.close()
        first.run_until_complete(client.wait_closed())
        assert second.run_until_complete(client.call("counter", Add(1))) == 3  # a new connection
        client.close()
        second.run_until_complete(client.wait_closed())
    finally:
        first.close()
        second.close()


@pytest.mark.long
def test_a_node_that_another_thread_used_first() -> None:
    """The thread gets its result, the program an error, and the node stops."""

    @asynccontextmanager
    async def started() -> AsyncIterator[otp.aio.AsyncNode]:
        tree = otp.Supervisor("root", [otp.ChildSpec("counter", Counter)])
        async with otp.aio.start(tree) as node:
            yield node

    async def program() -> None:
        async with started() as node:
            call: Any = node.call("counter", Add(1))
            assert await asyncio.to_thread(asyncio.run, call) == 1
            with pytest.raises(RuntimeError, match="belongs to the event loop"):
                await node.call("counter", Add(1))
            with pytest.raises(RuntimeError, match="belongs to the event loop"):
                await node.which_children()

    asyncio.run(program())


@forks_with_threads
def test_a_forked_child_opens_a_connection_of_its_own(node: otp.Node) -> None:
    client = otp.AsyncClient(socket_in(node.run_dir, "mailroom.sock"))
    loop = asyncio.new_event_loop()
    assert loop.run_until_complete(client.call("counter", Add(1))) == 1
    if (child := os.fork()) == 0:
        os._exit(asyncio.new_event_loop().run_until_complete(client.call("counter", Add(10))))
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 11
    assert loop.run_until_complete(client.call("counter", Add(1))) == 12
    client.close()
    loop.run_until_complete(client.wait_closed())
    loop.close()
