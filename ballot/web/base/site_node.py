"""The `otp` node of a site. It runs the jobs, each in a fork of a process that has their modules.

The node starts with the first job, and stops when nothing has used it for a while: an idle site
stays small. It ends with the site, also after `kill -9`. All sites in one process share it.
"""

from __future__ import annotations

import atexit
import os
import resource
import shutil
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any, Literal, TypeAlias

import otp

JobKind: TypeAlias = Literal["results", "files", "office_jobs"]
"""The name of a task supervisor, which has the limits for such jobs."""

IDLE_SECONDS_MAX = 120.0
"""The node stops after this time without a job. Starting it costs as much as thirty small jobs."""
JOB_BYTES_MAX = 4 << 30
"""Of the address space of a job."""
OFFICE_BYTES_MAX = 2 << 30
"""Of the data of the officers' process, and of each of its jobs. Enough for 100,000 members."""
NICE_MAX = 19
PRELOAD = (
    "ballot.web.results.export_job",
    "ballot.web.secret.open_job",
    "ballot.web.office.chosen_file",
)
"""These modules import all that jobs need."""


def limits(nice: int, oom_score: int, rlimits: dict[str, int]) -> dict[str, Any]:
    """Returns the fields of a child that is `nice` steps behind this process.

    Lower `rlimits` of this process stay.
    """
    allowed = {}
    for name, most in rlimits.items():
        _, hard = resource.getrlimit(getattr(resource, f"RLIMIT_{name.upper()}"))
        allowed[name] = most if hard == resource.RLIM_INFINITY else min(most, hard)
    return {"nice": min(os.nice(0) + nice, NICE_MAX), "oom_score": oom_score, "rlimits": allowed}


def _tree() -> otp.Supervisor:
    """Ballots come first, then results, and then files. Without memory, Linux kills jobs first."""
    memory = {"as": JOB_BYTES_MAX}
    kinds: dict[JobKind, dict[str, Any]] = {
        "results": limits(10, 1000, memory),
        "files": limits(15, 1000, memory),
        "office_jobs": limits(15, 1000, {**memory, "data": OFFICE_BYTES_MAX}),
    }
    return otp.Supervisor("site", [otp.task_supervisor(id, **its) for id, its in kinds.items()])


class SiteNode:
    """Starts and stops the node. Threads can share it; its methods block."""

    def __init__(self) -> None:
        self._lock = threading.RLock()
        self._node: otp.Node | None = None
        self._is_inside = False
        self._users = 0
        self._timer: threading.Timer | None = None

    def join(self, run_dir: str) -> None:
        """Uses the node whose child this process is: that of the officers."""
        self._node, self._is_inside = otp.Node(run_dir), True

    def supervisor(self, kind: JobKind) -> JobKind:
        """Returns the supervisor for a job of this process."""
        return "office_jobs" if self._is_inside else kind

    @contextmanager
    def in_use(self) -> Iterator[None]:
        """Keeps the node from stopping for lack of work while the block runs."""
        with self._lock:
            self._users += 1
        try:
            yield
        finally:
            with self._lock:
                self._users -= 1
                if self._timer is not None:
                    self._timer.cancel()
                if not (self._users or self._is_inside or self._node is None):
                    self._timer = threading.Timer(IDLE_SECONDS_MAX, self.stop_if_unused)
                    self._timer.daemon = True
                    self._timer.start()

    def running(self) -> otp.Node:
        """Returns the node, after starting it if there is none or it is dead. Raises OtpError."""
        with self._lock:
            if self._node is not None and not self._is_inside:
                try:
                    self._node.count_children()
                except otp.OtpError:
                    self.stop()
            if self._node is None:
                # Not in the usual place, where the `otp` command would take it for the user's node.
                home = "/tmp" if os.access("/tmp", os.W_OK) else "/dev/shm"
                folder = tempfile.mkdtemp(prefix="ballot-site-", dir=home)
                self._node = otp.start(_tree(), name="site", run_dir=folder, preload=PRELOAD)
            return self._node

    def stop_if_unused(self) -> None:
        """Stops the node, unless a job or another site of this process uses it."""
        with self._lock:
            if not self._users:
                self.stop()

    def stop(self) -> None:
        """Stops the node with all its processes. The next job starts another one."""
        with self._lock:
            if self._node is not None and not self._is_inside:
                node, self._node = self._node, None
                with suppress(otp.OtpError):  # it had to be killed
                    node.close()
                shutil.rmtree(node.run_dir, ignore_errors=True)


NODE = SiteNode()
atexit.register(NODE.stop)
