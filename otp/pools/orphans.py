"""Ends a worker with its program, and on Linux, the processes that a worker has started with it.

A process group for each worker would take it out of the terminal's job. A subreaper could not tell
whose orphan it has adopted, and "spawn" has no process to be one. So each worker carries a random
mark in a resource limit that Linux ignores. All its descendants inherit the mark, also those that
leave their session, and a search of /proc finds them after the worker has died.

A mark has two halves: one for the worker, and one for the outermost worker if pools are nested.
"""

import os
import signal
import sys
import threading
from contextlib import suppress
from multiprocessing import connection
lazy from collections.abc import Collection
lazy from typing import Any

IS_LINUX = sys.platform in ("linux", "android")
if IS_LINUX:
    import fcntl
    import resource

SEARCHES_MAX = 20
"""A search is repeated while it finds new processes, since one may fork before it is killed."""
_HALF_BITS = 31
_HALF = (1 << _HALF_BITS) - 1
_IS_MARK = 1 << (2 * _HALF_BITS)
"""Makes the limit too large to matter to any program that reads it."""
_LIMITS = {5: b"Max resident set", 10: b"Max file locks"}
"""RLIMIT_RSS, and RLIMIT_LOCKS where the first has a hard limit, as under Slurm."""


def _limit() -> int | None:
    for limit in _LIMITS if IS_LINUX else ():
        if resource.getrlimit(limit)[1] == resource.RLIM_INFINITY:
            return limit
    return None


def _is_mark(value: int) -> bool:
    return value >> (2 * _HALF_BITS) == 1 and value != resource.RLIM_INFINITY


def new_mark() -> int:
    """Returns a mark for a worker of this process, or 0 if this system has none."""
    limit = _limit()
    if limit is None:
        return 0
    own = int.from_bytes(os.urandom(4)) & _HALF
    inherited = resource.getrlimit(limit)[0]
    outermost = (inherited >> _HALF_BITS) & _HALF if _is_mark(inherited) else own
    return _IS_MARK | outermost << _HALF_BITS | own


def set_mark(pid: int, mark: int) -> None:
    """Marks a process, and all that it starts from now on."""
    if mark and (limit := _limit()) is not None:
        with suppress(OSError):  # it has exited, or a sandbox forbids this
            resource.prlimit(pid, limit, (mark, resource.RLIM_INFINITY))


def kill_marked(marks: Collection[int]) -> None:
    """Kills the processes that have one of these marks, or belong to a pool of such a process."""
    limit = _limit()
    halves = {mark & _HALF for mark in marks if mark}
    if limit is None or not halves:
        return

    seen = {os.getpid()}
    for _ in range(SEARCHES_MAX):
        try:
            pids = {int(name) for name in os.listdir("/proc") if name.isdigit()} - seen
        except OSError:  # /proc is not mounted, or no descriptor is free
            return
        seen |= pids

        has_killed = False
        for pid in pids:
            value = _read_limit(pid, limit)
            if _is_mark(value) and not halves.isdisjoint(_halves(value)):
                has_killed = True
                with suppress(OSError):  # it has exited, or has become another user
                    os.kill(pid, signal.SIGKILL)
        if not has_killed:
            return


def _halves(mark: int) -> tuple[int, int]:
    return mark & _HALF, (mark >> _HALF_BITS) & _HALF


def _read_limit(pid: int, limit: int) -> int:
    try:
        return resource.prlimit(pid, limit)[0]
    except PermissionError:
        if os.geteuid() != 0:
            return 0
    except OSError:
        return 0

    # In a container, root may kill another user's process, but not ask for its limits.
    with suppress(OSError, ValueError, IndexError), open(f"/proc/{pid}/limits", "rb") as file:
        return int(file.read().partition(_LIMITS[limit])[2].split(None, 1)[0])
    return 0


def has_had_children() -> bool:
    """Whether this process may have descendants. If not, its exit needs no search."""
    if not IS_LINUX or signal.getsignal(signal.SIGCHLD) == signal.SIG_IGN:
        return True
    try:
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return resource.getrusage(resource.RUSAGE_CHILDREN).ru_minflt > 0
    return True


def tie_to_lifeline(pid: int, lifeline: Any) -> None:
    """On Linux, lets the kernel kill a worker when the program's end of this pipe closes.

    That works even while the worker holds the GIL. PR_SET_PDEATHSIG would fire too early: when the
    thread that has created the pool ends.
    """
    if IS_LINUX:
        with suppress(ProcessLookupError):
            fcntl.fcntl(lifeline, fcntl.F_SETOWN, pid)
            fcntl.fcntl(lifeline, fcntl.F_SETSIG, signal.SIGKILL)
            fcntl.fcntl(lifeline, fcntl.F_SETFL, os.O_ASYNC | os.O_NONBLOCK)


def exit_with_program(lifeline: Any) -> None:
    """Ends this worker when its program has exited, however that happens."""

    def watch() -> None:
        connection.wait([lifeline])
        os._exit(1)

    if not IS_LINUX:
        threading.Thread(target=watch, name="otp lifeline", daemon=True).start()
        return

    tie_to_lifeline(os.getpid(), lifeline)
    with suppress(BlockingIOError):
        os.read(lifeline.fileno(), 1)
        os._exit(1)  # the program has exited before the signal was set up


if __name__ == "__main__":  # see `undertaker`, which needs this file to import nothing of otp
    kill_marked([int(mark) for mark in sys.argv[1:]])
