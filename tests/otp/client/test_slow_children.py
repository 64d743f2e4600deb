"""A request to a supervisor waits for its child, as long as the node itself answers."""

from __future__ import annotations

import asyncio
import os
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

import otp
import otp.aio
from otp.client import aio
from otp.client.nodes import control_connection

pytestmark = pytest.mark.long

SILENCE_SECONDS = 3


@pytest.fixture
def _impatient(monkeypatch):
    monkeypatch.setattr(control_connection, "CONTROL_SECONDS_MAX", SILENCE_SECONDS)


def never_ready(gate, seconds=600):
    script = f"echo $$ >> {gate.name}.arrived; exec sleep 600"
    ready = {"log": "up", "timeout": seconds}
    return otp.ChildSpec("slow", command=["sh", "-c", script], cwd=gate.folder, ready=ready)


@pytest.mark.usefixtures("_impatient")
def test_a_start_ends_by_the_limit_of_the_child(otp_start, gate):
    node = otp_start(otp.Supervisor("root"), logs=otp.LogOptions(output="none"))
    with pytest.raises(otp.SupervisorError):
        node.start_child("/", never_ready(gate, SILENCE_SECONDS + 1))
    assert gate.arrived()


@pytest.mark.usefixtures("_impatient")
def test_a_stop_of_the_node_waits_for_a_slow_shutdown(otp_start):
    command = ["sh", "-c", "trap '' TERM; echo up; exec sleep 600"]
    child = otp.ChildSpec(
        "slow", command=command, ready={"log": "up"}, shutdown=SILENCE_SECONDS + 1
    )
    node = otp_start(otp.Supervisor("root", [child]))
    with otp.Node(node.run_dir) as other:
        other.stop()
    assert node.wait() == 0


def test_another_thread_can_end_a_start(otp_start, gate):
    node = otp_start(otp.Supervisor("root"), logs=otp.LogOptions(output="none"))
    with ThreadPoolExecutor(1) as threads:
        start = threads.submit(node.start_child, "/", never_ready(gate))
        gate.arrived()
        node.kill("slow")
        assert isinstance(start.exception(), otp.SupervisorError)


@pytest.mark.usefixtures("_impatient")
def test_a_suspended_node_ends_the_wait(otp_start, gate):
    node = otp_start(otp.Supervisor("root"), logs=otp.LogOptions(output="none"))
    try:
        with (
            gate.on_arrival(lambda: os.kill(node.pid, signal.SIGSTOP)),
            pytest.raises(otp.OtpError, match="suspended"),
        ):
            node.start_child("/", never_ready(gate))
    finally:
        os.kill(node.pid, signal.SIGCONT)


def test_with_asyncio_a_start_lets_others_pass_and_can_be_cancelled(gate, monkeypatch):
    monkeypatch.setattr(aio, "CONTROL_SECONDS_MAX", 0)

    async def main():
        async with otp.aio.start(
            otp.Supervisor("root"), logs=otp.LogOptions(output="none")
        ) as node:
            start = asyncio.create_task(node.start_child("/", never_ready(gate)))
            (pid,) = await asyncio.to_thread(gate.arrived)
            assert await node.kill("slow", signal=0) == pid
            start.cancel()
            with pytest.raises(asyncio.CancelledError):
                await start
            assert await node.kill("slow", signal=0) == pid

    asyncio.run(main())


def test_questions_end_while_a_supervisor_is_blocked(gate, monkeypatch):
    monkeypatch.setattr(aio, "QUERY_TURN_SECONDS", 0)
    monkeypatch.setattr(aio, "CONTROL_SECONDS_MAX", 600)
    script = f"trap 'echo $$ >> {gate.name}.arrived' TERM; echo up; while :; do sleep 0.1; done"
    child = otp.ChildSpec(
        "slow", command=["sh", "-c", script], cwd=gate.folder, ready={"log": "up"}, shutdown=600
    )

    async def main():
        loop = asyncio.get_running_loop()
        loop.set_default_executor(ThreadPoolExecutor(1))  # the stop fills it
        async with otp.aio.start(otp.Supervisor("root", [child])) as node:
            stop = asyncio.create_task(node.terminate_child("/", "slow"))
            with ThreadPoolExecutor(1) as thread:
                pid, *_ = await loop.run_in_executor(thread, gate.arrived)
            try:
                assert (await node.get_childspec("/", "slow")).id == "slow"
                # The client has its own limit, since an older node would never answer.
                monkeypatch.setattr(control_connection, "QUERY_SECONDS_MAX", 0)
                with pytest.raises(otp.OtpError, match="still starting or stopping"):
                    await node.which_children()
                assert not stop.done()
            finally:
                os.kill(pid, signal.SIGKILL)
            await stop

    asyncio.run(main())
