"""The `otp` node of a site. It runs the jobs, and supervises the officers' process.

The node starts when one of them is needed, and stops when nothing has used it for a while: an idle
site stays small. It ends with the site, also after `kill -9`. All sites in one process share it.

The site of `ballot serve` is the child of a node, and uses this one instead.
"""

from __future__ import annotations

import atexit
import os
import shutil
import tempfile
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

import otp
from ballot.web.base.in_job import JobKind

IDLE_SECONDS_MAX = 120.0
"""The node stops after this time without a job. Starting it costs as much as twenty small jobs."""
JOB_BYTES_MAX = 4 << 30
"""The limit of a job's address space."""
OFFICE_BYTES_MAX = 2 << 30
"""The data limit of the officers' process and of each of its jobs. Enough for 100,000 members."""
NICE_MAX = 19
FOLDER_PREFIX = "ballot-site-"
PRELOAD = ("ballot.web.job_preload",)
SERVER_NODE = "BALLOT_SERVER_NODE"
"""The environment variable with the folder of the server's node, if the site shall use it."""
SERVER_OFFICERS = "officers"
"""The supervisor for the officers' process on that node: see supervisors.yaml."""


def limits(nice: int, oom_score: int, rlimits: dict[str, int]) -> dict[str, Any]:
    """Returns the `ChildSpec` fields for a child whose priority is `nice` below this process's.

    No limit is raised above the hard limit of this process.
    """
    import resource  # not at the top: `ballot count --page` loads this module on Windows, too

    allowed = {}
    for name, most in rlimits.items():
        _, hard = resource.getrlimit(getattr(resource, f"RLIMIT_{name.upper()}"))
        allowed[name] = most if hard == resource.RLIM_INFINITY else min(most, hard)
    return {"nice": min(os.nice(0) + nice, NICE_MAX), "oom_score": oom_score, "rlimits": allowed}


def job_supervisors() -> list[otp.Supervisor]:
    """Returns a supervisor for each kind of job, with its priority and memory limit.

    Ballots come first, then results, then files. If memory runs out, Linux kills jobs first.
    """
    memory = {"as": JOB_BYTES_MAX}
    kinds: dict[JobKind, dict[str, Any]] = {
        "results": limits(10, 1000, memory),
        "files": limits(15, 1000, memory),
        "office_jobs": limits(15, 1000, {**memory, "data": OFFICE_BYTES_MAX}),
    }
    return [otp.task_supervisor(id, **its) for id, its in kinds.items()]


@contextmanager
def _run_folder() -> Iterator[str]:
    """Makes a folder for the sockets of a node, and deletes those that killed sites have left.

    It is not in the usual place, where the `otp` command would take the node for that of the user.
    """
    import fcntl

    home = Path("/tmp" if os.access("/tmp", os.W_OK) else "/dev/shm")  # a container is read-only
    for left in home.glob(f"{FOLDER_PREFIX}*"):
        with suppress(OSError), _locked(left, fcntl.LOCK_EX | fcntl.LOCK_NB):
            shutil.rmtree(left)

    folder = Path(tempfile.mkdtemp(prefix=f".{FOLDER_PREFIX}", dir=home))
    try:
        with _locked(folder, fcntl.LOCK_SH):
            folder = folder.rename(home / folder.name[1:])  # others see it only when it is locked
            yield str(folder)
    finally:
        shutil.rmtree(folder, ignore_errors=True)


@contextmanager
def _locked(folder: Path, how: int) -> Iterator[None]:
    import fcntl

    descriptor = os.open(folder, os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        fcntl.flock(descriptor, how)
        yield
    finally:
        os.close(descriptor)


class SiteNode:
    """Starts and stops the node. Threads can share it; all methods but `in_use` block."""

    def __init__(self) -> None:
        self._lock = threading.RLock()
        self._node: otp.Node | None = None
        self._open = ExitStack()
        self._is_inside = False
        self._users, self._users_lock = 0, threading.Lock()
        self._timer: threading.Timer | None = None

    def join(self, run_dir: str) -> None:
        """Makes the officers' process use the node that supervises it."""
        self._node, self._is_inside = otp.Node(run_dir), True

    @property
    def office_parent(self) -> str:
        """The supervisor that gets the officers' process."""
        return SERVER_OFFICERS if SERVER_NODE in os.environ else "/"

    def supervisor(self, kind: JobKind) -> JobKind:
        """Returns the supervisor for a job of this process."""
        return "office_jobs" if self._is_inside else kind

    @contextmanager
    def in_use(self) -> Iterator[None]:
        """Keeps the node from stopping for lack of work while the block runs."""
        with self._users_lock:
            self._users += 1
        try:
            yield
        finally:
            with self._users_lock:
                self._users -= 1
                if self._timer is not None:
                    self._timer.cancel()
                if not (self._users or self._is_inside or self._node is None):
                    self._timer = threading.Timer(IDLE_SECONDS_MAX, self._stop_if_unused)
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

            if self._node is None and SERVER_NODE in os.environ:
                self._node = self._open.enter_context(otp.Node(os.environ[SERVER_NODE]))
            elif self._node is None:
                self._open.close()  # the folder of a start that has failed
                tree = otp.Supervisor("site", job_supervisors())
                folder = self._open.enter_context(_run_folder())
                self._node = self._open.enter_context(
                    otp.start(tree, name="site", run_dir=folder, preload=PRELOAD, log="logging")
                )
            return self._node

    def _stop_if_unused(self) -> None:
        with self._lock:
            if not self._users:
                self.stop()

    def stop(self) -> None:
        """Stops the site's own node with all its processes. The next job starts another one."""
        with self._lock:
            self._node = None
            with suppress(otp.OtpError):  # it had to be killed
                self._open.close()


NODE = SiteNode()
atexit.register(NODE.stop)
