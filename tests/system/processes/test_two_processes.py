"""Logs, metrics and `otp top` while an update gives a child two processes."""

from __future__ import annotations

import contextlib
import json
import signal
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

import otp
from otp.client.control.updates import follow, new_update
from otp.client.nodes.control_connection import ControlConnection
from otp.core.requests import GetDeclared, UpdateInfo
from otp.core.tree import LogFile
from otp.spec.diff import digest
from otp.testing import BreakableNode, Start, eventually
from tests.support.ports import ports_in_a_row
from tests.system.help import PATIENCE_SECONDS, row, running
from tests.system.processes.test_logs import Logged, printed
from tests.system.processes.test_metrics import scrape

TALKER = """
trap 'echo "$$ ready"' USR1
trap 'echo "$$ works"' USR2
trap 'printf "$$ leaves"; exit' TERM
sleep 1000 &
echo "$$ begins"
[ -e "$0" ] || { : > "$0"; echo "$$ ready"; }
while :; do wait; done
"""
"""Only its first process becomes ready by itself."""


class Overlap:
    """A node whose child `web` is replaced with `start_first`."""

    def __init__(self, node: BreakableNode, control: ControlConnection, folder: Path) -> None:
        self.node, self._control = node, control
        self.logged = Logged(folder / "logs")
        self.metrics = ""
        self.old, self.new = row(node, "root/web").pid, 0

    def begin(self, **changes: Any) -> None:
        """Begins a restart, or a reload with changed fields. The new process is not ready yet."""
        request = new_update(restart=(("web",),))
        if changes:
            tree = self._control.ask(GetDeclared()).tree
            changed = replace(tree, children=(replace(tree.children[0], **changes),))
            request = new_update(tree=changed, seen=digest(tree))
        self._info = self._control.ask(request)
        self.new = eventually(lambda: row(self.node, "root/web").second_pid)
        eventually(lambda: f"{self.new} begins" in self.logged.texts("root/web"))

    def say(self, pid: int, word: str) -> None:
        """Lets a process write a line, and waits until the log has it once more."""
        before = self.logged.texts("root/web").count(f"{pid} {word}")
        running([pid])[0].send_signal(signal.SIGUSR1 if word == "ready" else signal.SIGUSR2)
        eventually(lambda: self.logged.texts("root/web").count(f"{pid} {word}") > before)

    def end(self) -> UpdateInfo:
        return follow(self._control, self._info, PATIENCE_SECONDS, lambda news: None)


@pytest.fixture
def overlap(otp_start: Start, tmp_path: Path) -> Iterator[Overlap]:
    web = otp.ChildSpec(
        "web",
        command=["sh", "-c", TALKER, str(tmp_path / "first")],
        ready={"log": "ready"},
        update=otp.UpdateOptions(order="start_first", stable_for=0),
    )
    logs = otp.LogOptions(dir=str(tmp_path / "logs"), output="none")
    address = f"127.0.0.1:{ports_in_a_row(1)}"
    node = otp_start(otp.Supervisor("root", [web]), logs=logs, metrics=address)
    with contextlib.closing(ControlConnection.of(node.run_dir)) as control:
        made = Overlap(node, control, tmp_path)
        made.metrics = address
        yield made


@pytest.mark.long
def test_both_processes_are_logged_and_measured_as_one_child(overlap: Overlap) -> None:
    overlap.begin()
    node, old, new = overlap.node, overlap.old, overlap.new
    overlap.say(old, "ready")
    found = scrape(overlap.metrics)
    assert (found["otp_child_up", "root/web"], found["otp_child_processes", "root/web"]) == (1, 4)
    assert row(node, "root/web").pid == old, "its line does not make the new one ready"
    assert printed(node, "ps", "web").endswith(f"(second pid {new})\n")
    (update,) = json.loads(printed(node, "top", "--json"))["updates"]
    assert (update["path"], update["state"]) == ("root/web", "running")
    overlap.say(new, "ready")
    assert overlap.end().state == "done"
    eventually(lambda: f"{old} leaves" in overlap.logged.texts("root/web"))
    overlap.say(new, "works")
    found = scrape(overlap.metrics)
    assert (found["otp_child_up", "root/web"], found["otp_child_processes", "root/web"]) == (1, 2)


@pytest.mark.long
def test_a_failed_version_does_not_keep_its_log_file(overlap: Overlap, tmp_path: Path) -> None:
    file = tmp_path / "new.log"
    overlap.begin(logs=LogFile(file=str(file), format="raw"))
    overlap.say(overlap.old, "works")
    with overlap.node.expect(otp.ChildStartFailed, "root/web"):
        running([overlap.new])[0].kill()
    assert overlap.end().state == "failed"
    eventually(lambda: "did not start" in "".join(overlap.logged.texts("root/web", "report")))
    overlap.say(overlap.old, "works")
    assert file.read_text() == f"{overlap.new} begins\n{overlap.old} works\n"
    assert "root/web: update failed: " in printed(overlap.node, "top", "--once")


@pytest.mark.long
def test_an_exited_child_is_down_while_its_supervisor_waits(otp_start: Start) -> None:
    sleep, address = ["sleep", "1000"], f"127.0.0.1:{ports_in_a_row(1)}"
    slow = otp.ChildSpec("slow", command=sleep, stop_signal="SIGWINCH", shutdown="1m")
    tree = otp.Supervisor("root", [otp.ChildSpec("web", command=sleep), slow])
    node = otp_start(tree, metrics=address)
    with ThreadPoolExecutor(1) as threads, contextlib.closing(otp.Node(node.run_dir)) as other:
        stopped = threads.submit(other.terminate_child, "/", "slow")
        try:
            eventually(lambda: row(node, "root/slow").status == "stopping")
            node.kill("web")
            eventually(lambda: not row(node, "root/web").pid)
            found, top = scrape(address), printed(node, "top", "--once")
        finally:
            node.kill("slow")
        stopped.result()
    assert (found["otp_child_up", "root/web"], found["otp_child_down", "root/web"]) == (0, 1)
    assert "1 not running" in top
