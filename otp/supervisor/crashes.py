"""Counts how often each child has crashed in a row, to detect crash loops (pure)."""

from __future__ import annotations

import msgspec

from otp.core.messages import Reason
from otp.core.states import LOOP_SECONDS

SERIES_MAX = 10_000
"""A pool may give each child a new path, so only this many of the latest series are kept."""


class Series(msgspec.Struct, frozen=True):
    """Counts the consecutive crashes of one child. `since` is the time of the first.

    The last one `is_pending` until the supervisor restarts the child or gives up. If it does
    neither, as after a failed trial or job, that crash is not part of a loop and does not count.
    """

    count: int = 0
    since: float = 0.0
    is_pending: bool = False


class CrashHistory:
    """Keeps the crash counts of a tree by path, so that they survive a supervisor's restart."""

    def __init__(self) -> None:
        self._series: dict[str, Series] = {}

    def of(self, path: str) -> Series:
        """Returns the latest series of a child."""
        return self._series.get(path, Series())

    def exited(
        self, path: str, reason: Reason, uptime: float, now: float, *, was_stopped: bool = False
    ) -> None:
        """Records an exit. If its supervisor has stopped the process, the reason says nothing."""
        has_crashed = not was_stopped and reason.kind not in ("normal", "shutdown")
        if uptime >= LOOP_SECONDS or not (has_crashed or was_stopped):
            self.forget(path)
        if has_crashed:
            last = self._series.pop(path, Series(since=now))
            self._series[path] = Series(count=last.count, since=last.since, is_pending=True)
            if len(self._series) > SERIES_MAX:
                self.forget(next(iter(self._series)))
        elif path in self._series:
            self._series[path] = msgspec.structs.replace(self.of(path), is_pending=False)

    def confirm(self, path: str) -> None:
        """Counts the last exit, once, if it was a crash."""
        if (last := self.of(path)).is_pending:
            self._series[path] = Series(count=last.count + 1, since=last.since)

    def forget(self, path: str) -> None:
        """Ends the series of a child."""
        self._series.pop(path, None)
