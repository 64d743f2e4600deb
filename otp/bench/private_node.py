"""The node of a benchmark, which no other node and no command can find.

Its run directory, its logs and its state files are in a temporary folder. It has no address for
other nodes, no metrics, no dashboard and no alarm.
"""

from __future__ import annotations

import os
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import groupby

from msgspec.structs import replace

from otp.bench.plan import Plan, short
from otp.client import start
from otp.client.client import Channel
from otp.client.control.node_code import searching
from otp.client.nodes.control_connection import ControlConnection
from otp.client.nodes.run_dir import RUNS_DIR
from otp.core.node_files import run_marker
from otp.core.system import linux, notify
from otp.core.system.descriptors import is_readable
from otp.core.system.typed_paths import absolute
from otp.spec.code_path import worker_folders
from otp.spec.tree import LogOptions, NodeOptions, Supervisor
from otp.telemetry import log_files
from otp.telemetry.log_format import strip_control_sequences

TICK_SECONDS = 0.1
"""The interval at which a benchmark shows its progress, and notices an interrupt."""
KILL_SECONDS_MAX = 5.0
"""How long processes may take to exit after SIGKILL."""
OUTPUT_LINES, OUTPUT_LINES_READ, LINE_CHARS_MAX = 10, 200, 300
"""The last lines of a child that are shown, those that are searched for them, and their length."""


class PrivateNode:
    """An isolated node with its files in `folder`. After `launch`, always call `stop`."""

    def __init__(self, plan: Plan, tree: Supervisor, folder: str) -> None:
        options = tree.node or NodeOptions()
        self._folder, self._logs = folder, os.path.join(folder, "logs")
        own = NodeOptions(
            name=f"bench-{os.getpid()}",  # or the last node with its name would count as replaced
            run_dir=options.run_dir or os.path.join(folder, f"{options.name}.{os.getpid()}.0"),
            logs=LogOptions(output="none", dir=self._logs),
            topologies=options.topologies,
            preload=options.preload,
            setup=options.setup,
            heartbeat=options.heartbeat,
            message_max=options.message_max,
            isolation=options.isolation,
            merge_memory=options.merge_memory,
            release=options.release,
            python=options.python,
        )
        with searching(worker_folders(tree, absolute(own.release) if own.release else "")):
            config = start.make_config(Supervisor(plan.tree.id, node=own))
        self._config = replace(config, name=options.name, root=plan.tree)
        self._process: subprocess.Popen[bytes] | None = None
        self.control: ControlConnection
        self.lifeline: Channel
        self.stop_seconds = 0.0
        self.left_behind: list[str] = []

    def launch(self) -> None:
        """Starts the node process. `control` gets all its reports, from the first one."""
        environ = {name: value for name, value in os.environ.items() if name != notify.VARIABLE}
        environ[RUNS_DIR] = self._folder
        ours, theirs = socket.socketpair()
        self.control = ControlConnection(Channel(ours))
        null = subprocess.DEVNULL
        try:
            self._process, self.lifeline = start.start_process(
                self._config, environ, theirs, stdin=null, stdout=null, stderr=null
            )
        except BaseException:
            self.control.close()
            raise
        finally:
            theirs.close()

    def check_start(self) -> None:
        """Reads the result of the start from the `lifeline`. Raises StartError."""
        assert self._process is not None
        start.wait_until_started(self._config, self._process, self.lifeline)

    def stop(self, seconds: float, may_wait: Callable[[], bool]) -> None:
        """Shuts the tree down, and kills what is left after `seconds`, or without `may_wait`."""
        if (process := self._process) is None:
            run_marker.remove(self._config.run_dir)
            return
        known = {}
        try:
            if process.poll() is None:
                known = {pid: linux.identity(pid) for pid in linux.subtree(process.pid)}
            begun = time.monotonic()
            self.control.close()
            self.lifeline.close()
            _wait(process, begun + seconds, may_wait)
            self.stop_seconds = time.monotonic() - begun
        finally:
            self.left_behind = kill_survivors(self._folder, known)
            process.kill()
            process.wait()
            run_marker.remove(self._config.run_dir)

    def output(self, path: str) -> list[str]:
        """Returns the last lines of a child, without repetitions. Call `stop` first."""
        with suppress(OSError):
            files = log_files.latest_logs(self._logs, path, OUTPUT_LINES) if path else []
            found = log_files.last_lines(self._logs, files, OUTPUT_LINES_READ)
            lines = (
                f"{short(entry.path)} | {strip_control_sequences(entry.line, colours=False)}"
                for entry in found
                if entry.stream != "report"
            )
            return [line[:LINE_CHARS_MAX] for line, _ in groupby(lines)][-OUTPUT_LINES:]
        return []


def _wait(process: subprocess.Popen[bytes], deadline: float, may_wait: Callable[[], bool]) -> None:
    if process.poll() is not None:
        return
    pidfd = linux.open_pidfd(process.pid)
    try:
        while process.poll() is None and time.monotonic() < deadline and may_wait():
            is_readable(pidfd, TICK_SECONDS)
    finally:
        os.close(pidfd)


def kill_survivors(folder: str, known: dict[int, str]) -> list[str]:
    """Kills the processes of the node in `folder` that still run, and returns their names.

    `known` has the identity of each process that was below the node. Those that were started later,
    or have escaped, are found by their environment.
    """

    def survivors() -> Iterator[int]:
        for pid in map(int, filter(str.isdecimal, os.listdir("/proc"))):
            is_known = pid in known and linux.identity(pid) == known[pid]
            if (is_known or _has_folder(pid, folder)) and linux.running_name(pid):
                yield pid

    names = [f"{linux.running_name(pid)} (pid {pid})" for pid in survivors()]
    if names:
        deadline = time.monotonic() + KILL_SECONDS_MAX
        killed = linux.kill_trees(survivors, KILL_SECONDS_MAX)
        while any(map(linux.running_name, killed)) and time.monotonic() < deadline:
            time.sleep(linux.ORPHANS_PAUSE_SECONDS)
    return names


def _has_folder(pid: int, folder: str) -> bool:
    with suppress(OSError), open(f"/proc/{pid}/environ", "rb") as file:
        return os.fsencode(f"{RUNS_DIR}={folder}") in file.read().split(b"\0")
    return False
