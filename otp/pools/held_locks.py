"""Notices a lock of `multiprocessing` that a worker held when it died.

A semaphore has no owner, so only time can show that nobody will release it.
"""

import gc
import os
import sys
from contextlib import suppress
from multiprocessing import util
lazy from typing import Any

HELD_SECONDS_MAX = 5.0
"""A lock counts as lost if it stays held for this long after a crash."""
LOCK_CHECK_SECONDS = 0.01
"""The pause between two checks. It is short, since a busy lock is seldom free."""
LOST_CHECK_SECONDS = 0.25
"""The same, once a lock counts as lost."""
NOTICE = (
    "otp: a lock or queue of multiprocessing has been held since a worker died; "
    "calls that use it may wait for ever, unless you set call_timeout\n"
)


class HeldLocks:
    """Watches the program's locks, which its workers may share."""

    def __init__(self) -> None:
        self.is_stuck = False
        """True while a lock counts as lost."""
        self.held_since: dict[Any, float] = {}

    def worker_crashed(self, now: float) -> None:
        """Begins to watch each lock until it is free."""
        self.held_since = dict.fromkeys(_shared_locks(), now) | self.held_since

    def check(self, now: float) -> float:
        """Returns the seconds until the next check. None is needed once `held_since` is empty."""
        held = {lock: at for lock, at in self.held_since.items() if lock._semlock._is_zero()}
        self.held_since = held
        is_stuck = any(now - at >= HELD_SECONDS_MAX for at in held.values())
        if is_stuck and not self.is_stuck:
            say(NOTICE)
        self.is_stuck = is_stuck
        return LOST_CHECK_SECONDS if is_stuck else LOCK_CHECK_SECONDS


def say(line: str) -> None:
    """Writes to stderr, but not through `sys.stderr`, which may be an object that needs a lock."""
    with suppress(OSError):
        os.write(2, line.encode())


def _shared_locks() -> list[Any]:
    """Leaves out the lock that a queue's reader holds for as long as the queue is empty."""
    synchronize = sys.modules.get("multiprocessing.synchronize")
    if synchronize is None:
        return []
    queue = getattr(sys.modules.get("multiprocessing.queues"), "Queue", ())
    if hasattr(os, "fork"):
        shared = list(util._afterfork_registry.copy().values())  # type: ignore[attr-defined]
    else:  # Windows keeps no such list
        shared = gc.get_objects()

    # `isinstance` could run code of any object, and another thread may be in a constructor.
    readers = {getattr(one, "_rlock", None) for one in shared if issubclass(type(one), queue)}
    locks = [one for one in shared if issubclass(type(one), (synchronize.Lock, synchronize.RLock))]
    return [lock for lock in locks if lock not in readers and hasattr(lock, "_semlock")]
