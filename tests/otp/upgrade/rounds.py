"""One node with programs of all kinds, one disturbed upgrade of it, and a judge of the outcome."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from unittest.mock import patch

import psutil

from otp.client.nodes.control_connection import ControlConnection
from otp.client.nodes.run_dir import RUNS_DIR, running
from otp.core.errors import OtpError
from otp.core.requests import AwaitUpgrade, NodeInfo
from otp.upgrade.upgrader import TRIAL_SECONDS
from tests.otp.upgrade.shops import COMMAND_SECONDS_MAX, WORKER, Shop
from tests.support.orphans import describe, mark_session, marked

PROGRAMS = ("db", "web", "pool")
SETTLE_SECONDS_MAX = 20.0
POLL_INTERVAL = 0.002

# The lock finds a second copy however briefly it lives, and also the child of an earlier copy.
PROGRAM = """\
import fcntl, os, socket, sys, time
name = sys.argv[1]
lock = open(name + ".lock", "w")
try:
    fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
except BlockingIOError:
    open(name + ".twice", "w").close()
if name == "pool" and os.fork() == 0:
    os.setsid()  # a signal to the program's group must not be enough
    time.sleep(600)
    os._exit(0)
if name == "web":
    listener = socket.socket(fileno=3)
    while True:
        with listener.accept()[0] as client:
            client.sendall(b"%d" % os.getpid())
for _ in range(6000):
    print("running", flush=True)
    time.sleep(0.1)
"""
APP = """\
import time, otp

def note(event):
    with open("events", "a") as file:
        file.write(f"{event} {time.monotonic()}\\n")

class Worker(otp.Actor):
    def __init__(self) -> None:
        note("starting")
        time.sleep(0.15)
        note("trial")

    def on_stop(self, reason) -> None:
        note("stopping")
        time.sleep(0.15)
        note("stopped")
"""


@dataclass(frozen=True)
class Kill:
    """`program` counts only if a program is the victim."""

    victim: str
    phase: str
    share: float
    program: str = "db"

    def __str__(self) -> str:
        who = f"program {self.program}" if self.victim == "program" else self.victim
        return f"{who} at {self.share:.0%} of {self.phase}"


class Round:
    """One node, and one upgrade of it."""

    def __init__(self, base: Path, mark: str) -> None:
        self.shop = Shop(base)
        self._mark = mark
        self._socket = str(base / "web.sock")
        self.settle_seconds = SETTLE_SECONDS_MAX
        self.seen: dict[str, float] = {}
        """When each phase began."""
        self._killed_at = 0.0
        self.code = 0
        self.said = ""

    def start(self) -> None:
        def program(name: str, more: str = "") -> str:
            return f"{{id: {name}, command: ['{sys.executable}', -IS, program.py, {name}]{more}}}"

        self.shop.write("program.py", PROGRAM)
        self.shop.write("app.py", APP)
        self.shop.declare(
            program("db"),
            "{id: migrate, command: [sh, -c, 'echo >> migrated'], ready: exit}",
            program("pool"),
            WORKER,
            program("web", f", socket: '{self._socket}'"),
            node="logs: {dir: logs}",
        )
        self.shop.must("run", "-d")
        (self._run_dir,) = (node.run_dir for node in running())
        self.before = self._pids()
        self.zygote = psutil.Process(self.before["zygote"])
        self.node = psutil.Process(self.zygote.ppid())
        self.shop.write("events", "")

    def _pids(self) -> dict[str, int]:
        with closing(ControlConnection.of(self._run_dir)) as control:
            control.ask(AwaitUpgrade(), timeout=COMMAND_SECONDS_MAX)
            rows = control.ask(NodeInfo())
        rows = [row for row in rows if row.pid and row.status == "running"]
        return {row.path.removeprefix("shop/"): row.pid for row in rows}

    # ------------------------------------------------------------ the upgrade

    def upgrade(self, kill: Kill | None = None, delay: float = 0.0, python: str = "") -> bool:
        """Returns whether the kill came while the command was running."""
        output = self.shop.base / "said"
        with output.open("w") as file:
            words = self.shop.command("upgrade", python=python)
            command = subprocess.Popen(words, cwd=self.shop.folder, stdout=file, stderr=file)
        self.seen["preparing"] = time.monotonic()
        deadline = time.monotonic() + COMMAND_SECONDS_MAX
        try:
            while command.poll() is None and time.monotonic() < deadline:
                self._observe()
                if kill and not self._killed_at and self._is_due(kill, delay):
                    self._victim(kill, command.pid).kill()
                    self._killed_at = time.monotonic()
                time.sleep(POLL_INTERVAL)  # noqa: TID251 - the moment is the subject
        finally:
            command.terminate()  # only if it hangs, and then its exit code is a fault
            self.code = command.wait(COMMAND_SECONDS_MAX)
        self.seen["end"] = time.monotonic()
        self.said = output.read_text()
        return bool(self._killed_at)

    def _observe(self) -> None:
        for line in (self.shop.folder / "events").read_text().split("\n")[:-1]:
            event, at = line.split()
            self.seen.setdefault(event, float(at))
        if "executed" not in self.seen and self._has_executed():
            self.seen["executed"] = time.monotonic()

    def _has_executed(self) -> bool:
        with suppress(psutil.Error):
            return "otp.node.resume" in " ".join(self.node.cmdline())
        return False

    def _is_due(self, kill: Kill, delay: float) -> bool:
        return kill.phase in self.seen and time.monotonic() >= self.seen[kill.phase] + delay

    def _victim(self, kill: Kill, command: int) -> psutil.Process:
        if kill.victim == "program":
            return psutil.Process(self.before[kill.program])
        return {"node": self.node, "zygote": self.zygote}.get(kill.victim) or psutil.Process(
            command
        )

    # ------------------------------------------------------------ the judge

    @property
    def has_reported_exit(self) -> bool:
        """Whether the command has said that the node is gone."""
        return "the node has exited" in self.said or "node shop exited" in self.said

    def faults(self, kill: Kill | None) -> list[str]:
        """Returns all that is wrong, once the node has had time to repair things."""
        victim = kill.victim if kill else ""
        found = self.damage(kill)
        if victim != "node" and self.has_reported_exit:
            found.append("the node has exited")
        if "Traceback" in self.said or not self._is_code_true(victim):
            found.append(f"exit code {self.code} is wrong: {self.said.strip()}")
        return found

    def damage(self, kill: Kill | None) -> list[str]:
        """Returns what is wrong with the processes, given that this victim has died."""
        victim = kill.victim if kill else ""
        if victim == "node" or self.has_reported_exit:
            found = self._settled(self._leftovers)
        else:
            found = self._settled(lambda: self._tree_faults(kill))
        found += [f"{file.stem} ran twice at once" for file in self.shop.folder.glob("*.twice")]
        # A new zygote starts the whole tree, as it does without an upgrade.
        if victim != "zygote" and (self.shop.folder / "migrated").read_text() != "\n":
            found.append("the migration ran again")
        return found

    def _settled(self, look: Callable[[], list[str]]) -> list[str]:
        deadline = time.monotonic() + self.settle_seconds
        while (found := look()) and time.monotonic() < deadline:
            time.sleep(0.05)  # noqa: TID251 - `eventually` would lose the last faults
        return found

    def _processes(self) -> set[psutil.Process]:
        return set(marked(self._mark))

    def _leftovers(self) -> list[str]:
        return [f"orphan: {describe(process)}" for process in self._processes()]

    def _tree_faults(self, kill: Kill | None) -> list[str]:
        try:
            pids = self._pids()
            if down := {*PROGRAMS, "worker"} - pids.keys():
                return [f"not running: {', '.join(sorted(down))}"]
            known = {self.node, *map(psutil.Process, pids.values())}
            zygote = psutil.Process(pids["zygote"])
            # It keeps one fork ready for the next child.
            forks = [one for one in zygote.children() if one.cmdline() == zygote.cmdline()]
            known.update([one for one in forks if one not in known][:1])
            (child,) = psutil.Process(pids["pool"]).children()
            with socket.socket(socket.AF_UNIX) as client:
                client.settimeout(self.settle_seconds)
                client.connect(self._socket)
                server = int(client.recv(100))
        except (OtpError, OSError, ValueError, psutil.Error) as error:
            return [f"the tree does not work: {error!r}"]

        found = [f"orphan: {describe(one)}" for one in self._processes() - known - {child}]
        if server != pids["web"]:
            found.append(f"the socket is served by {server}")
        for name in PROGRAMS:
            is_hit = kill is not None and (
                kill.victim == "zygote" or (kill.victim, kill.program) == ("program", name)
            )
            if is_hit == (pids[name] == self.before[name]):
                found.append(f"{name} has {'its old' if is_hit else 'another'} pid")
        return found

    def _is_code_true(self, victim: str) -> bool:
        self._observe()
        is_early = self._killed_at < self.seen.get("stopping", float("inf"))
        is_late = self._killed_at > self.seen.get("trial", float("inf")) + TRIAL_SECONDS
        if self.code == 0 and victim in ("node", "zygote"):
            return "executed" in self.seen and (is_late or (is_early and victim == "zygote"))
        if self.code == 0:
            return "executed" in self.seen
        if victim == "command":
            return self.code == -signal.SIGKILL
        if self.code != 1 or not victim:
            return False
        if "nothing was changed" in self.said:
            return is_early and "executed" not in self.seen
        if victim == "node":
            return "kept running" not in self.said
        return victim == "zygote" and "the zygote exited" in self.said

    def stop(self) -> list[str]:
        """A program that the new version has lost track of would show here."""
        with suppress(psutil.NoSuchProcess):
            self.node.terminate()
        return [f"after the stop, {text}" for text in self._settled(self._leftovers)]


@contextmanager
def started_round(python: str = sys.executable) -> Iterator[Round]:
    """Yields a running node with folders of its own, and leaves none of its processes behind."""
    with tempfile.TemporaryDirectory(prefix="otp") as base, patch.dict(os.environ):
        # A killed command cannot remove the folder of its rehearsal, hence TMPDIR.
        os.environ.update({RUNS_DIR: f"{base}/runs", "XDG_STATE_HOME": base, "TMPDIR": base})
        mark = mark_session()
        try:
            round_ = Round(Path(base), mark)
            round_.shop.python = python
            round_.start()
            yield round_
        finally:
            for process in marked(mark):
                with suppress(psutil.NoSuchProcess):
                    process.kill()
