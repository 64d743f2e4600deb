"""Asks running workers for their stacks. `otp.core.system.stacks` is the other side."""

from __future__ import annotations

import fcntl
import os
import re
import stat
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec

from otp.client.control.limits import ANSWER_SECONDS_MAX
from otp.client.control.selection import find_all, refuse_standbys
from otp.client.nodes.control_connection import ControlConnection
from otp.core.errors import OtpError
from otp.core.requests import NodeInfo, ProcessInfo
from otp.core.system import stacks
from otp.core.system.stack_text import ORDER

PYTHON_SECONDS_MAX = 1.0
"""A main thread that has not run the Python handler after this time is in C code."""
THREAD_SECONDS_MAX = 2.0
"""How long a thread may take to receive a signal, or to write its stack from C."""
LOCK_SECONDS_MAX = 15.0
"""How long to wait for other commands that ask the same worker."""
POLL_SECONDS = 0.01
THREADS_MAX = 100
"""Threads that are asked one by one, while the main thread is in C code."""
PARALLEL_MAX = 32
"""Workers that are asked at the same time."""
STACK_BYTES_MAX = 4 * 1024 * 1024
_ANSWER = re.compile(f"{stacks.BEGIN}([^{stacks.BEGIN}{stacks.END}]*){stacks.END}")
_CONTROL_CHARACTER = re.compile(r"[\x00-\x09\x0b-\x1f\x7f-\x9f]")


class WorkerStack(msgspec.Struct, frozen=True):
    """The stacks of one process. If there are none, `problem` says why."""

    row: ProcessInfo
    pid: int
    stack: str = ""
    problem: str = ""


def read_stacks(control: ControlConnection, paths: Sequence[str]) -> list[WorkerStack]:
    """Returns the stacks of all workers at and below the paths. Raises OtpError."""
    rows: list[ProcessInfo] = control.ask(NodeInfo(), timeout=ANSWER_SECONDS_MAX)
    workers = _workers(rows, paths)
    if control.node_pid() != rows[0].pid:
        raise OtpError("the node runs in another PID namespace; run this command in its container")
    with ThreadPoolExecutor(PARALLEL_MAX) as threads:
        return [*threads.map(_stack_of, workers.values(), workers.keys())]


def _workers(rows: Sequence[ProcessInfo], paths: Sequence[str]) -> dict[int, ProcessInfo]:
    """Returns rows by pid. A program is an error only if it is named, or if there is no worker."""
    targets = find_all(rows, paths)
    below = tuple(f"{target.row.path}/" for target in targets)
    for row in (target.row for target in targets if not target.by_pattern):
        if row.type == "program":
            advice = "use a tool for its language, such as py-spy or gdb"
            raise OtpError(f"{row.path} is a program, not a Python worker; {advice}")
    workers = {
        pid: row
        for row in rows
        if row.type not in ("program", "node") and f"{row.path}/".startswith(below)
        for pid in (row.pid, row.second_pid)
        if pid
    }
    if not workers:
        refuse_standbys(target.row for target in targets)
        raise OtpError(f"{' '.join(paths)}: no Python worker is running there; see `otp ps`")
    return workers


def _stack_of(row: ProcessInfo, pid: int) -> WorkerStack:
    try:
        with _stack_file(pid) as (name, file):
            if not name:
                raise OtpError("it is just starting or exiting, or has executed another program")
            if name == stacks.FILE_IF_TAKEN:
                signals = f"{stacks.SHOW_IN_C} or {stacks.SHOW}"
                raise OtpError(f"its own code uses signal {signals}; try py-spy")
            with _locked(file) as fd:
                text = _ask(pid, fd)
        # The worker of another user must not control this terminal.
        return WorkerStack(row, pid, _CONTROL_CHARACTER.sub("?", text))
    except FileNotFoundError, ProcessLookupError:
        problem = "it has just exited; try again"
    except PermissionError:
        problem = f"no access to /proc/{pid}/fd; run this command as root, with CAP_SYS_PTRACE"
    except (OSError, OtpError) as error:
        problem = str(error)
    return WorkerStack(row, pid, problem=problem)


def _polls(seconds: float) -> Iterator[None]:
    deadline = time.monotonic() + seconds
    yield
    while time.monotonic() < deadline:
        time.sleep(POLL_SECONDS)
        yield


# ---------------------------------------------------------------- the file


@contextmanager
def _stack_file(pid: int) -> Iterator[tuple[str, str]]:
    """Yields the name of a process's file, and a path that opens it; or two empty texts."""
    names = {f"/memfd:{name} (deleted)": name for name in (stacks.FILE, stacks.FILE_IF_TAKEN)}
    for link in Path(f"/proc/{pid}/fd").iterdir():
        try:
            fd = os.open(link, os.O_PATH)  # before the check, since the worker may reuse the number
        except FileNotFoundError:
            continue
        try:
            held = f"/proc/self/fd/{fd}"
            if name := names.get(os.readlink(held)):
                status = os.fstat(fd)
                if stat.S_ISREG(status.st_mode) and not status.st_nlink:
                    yield name, held
                    return
        finally:
            os.close(fd)
    yield "", ""


@contextmanager
def _locked(file: str) -> Iterator[int]:
    fd = os.open(file, os.O_RDWR | os.O_NONBLOCK)
    try:
        for _ in _polls(LOCK_SECONDS_MAX):
            with suppress(BlockingIOError):
                fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
        else:
            raise OtpError("another `otp stack` is still asking it; try again")
        yield fd
    finally:
        os.close(fd)


def _read(fd: int, start: int = 0) -> str:
    return os.pread(fd, STACK_BYTES_MAX, start).decode(errors="replace")


# ---------------------------------------------------------------- the signals


class _ThreadStatus:
    """One reading of a thread's status in /proc. Raises OSError."""

    def __init__(self, pid: int, thread: int) -> None:
        folder = Path(f"/proc/{pid}/task/{thread}")
        lines = (folder / "status").read_text(errors="replace").split("\n")
        self._fields = {name: text for name, _, text in (line.partition(":") for line in lines)}
        self.state = self._fields["State"].split()[0]
        self._waits_in = ""
        with suppress(OSError):  # not every kernel has it
            self._waits_in = (folder / "wchan").read_text()

    def has(self, mask: str, number: int) -> bool:
        return bool(int(self._fields.get(mask, "0"), 16) >> (number - 1) & 1)

    def obstacle(self, number: int) -> str:
        """Says why this signal would get no answer or do harm, or returns ""."""
        if self.state == "T":
            return "it is stopped; continue it with `otp signal PATH CONT`"
        if self.state == "t":
            return f"a debugger has stopped it (pid {self._fields['TracerPid'].strip()})"
        if self.state == "D":
            return "it waits in the kernel, probably for a disk or a network file system"
        if re.search("sys_pause|sigsuspend|sigtimedwait", self._waits_in):
            return "it waits for a signal, as in `signal.pause()`, and asking could end that wait"
        if self.has("SigBlk", number) or not self.has("SigCgt", number):
            return f"it blocks signal {number}, or has removed the handler; try py-spy"
        return ""


def _ask(pid: int, fd: int) -> str:
    """Returns the stacks of a process. Raises OtpError and OSError."""
    for _ in _polls(THREAD_SECONDS_MAX):
        main = _ThreadStatus(pid, pid)
        obstacle = main.obstacle(stacks.SHOW)
        if not obstacle or main.state not in "DR":  # disk access and forks are usually short
            break
    if obstacle:
        raise OtpError(obstacle)
    os.ftruncate(fd, 0)
    os.kill(pid, stacks.SHOW)
    for _ in _polls(PYTHON_SECONDS_MAX):
        if answer := _ANSWER.search(_read(fd)):
            return answer[1]
    parts = [f"Main thread {ORDER}\n{_ask_in_c(pid, pid, fd)}"]
    others = sorted({*map(int, os.listdir(f"/proc/{pid}/task"))} - {pid})
    for thread in others[:THREADS_MAX]:
        try:
            if lines := _ask_in_c(pid, thread, fd):
                parts.append(f"Thread {thread} {ORDER}\n{lines}")
        except OtpError as error:
            parts.append(f"Thread {thread} is not shown: {error}.\n")
        except FileNotFoundError, ProcessLookupError:
            continue
    if len(others) > THREADS_MAX:
        parts.append(f"{len(others) - THREADS_MAX} more threads are not shown.\n")
    if answer := _ANSWER.search(_read(fd)):  # the main thread has returned meanwhile
        return answer[1]
    return "".join(parts) + "The main thread is in C code, so asyncio tasks are not shown.\n"


def _ask_in_c(pid: int, thread: int, fd: int) -> str:
    """Returns the frames of one thread: none for that of a C library. Raises OtpError, OSError."""
    status = _ThreadStatus(pid, thread)
    if obstacle := status.obstacle(stacks.SHOW_IN_C):
        raise OtpError(obstacle)
    if thread != pid and status.state == "R":  # it could be halfway through pushing a frame
        raise OtpError("it is running, and may hold the GIL")
    start = os.fstat(fd).st_size
    os.kill(thread, stacks.SHOW_IN_C)  # given a thread's id, Linux prefers that thread
    for _ in _polls(THREAD_SECONDS_MAX):
        status = _ThreadStatus(pid, thread)
        # The signal is pending until its handler begins, and blocked until that returns.
        if status.has("ShdPnd", stacks.SHOW_IN_C) or status.has("SigBlk", stacks.SHOW_IN_C):
            continue
        text = _read(fd, start)
        if text.endswith(("\n", stacks.END)) or status.state == "S":
            return text.partition("\n")[2]
    raise OtpError(status.obstacle(stacks.SHOW) or "it does not answer; try again")
