"""Lanes between real processes, while processes are killed and frozen."""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

import otp
from otp.client.nodes.run_dir import socket_in
from otp.testing import Start, eventually
from tests.support.gate import Gate
from tests.system import workers as w
from tests.system.help import freeze, open_files, restart, restart_mailroom, row
from tests.system.messages import laners as way
from tests.system.messages.test_tls import Cluster as TlsCluster
from tests.system.messages.test_two_nodes import Cluster as KeyCluster
from tests.system.messages.test_two_nodes import kill
from tests.system.messages.tls_files import folder

__all__ = ["folder"]  # fixtures

Pair = tuple[otp.StartedNode, otp.StartedNode]


@pytest.fixture(scope="module")
def shared() -> Iterator[otp.Node]:
    with otp.start(way.TREE, name="a") as node:
        yield node


@pytest.fixture
def node(shared: otp.Node) -> otp.Node:
    for path in ("counter", "laner"):
        restart(shared, path)
    return shared


@pytest.fixture(params=["key", pytest.param("tls", marks=pytest.mark.long)])
def pair(request: pytest.FixtureRequest, otp_start: Start, tmp_path: Path, folder: Path) -> Pair:
    clusters: dict[str, Callable[[], Any]] = {
        "key": lambda: KeyCluster(otp_start, tmp_path, "ab"),
        "tls": lambda: TlsCluster(otp_start, folder),
    }
    cluster = clusters[request.param]()
    return cluster.start("a", tree=way.TREE), cluster.start("b", tree=way.TREE)


# ---------------------------------------------------------------- on one node


@pytest.mark.long
def test_calls_and_casts_keep_their_order_on_a_lane(node: otp.Node) -> None:
    assert node.call("laner", way.Open("counter")) == row(node, "root/counter").process
    assert [node.call("laner", way.By(n)) for n in (1, 2)] == ["11", "13"]
    assert node.call("laner", way.Many(500)) == [f"cast {n}" for n in range(500)]
    assert node.call("laner", way.Large(3_000_000), timeout=20) == 3_000_000
    assert node.call("laner", way.Sums("counter@a")) == ["14", "15", "16"]
    assert node.call("counter", w.Add(1)) == 17


@pytest.mark.parametrize("to", ["nobody", "pool", "plain", "/"])
def test_a_lane_needs_an_existing_server(node: otp.Node, to: str) -> None:
    assert node.call("laner", way.Open(to)) == "NoProcess"
    assert node.call("laner", way.Open("counter@z")) == "NodeDown"


def test_a_lane_can_be_opened_without_waiting(node: otp.Node) -> None:
    counter = row(node, "root/counter").process
    assert node.call("laner", way.OpenLater("counter")) == counter
    assert node.call("laner", way.By(1)) == "11"
    for to in ("nobody", "plain"):
        assert node.call("laner", way.OpenLater(to)) == "NoProcess"


def test_one_message_goes_over_lanes_and_the_mailroom(node: otp.Node) -> None:
    node.call("laner", way.Open("counter"))
    node.call("laner", way.Everywhere("both"))
    eventually(lambda: node.call("counter", w.Noted()) == ["cast both"] * 2)


@pytest.mark.long
def test_a_lane_works_after_a_crash_of_the_mailroom(otp_start: Start) -> None:
    node = otp_start(way.TREE)
    node.call("laner", way.Open("counter"))
    restart_mailroom(node)
    assert node.call("laner", way.By(1)) == "11"


@pytest.mark.long
@pytest.mark.parametrize("block", [True, False])
def test_a_pending_call_fails_when_the_server_of_the_lane_exits(
    node: otp.Node, gate: Gate, block: bool
) -> None:
    node.call("laner", way.Open("counter"))
    pid = row(node, "root/counter").pid
    with (
        node.expect(otp.ChildStarted, "root/counter"),
        gate.on_arrival(lambda: os.kill(pid, signal.SIGKILL)),
    ):
        assert node.call("laner", way.Hang(gate, block), timeout=20) == "Disconnected"
    assert node.call("laner", way.By(1)) == "Disconnected"
    assert node.call("laner", way.Open("counter")) == row(node, "root/counter").process
    assert node.call("laner", way.By(1)) == "11"


@pytest.mark.long
def test_calls_time_out_while_the_server_is_frozen(node: otp.Node) -> None:
    node.call("laner", way.Open("counter"))
    pid = freeze(node, "counter")
    assert node.call("laner", way.By(1, seconds=0.1)) == "CallTimeout"
    assert node.call("laner", way.Flood(16_000), timeout=20) == "Overloaded"
    os.kill(pid, signal.SIGCONT)
    assert eventually(lambda: node.call("laner", way.By(1), timeout=20)) == "12"


@pytest.mark.long
def test_messages_before_the_end_of_a_lane_arrive(node: otp.Node) -> None:
    before = open_files(row(node, "root/laner").pid)
    node.call("laner", way.Open("counter"))
    frozen = freeze(node, "counter")
    assert node.call("laner", way.Part(400, 10_000)) is False
    assert node.call("laner", way.By(1)) == "Disconnected"
    os.kill(frozen, signal.SIGCONT)
    eventually(lambda: len(node.call("counter", w.Noted())) == 400)
    assert node.call("counter", w.Noted()) == [f"cast {n} ".ljust(10_005) for n in range(400)]
    eventually(lambda: open_files(row(node, "root/laner").pid) <= before)


@pytest.mark.long
def test_closed_lanes_leave_no_open_files(node: otp.Node) -> None:
    node.call("laner", way.Open("counter"))
    node.call("laner", way.Close())
    assert node.call("laner", way.By(1)) == "Disconnected"
    pid = row(node, "root/counter").pid
    before = eventually(lambda: open_files(pid))
    for _ in range(20):
        node.call("laner", way.Open("counter"))
    assert node.call("laner", way.By(1)) == "11"
    restart(node, "laner")
    eventually(lambda: open_files(pid) <= before, what="the lanes of a dead process are closed")
    assert node.call("counter", w.Add(0)) == 11


@pytest.mark.long
def test_a_program_can_open_a_lane(node: otp.Node) -> None:
    with node.lane("counter") as lane:
        assert lane.pid == row(node, "root/counter").process
        assert [lane.call(w.Add(n)) for n in (1, 2)] == [11, 13]
        for number in range(100):
            lane.cast(w.Note(str(number)))
        assert lane.call(w.Noted()) == [f"cast {n}" for n in range(100)]
        freeze(node, "counter")
        with pytest.raises(otp.CallTimeout):
            lane.call(w.Add(1), timeout=0.05)
        with node.expect(otp.ChildStarted, "root/counter"):
            node.kill("counter")
        with pytest.raises(otp.Disconnected):
            lane.call(w.Add(1))
    for to in ("nobody", "plain", "pool"):
        with pytest.raises(otp.NoProcess):
            node.lane(to)
    with pytest.raises(otp.NodeDown):
        node.lane("counter@z")


@pytest.mark.long
def test_a_program_with_asyncio_can_open_a_lane(node: otp.Node) -> None:
    async def program() -> None:
        client = otp.AsyncClient(socket_in(node.run_dir, "mailroom.sock"))
        async with client, await client.lane("counter") as lane:
            assert lane.pid == row(node, "root/counter").process
            assert await asyncio.gather(*(lane.call(w.Add(1)) for _ in range(3))) == [11, 12, 13]
            for number in range(100):
                await lane.cast(w.Note(str(number)))
            assert await lane.call(w.Noted()) == [f"cast {n}" for n in range(100)]
            freeze(node, "counter")
            with pytest.raises(otp.CallTimeout):
                await lane.call(w.Add(1), timeout=0.05)
            with node.expect(otp.ChildStarted, "root/counter"):
                node.kill("counter")
            for _ in range(2):  # it does not connect again
                with pytest.raises(otp.Disconnected):
                    await lane.call(w.Add(1))
            with pytest.raises(otp.NoProcess):
                await client.lane("nobody")

    asyncio.run(program())


@pytest.mark.long
def test_a_forwarded_call_over_a_lane_fails_at_once(node: otp.Node) -> None:
    with node.lane("forwarder") as lane, pytest.raises(otp.NoProcess):
        lane.call(w.Add(1), timeout=60)
    assert node.call("forwarder", w.Add(0)) == 10


# ---------------------------------------------------------------- between nodes


async def _async_lane_to_other_node(node: otp.Node) -> None:
    client = otp.AsyncClient(socket_in(node.run_dir, "mailroom.sock"))
    async with client, await client.lane("counter@b") as lane:
        with pytest.raises(otp.Undecodable, match="pickle"):
            await lane.call(w.Odd())
        assert await lane.call(w.Add(0)) == 13
        assert len(await lane.call(w.Echo(bytes(3_000_000)))) == 3_000_000


@pytest.mark.long
def test_lanes_to_other_nodes(pair: Pair, gate: Gate) -> None:
    a, b = pair
    assert a.call("laner", way.Open("counter@b")) == row(b, "root/counter").process
    assert [a.call("laner", way.By(n)) for n in (1, 2)] == ["11", "13"]
    assert a.call("laner", way.Many(500)) == [f"cast {n}" for n in range(500)]
    assert a.call("laner", way.Large(3_000_000), timeout=20) == 3_000_000
    for said in a.call("laner", way.Strange()):
        assert "refused from the network" in said
    with a.lane("counter@b") as lane, pytest.raises(otp.Undecodable, match="pickle"):
        lane.call(w.Odd())
    assert a.call("laner", way.Open("nobody@b")) == "NoProcess"
    with a.lane("counter@b") as lane:
        assert lane.call(w.Add(0)) == 13 and len(lane.call(w.Echo(bytes(3_000_000)))) == 3_000_000
    with pytest.raises(otp.NoProcess):
        a.lane("nobody@b")
    asyncio.run(_async_lane_to_other_node(a))
    a.call("laner", way.Open("counter@b"))
    freeze(b, "counter")
    assert a.call("laner", way.Flood(1_000_000), timeout=20) == "Overloaded"
    assert a.call("laner", way.By(1, seconds=0.1)) in ("CallTimeout", "Overloaded")
    with b.expect(otp.ChildStarted, "root/counter"):
        b.kill("counter")
    eventually(lambda: a.call("laner", way.By(1)) == "Disconnected")
    assert a.call("laner", way.Open("counter@b")) == row(b, "root/counter").process
    with gate.on_arrival(lambda: kill(b)):
        assert a.call("laner", way.Hang(gate), timeout=20) == "Disconnected"
    assert eventually(lambda: a.call("laner", way.Open("counter@b")) == "NodeDown")
