"""Enforces `call_timeout` for all calls that a worker has begun."""

from __future__ import annotations

import _thread
import time
from collections.abc import Hashable

from otp.core.system.call_timer import CallTimer

SECONDS_MIN = 1e-6
"""A timer of 0 seconds would be no timer."""


class CallLimits:
    """Has the kernel kill this process when the first limit is over. Threads can share it."""

    def __init__(self) -> None:
        self._timer = CallTimer()
        self._deadlines: dict[Hashable, float] = {}
        self._first: float | None = None
        self._lock = _thread.RLock()

    def begin(self, seconds: float, *keys: Hashable) -> None:
        """Starts a limit, which holds until each of the keys has ended."""
        with self._lock:
            self._deadlines |= dict.fromkeys(keys, time.monotonic() + seconds)
            self._set_timer()

    def end(self, key: Hashable) -> None:
        """Ends the limit for a key, if it has one."""
        with self._lock:
            if self._deadlines.pop(key, None) is not None:
                self._set_timer()

    def end_all(self) -> None:
        """Ends all limits."""
        with self._lock:
            self._deadlines.clear()
            self._set_timer()

    def _set_timer(self) -> None:
        first = min(self._deadlines.values(), default=None)
        if first == self._first:
            return
        self._first = first
        if first is None:
            self._timer.stop()
        else:
            self._timer.start(max(SECONDS_MIN, first - time.monotonic()))
