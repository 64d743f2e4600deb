"""Crashes and freezes of the mailroom."""

from __future__ import annotations

import contextlib
import os
import signal
import threading
from pathlib import Path

import pytest

import otp
from otp.client.nodes.expect import Wanted
from otp.node.services import RESTARTS_MAX
from otp.testing import Start, eventually
from tests.system import workers as w
from tests.system.help import MAILROOM_TREE as TREE
from tests.system.help import PATIENCE_SECONDS, freeze, restart_mailroom, row
from tests.system.messages.test_gen_server import seen


@pytest.mark.long
def test_a_pending_call_fails_and_is_not_repeated(otp_start: Start) -> None:
    node = otp_start(TREE)
    before = node.call("counter", w.Add(1))
    errors: list[Exception] = []

    def call() -> None:
        try:
            node.call("counter", w.Later(60), timeout=30)
        except otp.OtpError as error:
            errors.append(error)

    calling = threading.Thread(target=call)
    calling.start()
    eventually(lambda: node.call("counter", w.Waiting()) == 1)
    restart_mailroom(node)
    calling.join(PATIENCE_SECONDS)
    assert [type(error) for error in errors] == [otp.Disconnected]
    assert node.call("counter", w.Add(1)) == before + 1


def test_workers_continue_with_the_next_mailroom(otp_start: Start) -> None:
    node = otp_start(TREE)
    pids = {row(node, f"root/{path}").pid for path in ("counter", "watcher")}
    for number in range(5):
        restart_mailroom(node)
        assert node.call("watcher", w.Ask("counter", 1)) == str(10 + number + 1)
    assert {row(node, f"root/{path}").pid for path in ("counter", "watcher")} == pids


@pytest.mark.long
def test_each_exit_is_reported_once_when_the_mailroom_crashes_too(otp_start: Start) -> None:
    node = otp_start(TREE)
    refs = []
    for first, second in [("victim", "mailroom"), ("mailroom", "victim")] * 4:
        again = (otp.Disconnected, otp.NotRunning)
        refs.append(eventually(lambda: node.call("watcher", w.Watch("victim")), ignoring=again))
        with (
            node.expect(otp.ChildStarted, "root/victim"),
            node.expect(otp.ChildStarted, "otp/mailroom"),
        ):
            node.kill(first)
            node.kill(second)
    last = eventually(lambda: node.call("watcher", w.Watch("nobody")), ignoring=(otp.Disconnected,))
    expected = [f"down {ref} victim killed" for ref in refs] + [f"down {last} nobody noproc"]
    assert seen(node, "watcher", len(expected)) == expected


@pytest.mark.long
def test_calls_time_out_while_the_mailroom_is_frozen(otp_start: Start) -> None:
    node = otp_start(TREE)
    node.call("counter", w.Add(1))
    freeze(node, "mailroom")
    with pytest.raises(otp.CallTimeout):
        node.call("counter", w.Add(1), timeout=0.1)
    restart_mailroom(node)
    assert node.call("victim", w.Add(1)) == 1


@pytest.mark.long
def test_the_node_exits_after_too_many_restarts_of_the_mailroom(otp_start: Start) -> None:
    node = otp_start(TREE)
    for _ in range(10 * RESTARTS_MAX):  # on a slow machine they exceed the limit later
        if node.process.poll() is not None:
            break
        # The node exits with the last crash.
        with (
            contextlib.suppress(otp.OtpError, EOFError, OSError),
            node.expect(otp.ChildStarted, "otp/mailroom"),
        ):
            node.kill("mailroom")
    assert node.process.wait(PATIENCE_SECONDS) == 1


@pytest.mark.long
def test_a_mailroom_that_crashes_during_a_shutdown_is_restarted(
    otp_start: Start, tmp_path: Path
) -> None:
    fifo = tmp_path / "fifo"
    os.mkfifo(fifo)
    slow = f"trap 'read x < {fifo}; exit 0' TERM; while :; do sleep 0.01; done"
    command = ["sh", "-c", slow]
    node = otp_start(
        otp.Supervisor(
            "root", [otp.ChildSpec("slow", command=command), otp.ChildSpec("c", w.Counter)]
        )
    )
    with node.expect(otp.ChildExited, "root/c"):
        os.kill(node.pid, signal.SIGTERM)
    never: list[Wanted] = [otp.ChildStartFailed, otp.GaveUp, otp.NodeFault]
    with node.expect(otp.ChildStarted, "otp/mailroom", never=never):
        node.kill("mailroom")
    with node.expect(otp.ChildExited, "root/slow", never=never) as ended:
        fifo.write_text("now\n")
    assert ended.report.reason == otp.Reason("shutdown")
    assert node.process.wait(PATIENCE_SECONDS) == 0
