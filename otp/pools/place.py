"""The tickets and the memory that a worker and its successors share with the program.

The memory begins with a few numbers. The rest is the journal, to which the worker appends each
result of a chunk before it begins the next item. So a crash loses no result, and a tiny item costs
no system call. An entry is in the format of `marshal`: a plain value, a tuple with the parts of a
pickle, or a list with a packed exception.
"""

import marshal
import mmap
import os
lazy from multiprocessing.context import BaseContext
lazy from typing import Any

from otp.pools import orphans

ITEM = 0
"""The number of the running item among those that the worker was sent, or -1."""
TICKS = 1
"""Counts the steps within a call that each have the whole `call_timeout`."""
SENT = 2
"""How many results of this chunk the worker has sent, and removed from the journal."""
IS_CHILDLESS = 3
"""1 if the worker has exited without ever starting a process."""
JOURNAL_AT = 4 * 8

MEMORY_BYTES = 256 * 1024
JOURNAL_FORMAT = 2
"""The last format of `marshal` in which values do not refer to earlier ones."""
_SEMAPHORE = 1
"""The kind of `SemLock` that counts."""


class Place:
    """One of the pool's places for a worker. `number` is its `OTP_REPLICA`."""

    def __init__(self, number: int, context: BaseContext, *, forks: bool) -> None:
        self.number = number
        self.mark = orphans.new_mark()
        self.tickets: Any = _unnamed_semaphore() if forks else context.Semaphore(0)
        """See `dispatch`. Nobody ever waits for a ticket, so a dead worker can block nobody."""
        self._arena: Any = None
        if forks:
            self._memory = mmap.mmap(-1, MEMORY_BYTES)
        else:
            from multiprocessing.heap import Arena

            self._arena = Arena(MEMORY_BYTES)

    def memory(self) -> mmap.mmap:
        return self._memory if self._arena is None else self._arena.buffer

    def numbers(self) -> memoryview:
        """Returns the numbers, to be indexed with ITEM and the constants after it."""
        return memoryview(self.memory())[:JOURNAL_AT].cast("q")

    def take_tickets(self) -> int:
        """Takes all tickets that are left, and returns their number."""
        count = 0
        while self.tickets.acquire(False):
            count += 1
        return count

    def read_journal(self, count: int, *, sent: int) -> list[Any] | None:
        """Returns a dead worker's entries, or None unless they follow so many that have arrived."""
        if self.numbers()[SENT] != sent:
            return None
        entries: list[Any] = marshal.loads(as_list(count, self.memory()[JOURNAL_AT:]))
        return entries


def _unnamed_semaphore() -> Any:
    """Returns what `Semaphore(0)` wraps for a fork. That class needs the slow `tempfile`."""
    from _multiprocessing import SemLock  # type: ignore[import-not-found]

    name = f"/otp-{os.urandom(8).hex()}"
    return SemLock(_SEMAPHORE, 0, SemLock.SEM_VALUE_MAX, name, True)


def as_list(count: int, entries: bytes) -> bytes:
    """Returns the bytes from which `marshal` loads the first `count` entries as one list."""
    return b"[" + count.to_bytes(4, "little") + entries
