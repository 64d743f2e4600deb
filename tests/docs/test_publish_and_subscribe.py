"""The recipe for publish and subscribe, on two nodes with two web workers each."""

import asyncio
import importlib
import sys
from contextlib import AsyncExitStack, aclosing

import pytest

import otp
from otp.testing import eventually
from tests.docs.recipes import SECONDS_MAX, recipe
from tests.system.help import freeze
from tests.system.messages.test_two_nodes import Cluster

LINES = [f"line {number}" for number in range(20)]


@pytest.fixture
def hub_class(tmp_path, monkeypatch):
    (tmp_path / "hub.py").write_text(recipe("per-key.md", "class Hub"))
    monkeypatch.syspath_prepend(tmp_path)
    yield importlib.import_module("hub").Hub
    del sys.modules["hub"]


@pytest.mark.long
def test_a_stuck_hub_and_a_stuck_subscriber_delay_nobody(hub_class, otp_start):
    hubs = [otp.ChildSpec(id, "hub:Hub", shutdown="brutal_kill") for id in ("stuck", "hub")]
    node = otp_start(otp.Supervisor("root", hubs))
    freeze(node, "stuck")
    hub = node.ref(hub_class, "hub", timeout=SECONDS_MAX)
    stuck, reader = hub.subscribe("news"), hub.subscribe("news")
    assert next(stuck) == next(reader) == "subscribed"

    for number in range(1500):  # more than a window, and than a subscriber's queue
        line = f"{number:>10000}"
        hub.publish("news", line)
        assert next(reader) == line


@pytest.mark.long
def test_each_subscriber_gets_each_line_of_its_topic_in_order(hub_class, otp_start, tmp_path):
    tree = otp.loads('{id: root, children: [{id: hub, start: "hub:Hub"}]}')
    cluster = Cluster(otp_start, tmp_path, "ab")
    nodes = [cluster.start(name, tree=tree) for name in "ab"]
    eventually(lambda: all(len(node.pg.members("hubs")) == 2 for node in nodes), within=SECONDS_MAX)

    async def main():
        async with AsyncExitStack() as stack:
            hubs = []
            for node in nodes * 2:
                connected = await stack.enter_async_context(otp.aio.connect(run_dir=node.run_dir))
                hubs.append(connected.ref(hub_class, "hub", timeout=SECONDS_MAX))
            streams = [aclosing(hub.subscribe("news")) for hub in hubs * 5]
            streams = [await stack.enter_async_context(stream) for stream in streams]
            assert {await anext(stream) for stream in streams} == {"subscribed"}

            for publisher in hubs[:2]:  # one on each node
                await publisher.publish("weather", "rain")
                for line in LINES:
                    await publisher.publish("news", line)
                for stream in streams:
                    assert [await anext(stream) for _ in LINES] == LINES

    asyncio.run(main())
