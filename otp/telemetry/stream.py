"""A standard stream that never blocks its writer.

Data that a slow reader has not taken waits in a limited queue. When the queue is full, lines are
dropped and counted, and the count is written when the reader continues.

A stream is reopened where possible, to make only our descriptor non-blocking: the flag O_NONBLOCK
belongs to the open file, which this process shares with its parent and the parent's shell.
"""

from __future__ import annotations

import contextlib
import os
import socket
import stat
from collections import deque
from collections.abc import Callable
from typing import NamedTuple

from otp.core.loop.reactor import Callback, Descriptor, Reactor
from otp.core.system.descriptors import is_writable

QUEUE_BYTES_MAX = 256 * 1024
"""Queued output for a slow reader."""
JOINED_BYTES_MAX = 64 * 1024
"""Queued chunks are joined into writes of this size."""
SHARED_BYTES_MAX = 512
"""Size of a write to a stream that could not be reopened. When `poll` reports it as writable, a
write of this size does not block (the smallest PIPE_BUF in POSIX)."""


def dropped_lines_notice(count: int) -> bytes:
    """Returns the line that replaces dropped ones."""
    return b"otp: %d lines were dropped: the reader is too slow\n" % count


class NonBlockingStream:
    """One output stream. `broken` means that its reader has closed it."""

    def __init__(
        self,
        reactor: Reactor,
        fd: int,
        *,
        drained: Callback | None = None,
        notice: Callable[[int], bytes] = dropped_lines_notice,
    ) -> None:
        self._reactor = reactor
        self._drained, self._notice = drained, notice
        self._queue: deque[bytes] = deque()
        self._output = _open(fd)
        self._source, self.broken = Descriptor(self._output.fd), self._output.closed
        self.waiting = self.written = 0
        self.dropped = 0

    @property
    def full(self) -> bool:
        """Whether the queue is full."""
        return self.waiting >= QUEUE_BYTES_MAX

    def write(self, data: bytes, lines: int = 1) -> bool:
        """Writes now or later. Returns False when the queue is full and the lines are dropped."""
        if self.broken:
            return False
        if self.full:
            self.dropped += lines
            return False
        self.write_always(data)
        return True

    def write_always(self, data: bytes) -> None:
        """Writes now or later, even if the queue is full. The caller has to check `full`."""
        if self.broken or not (data or self.dropped):
            return
        if self.dropped and not self._queue:
            self._add(self._notice(self.dropped))
            self.dropped = 0
        self._add(data)
        self._reactor.at_end_of_round(self.flush)

    def _add(self, data: bytes) -> None:
        self._queue.append(data)
        self.waiting += len(data)

    def flush(self) -> None:
        """Writes as much of the queue as the reader takes."""
        try:
            while self._queue:
                self._write_chunk()
        except BlockingIOError:
            self._reactor.when_writable(self._source, self.flush)
            return
        except OSError:
            self.broken = True
            self._queue.clear()
            self.waiting = 0
        self._reactor.when_writable(self._source, None)
        if self.dropped:
            self.write_always(b"")
        elif self._drained is not None:
            self._drained()

    def _write_chunk(self) -> None:
        if len(self._queue) > 1:
            parts, size = [], 0
            while self._queue and size < JOINED_BYTES_MAX:
                parts.append(self._queue.popleft())
                size += len(parts[-1])
            self._queue.appendleft(b"".join(parts))
        chunk = self._queue[0]
        sent = self._output.write(chunk)
        self.waiting -= sent
        self.written += sent
        if sent < len(chunk):
            self._queue[0] = chunk[sent:]
        else:
            self._queue.popleft()

    def finish(self, seconds: float) -> None:
        """Writes the rest of the queue before the process exits. Blocks for `seconds` at most."""
        deadline = self._reactor.now() + seconds
        self.flush()
        while self._queue and (remaining := deadline - self._reactor.now()) > 0:
            is_writable(self._source.fileno(), remaining)
            self.flush()


def is_same_file(descriptor: int, other: int) -> bool:
    """Returns whether two descriptors write to the same file, such as after `2>&1`."""
    with contextlib.suppress(OSError):
        return os.path.samestat(os.fstat(descriptor), os.fstat(other))
    return False


class _Output(NamedTuple):
    """The function that writes to a stream. It stays open until the process exits."""

    fd: int
    write: Callable[[bytes], int]
    closed: bool = False


def _open(fd: int) -> _Output:
    try:
        kind = stat.S_IFMT(os.fstat(fd).st_mode)
    except OSError:
        return _Output(fd, len, closed=True)
    if kind == stat.S_IFSOCK:
        sock = socket.socket(fileno=os.dup(fd))
        return _Output(sock.fileno(), lambda data: sock.send(data, socket.MSG_DONTWAIT))
    if kind in (stat.S_IFIFO, stat.S_IFCHR):
        flags = os.O_WRONLY | os.O_NONBLOCK | os.O_NOCTTY | os.O_CLOEXEC
        try:
            own_fd = os.open(f"/proc/self/fd/{fd}", flags)
        except OSError:  # the terminal of another user
            return _Output(fd, lambda data: _write_shared(fd, data))
        return _Output(own_fd, lambda data: os.write(own_fd, data))
    return _Output(fd, lambda data: os.write(fd, data))


def _write_shared(fd: int, data: bytes) -> int:
    if not is_writable(fd):
        raise BlockingIOError
    return os.write(fd, data[:SHARED_BYTES_MAX])
