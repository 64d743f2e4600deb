"""Indexes of a table: its sorted keys, and its deferred calls by key, name, order and failure.

They let commands inspect a large shard in short steps. Pure.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections import Counter, OrderedDict
from collections.abc import Iterable
from itertools import islice
from typing import NamedTuple

from otp.durable.rows import Later

BUCKET_KEYS_MAX = 1024
"""A longer bucket of keys is divided."""
OVERDUE_SECONDS = 10.0
"""A call to a durable key is overdue so long after its time, or when an attempt has failed."""
ERRORS_MAX, ERROR_CHARS_MAX = 1_000, 500
"""The last error is kept for so many overdue calls, with so much of its text."""


class SortedKeys:
    """A sorted set of strings. It has buckets, so that a change moves only a few of them."""

    def __init__(self, keys: Iterable[str] = ()) -> None:
        ordered = sorted(keys)
        size = BUCKET_KEYS_MAX
        self._buckets = [ordered[at : at + size] for at in range(0, len(ordered), size)] or [[]]
        self._starts = ["", *ordered[size::size]]  # no key of a bucket is below its start

    def add(self, key: str) -> None:
        """Adds a key that is not in the set."""
        index = bisect_right(self._starts, key) - 1
        bucket = self._buckets[index]
        insort(bucket, key)
        if len(bucket) > BUCKET_KEYS_MAX:
            half = len(bucket) // 2
            self._buckets[index : index + 1] = bucket[:half], bucket[half:]
            self._starts.insert(index + 1, bucket[half])

    def remove(self, key: str) -> None:
        """Removes a key that is in the set."""
        index = bisect_right(self._starts, key) - 1
        bucket = self._buckets[index]
        del bucket[bisect_left(bucket, key)]
        if index and not bucket:
            del self._buckets[index], self._starts[index]

    def after(self, key: str, count: int) -> list[str]:
        """Returns up to `count` keys that follow a text."""
        found: list[str] = []
        for bucket in islice(self._buckets, bisect_right(self._starts, key) - 1, None):
            start = bisect_right(bucket, key)
            found += bucket[start : start + count - len(found)]
            if len(found) == count:
                break
        return found


class DueCalls:
    """The open deferred calls that the writer has begun to make, by their ids."""

    def __init__(self) -> None:
        self._recent: OrderedDict[str, tuple[str, float]] = OrderedDict()  # key and time
        self._jobs: dict[str, str] = {}  # key; waiting alone does not make them overdue
        self._overdue: OrderedDict[str, str] = OrderedDict()  # key
        self._errors: dict[str, str] = {}

    def add(self, key: str, id: str, at: float, *, is_job: bool = False) -> None:
        """A call is due. Calls come in the order of their times, and may come again."""
        if id in self._overdue:
            return
        if is_job:
            self._jobs[id] = key
        else:
            self._recent.setdefault(id, (key, at))

    def failed(self, id: str, error: str) -> None:
        """An attempt has no answer."""
        if id in self._recent:
            self._overdue[id] = self._recent.pop(id)[0]
        elif id in self._jobs:
            self._overdue[id] = self._jobs.pop(id)
        if id in self._overdue and (id in self._errors or len(self._errors) < ERRORS_MAX):
            self._errors[id] = error[:ERROR_CHARS_MAX]

    def remove(self, id: str) -> None:
        """A call has left the table."""
        if self._recent.pop(id, None) is None and self._jobs.pop(id, None) is None:
            self._overdue.pop(id, None)
            self._errors.pop(id, None)

    def key_of(self, id: str) -> str | None:
        """Returns the key that makes a call, or None if no such call is due."""
        if id in self._recent:
            return self._recent[id][0]
        return self._jobs.get(id) or self._overdue.get(id)

    def count_overdue(self, now: float) -> int:
        """Returns the number of overdue calls."""
        while self._recent:
            id, (key, at) = next(iter(self._recent.items()))
            if at + OVERDUE_SECONDS > now:
                break
            del self._recent[id]
            self._overdue[id] = key
        return len(self._overdue)

    def overdue(self, count: int) -> list[tuple[str, str, str]]:
        """Returns key, id and last error of the first calls that `count_overdue` has counted."""
        first = islice(self._overdue.items(), count)
        return [(key, id, self._errors.get(id, "")) for id, key in first]


# The call index follows from the rows alone, in any order, so all copies agree on it.


class FailedId(NamedTuple):
    """Identifies a failed call. The oldest sorts first."""

    at: float
    id: str
    key: str


class CallIndex:
    """Finds deferred calls by key, name, order and failure.

    The table reports each call once to `add`, and once to `remove`.
    """

    def __init__(self) -> None:
        self.failed: list[FailedId] = []  # sorted
        self.failed_bytes = 0
        self._timers: dict[str, set[str]] = {}  # the ids by key, failed ones included
        self._failed_timers: Counter[str] = Counter()
        self._with_then: dict[str, set[str]] = {}  # the ids by key
        self._named: dict[tuple[str, str], str] = {}  # the id, by key and name
        self._lines: dict[tuple[str, str], list[tuple[int, str]]] = {}  # by key and receiver
        self._parked: set[str] = set()

    def add(self, call: Later) -> None:
        if not call.to:
            self._timers.setdefault(call.key, set()).add(call.id)
        if call.then:
            self._with_then.setdefault(call.key, set()).add(call.id)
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
        if call.then:
            self._with_then[call.key].remove(call.id)
            if not self._with_then[call.key]:
                del self._with_then[call.key]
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
        """Returns the id of the timer or job with this name."""
        return self._named.get((key, name))

    def has_then(self, key: str, id: str) -> bool:
        """Returns whether a call is a job whose outcome its key waits for."""
        return id in self._with_then.get(key, ())

    def with_then(self, key: str) -> list[str]:
        """Returns the ids of the jobs whose outcome a key waits for."""
        return sorted(self._with_then.get(key, ()))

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
