"""Two indexes of a table, which let people look inside a large shard in short steps. Pure."""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections import OrderedDict
from itertools import islice

BUCKET_KEYS_MAX = 1024
"""A longer bucket of keys is divided."""
OVERDUE_SECONDS = 10.0
"""A call for later is overdue so long after its time, or when an attempt has failed."""
ERRORS_MAX, ERROR_CHARS_MAX = 1_000, 500
"""The last error is kept for so many overdue calls, with so much of its text."""


class SortedKeys:
    """A sorted set of texts. It has buckets, so that a change moves only a few of them."""

    def __init__(self) -> None:
        self._buckets: list[list[str]] = [[]]
        self._starts = [""]  # no key of a bucket is below its start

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
    """The open calls for later that the writer has begun to make, by their ids."""

    def __init__(self) -> None:
        self._recent: OrderedDict[str, tuple[str, float]] = OrderedDict()  # key and time
        self._overdue: OrderedDict[str, str] = OrderedDict()  # key
        self._errors: dict[str, str] = {}

    def add(self, key: str, id: str, at: float) -> None:
        """A call is due. Calls come in the order of their times, and may come again."""
        if id not in self._overdue:
            self._recent.setdefault(id, (key, at))

    def failed(self, id: str, error: str) -> None:
        """An attempt has no answer."""
        if id in self._recent:
            self._overdue[id] = self._recent.pop(id)[0]
        if id in self._overdue and (id in self._errors or len(self._errors) < ERRORS_MAX):
            self._errors[id] = error[:ERROR_CHARS_MAX]

    def remove(self, id: str) -> None:
        """A call has left the table."""
        if self._recent.pop(id, None) is None:
            self._overdue.pop(id, None)
            self._errors.pop(id, None)

    def key_of(self, id: str) -> str | None:
        """Returns the key that makes a call, or None if no such call is due."""
        return self._recent[id][0] if id in self._recent else self._overdue.get(id)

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
