"""Remembers the crashes and restarts of children, to detect loops (pure)."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

import msgspec

from otp.core.messages import NORMAL, Reason
from otp.core.phrases import GAVE_UP
from otp.core.protocol.paths import is_below
from otp.core.requests import Condition
from otp.core.status.states import LOOP_SECONDS, RECYCLE_ADVICE
from otp.core.text import one_line, shell_word

SERIES_MAX = 10_000
"""A pool may give each child a new path, so only this many of the latest series are kept."""
FINAL_GIVE_UPS_MAX = 1_000
"""Each has a line in the status and in the metrics, and dynamic supervisors can be countless."""
FREQUENT_RESTARTS = 5
FREQUENT_SECONDS = 3600.0
"""`FREQUENT_RESTARTS` within this time are frequent."""
NEVER_LIVE_RESTARTS = 2
"""The restarts that are enough if no process has ever passed its `liveness` probe."""
QUIET_INTERVALS = 4
"""Frequent restarts are over after a pause of this many times their average interval."""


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
        self.restarts = RestartHistory()
        self._give_ups: dict[str, Condition] = {}  # by the path of the supervisor
        # `forget` keeps these: an update that passes its trial may not have started them.
        self._final_give_ups: dict[str, Condition] = {}
        self._kills: dict[str, Condition] = {}

    def of(self, path: str) -> Series:
        """Returns the latest series of a child."""
        return self._series.get(path, Series())

    def exited(
        self, path: str, reason: Reason, uptime: float, now: float, *, was_stopped: bool = False
    ) -> None:
        """Records an exit. If its supervisor has stopped the process, the reason says nothing."""
        has_crashed = not was_stopped and reason.kind not in ("normal", "shutdown")
        if uptime >= LOOP_SECONDS or not (has_crashed or was_stopped):
            self._series.pop(path, None)
        if has_crashed:
            last = self._series.pop(path, Series(since=now))
            self._series[path] = Series(count=last.count, since=last.since, is_pending=True)
            if len(self._series) > SERIES_MAX:
                del self._series[next(iter(self._series))]
        elif path in self._series:
            self._series[path] = msgspec.structs.replace(self.of(path), is_pending=False)

    def confirm(self, path: str) -> None:
        """Counts the last exit, once, if it was a crash."""
        self.restarts.confirm(path)
        if (last := self.of(path)).is_pending:
            self._series[path] = Series(count=last.count + 1, since=last.since)

    def gave_up(self, path: str, why: str, now: float) -> None:
        """Keeps the reason of a supervisor, since its successor has no record of any exit."""
        self._give_ups[path] = Condition("gave_up", f"{GAVE_UP}: {why}", path, since=now)
        if len(self._give_ups) > SERIES_MAX:
            del self._give_ups[next(iter(self._give_ups))]

    def gave_up_for_good(self, path: str, why: str, now: float) -> None:
        """Records that a supervisor stays down, until it is started or stopped."""
        # The oldest stay, so that a flood of dynamic supervisors ends no warning.
        if len(self._final_give_ups) < FINAL_GIVE_UPS_MAX:
            self._final_give_ups[path] = Condition("gave_up_for_good", why, path, since=now)

    def dismiss(self, path: str) -> None:
        """A request has stopped or removed a child, so nothing within it is expected to run."""
        self._final_give_ups.pop(path, None)
        self.dismiss_below(path)

    def dismiss_below(self, top: str) -> None:
        """A supervisor is starting or stopping all its children, even those that gave up."""
        for path in [*self._final_give_ups]:
            if is_below(path, top):
                del self._final_give_ups[path]

    def stopped(self, path: str, kill: str, now: float) -> None:
        """Keeps the reason of a stop that has ended in a kill, until one ends without."""
        self._kills.pop(path, None)
        if kill and len(self._kills) < SERIES_MAX:
            self._kills[path] = Condition("forced_stop", kill, path, now)

    def started(self, path: str) -> None:
        """A child is ready. If it is a supervisor, it has got over its give-up."""
        self._final_give_ups.pop(path, None)
        self._give_ups.pop(path, None)

    def conditions(self, now: float) -> list[Condition]:
        """Returns the frequent restarts, the give-ups and the stops by force."""
        give_ups = [*self._give_ups.values(), *self._final_give_ups.values()]
        return [*self.restarts.conditions(now), *give_ups, *self._kills.values()]

    def forget(self, path: str) -> None:
        """Ends the series of a child, and drops its restarts."""
        self._series.pop(path, None)
        self.restarts.forget(path)
        self._give_ups.pop(path, None)

    def forget_below(self, top: str) -> None:
        """Forgets all descendants of a supervisor."""
        for path in [*self._series, *self.restarts.paths, *self._give_ups]:
            if is_below(path, top):
                self.forget(path)


class Exit(NamedTuple):
    """An exit that nobody has planned. `was_never_live`: no `liveness` probe had passed."""

    at: float
    reason: str
    was_never_live: bool = False


class RestartHistory:
    """Keeps the latest unplanned restarts by path, however long each process has run.

    As in a `Series`, an exit counts only once its supervisor restarts the child or gives up.
    """

    def __init__(self) -> None:
        self._pending: dict[str, Exit] = {}
        self._exits: dict[str, tuple[Exit, ...]] = {}

    @property
    def paths(self) -> list[str]:
        """The children that have restarted."""
        return [*self._exits]

    def exited(self, path: str, unplanned: Exit | None) -> None:
        """Records an exit; None if it was planned."""
        self._pending.pop(path, None)
        if unplanned is not None:
            self._pending[path] = unplanned
        if len(self._pending) > SERIES_MAX:
            del self._pending[next(iter(self._pending))]

    def confirm(self, path: str) -> None:
        """Counts the last exit, once, if it was unplanned."""
        if (last := self._pending.pop(path, None)) is None:
            return
        self._exits[path] = (*self._exits.pop(path, ()), last)[-FREQUENT_RESTARTS:]
        if len(self._exits) > SERIES_MAX:
            del self._exits[next(iter(self._exits))]

    def forget(self, path: str) -> None:
        """Drops the restarts of a child."""
        self._pending.pop(path, None)
        self._exits.pop(path, None)

    def conditions(self, now: float) -> Iterator[Condition]:
        """Yields one for each child that keeps restarting."""
        for path, exits in self._exits.items():
            needed = FREQUENT_RESTARTS
            if all(one.was_never_live for one in exits[-NEVER_LIVE_RESTARTS:]):
                needed = NEVER_LIVE_RESTARTS
            if len(exits) < needed:
                continue

            first = exits[-needed]
            last = exits[-1]
            seconds = last.at - first.at
            interval = seconds / (needed - 1)
            quiet = max(LOOP_SECONDS, min(FREQUENT_SECONDS, QUIET_INTERVALS * interval))
            if seconds > FREQUENT_SECONDS or abs(now - last.at) >= quiet:
                continue

            text = f"frequent restarts, about every {max(1.0, interval):.0f} s"
            text += f" (last exit: {one_line(last.reason)}); see `otp logs {shell_word(path)}`"
            if all(one.reason == str(NORMAL) for one in exits[-needed:]):
                text += RECYCLE_ADVICE
            yield Condition("frequent_restarts", text, path, since=first.at)
