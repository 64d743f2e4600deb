"""Decides which worker owns which call. It is pure: the engine does the I/O, and has the clock.

Speed comes from sending calls ahead. For each call that it sends, the program adds a ticket to the
worker's semaphore, and the worker takes a ticket before it begins a call. The worker takes calls
from the front, so the tickets that the program can still take belong to the last calls, and those
will never begin. That one operation, the take-back, serves four needs:

- A short call does not stay behind a long one.
- A call can be cancelled until it begins.
- A kill or a timeout hits no other call.
- After a crash, only a call without a ticket and without an answer fails.

Tickets have no names. So a worker gets no new call until it has reported that it has skipped all
that were taken back. Otherwise it would run one of those with the ticket of the new call.
"""

from collections import deque
lazy from collections.abc import Callable, Iterable
lazy from typing import Any

AHEAD_MAX = 64
"""The most calls that a worker has at once."""
AHEAD_MICROSECONDS = 10_000
"""A worker gets about this much work at once, judging by its last call."""
STALL_SECONDS = 0.02
"""The calls behind one that has run for so long are taken back."""
LOSSES_MAX = 4
"""A call fails once so many workers have died just before it, perhaps from reading it."""


class Call:
    """A function with its arguments, or with a chunk of items. `done(key, result)` ends it."""

    __slots__ = (
        "data",
        "done",
        "function",
        "has_begun",
        "holder",
        "is_cancelled",
        "items",
        "key",
        "kind",
        "length",
        "losses",
        "more",
        "serial",
        "start",
        "values",
    )

    def __init__(
        self,
        kind: int,
        function: Callable[..., Any],
        items: Any,
        more: Any,
        done: Callable[[Any, Any], None],
        key: Any,
        length: int = 0,
    ) -> None:
        self.kind = kind
        self.function = function
        self.items = items
        """The arguments, or the items of a chunk."""
        self.more = more
        """The keywords, or whether each item is a row of arguments."""
        self.done = done
        self.key = key
        self.length = length
        """The number of items of a chunk. 0 for a single call."""
        self.start = 0
        """The first item that has not begun. A crash moves it."""
        self.values: list[Any] = []
        """The results of a chunk that have arrived before its answer."""
        self.data: bytes | list[Any] | None = None
        """Its frames, once it is pickled. A large call has them in several pieces."""
        self.serial = 0
        self.holder: Backlog | None = None
        self.has_begun = False
        """Once true, it cannot be cancelled. While it has a holder, only the tickets can tell."""
        self.is_cancelled = False
        self.losses = 0


class Backlog:
    """The calls that one worker has been sent, and has not answered."""

    def __init__(self, calls_max: int | None, *, sends_ahead: bool = True) -> None:
        self.calls: deque[Call] = deque()
        self.is_open = False
        """True from the end of its initializer until it is asked to exit, or killed."""
        self.skips = 0
        """Calls that were taken back, and that it has yet to skip."""
        self.left: float = calls_max or float("inf")
        """How many more calls it may get before it is replaced."""
        self.depth = 1
        self.depth_max = AHEAD_MAX if sends_ahead else 1
        self.since = 0.0
        """When its current call or item began, as far as the program knows."""
        self._progress: object = None

    def is_stalled(self, now: float) -> bool:
        """Whether calls wait behind a long one."""
        return len(self.calls) > 1 and now - self.since > STALL_SECONDS

    def is_overdue(self, now: float, progress: object, seconds_max: float) -> bool:
        """Whether an item has run for too long. `progress` changes whenever a new one begins."""
        if progress != self._progress:
            self._progress = progress
            self.since = now
        return bool(self.calls) and now - self.since > seconds_max

    def runs(self, call: Call) -> bool:
        """After a take-back: whether a kill would hit this call. Earlier ones have ended."""
        return bool(self.calls) and self.calls[-1] is call


class Loss:
    """The part of one call that a worker's death has failed."""

    def __init__(self, call: Call, item: int | None, *, is_final: bool) -> None:
        self.call = call
        self.item = item
        """The item of a chunk that was running. None fails all that have no result yet."""
        self.is_final = is_final
        """False if the later items are back in the queue."""
        self.first = call.start
        """The first item that the worker was sent."""


class Dispatcher:
    """The calls that wait for a worker."""

    def __init__(self) -> None:
        self.queue: deque[Call] = deque()
        """Its first call is never a cancelled one, so a queue that is not empty has work."""
        self.added = 0

    def add(self, calls: Iterable[Call]) -> None:
        for call in calls:
            self.added += 1
            call.serial = self.added
            self.queue.append(call)

    def room(self, backlog: Backlog, workers: int) -> int:
        """Returns how many calls this worker should get now. It leaves the others their share."""
        if not backlog.is_open or backlog.skips or len(backlog.calls) > backlog.depth // 2:
            return 0
        share = -(-len(self.queue) // workers)
        return int(min(backlog.depth - len(backlog.calls), backlog.left, share))

    def pop(self) -> Call:
        """Removes the next call, which the caller then passes to `sent`."""
        queue = self.queue
        call = queue.popleft()
        while queue and queue[0].is_cancelled:
            queue.popleft()
        return call

    def sent(self, backlog: Backlog, call: Call, now: float) -> None:
        """The caller must add a ticket next, and only then write the call."""
        if not backlog.calls:
            backlog.since = now
        backlog.calls.append(call)
        backlog.left -= 1
        call.holder = backlog

    def answered(self, backlog: Backlog, microseconds: int) -> Call:
        """Returns the call that an answer belongs to."""
        call = backlog.calls.popleft()
        call.holder = None
        call.has_begun = True
        fitting = 1 + AHEAD_MICROSECONDS // (microseconds + 1)
        backlog.depth = min(2 * backlog.depth, backlog.depth_max, fitting)
        return call

    def skipped(self, backlog: Backlog) -> None:
        backlog.skips -= 1

    def take_back(self, backlog: Backlog, tickets: int) -> None:
        """Queues the last calls again, after the program has taken all remaining tickets."""
        for _ in range(tickets):
            call = backlog.calls[-1]
            call.holder = None
            del backlog.calls[-1]  # Ctrl-C could strike after a `pop()`, and lose the call
            self.queue.appendleft(call)
        backlog.skips += tickets
        backlog.left += tickets
        backlog.depth = 1

    def claim_running(self, call: Call) -> bool:
        """Returns whether to report this call as running. If so, it can no longer be cancelled."""
        if call.holder is not None and call.holder.calls[0] is call:
            call.has_begun = True
        return call.has_begun

    def cancel(self, call: Call) -> bool:
        """Returns False if it is too late. If the call has a holder, take back first."""
        if call.holder is not None:
            call.has_begun = True
        if not call.has_begun:
            self.remove(call)
        return not call.has_begun

    def remove(self, call: Call) -> None:
        """Drops a call that waits in the queue."""
        call.is_cancelled = True
        if self.queue and self.queue[0] is call:
            self.pop()

    def withdraw(self, call: Call) -> bool:
        """Takes out one of the first calls, to fail it. Returns False if it no longer waits."""
        if call.is_cancelled or call not in self.queue:
            return False
        if self.queue[0] is call:
            self.pop()
        else:
            self.queue.remove(call)
        return True

    def drain(self, is_wanted: Callable[[Call], bool]) -> list[Call]:
        """Removes these waiting calls, and returns them."""
        waiting = [call for call in self.queue if not call.is_cancelled]
        drained = []
        self.queue.clear()
        for call in waiting:
            if is_wanted(call):
                drained.append(call)
            else:
                self.queue.append(call)
        return drained

    def exited(self, backlog: Backlog, tickets: int, item: int, *, is_killed: bool) -> list[Loss]:
        """Settles the calls of a dead worker, after all its answers have been read.

        `item` counts from the `start` of its chunk, and is negative if none had begun. With
        `is_killed`, the program has ended the running call on purpose, so none of it goes on.
        """
        backlog.is_open = False
        self.take_back(backlog, tickets)
        begun = list(backlog.calls)
        backlog.calls.clear()
        for call in begun:
            call.holder = None
            call.has_begun = True

        if not begun:
            return self._lost_before_start() if tickets and not is_killed else []

        # If a socket has lost the last answers, earlier calls are left too.
        *earlier, call = begun
        losses = [Loss(one, None, is_final=True) for one in earlier]
        if not call.length or (item < 0 and is_killed):
            return [*losses, Loss(call, None, is_final=True)]
        if item < 0:
            self.queue.appendleft(call)
            return losses + self._lost_before_start()

        item += call.start
        loss = Loss(call, item, is_final=is_killed or item + 1 == call.length)
        if not loss.is_final:
            call.start = item + 1
            call.data = None
            call.losses = 0
            self.queue.appendleft(call)
        return [*losses, loss]

    def _lost_before_start(self) -> list[Loss]:
        """Counts a death against the next call, which might otherwise kill workers for ever."""
        call = self.queue[0]
        call.losses += 1
        if call.losses < LOSSES_MAX:
            return []
        call.has_begun = True
        return [Loss(self.pop(), None, is_final=True)]
