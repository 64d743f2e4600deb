"""Decides when the writer of a shard makes its deferred calls. A pure state machine.

A call is made when it is due and committed, and again until it is answered. Only the answer is
saved, so a new writer makes all open calls at once. Each receiver has a queue of its own: a slow
one delays no timers.

The timeout of a call includes its wait at the receiver. So a receiver first gets few calls at a
time, and more only while it answers soon. Otherwise it would get calls again that it has run.
"""

from __future__ import annotations

import heapq
from collections import Counter, deque
from collections.abc import Callable

from otp.core.messages import parse_via
from otp.durable.rows import Answered, Later, shard_of
from otp.durable.state import failed_calls
from otp.durable.state.table import Table

PAUSE_SECONDS, PAUSE_SECONDS_MAX = 0.1, 60.0
"""The first and the longest pause before a call is repeated. Each is twice the one before."""
COMMIT_SECONDS = 0.005
"""The pause for a call that is due before its entry is committed."""
SENT_MAX, SENT_BYTES_MAX, SENT_TO_ONE_MAX = 1024, 16 << 20, 64
"""Calls that wait for an answer: in all, and from one address, shard or group of keys."""
WINDOW_FIRST = 2
"""So many calls go to a receiver before it has answered one."""
QUICK_SHARE, SLOW_SHARE = 1 / 16, 1 / 4
"""Shares of the timeout: a quick answer widens the window by one call, a slow one halves it."""
DUE_MAX = 1024
"""Calls that one step takes from the table, and from the queues."""

_Name = tuple[str, str]
"""The key and the id of a call."""


def pause_after(failures: int) -> float:
    """Returns the seconds to wait after so many failures, at least one."""
    return min(PAUSE_SECONDS * 2.0 ** min(failures - 1, 32), PAUSE_SECONDS_MAX)


class Outbox:
    """The deferred calls that have become due.

    `now` is always the time of day, which only decides when a delayed call is due. Pauses follow
    `clock`, which never jumps.
    """

    def __init__(self, table: Table, clock: Callable[[], float]) -> None:
        self._table = table
        self._clock = clock
        self._failures: dict[_Name, int] = {}  # of all that are queued, sent or paused
        self._queues: dict[str, deque[_Name]] = {}
        self._paused: list[tuple[float, _Name]] = []  # a heap
        self._sent: Counter[str] = Counter()
        self._sent_at: dict[_Name, tuple[float, str]] = {}  # with the receiver that counts it
        self._shards: dict[str, int] = {}  # of the durable children that get calls
        self._windows: dict[str, int] = {}  # of the receivers with calls that are sent or queued
        self._sent_count = self._sent_bytes = 0
        self._has_more = False

    def divide(self, child: str, shards: int) -> None:
        """From now on, each shard of this child is a receiver of its own."""
        self._shards[child] = shards
        for name in self._queues.pop(f"via:{child}", ()):
            self._enqueue(name)

    def _receiver(self, later: Later) -> str:
        if (via := parse_via(later.to)) is None:
            return later.to
        shards = self._shards.get(via.group)
        return f"via:{via.group}:{shard_of(via.key, shards)}" if shards else f"via:{via.group}"

    def seconds_to_wait(self, now: float) -> float:
        """Returns when `take` may return something, even if no call has ended meanwhile."""
        if self._has_more:
            return 0.0
        pause = self._paused[0][0] - self._clock() if self._paused else float("inf")
        return max(0.0, min(self._table.next_due - now, pause))

    def take(self, now: float, commit: int) -> list[Later]:
        """Returns the calls to make now. Each must end with `answered` or `repeat`."""
        self._queue_due(now)
        calls, left = [], DUE_MAX
        for receiver, queue in list(self._queues.items()):
            while queue and left and self._may_send(receiver):
                left -= 1
                name = queue.popleft()
                later = self._table.later(*name)  # None if it was cancelled
                if later is None or self._table.calls.park(later):
                    del self._failures[name]
                elif self._table.position_of(later) > commit:
                    heapq.heappush(self._paused, (self._clock() + COMMIT_SECONDS, name))
                else:
                    self._count(receiver, later, 1)
                    self._sent_at[name] = (self._clock(), receiver)
                    calls.append(later)
            if not queue:
                del self._queues[receiver]
                self._forget_if_idle(receiver)
        self._has_more = not left
        return calls

    def _queue_due(self, now: float) -> None:
        table = self._table
        for _ in range(DUE_MAX):
            if self._paused and self._paused[0][0] <= self._clock():
                name = heapq.heappop(self._paused)[1]
            elif table.next_due > now:
                return
            elif (name := table.pop_due(now)) in self._failures:
                continue
            self._enqueue(name)

    def _enqueue(self, name: _Name) -> None:
        if (later := self._table.later(*name)) is None:
            self._failures.pop(name, None)
        else:
            self._failures.setdefault(name, 0)
            self._queues.setdefault(self._receiver(later), deque()).append(name)

    def _may_send(self, receiver: str) -> bool:
        has_room = self._sent_count < SENT_MAX and self._sent_bytes < SENT_BYTES_MAX
        window = self._windows.get(receiver, WINDOW_FIRST) if receiver else SENT_TO_ONE_MAX
        return has_room and self._sent[receiver] < window

    def _ended(self, later: Later, *, is_answered: bool) -> None:
        sent_at, receiver = self._sent_at.pop((later.key, later.id))
        window = self._windows.get(receiver, WINDOW_FIRST)
        seconds = self._clock() - sent_at
        if seconds > SLOW_SHARE * later.timeout:
            self._windows[receiver] = max(window // 2, 1)
        elif is_answered and seconds <= QUICK_SHARE * later.timeout:
            self._windows[receiver] = min(window + 1, SENT_TO_ONE_MAX)
        self._count(receiver, later, -1)
        self._forget_if_idle(receiver)

    def _forget_if_idle(self, receiver: str) -> None:
        if receiver not in self._sent and receiver not in self._queues:
            self._windows.pop(receiver, None)

    def _count(self, receiver: str, later: Later, change: int) -> None:
        self._sent_count += change
        self._sent_bytes += change * len(later.body)
        self._sent[receiver] += change
        if not self._sent[receiver]:
            del self._sent[receiver]

    def answered(self, later: Later, now: float, problem: str = "") -> None:
        """The receiver has run a call. It leaves the table, or is kept as failed if it raised."""
        self._ended(later, is_answered=True)
        del self._failures[later.key, later.id]
        if self._table.later(later.key, later.id) is None:  # a timer has removed itself
            return
        if problem:
            failed_calls.keep(self._table, later, problem, now)
        else:
            self._table.write(Answered(later.key, later.id))

    def repeat(self, later: Later, problem: str = "") -> int:
        """Makes a call again after a pause. Returns its number of failures."""
        self._ended(later, is_answered=False)
        name = (later.key, later.id)
        self._failures[name] += 1
        heapq.heappush(self._paused, (self._clock() + pause_after(self._failures[name]), name))
        if problem:
            self._table.due_calls.failed(later.id, problem)
        return self._failures[name]
