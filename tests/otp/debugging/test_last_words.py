"""A worker logs its stack before a timeout kills it, and a crash reaches `sys.excepthook`."""

from __future__ import annotations

import signal
from contextlib import suppress

import pytest

import otp
from otp.client.control.last_output import _without_stack
from otp.core.requests import TerminateChild
from tests.otp.debugging import stuck_workers as w
from tests.system.help import PATIENCE_SECONDS

long = pytest.mark.long
CALL_TIMEOUT = "a call took longer than `call_timeout`"


@pytest.fixture
def start(capfd, otp_start):
    return lambda *children: otp_start(otp.Supervisor("root", children, max_restarts=100))


def exit_after(node, path, *call):
    with node.expect(otp.ChildExited, f"root/{path}") as exited:
        node.ref(w.Plain, path).run.cast(*call)
    return exited.report.reason


@pytest.mark.parametrize(
    ("spec", "text"),
    [
        (otp.ChildSpec("w", w.Limited), CALL_TIMEOUT),
        (otp.ChildSpec("w", w.Plain, heartbeat=0.5), "no heartbeat within 0.5 s"),
    ],
)
@long
def test_a_stuck_call(start, capfd, spec, text):
    node = start(spec)
    for place in (w.in_python, w.in_c, w.in_full_stderr):
        with pytest.raises(otp.ServerDown) as down:
            node.ref(spec.start, "w", timeout=30).run(place)
        assert down.value.reason == otp.Reason("killed", text)
        assert place is w.in_full_stderr or place.__name__ in capfd.readouterr().err


@long
def test_a_stopped_worker(start, capfd):
    node = start(otp.ChildSpec("w", w.Busy, heartbeat=0.3))
    node.ref(w.Busy, "w").enter_loop()
    with node.expect(otp.ChildExited, "root/w"):
        node.kill("w", signal=signal.SIGSTOP)
    assert "in_task" in capfd.readouterr().err


@long
def test_a_slow_start(start, capfd):
    with pytest.raises(otp.StartError, match="killed"):
        start(otp.ChildSpec("w", w.NeverStarts, start_timeout=1))
    assert "in_task" in capfd.readouterr().err


def test_a_slow_shutdown_but_no_kill_by_request(start, capfd):
    inner = [otp.ChildSpec("idle", w.Plain), otp.ChildSpec("w", w.NeverStops, shutdown="infinity")]
    node = start(
        otp.ChildSpec("w", w.NeverStops, shutdown=0.5),
        otp.Supervisor("inner", inner, shutdown=0.5),
        otp.ChildSpec("brutal", w.Busy, shutdown="brutal_kill"),
    )
    for id, count in (("w", 1), ("inner", 1), ("brutal", 0)):
        # `terminate_child` would wait for ever if the time limit were lost.
        node.control.ask(TerminateChild(id), to="/", timeout=PATIENCE_SECONDS)
        log = capfd.readouterr().err
        assert log.count("killed by a timeout") == log.count("in_task") == count


@long
def test_a_slow_exit_function(start, capfd):
    node = start(otp.ChildSpec("w", w.Plain, shutdown=0.3))
    assert exit_after(node, "w", w.crash_then_hang).text == "killed by SIGALRM"
    assert "in in_python" in capfd.readouterr().err


@long
def test_a_slow_item_of_a_task_stream(start, capfd):
    node = start(otp.task_supervisor("tasks"))
    with pytest.raises(otp.CallTimeout):
        list(node.async_stream(w.in_python, [1], timeout=2))
    assert "in in_python" in capfd.readouterr().err


@long
def test_a_slow_call_of_an_executor(home, capfd):
    with otp.Executor(1, initializer=w.Plain, call_timeout=0.5) as executor:
        assert executor.submit(w.in_python).exception() is not None
    assert "in in_python" in capfd.readouterr().err


@pytest.mark.parametrize("first", ["w: killed by a timeout at:", "Current thread 0x7f (most"])
def test_the_error_of_a_restart_quotes_the_output_before_the_stack(first):
    assert _without_stack(["loading", first, '  File "a.py", line 1 in f']) == ["loading"]


def test_a_hook_gets_a_crash_once_and_changes_neither_log_nor_reason(start, capfd):
    node = start(otp.ChildSpec("w", w.Plain))
    for kind in ("silent", "chains", "fails", "exits"):
        node.ref(w.Plain, "w").run(int)
        assert exit_after(node, "w", w.crash_with_hook, kind).text.startswith("RuntimeError")
        lines = capfd.readouterr().err.splitlines()
        assert lines.count("hook got RuntimeError") == 1
        assert lines.count("RuntimeError: no such template") == 1
        assert ("KeyError: 'broken hook'" in lines) == (kind == "fails")


@long
def test_a_zygote_that_hangs(capfd, otp_start):
    node = otp_start(otp.Supervisor("root", [otp.ChildSpec("w", w.Plain)]), heartbeat=0.3)
    spec = otp.ChildSpec("new", w.in_python, args={"value": w.HangsTheZygote()})
    with node.expect(otp.ChildStarted, "root/w"), suppress(otp.OtpError):
        node.start_child("/", spec)
    assert "zygote: killed by a timeout" in capfd.readouterr().err
