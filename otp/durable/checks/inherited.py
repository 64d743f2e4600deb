"""Keeps the forked check from reading what was meant for its shard, such as a database's reply."""

from __future__ import annotations

import fcntl
import os
import socket
import stat
from collections.abc import Iterable, Iterator
from contextlib import suppress

from otp.durable.rows import Row

_READ_BYTES = 1 << 20
_FIRST_FD = 3


class Inherited:
    """Separates the descriptors of a fork from those of its parent, whose data is in `folder`.

    Sockets and pipes appear closed by their peer, so a pool reconnects. Files get their own offset.
    """

    def __init__(self, folder: str) -> None:
        self.has_used_connection = False
        self._folder = os.path.join(os.path.realpath(folder), "")
        stand_in, self._peer = socket.socketpair()
        self._peer.shutdown(socket.SHUT_WR)
        self._peer.setblocking(False)
        with stand_in:
            own = {stand_in.fileno(), self._peer.fileno(), *range(_FIRST_FD)}
            for fd in {*map(int, os.listdir("/proc/self/fd"))} - own:
                with suppress(OSError):  # such as the listing's own descriptor
                    self._separate(fd, stand_in.fileno())

    def _separate(self, fd: int, stand_in: int) -> None:
        path = f"/proc/self/fd/{fd}"
        kind = stat.S_IFMT(os.fstat(fd).st_mode)
        flags = fcntl.fcntl(fd, fcntl.F_GETFL) & (os.O_ACCMODE | os.O_APPEND)
        if os.readlink(path).startswith(self._folder):
            os.close(fd)  # it may hold a lock
        elif kind in (stat.S_IFSOCK, stat.S_IFIFO):
            os.dup2(stand_in, fd, inheritable=False)
        elif kind == stat.S_IFREG and flags & os.O_ACCMODE != os.O_WRONLY:
            reopened = os.open(path, flags)
            os.lseek(reopened, os.lseek(fd, 0, os.SEEK_CUR), os.SEEK_SET)
            os.dup2(reopened, fd, inheritable=False)
            os.close(reopened)

    def watching(self, rows: Iterable[Row]) -> Iterator[Row]:
        """Yields the rows, and discards what the check of each has sent."""
        for row in rows:
            yield row
            with suppress(BlockingIOError):
                self.has_used_connection |= bool(self._peer.recv(_READ_BYTES))
