"""Forks idle processes (spares) in advance, so that a start need not wait for a fork.

A spare waits for its job, a `Spawn` with file descriptors, on its own socket. The zygote forks a
new process instead if there is no spare, if the job is too long, or if the spare lacks a payload
that was preloaded after its fork.

If a spare exits before it has read its job, the zygote gives the job to another process. The kernel
reports unread data as ECONNRESET.
"""

from __future__ import annotations

import abc
import contextlib
import os
import socket
from collections.abc import Callable, Collection

import msgspec

from otp.core.loop.reactor import Reactor, Timer
from otp.core.network.transport import receive_fds
from otp.core.protocol.frames import Spawn
from otp.core.system.linux import create_memory_file, kill_quietly
from otp.zygote.warm_up import warm_up

SPARES_MAX = 1
"""The number of spares that wait for a job."""
JOB_BYTES_MAX = 64 * 1024
"""The longest job for a spare; it fits into the buffer of any socket."""
REFILL_SECONDS = 0.01
"""The time from a start to the fork of the next spare: the new process needs the CPU first."""
REPLACE_SECONDS = 0.25
"""The time from the last start to the replacement of a spare that lacks a new payload."""
_PEEK = int(socket.MSG_PEEK)
_IN_FILE = b"file"
"""Stands for a job that is in the last of its descriptors."""

_decode = msgspec.msgpack.Decoder(Spawn).decode


class Job(msgspec.Struct):
    """A start request that was sent to a spare. Once it is read, the zygote closes `fds`."""

    spawn: Spawn
    frame: bytes
    fds: list[int]
    sock: socket.socket
    unread: bool = False  # the spare exited before it read the job
    signalled: bool = False  # the node sent a signal, so an exit is no reason to repeat the job


class Spares(abc.ABC):
    """Idle processes with the same modules, and the start requests that they have not read yet."""

    def __init__(self, reactor: Reactor) -> None:
        self._reactor = reactor
        self._idle: dict[int, tuple[int, socket.socket]] = {}  # pid -> (preloaded, socket)
        self._jobs: dict[int, Job] = {}
        self._timer: Timer | None = None

    def pids(self) -> Collection[int]:
        """The pids of the spares that wait for a job."""
        return self._idle.keys()

    def send_job(self, spawn: Spawn, frame: bytes, fds: list[int], *, needs: int) -> int:
        """Sends a job to a spare that has the payload number `needs`. Returns its pid, or 0."""
        if len(frame) > JOB_BYTES_MAX:
            return 0
        for pid in [pid for pid, (preloaded, _) in self._idle.items() if preloaded >= needs]:
            _, sock = self._idle.pop(pid)
            try:
                socket.send_fds(sock, [frame], fds)
            except OSError:  # the spare has exited
                sock.close()
                kill_quietly(pid)
                continue
            self._jobs[pid] = Job(spawn, frame, fds, sock)
            self._reactor.read(sock, lambda pid=pid: self._socket_closed(pid))  # type: ignore[misc]
            return pid
        return 0

    def _socket_closed(self, pid: int) -> None:
        """A spare closes its socket after it has read its job, or because it exits."""
        job = self._jobs[pid]
        self._reactor.forget(job.sock)
        try:
            job.sock.recv(1)
        except ConnectionResetError:
            job.unread = True
            return
        except OSError:  # nobody knows, and a job must not run twice
            pass
        finally:
            job.sock.close()
        self._remove_job(pid)

    def _remove_job(self, pid: int) -> None:
        for fd in self._jobs.pop(pid).fds:
            os.close(fd)

    def signalled(self, pid: int) -> None:
        """Records that the node sent a signal to a child."""
        if pid in self._jobs:
            self._jobs[pid].signalled = True

    def exited(self, pid: int) -> Job | None:
        """Handles the exit of any child. Returns its job if it was a spare that had not read it."""
        if pid in self._idle:
            self._idle.pop(pid)[1].close()
            self.refill()
        if pid in self._jobs and not self._jobs[pid].unread:
            self._socket_closed(pid)
        if pid in self._jobs and self._jobs[pid].signalled:
            self._remove_job(pid)
        return self._jobs.pop(pid, None)

    # ------------------------------------------------------------ new spares

    def refill(self, seconds: float = REFILL_SECONDS) -> None:
        """Forks missing spares after this time, counted from the last call."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._reactor.after(seconds, self._fork_missing)

    @abc.abstractmethod
    def _fork_missing(self) -> None: ...

    def _discard(self, pid: int) -> None:
        self._idle.pop(pid)[1].close()
        kill_quietly(pid)

    def fds(self) -> list[int]:
        """The descriptors that a forked child must close."""
        socks = [sock for _, sock in self._idle.values()]
        socks += [job.sock for job in self._jobs.values() if not job.unread]
        job_fds = [fd for job in self._jobs.values() for fd in job.fds]
        return [*(sock.fileno() for sock in socks), *job_fds]


class OwnSpares(Spares):
    """The spares that the zygote forks itself.

    `fork(theirs, ours)` must fork a child that closes `ours` and calls `run_spare(theirs)`.
    """

    def __init__(
        self, reactor: Reactor, fork: Callable[[socket.socket, socket.socket], int]
    ) -> None:
        super().__init__(reactor)
        self._fork = fork
        self.preloaded = 0
        """The number of the last preloaded payload. A spare has those from before its fork."""

    def _fork_missing(self) -> None:
        self._timer = None
        try:
            while len(self._idle) < SPARES_MAX:
                ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
                with theirs:
                    try:
                        pid = self._fork(theirs, ours)
                    except OSError:
                        ours.close()
                        raise
                ours.setblocking(False)
                self._idle[pid] = (self.preloaded, ours)
        except OSError:
            return  # too many processes: each job then forks its own, or fails with this error
        if self._outdated():
            self._timer = self._reactor.after(REPLACE_SECONDS, self._replace_outdated)

    def _outdated(self) -> list[int]:
        return [pid for pid, (preloaded, _) in self._idle.items() if preloaded < self.preloaded]

    def _replace_outdated(self) -> None:
        for pid in self._outdated():
            self._discard(pid)
        self._fork_missing()


def shortened(frame: bytes, fds: list[int]) -> bytes:
    """Moves a job that is too long for a spare into a file, appended to `fds`. Raises OSError."""
    if len(frame) <= JOB_BYTES_MAX:
        return frame
    fds.append(create_memory_file("otp-job"))
    with os.fdopen(fds[-1], "wb", closefd=False) as file:
        file.write(frame)
    return _IN_FILE


def run_spare(sock: socket.socket) -> tuple[Spawn, list[int]]:
    """Prepares a spare, then waits for its job. Exits if the zygote closes the socket."""
    warm_up()
    with sock, contextlib.suppress(OSError):
        # A spare that is killed while it waits would still consume a job that arrives before the
        # kernel runs it again. This way the job stays unread, and another process gets it.
        sock.recv(1, _PEEK)
        frame, fds = receive_fds(sock, JOB_BYTES_MAX)
        if frame == _IN_FILE:
            with os.fdopen(fds.pop(), "rb") as file:
                file.seek(0)
                frame = file.read()
        if frame:
            return _decode(frame), fds
    os._exit(0)
