"""Lets the zygote start workers of another release, in forks from that release's fork server.

A fork server forks twice, so the kernel makes each spare a child of the zygote. Until the zygote
has adopted it, a spare counts as an orphan of its fork server, and is killed with it. With its job
it becomes an ordinary child, which no longer depends on the fork server.

Jobs belong to the release, not to a process: they wait while the node restarts the fork server.

If a spare dies before it has read its job, the next spare runs it. Since the zygote is the parent
of every worker, orphans and `isolation: pidns` work the same in every release.
"""

from __future__ import annotations

import contextlib
import os
import socket
from collections.abc import Callable
from typing import NamedTuple

import msgspec

from otp.core.loop.reactor import Reactor, Timer
from otp.core.protocol.frames import Spawn
from otp.core.system.linux import kill_quietly
from otp.zygote.child import PAYLOADS_MAX
from otp.zygote.spares import JOB_BYTES_MAX, Job, Spares, shortened

READY = b"ready"
"""The first message of a fork server. Each later one is a pid."""
PID_BYTES_MAX = 16
ORDER_BYTES_MAX = JOB_BYTES_MAX + 16
"""An order is a list of at most one payload, which the fork server loads for all later spares."""
ORDER_SECONDS_MAX = 10.0
"""A fork server that does not deliver a spare within this time is killed, and so replaced."""
LOST_SPARES_MAX = 20
"""After so many spares in a row were lost or could not be forked, a waiting start fails."""


class _Waiting(NamedTuple):
    """A start request that waits for a spare."""

    spawn: Spawn
    frame: bytes
    fds: list[int]


class AdoptedSpares(Spares):
    """Matches the start requests of one release with idle processes from its fork server.

    `adopted` gets the pid of each spare. `forked` gets the serial of a job with its pid, and
    `failed` with its problem.
    """

    def __init__(
        self,
        reactor: Reactor,
        *,
        adopted: Callable[[int], object],
        forked: Callable[[int, int], None],
        failed: Callable[[int, str], None],
    ) -> None:
        super().__init__(reactor)
        self._adopted = adopted
        self._forked = forked
        self._failed = failed
        self._waiting: dict[int, _Waiting] = {}  # by serial
        self._server = 0  # its pid, until it is reaped
        self._orders: socket.socket | None = None
        self._is_ready = False
        self._ordered: tuple[socket.socket, Timer] | None = None
        self._new_payloads: list[bytes] = []
        self._known_payloads: set[int] = set()  # their hashes
        self._lost = 0

    @property
    def is_unused(self) -> bool:
        """Whether there is neither a fork server nor a job."""
        return not (self._server or self._waiting or self._jobs)

    # ------------------------------------------------------------ jobs

    def repeat(self, job: Job) -> None:
        """Gives a job to the next spare, since the last one has exited without reading it."""
        self._waiting[job.spawn.serial] = _Waiting(job.spawn, job.frame, job.fds)
        self._assign()

    def add(self, spawn: Spawn, frame: bytes, fds: list[int]) -> None:
        """Starts a job as soon as there is a spare."""
        if not self._waiting:
            self._lost = 0
        try:
            frame = shortened(frame, fds)
        except OSError as error:
            self._waiting[spawn.serial] = _Waiting(spawn, frame, fds)
            self._fail(spawn.serial, str(error))
            return
        self._waiting[spawn.serial] = _Waiting(spawn, frame, fds)
        self._note_payload(spawn.child.payload)
        self._assign()

    def _note_payload(self, payload: bytes) -> None:
        if len(payload) <= JOB_BYTES_MAX and hash(payload) not in self._known_payloads:
            if len(self._known_payloads) >= PAYLOADS_MAX:
                self._known_payloads.clear()
                self._new_payloads.clear()
            self._known_payloads.add(hash(payload))
            self._new_payloads.append(payload)

    def _assign(self) -> None:
        if self._waiting:
            job = next(iter(self._waiting.values()))
            if pid := self.send_job(*job, needs=0):
                del self._waiting[job.spawn.serial]
                self._forked(job.spawn.serial, pid)
        if self._waiting:
            self._fork_missing()
        elif not self._idle:
            self.refill()

    def cancel(self, serial: int) -> bool:
        """Drops a job that has no process yet. Returns False if there is no such job."""
        job = self._waiting.pop(serial, None)
        for fd in job.fds if job else ():
            os.close(fd)
        return job is not None

    def _fail(self, serial: int, problem: str) -> None:
        self.cancel(serial)
        self._failed(serial, problem)

    def _remove_job(self, pid: int) -> None:
        super()._remove_job(pid)
        self._lost = 0

    # ------------------------------------------------------------ the fork server

    def connect(self, server: int, orders: socket.socket) -> None:
        """Uses a new fork server. The previous one may not have been reaped yet."""
        self._disconnect()
        self._server = server
        self._orders = orders
        orders.setblocking(False)
        self._reactor.read(orders, self._receive)

    def exited(self, pid: int) -> Job | None:
        """Handles the exit of any child, which may be the fork server."""
        if pid == self._server:
            self._server = 0
            self._disconnect()
        return super().exited(pid)

    def _disconnect(self) -> None:
        if self._orders is not None:
            self._reactor.forget(self._orders)
            self._orders.close()
        if self._ordered is not None:
            self._end_order().close()
        self._orders = None
        self._is_ready = False
        self._known_payloads.clear()
        for pid in list(self._idle):
            self._discard(pid)

    def _replace_server(self) -> None:
        """Kills a fork server that does not answer. The node starts the next one."""
        kill_quietly(self._server)
        self._disconnect()

    def _fork_missing(self) -> None:
        if self._orders is None or not self._is_ready or self._ordered or self._idle:
            return
        if self._lost >= LOST_SPARES_MAX:
            if not self._waiting:
                return  # the next job tries again
            self._lost = 0
            problem = "the fork server cannot make a process; check memory and `ulimit -u`"
            self._fail(next(iter(self._waiting)), problem)
        self._lost += 1  # until a spare has read a job
        order = msgspec.msgpack.encode(self._new_payloads[:1])
        del self._new_payloads[:1]
        try:
            ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        except OSError:
            self.refill()
            return
        ours.setblocking(False)
        self._ordered = ours, self._reactor.after(ORDER_SECONDS_MAX, self._replace_server)
        with theirs, contextlib.suppress(OSError):  # its exit or the timer ends the order
            socket.send_fds(self._orders, [order], [theirs.fileno()])

    def _end_order(self) -> socket.socket:
        assert self._ordered is not None
        sock, timer = self._ordered
        self._ordered = None
        timer.cancel()
        return sock

    def _receive(self) -> None:
        assert self._orders is not None
        try:
            answer = self._orders.recv(PID_BYTES_MAX)
        except OSError:
            answer = b""
        if answer == READY:
            self._is_ready = True
            self._fork_missing()
        elif answer.isdigit() and self._ordered is not None:
            self._adopt(int(answer), self._end_order())
        elif self._is_ready:
            self._replace_server()
        else:
            self._disconnect()  # it is exiting, and a kill would hide the reason

    def _adopt(self, pid: int, sock: socket.socket) -> None:
        try:
            os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT)  # fails once reaped
            sock.send(b".")
        except OSError:
            sock.close()
            self.refill()
            return
        self._adopted(pid)
        self._idle[pid] = (0, sock)
        self._assign()

    def fds(self) -> list[int]:
        """The descriptors that a forked child must close."""
        socks = (self._orders, self._ordered[0] if self._ordered else None)
        waiting = (fd for job in self._waiting.values() for fd in job.fds)
        return [*super().fds(), *(sock.fileno() for sock in socks if sock is not None), *waiting]
