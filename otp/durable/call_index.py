"""Finds the deferred calls of a table by key, by name, by order and by failure. Pure.

It follows from the rows alone, in whatever order they are added, so all copies agree on it.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections import Counter
from typing import NamedTuple

from otp.durable.rows import Later


class FailedId(NamedTuple):
    """Identifies a failed call. The oldest sorts first."""

    at: float
    id: str
    key: str


class CallIndex:
    """The table reports each call once to `add`, and once to `remove`."""

    def __init__(self) -> None:
        self.failed: list[FailedId] = []  # sorted
        self.failed_bytes = 0
        self._timers: dict[str, set[str]] = {}  # the ids by key, failed ones included
        self._failed_timers: Counter[str] = Counter()
        self._named: dict[tuple[str, str], str] = {}  # the id, by key and name
        self._lines: dict[tuple[str, str], list[tuple[int, str]]] = {}  # by key and receiver
        self._parked: set[str] = set()

    def add(self, call: Later) -> None:
        if not call.to:
            self._timers.setdefault(call.key, set()).add(call.id)
        if call.name:
            self._named[call.key, call.name] = call.id
        if call.has_failed:
            insort(self.failed, FailedId(call.failed_at, call.id, call.key))
            self._count_failed(call, 1)
        elif call.turn:
            insort(self._lines.setdefault((call.key, call.to), []), (call.turn, call.id))

    def remove(self, call: Later) -> str | None:
        """Returns the id of a parked call whose turn has now come."""
        if not call.to:
            self._timers[call.key].remove(call.id)
            if not self._timers[call.key]:
                del self._timers[call.key]
        if self.named(call.key, call.name) == call.id:
            del self._named[call.key, call.name]
        if call.has_failed:
            del self.failed[bisect_left(self.failed, (call.failed_at, call.id, call.key))]
            self._count_failed(call, -1)
        elif call.turn:
            return self._leave_line(call)
        return None

    def _count_failed(self, call: Later, change: int) -> None:
        self.failed_bytes += change * len(call.body)
        self._failed_timers[call.key] += 0 if call.to else change
        if not self._failed_timers[call.key]:
            del self._failed_timers[call.key]

    # ------------------------------------------------------------ timers

    def timers(self, key: str) -> list[str]:
        """Returns the ids of the calls that a key makes to itself."""
        return sorted(self._timers.get(key, ()))

    def count_timers(self, key: str) -> int:
        """Returns how many timers of a key have yet to run."""
        return len(self._timers.get(key, ())) - self._failed_timers[key]

    def named(self, key: str, name: str) -> str | None:
        """Returns the id of the timer with this name."""
        return self._named.get((key, name))

    # ------------------------------------------------------------ order

    def next_turn(self, call: Later) -> int:
        """Returns the place behind all open calls between the same two keys."""
        line = self._lines.get((call.key, call.to))
        return line[-1][0] + 1 if line else 1

    def park(self, call: Later) -> bool:
        """Returns whether a call must wait for an earlier one. If so, `remove` names it later.

        Only the first call of a line is ever in flight. That alone keeps the order.
        """
        if not call.turn or self._lines[call.key, call.to][0][1] == call.id:
            return False
        self._parked.add(call.id)
        return True

    def _leave_line(self, call: Later) -> str | None:
        line = self._lines[call.key, call.to]
        del line[bisect_left(line, (call.turn, call.id))]
        self._parked.discard(call.id)
        if not line:
            del self._lines[call.key, call.to]
        elif (first := line[0][1]) in self._parked:
            self._parked.remove(first)
            return first
        return None
