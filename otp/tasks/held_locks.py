"""Notices a lock of `multiprocessing` that a forked worker held when it died.

A semaphore has no owner, so only time can show that nobody will release it.
"""

from __future__ import annotations

import mmap
import os
import struct
from contextlib import suppress
from functools import partial
from multiprocessing import queues, synchronize, util
from typing import Any

from otp.core.loop.reactor import Reactor

HELD_SECONDS_MAX = 5.0
"""A lock counts as lost if it stays held for this long after a crash."""
LOCK_CHECK_SECONDS = 0.01
"""The pause between two checks. It is short, since a busy lock is seldom free."""
NOTICE = (
    "otp: a lock or queue of multiprocessing has been held since a worker died; "
    "calls that use it may wait for ever, unless you set call_timeout\n"
)


class HeldLocks:
    """Watches the inherited locks in the template, which shares this object with its workers."""

    def __init__(self, workers: int) -> None:
        self._pids = memoryview(mmap.mmap(-1, workers * struct.calcsize("i"))).cast("i")
        """The workers that have not finished an orderly exit. A crash can have any exit code."""
        self._is_stuck = mmap.mmap(-1, 1)
        self._held_since: dict[Any, float] = {}

    @property
    def is_stuck(self) -> bool:
        """True while a lock counts as lost."""
        return bool(self._is_stuck[0])

    def enter(self, index: int) -> None:
        """Notes that this worker may take locks."""
        self._pids[index] = os.getpid()

    def leave(self, index: int) -> None:
        """Notes that this worker's exit is no crash."""
        self._pids[index] = 0

    def is_worker(self, pid: int) -> bool:
        """Whether this process has entered, and not left."""
        return pid in self._pids

    def child_exited(self, reactor: Reactor, pid: int) -> None:
        """After a crash, watches each lock until it is free."""
        if not self.is_worker(pid):
            return
        is_watching = bool(self._held_since)
        self._held_since = dict.fromkeys(_inherited_locks(), reactor.now()) | self._held_since
        if not is_watching:
            self._check(reactor)

    def _check(self, reactor: Reactor) -> None:
        held = {lock: at for lock, at in self._held_since.items() if lock._semlock._is_zero()}
        self._held_since = held
        is_stuck = any(reactor.now() - at >= HELD_SECONDS_MAX for at in held.values())
        if is_stuck and not self.is_stuck:
            with suppress(OSError):  # not `sys.stderr`, which may be an object of the program
                os.write(2, NOTICE.encode())
        self._is_stuck[0] = is_stuck
        if held:
            reactor.after(LOCK_CHECK_SECONDS, partial(self._check, reactor))


def _inherited_locks() -> list[Any]:
    """Leaves out the lock that a queue's reader holds for as long as the queue is empty."""
    shared = list(util._afterfork_registry.values())  # type: ignore[attr-defined]
    readers = {one._rlock for one in shared if isinstance(one, queues.Queue)}  # type: ignore[attr-defined]
    locks = [one for one in shared if isinstance(one, synchronize.Lock | synchronize.RLock)]
    return [lock for lock in locks if lock not in readers]
