"""Spares by themselves: who gets a job, and what becomes of it when its spare dies."""

from __future__ import annotations

import os
import socket
from collections.abc import Callable, Iterator

import pytest

from otp.core.codec import encode
from otp.core.loop.reactor import Reactor
from otp.core.network.transport import receive_fds
from otp.core.protocol.frames import Spawn
from otp.core.tree import WireChild
from otp.zygote.spares import JOB_BYTES_MAX, OwnSpares

JOB = Spawn(1, "<1.1@here>", "a", WireChild("a"))
FRAME = encode(JOB)


class Zygote:
    """Spares whose processes are only sockets here; nobody is forked, or killed."""

    def __init__(self) -> None:
        self.reactor = Reactor()
        self.forked: dict[int, socket.socket] = {}
        self.room = True
        self.spares = OwnSpares(self.reactor, self._fork)

    def _fork(self, theirs: socket.socket, ours: socket.socket) -> int:
        if not self.room:
            raise BlockingIOError("no more processes")
        pid = 10_000_000 + len(self.forked)  # beyond what Linux gives anybody
        self.forked[pid] = theirs.dup()
        return pid

    def until(self, condition: Callable[[], object]) -> None:
        while not condition():
            self.reactor.run_once()

    def one(self) -> int:
        self.spares.refill(0)
        self.until(self.spares.pids)
        (pid,) = self.spares.pids()
        return pid


@pytest.fixture
def fd() -> Iterator[int]:
    read, write = os.pipe()
    os.close(write)
    yield read
    if is_open(read):
        os.close(read)


@pytest.fixture
def zygote(fd: int) -> Iterator[Zygote]:
    made = Zygote()
    yield made
    for _, sock in [
        *made.spares._idle.values(),
        *((0, j.sock) for j in made.spares._jobs.values()),
    ]:
        sock.close()
    for sock in made.forked.values():
        sock.close()
    made.reactor.close()


def is_open(fd: int) -> bool:
    return os.path.exists(f"/proc/self/fd/{fd}")


def give(zygote: Zygote, fd: int, *, needs: int = 0, frame: bytes = FRAME) -> int:
    return zygote.spares.send_job(JOB, frame, [fd], needs=needs)


def test_without_a_spare_a_job_is_not_given(zygote: Zygote, fd: int) -> None:
    assert give(zygote, fd) == 0
    assert is_open(fd)


def test_the_zygote_closes_the_descriptors_of_a_job_after_it_was_read(
    zygote: Zygote, fd: int
) -> None:
    pid = zygote.one()
    assert give(zygote, fd) == pid
    assert not zygote.spares.pids()
    with zygote.forked[pid] as sock:
        frame, fds = receive_fds(sock, JOB_BYTES_MAX)
    assert (frame, len(fds)) == (FRAME, 1)
    os.close(fds[0])
    zygote.until(lambda: not is_open(fd))
    assert zygote.spares.exited(pid) is None


@pytest.mark.parametrize("closed_first", [False, True])
def test_an_unread_job_is_returned(zygote: Zygote, fd: int, closed_first: bool) -> None:
    pid = zygote.one()
    give(zygote, fd)
    zygote.forked[pid].close()
    if closed_first:
        zygote.reactor.run_once()
    job = zygote.spares.exited(pid)
    assert job is not None
    assert (job.spawn, job.fds) == (JOB, [fd])
    assert is_open(fd)


def test_an_unread_job_is_not_returned_if_the_node_killed_the_spare(
    zygote: Zygote, fd: int
) -> None:
    pid = zygote.one()
    give(zygote, fd)
    zygote.spares.signalled(pid)
    zygote.forked[pid].close()
    assert zygote.spares.exited(pid) is None
    assert not is_open(fd)


def test_a_spare_that_has_exited_gets_no_job(zygote: Zygote, fd: int) -> None:
    zygote.forked[zygote.one()].close()
    assert give(zygote, fd) == 0
    assert is_open(fd)


def test_a_spare_without_the_payload_gets_no_job_and_is_replaced(
    zygote: Zygote, fd: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("otp.zygote.spares.REPLACE_SECONDS", 0)
    old = zygote.one()
    zygote.spares.preloaded = 1
    assert give(zygote, fd, needs=1) == 0
    zygote.spares.refill(0)
    zygote.until(lambda: old not in zygote.spares.pids() and zygote.spares.pids())
    assert give(zygote, fd, needs=1) in zygote.forked.keys() - {old}


def test_a_job_that_is_too_long_is_not_given(zygote: Zygote, fd: int) -> None:
    pid = zygote.one()
    assert give(zygote, fd, frame=bytes(JOB_BYTES_MAX + 1)) == 0
    assert give(zygote, fd, frame=bytes(JOB_BYTES_MAX)) == pid


def test_a_failed_fork_of_a_spare_is_ignored(zygote: Zygote, fd: int) -> None:
    zygote.room = False
    zygote.spares.refill(0)
    zygote.reactor.run_once()
    assert give(zygote, fd) == 0
    zygote.room = True
    assert give(zygote, fd) in (0, zygote.one())
