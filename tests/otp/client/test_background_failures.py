"""Nobody waits for ever after a fault in a background thread, task or reader."""

from __future__ import annotations

import asyncio
import gc
import logging
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from unittest.mock import Mock, patch

import psutil
import pytest

import otp
from otp.client.aio import _in_thread
from otp.client.aio_tasks import AsyncTasks
from otp.client.starting.report_logging import LogThread
from otp.core.codec import encode
from otp.core.network.transport import FrameSocket
from otp.core.protocol.frames import INFO, Envelope
from otp.core.tree import DashboardConfig
from otp.testing import Wire, eventually
from tests.otp.programs import SECONDS_MAX, run_python
from tests.system.messages.task_workers import square


class Fault(BaseException):
    """No `except Exception` catches it."""


def without_threads():
    error = RuntimeError("can't start new thread")
    return patch.object(threading.Thread, "start", side_effect=error)


@pytest.fixture
def with_tasks(on_shared_node):
    """Runs `main(tasks)` in asyncio."""
    node = on_shared_node(otp.Supervisor("root", [otp.task_supervisor("tasks")]))

    async def connected(main):
        async with otp.AsyncClient(f"{node.run_dir}/mailroom.sock") as client:
            await main(AsyncTasks(client, node._otp_task_client.owner))

    return lambda main: asyncio.run(asyncio.wait_for(connected(main), SECONDS_MAX))


@pytest.mark.long
@pytest.mark.parametrize("step", ["decode_frame", "FrameSocket.flush"])
def test_a_fault_in_the_asyncio_connection_fails_its_calls(with_tasks, gate, step, caplog):
    async def main(tasks):
        waiting = await tasks.start(gate.wait)
        await asyncio.to_thread(gate.arrived)
        fault = patch(f"otp.client.async_client.{step}", side_effect=MemoryError)
        with fault, pytest.raises((otp.OtpError, MemoryError)):
            await tasks.start(square, 2)
        with pytest.raises(otp.OtpError) as caught:
            await waiting.result()
        assert isinstance(caught.value.__cause__, MemoryError)
        assert await (await tasks.start(square, 3)).result() == 9

    gc.collect()
    caplog.clear()
    with_tasks(main)
    gc.collect()
    assert "never retrieved" not in caplog.text


def test_an_asyncio_stream_raises_what_has_ended_its_task(with_tasks):
    async def main(tasks):
        with patch("otp.worker.task.unpack_result", side_effect=Fault), pytest.raises(Fault):
            await anext(tasks.stream(square, [2]))
        assert [result async for result in tasks.stream(square, [3])] == [9]

    with_tasks(main)


def test_a_request_that_got_no_thread_does_not_run_later():
    request = Mock()

    async def main():
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
        with without_threads(), pytest.raises(RuntimeError):
            await _in_thread(request)
        assert await _in_thread(int) == 0

    asyncio.run(main())
    request.assert_not_called()


def test_a_request_that_raises_stop_iteration_ends():
    async def main():
        request = asyncio.create_task(_in_thread(iter(()).__next__))
        await asyncio.wait([request], timeout=SECONDS_MAX)
        assert isinstance(request.exception(), RuntimeError)

    asyncio.run(main())


def test_reports_are_logged_after_a_filter_has_raised(caplog, capsys, monkeypatch):
    caplog.set_level(logging.INFO, "otp")
    fails_once = Mock(filter=Mock(side_effect=[Fault("of the filter"), True]))
    monkeypatch.setattr(logging.getLogger("otp"), "filters", [fails_once])
    ours, theirs = socket.socketpair()
    thread = LogThread(ours, "node")
    thread.stopping = True
    with theirs:
        frames = FrameSocket(theirs)
        for path in ("root/a", "root/b"):
            frames.send(encode(Envelope(INFO, "", "", body=encode(otp.ChildStarted(path, 1.0)))))
        assert frames.flush()
    thread.join()
    assert [record.otp_report.path for record in caplog.records] == ["root/b"]
    assert "of the filter" in capsys.readouterr().err


@pytest.mark.long
def test_a_button_of_the_dashboard_shows_why_its_thread_failed(tmp_path):
    from otp.web.site import Monitor

    monitor = Monitor(DashboardConfig(str(tmp_path), "http://localhost/?token=t"))
    with patch("otp.web.site.ControlConnection.of", side_effect=Fault):
        monitor.change("restart", "a")
        eventually(lambda: "Fault" in monitor.notices["a"])
    with without_threads():
        monitor.change("restart", "a")
    assert "new thread" in monitor.notices["a"]


def test_a_wire_closes_its_connections_when_its_thread_fails(monkeypatch):
    monkeypatch.setattr(threading, "excepthook", Mock())
    monkeypatch.setattr(Wire, "_forward", Mock(side_effect=Fault))
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        closing(Wire(f"127.0.0.1:{server.getsockname()[1]}")) as wire,
        socket.create_connection(wire.address.split(":"), SECONDS_MAX) as client,
    ):
        client.shutdown(socket.SHUT_WR)
        assert client.recv(1) == b""


EXPORTER = """
import socket, sys
from unittest.mock import patch
from otp.core.tree import MetricsConfig
from otp.telemetry import exporter

node, ours = socket.socketpair()
with patch.object(exporter, "MetricsServer") as server:
    server().serve_forever.side_effect = MemoryError
    exporter.Exporter(MetricsConfig("node", sys.argv[1], "127.0.0.1:1"), ours).run()
"""


@pytest.mark.long
def test_the_exporter_exits_with_the_thread_of_its_server(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with socket.create_server("control", family=socket.AF_UNIX):
        done = run_python("-c", EXPORTER, "control", cwd=tmp_path)
    assert done.returncode == 0
    assert "MemoryError" in done.stderr


@pytest.mark.long
def test_no_node_is_left_if_the_thread_for_its_reports_cannot_start(monkeypatch):
    def refuse(thread):
        raise RuntimeError("can't start new thread")

    before = set(psutil.Process().children())
    monkeypatch.setattr(threading.Thread, "start", refuse)
    with pytest.raises(RuntimeError):
        otp.start(otp.Supervisor("root", children=[]), log="logging")
    assert set(psutil.Process().children()) <= before
