from __future__ import annotations

import asyncio
import math
import os
import socket
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import psutil
import pytest

import otp
from otp.client import aio, async_client, start
from otp.core.codec import decode_envelope, encode
from otp.core.network.transport import FrameSocket, with_length
from otp.core.protocol.frames import HELLO, Envelope
from otp.testing import eventually
from tests.otp import programs
from tests.otp.counters import Add, Answer, Counter, Wait
from tests.support.shared_node import Grow

TREE = otp.Supervisor("root", children=[otp.ChildSpec("counter", Counter, args={"start": 10})])
SECONDS_MAX = 60.0


def run(work: Callable[[], Awaitable[None]]) -> None:
    async def bounded() -> None:
        async with asyncio.timeout(SECONDS_MAX):
            await work()

    asyncio.run(bounded())


@asynccontextmanager
async def on_running_node(on_shared_node: Grow) -> AsyncIterator[aio.AsyncNode]:
    """As `aio.start(TREE)`, but on a node that runs already, and goes on after the block."""
    node = aio.AsyncNode(on_shared_node(TREE))
    async with node.client:
        yield node


@pytest.mark.long
def test_a_node_in_an_asyncio_program(home: Path) -> None:
    async def work() -> None:
        async with otp.aio.start(TREE) as node:
            assert await node.call("counter", Add(5)) == 15
            await node.send("counter", Add(1))
            assert await node.call("counter", Add(0)) == 16
            waiting = asyncio.create_task(node.call("counter", Wait()))
            assert await node.call("counter", Add(0)) == 16
            await node.cast("counter", Answer())
            await waiting
            paths = [row.path for row in await node.processes()]
            assert paths[-2:] == ["root", "root/counter"]
            assert psutil.pid_exists(node.pid)
            assert Path(node.run_dir).parent == home
            pid = node.pid
        assert not psutil.pid_exists(pid)

    run(work)


def test_it_has_all_methods_of_a_node(on_shared_node: Grow) -> None:
    async def work() -> None:
        async with on_running_node(on_shared_node) as node:
            assert [one for one in dir(otp.Node) if one[0] != "_" and not hasattr(node, one)] == []
            assert await node.get_state("counter") == node._node.get_state("counter")
            assert (await node.count_children()).active == 1
            assert (await node.get_childspec("/", "counter")).id == "counter"
            async with node.expect_none(otp.ChildExited, within=0.01):
                await node.call("counter", Add(1))
            with pytest.raises(otp.Unexpected):
                async with (
                    node.expect_none(otp.ChildExited),
                    node.expect_each(otp.ChildStarted, otp.ChildExited) as both,
                ):
                    await node.kill("counter")
            assert [type(one) for one in both.reports] == [otp.ChildStarted, otp.ChildExited]

    run(work)


def test_concurrent_calls_get_their_own_replies(on_shared_node: Grow) -> None:
    async def work() -> None:
        async with on_running_node(on_shared_node) as node:
            calls = [node.call("counter", Add(1)) for _ in range(500)]
            assert await asyncio.gather(*calls) == list(range(11, 511))

    run(work)


def test_errors_of_a_call(on_shared_node: Grow) -> None:
    async def work() -> None:
        async with on_running_node(on_shared_node) as node:
            with pytest.raises(otp.NoProcess, match="call Add to nobody"):
                await node.call("nobody", Add(1))
            with pytest.raises(otp.CallTimeout, match=r"no reply within 0\.02 s"):
                await node.call("counter", Wait(), timeout=0.02)
            waiting = asyncio.create_task(node.call("counter", Wait()))
            await node.call("counter", Add(0))
            await node.kill("counter")
            with pytest.raises(otp.ServerDown, match="killed"):
                await waiting

    run(work)


@pytest.mark.long
def test_calls_fail_when_the_mailroom_exits_and_the_next_one_reconnects(
    on_shared_node: Grow,
) -> None:
    async def work() -> None:
        async with on_running_node(on_shared_node) as node:
            waiting = asyncio.create_task(node.call("counter", Wait()))
            await node.call("counter", Add(0))
            await node.kill("mailroom")
            with pytest.raises(otp.Disconnected):
                await waiting
            while True:
                try:
                    assert await node.call("counter", Add(1)) >= 11
                    return
                except otp.Disconnected, otp.NotRunning:
                    continue  # bounded by the timeout around all

    run(work)


@pytest.mark.long
def test_supervisor_requests_and_expect(on_shared_node: Grow) -> None:
    async def work() -> None:
        async with on_running_node(on_shared_node) as node:
            async with node.expect(otp.ChildStarted, "root/counter", never=[otp.GaveUp]) as started:
                killed = await node.kill("counter")
            assert started.report.pid != killed
            await node.start_child("/", otp.ChildSpec("more", Counter))
            assert await node.call("more", Add(1)) == 1
            await node.terminate_child("/", "more")
            with pytest.raises(otp.SupervisorError, match="running"):
                await node.restart_child("/", "counter")
            await node.restart_child("/", "more")
            await node.terminate_child("/", "more")
            await node.delete_child("/", "more")
            assert [child.id for child in await node.which_children()] == ["counter"]

    run(work)


@pytest.mark.long
def test_expect_can_be_cancelled_and_times_out(on_shared_node: Grow) -> None:
    async def wait(node: aio.AsyncNode, seconds: float) -> None:
        async with node.expect(otp.GaveUp, timeout=seconds):
            assert await node.call("counter", Add(0)) == 10

    async def work() -> None:
        async with on_running_node(on_shared_node) as node:
            with pytest.raises(TimeoutError, match=r"no GaveUp within 0\.05 s"):
                await wait(node, 0.05)
            begun = time.monotonic()
            waiting = asyncio.create_task(wait(node, SECONDS_MAX))
            await asyncio.wait({waiting}, timeout=0.1)
            waiting.cancel()
            with pytest.raises(asyncio.CancelledError):
                await waiting
            assert time.monotonic() - begun < SECONDS_MAX / 2

    run(work)


@pytest.mark.long
def test_stop_ends_the_node_before_the_block_does(home: Path) -> None:
    async def work() -> None:
        async with aio.start(TREE) as node:
            assert await node.call("counter", Add(0)) == 10
            waiting = asyncio.create_task(node.call("counter", Wait()))
            await asyncio.wait({waiting}, timeout=0)  # it is sent
            await node.call("counter", Add(0))  # and has arrived
            await node.stop()
            assert not psutil.pid_exists(node.pid)
            with pytest.raises(otp.Disconnected):
                await waiting
            with pytest.raises(otp.NotRunning):
                await node.call("counter", Add(0))
            await node.stop()

    run(work)


@pytest.mark.long
def test_an_error_in_the_block_stops_the_node_and_is_raised(home: Path) -> None:
    pids = []

    async def work() -> None:
        async with aio.start(TREE) as node:
            pids.append(node.pid)
            raise RuntimeError("on purpose")

    with pytest.raises(RuntimeError, match="on purpose"):
        run(work)
    assert not psutil.pid_exists(pids[0])


def test_an_invalid_tree_is_rejected(home: Path) -> None:
    async def work() -> None:
        async with aio.start(otp.Supervisor("no good")):
            raise AssertionError("it must not start")

    with pytest.raises(otp.SpecError, match="'no good' is not a valid id"):
        run(work)


@pytest.mark.long
def test_a_cancelled_start_leaves_no_process(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    begun, pids = threading.Event(), []
    real = start.launch

    def launch(*args: Any, **options: Any) -> Any:
        begun.set()
        node = real(*args, **options)
        pids.append(node.pid)
        return node

    monkeypatch.setattr(aio, "launch", launch)

    async def block() -> None:
        async with aio.start(TREE):
            raise AssertionError("cancelled before that")

    async def work() -> None:
        task = asyncio.create_task(block())
        await asyncio.to_thread(begun.wait)
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task

    run(work)
    assert len(pids) == 1
    assert not psutil.pid_exists(pids[0])


@pytest.mark.long
def test_starting_and_stopping_does_not_block_the_loop(home: Path) -> None:
    gaps: list[float] = []

    async def watch() -> None:
        last = time.monotonic()
        while True:
            await asyncio.wait({asyncio.ensure_future(asyncio.to_thread(int))})
            gaps.append(time.monotonic() - last)
            last = time.monotonic()

    async def work() -> None:
        watching = asyncio.create_task(watch())
        async with aio.start(TREE) as node:
            await node.processes()
        watching.cancel()

    run(work)
    assert len(gaps) > 5


@pytest.mark.long
def test_a_client_without_a_node(on_shared_node: Grow) -> None:
    node = on_shared_node(TREE)
    path = os.path.join(node.run_dir, "mailroom.sock")

    async def work() -> None:
        async with otp.AsyncClient(path) as client:
            assert await client.call("counter", Add(2)) == 12
        async with otp.AsyncClient(path) as client:
            await client.send("counter", Add(3))  # written before it is closed
        eventually(lambda: node.call("counter", Add(0)) == 15)

    run(work)


@pytest.mark.long
def test_errors_say_why_the_tree_gave_up() -> None:
    children = [otp.ChildSpec("a", programs.Idle)]

    async def work() -> None:
        async with aio.start(otp.Supervisor("root", children, max_restarts=0)) as node:
            await node.kill("a")
            await asyncio.to_thread(node._node.process.wait)
            with pytest.raises(
                otp.NotRunning, match=r"root gave up: .* last crash: root/a \(killed\)"
            ):
                await node.call("a", None)

    run(work)


def test_no_node_is_running(tmp_path: Path) -> None:
    async def work() -> None:
        async with otp.AsyncClient(str(tmp_path / "nobody")) as client:
            with pytest.raises(otp.NotRunning, match="No such file"):
                await client.call("counter", Add(1))

    run(work)


@pytest.mark.parametrize(
    ("accepts", "problem"),
    [(True, "closed the connection during the handshake"), (False, "no handshake in time")],
)
def test_another_program_accepts_the_connection(
    accepts: bool, problem: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(async_client, "CONNECT_SECONDS_MAX", 5.0 if accepts else 0.05)
    path = str(tmp_path / "s")

    async def work() -> None:
        with socket.socket(socket.AF_UNIX) as listener:
            listener.bind(path)
            listener.listen()
            async with otp.AsyncClient(path) as client:
                calling = asyncio.create_task(client.cast("counter", Add(1)))
                if accepts:
                    (await asyncio.to_thread(listener.accept))[0].close()
                with pytest.raises(otp.NotRunning, match=problem):
                    await calling

    run(work)


def test_a_cancelled_connection_is_closed(tmp_path: Path) -> None:
    path = str(tmp_path / "s")

    async def work() -> None:
        with socket.socket(socket.AF_UNIX) as listener:
            listener.bind(path)
            listener.listen()
            async with otp.AsyncClient(path) as client:
                calling = asyncio.create_task(client.call("counter", Add(1), timeout=math.inf))
                other, _ = await asyncio.to_thread(listener.accept)
                with other:
                    other.settimeout(SECONDS_MAX)
                    calling.cancel()
                    await asyncio.wait({calling})
                    assert calling.cancelled()
                    assert await asyncio.to_thread(other.recv, 1) == b""

    run(work)


def test_two_tasks_close_a_client_whose_mailroom_does_not_read(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(async_client, "CLOSE_SECONDS_MAX", 0.01)

    async def work() -> None:
        client = otp.AsyncClient(str(tmp_path / "mailroom.sock"))
        sending = asyncio.create_task(client.cast("nobody", Text("x" * 1_000_000)))
        mailroom, _ = await asyncio.get_running_loop().sock_accept(listener)
        with mailroom:
            mailroom.send(with_length(encode(Envelope(HELLO, "<1.c1@a>", "a"))))
            await sending
            client.close()
            await asyncio.gather(client.wait_closed(), client.wait_closed())

    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(tmp_path / "mailroom.sock"))
        listener.listen()
        listener.setblocking(False)
        run(work)


def test_what_follows_a_lone_call_is_written_in_order_and_the_loop_comes_to_rest(
    tmp_path: Path,
) -> None:
    async def work() -> None:
        loop = asyncio.get_running_loop()
        client = otp.AsyncClient(str(tmp_path / "mailroom.sock"))
        connecting = asyncio.create_task(client.cast("0", 0))
        mailroom, _ = await loop.sock_accept(listener)
        mailroom.send(with_length(encode(Envelope(HELLO, "<1.c1@a>", "a"))))
        await connecting
        messages = [client.call("1", 0, timeout=SECONDS_MAX)]
        messages += [client.cast(str(n), "x" * 100_000) for n in range(2, 8)]
        tasks = [asyncio.create_task(message) for message in messages]
        frames, arrived, readable = FrameSocket(mailroom, large=True), [], asyncio.Event()
        loop.add_reader(mailroom, readable.set)
        while len(arrived) < 8:
            await readable.wait()
            readable.clear()
            arrived += [decode_envelope(frame).to for frame in frames.receive()]
        assert "".join(arrived) == "01234567"
        assert client._connection is not None
        assert not loop.remove_writer(client._connection.frames.sock)
        loop.remove_reader(mailroom)
        frames.close()
        with pytest.raises(otp.Disconnected):
            await tasks[0]

    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(tmp_path / "mailroom.sock"))
        listener.listen()
        listener.setblocking(False)
        run(work)


@pytest.mark.long
def test_senders_wait_for_a_mailroom_that_does_not_read(on_shared_node: Grow) -> None:
    """Unsent messages are limited: casts wait for the mailroom."""
    node = on_shared_node(TREE)
    mailroom = next(row.pid for row in node.processes() if row.type == "mailroom")
    sent = 0

    async def flood(client: otp.AsyncClient) -> None:
        nonlocal sent
        while True:
            await client.send("nobody", Text("x" * 100_000))
            sent += 1

    async def work() -> None:
        async with otp.AsyncClient(os.path.join(node.run_dir, "mailroom.sock")) as client:
            assert await client.call("counter", Add(0)) == 10
            psutil.Process(mailroom).suspend()
            flooding = asyncio.create_task(flood(client))
            done, _ = await asyncio.wait({flooding}, timeout=0.3)
            assert not done
            psutil.Process(mailroom).resume()
            before = sent
            assert before * 100_000 < 4 * async_client.OUTGOING_BYTES_MAX
            while sent < before + 100:
                await asyncio.wait({flooding}, timeout=0.01)
            flooding.cancel()

    run(work)


class Text(otp.Message, frozen=True):
    text: str


@pytest.mark.long
def test_import_otp_does_not_import_asyncio() -> None:
    code = "import sys, otp, otp.node.node, otp.zygote.child; print('asyncio' in sys.modules)"
    assert programs.run_python("-c", code).stdout == "False\n"
    code = "import otp; otp.aio.start; otp.AsyncClient; from otp import AsyncClient, aio; print(1)"
    assert programs.run_python("-c", code).stdout == "1\n"
    with pytest.raises(AttributeError, match="module 'otp' has no attribute 'nothing'"):
        otp.nothing  # type: ignore[attr-defined]  # noqa: B018
