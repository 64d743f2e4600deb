"""Keeps messages in files from exhausting the descriptors of a process."""

from __future__ import annotations

import contextlib
import os
import weakref

HEADROOM = 64
"""Descriptors that messages leave free for connections, and for the next message."""
MESSAGE_SHARE = 8
"""Medium messages may use one in so many descriptors."""


def is_near_limit(any_fd: int) -> bool:
    """Whether few descriptors are free. The kernel assigns the lowest free number."""
    try:
        os.close(lowest := os.dup(any_fd))
    except OSError:
        return True
    limit = os.sysconf("SC_OPEN_MAX")
    return lowest >= limit - min(HEADROOM, limit // 2)


def medium_files_max() -> int:
    """Returns how many files of medium messages this process may keep open."""
    return os.sysconf("SC_OPEN_MAX") // MESSAGE_SHARE


class SpareDescriptor:
    """Reserves a descriptor, so that a process that has used up all others can receive a file.

    The kernel would discard the file, and the message would be lost.
    """

    __slots__ = ("__weakref__", "_fds")

    def __init__(self) -> None:
        self._fds: list[int] = []  # `pop` is atomic, so no two threads close the same descriptor

    def __del__(self) -> None:
        self.release()

    def make_room(self, any_fd: int) -> None:
        """Gives up the reserved descriptor if no other one is free."""
        try:
            os.close(os.dup(any_fd))
        except OSError:
            self.release()

    def restore(self) -> None:
        """Reserves a descriptor again, if one is free."""
        if not self._fds:
            with contextlib.suppress(OSError):
                self._fds.append(os.open(os.devnull, os.O_RDONLY))

    def release(self) -> None:
        """Closes the reserved descriptor."""
        try:
            while True:
                os.close(self._fds.pop())
        except IndexError, OSError:
            return


_spares: weakref.WeakValueDictionary[int, SpareDescriptor] = weakref.WeakValueDictionary()


def spare_descriptor() -> SpareDescriptor:
    """Returns the spare of this process. It is closed with the last connection that uses it."""
    pid = os.getpid()
    spare = _spares.get(pid) or _spares.setdefault(pid, SpareDescriptor())
    spare.restore()
    return spare
