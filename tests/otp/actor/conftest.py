"""Starts actors on the shared node."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest

import otp


@pytest.fixture
def start(on_shared_node):
    return lambda *children: on_shared_node(otp.Supervisor("root", children=list(children)))


@pytest.fixture
def one(start):
    """Starts one actor as "shop", with these attributes. Returns the node and a handle."""

    def one(cls, **settings):
        node = start(otp.ChildSpec("shop", cls, args=settings))
        return node, node.ref(cls, "shop", timeout=60)

    return one


@pytest.fixture
def threads(gate):
    with ThreadPoolExecutor(8) as threads:
        yield threads
        gate.open()


@pytest.fixture
def in_asyncio():
    """Runs `main(client)` with an `otp.AsyncClient` of a node."""

    def run(node, main):
        async def connected():
            async with otp.AsyncClient(f"{node.run_dir}/mailroom.sock") as client:
                return await main(client)

        return asyncio.run(connected())

    return run
