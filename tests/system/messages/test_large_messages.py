"""Large messages on real processes."""

from __future__ import annotations

import asyncio
import os
import signal
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import otp
from otp.core.codec import NO_PICKLE
from otp.core.reports import MessagesDropped
from otp.testing import Start, eventually
from tests.support.errors import raises
from tests.system.help import restart, row
from tests.system.messages.test_two_nodes import Cluster

np = pytest.importorskip("numpy")

from tests.system.messages import large_workers as w  # noqa: E402 - it needs numpy

MB = 1_000_000
TREE = otp.Supervisor(
    "root",
    max_restarts=1000,
    children=[
        otp.ChildSpec("half", w.Half),
        otp.ChildSpec("other", w.Half),
        otp.ChildSpec("keeper", w.Keeper),
        otp.Pool("pool", w.Half, size=2),
        otp.task_supervisor("tasks"),
        otp.task_pool("functions", size=2),
    ],
)


@pytest.fixture(scope="module")
def node() -> Iterator[otp.Node]:
    with otp.start(TREE) as node:
        yield node


def array(megabytes: int) -> Any:
    return np.arange(megabytes * MB // 8, dtype=np.int64)


def shared_mb() -> float:
    """Returns the shared memory of this machine, where memory files count."""
    lines = Path("/proc/meminfo").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("Shmem:")) / 1000


def in_background(work: Any, *args: Any, **options: Any) -> tuple[threading.Thread, list[Any]]:
    results: list[Any] = []

    def run() -> None:
        try:
            results.append(work(*args, **options))
        except otp.OtpError as error:
            results.append(error)

    thread = threading.Thread(target=run)
    thread.start()
    return thread, results


@pytest.mark.long
def test_an_array_of_200_mb_and_a_reply_of_100_mb(node: otp.Node) -> None:
    sent = array(200)
    half = node.call("half", sent, timeout=60)
    assert half.nbytes == 100 * MB and half[0] == 1 and half[-1] == len(half) - 1
    half[1] = 5  # it belongs to this program
    assert sent[0] == 0, "the server has changed the array of its caller"


@pytest.mark.long
def test_other_messages_pass_while_a_large_one_is_handled(node: otp.Node) -> None:
    calling, results = in_background(node.call, "half", ("wait", array(200)), timeout=60)
    eventually(lambda: node.call("half", "waiting") == 1)
    assert not results
    node.cast("half", "go")
    calling.join(60)
    assert results[0].nbytes == 100 * MB


@pytest.mark.long
def test_between_servers_through_a_lane_and_with_declared_types(node: otp.Node) -> None:
    assert node.call("other", ("ask", "half", array(20)), timeout=60).nbytes == 10 * MB
    data = os.urandom(20 * MB)
    assert node.call("keeper", w.Data("a", data), timeout=60) == data
    with node.lane("half") as lane:
        assert lane.call(array(80), timeout=60).nbytes == 40 * MB
        lane.cast(data)
        assert lane.call("casts", timeout=60) == [len(data)]


@pytest.mark.long
def test_pools_and_tasks(node: otp.Node) -> None:
    assert node.call("pool", array(80), timeout=60).nbytes == 40 * MB
    assert node.start_task(w.half, array(80)).result(60).nbytes == 40 * MB
    for reuse in (True, False):
        halves = node.async_stream(w.half, [array(80), array(4)], max_concurrency=2, reuse=reuse)
        assert [half.nbytes for half in halves] == [40 * MB, 2 * MB]
    with otp.Executor(node, "functions") as executor:
        halves = executor.map(w.half, [array(80)] * 10)
        assert {half.nbytes for half in halves} == {40 * MB}


@pytest.mark.long
def test_a_program_with_asyncio() -> None:
    async def main() -> None:
        async with otp.aio.start(TREE) as node:
            assert (await node.call("half", array(200), timeout=60)).nbytes == 100 * MB
            task = await node.start_task(w.half, array(80))
            assert (await task.result(60)).nbytes == 40 * MB

    asyncio.run(main())


@pytest.mark.long
def test_memory_is_freed_when_the_receiver_is_killed(node: otp.Node) -> None:
    frozen = row(node, "root/half").pid
    before = shared_mb()
    os.kill(frozen, signal.SIGSTOP)
    node.cast("half", array(500))
    assert shared_mb() > before + 400
    with node.expect(otp.ChildStarted, "root/half"):
        os.kill(frozen, signal.SIGKILL)
    eventually(lambda: shared_mb() < before + 100)


@pytest.mark.long
def test_what_waits_for_a_receiver_is_limited(node: otp.Node) -> None:
    restart(node, "half")
    frozen = row(node, "root/half").pid
    os.kill(frozen, signal.SIGSTOP)
    data = array(300)
    node.cast("half", data)
    with pytest.raises(otp.Overloaded, match="far behind"):
        node.cast("half", data, timeout=0)
    for _ in range(2):
        with pytest.raises(otp.CallTimeout):
            node.call("half", data, timeout=2)
    with pytest.raises(otp.Overloaded, match="in large messages"):
        node.call("half", data, timeout=60)
    os.kill(frozen, signal.SIGCONT)
    assert node.call("half", "casts", timeout=60) == [len(data)]


@pytest.mark.long
def test_the_mailroom_is_killed_meanwhile(otp_start: Start) -> None:
    node = otp_start(TREE)
    calling, results = in_background(node.call, "half", ("wait", array(100)), timeout=60)
    eventually(lambda: node.call("half", "waiting") == 1)
    with node.expect(otp.ChildStarted, "otp/mailroom"):
        node.kill("mailroom")
    calling.join(60)
    assert [type(error) for error in results] == [otp.Disconnected]
    again = (otp.Disconnected, otp.NotRunning)
    size = eventually(lambda: node.call("half", array(100), timeout=60).nbytes, ignoring=again)
    assert size == 50 * MB


@pytest.mark.long
def test_the_limit_is_an_option(otp_start: Start) -> None:
    node = otp_start(TREE, message_max="8M")
    assert len(node.call("half", bytes(7 * MB))) == 3_500_000
    with pytest.raises(ValueError, match=r"the limit \(message_max\) is 8388608; send it in parts"):
        node.call("half", bytes(9 * MB))
    with pytest.raises(ValueError, match="message_max"):
        node.call("pool", bytes(9 * MB))
    with node.expect(MessagesDropped, "root/half") as dropped:
        node.cast("half", bytes(9 * MB))
    assert "message_max" in dropped.report.text


@pytest.mark.long
def test_other_nodes_get_the_body_in_the_frame(otp_start: Start, tmp_path: Path) -> None:
    cluster = Cluster(otp_start, tmp_path, "ab")
    a, b = (cluster.start(name, tree=TREE) for name in "ab")
    data = os.urandom(20 * MB)
    assert a.call("keeper@b", w.Data("a", data), timeout=60) == data
    with a.lane("keeper@b") as lane:
        assert lane.call(w.Data("a", data), timeout=60) == data
        with pytest.raises(ValueError, match="the limit without shared memory"):
            lane.call(w.Data("a", bytes(70 * MB)), timeout=60)
    with pytest.raises(ValueError, match="the limit without shared memory"):
        a.call("keeper@b", w.Data("a", bytes(70 * MB)), timeout=60)
    with raises(otp.Undecodable, NO_PICKLE, processed=False):
        a.call("half@b", array(20), timeout=60)
    assert b.call("half", "casts") == []


@pytest.mark.long
@pytest.mark.skipif(os.getuid() != 0, reason="only root can start another user")
def test_a_worker_of_another_user(otp_start: Start) -> None:
    tree = otp.Supervisor("root", [otp.ChildSpec("keeper", w.Keeper, user="65534")])
    data = os.urandom(80 * MB)
    assert otp_start(tree).call("keeper", w.Data("a", data), timeout=60) == data


@pytest.mark.long
def test_a_pool_finds_the_worker_for_the_key_of_a_large_request(otp_start: Start) -> None:
    node = otp_start(otp.Supervisor("root", [otp.Pool("p", w.Keeper, size=2, hash_by="key")]))
    data = os.urandom(20 * MB)
    assert node.call("p", w.Data("a", data), timeout=60) == data
