"""Decides when a node polls a record store in SQLite: often after a write, otherwise rarely.

The kernel reports each write to the write-ahead log (inotify), whichever process or version makes
it. A change becomes visible only after its fsync, which is not reported. So a node keeps looking
for a while after each write.
"""

from __future__ import annotations

import math
import os
import threading
from collections.abc import Callable
from typing import Final

from otp.core.system.descriptors import is_readable
from otp.core.system.linux import libc

FIRST_SECONDS: Final = 0.005
"""The first pause after a calm time. It doubles, up to the usual one of the store."""
BUSY_SECONDS: Final = 5.0
"""A store is calm when nobody has written for so long. Hardly any fsync takes longer."""
CALM_SECONDS: Final = 5.0
"""The pause between two looks at a calm store, in case a change was missed."""
_IN_MODIFY: Final = 2
_READ_BYTES: Final = 4096  # the kernel merges equal events


class StoreWatch:
    """Watches a store that this process has open. Raises OSError if the kernel refuses that.

    At the first write to a calm store, another thread calls `wake`.
    """

    def __init__(self, path: str, wake: Callable[[], None], now: float) -> None:
        self._fd: int = libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
        if self._fd < 0:
            raise OSError("this user has reached the limit on watched files")
        log = os.fsencode(f"{os.path.realpath(path)}-wal")
        self._watch: int = libc.inotify_add_watch(self._fd, log, _IN_MODIFY)
        if self._watch < 0:
            os.close(self._fd)
            raise OSError(f"the log of {path} cannot be watched")
        self._wake, self._written_at, self._pause = wake, now, CALM_SECONDS
        self._waiter: threading.Thread | None = None
        self._is_closed = False

    def pause(self, usual: float, now: float) -> float:
        """Returns the seconds until the next look. `usual` is the pause while others write."""
        if self._was_written():
            if now - self._written_at >= BUSY_SECONDS:
                self._pause = FIRST_SECONDS
            self._written_at = now
        if now - self._written_at >= BUSY_SECONDS:
            return CALM_SECONDS if self._starts_waiting() else usual
        pause = min(self._pause, usual)
        self._pause = 2 * pause
        return pause

    def _was_written(self) -> bool:
        try:
            return bool(os.read(self._fd, _READ_BYTES))
        except BlockingIOError:
            return False

    def _starts_waiting(self) -> bool:
        """Returns whether a thread waits for the next write, also for one that was just made."""
        if self._waiter is None or not self._waiter.is_alive():
            waiter = threading.Thread(target=self._wait, name="record store", daemon=True)
            try:
                waiter.start()
            except RuntimeError:  # too many processes
                return False
            self._waiter = waiter
        return True

    def _wait(self) -> None:
        is_readable(self._fd, math.inf)
        if not self._is_closed:
            self._wake()

    def close(self) -> None:
        """Ends the watch and its thread."""
        self._is_closed = True
        # The kernel reports the removal, which ends the thread.
        if libc.inotify_rm_watch(self._fd, self._watch) == 0 and self._waiter is not None:
            self._waiter.join()
        os.close(self._fd)
