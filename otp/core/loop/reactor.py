"""The event loop: epoll, timers, heartbeats.

The loop works in rounds. Each round waits for events, then calls the callbacks of all sources that
are ready, then those of expired timers, and last those of `at_end_of_round`. Sockets are flushed
there, so that all messages of a round leave in one write. Callbacks must not block.
"""

from __future__ import annotations

import errno
import heapq
import itertools
import select
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Protocol

Callback = Callable[[], None]
WAIT_SECONDS_MAX = 3600.0
"""The longest wait for events; epoll accepts only some days."""
EVENTS_MAX = 1023
"""The most events in one round: the default of `epoll.poll`."""
SWEEP_SLACK = 64
"""Cancelled timers are removed when the heap has doubled, and grown by this many more."""
_PASSING = (errno.ENOMEM, errno.ENOBUFS, errno.ENOSYS)
"""Errors after which a system call may work later. The first two mean that the kernel lacks memory.
ENOSYS occurs if a tracer, such as strace, detaches in the middle of a call."""
NO_MEMORY_PAUSE_SECONDS = 0.005
"""The pause after a read or write for which the kernel had no memory."""
WATCH_RETRY_SECONDS = 0.1
"""The pause before epoll is asked again to watch a source for which it had no room."""
if hasattr(select, "epoll"):  # other systems import this module, but run no loop
    _CLOSED = select.EPOLLHUP | select.EPOLLERR
    _READ = select.EPOLLIN | select.EPOLLRDHUP | _CLOSED
    _WRITE = select.EPOLLOUT | _CLOSED


def require_intact(error: OSError) -> None:
    """Raises EOFError, unless a read or write only has to wait for others, or for memory."""
    if error.errno in _PASSING:
        time.sleep(NO_MEMORY_PAUSE_SECONDS)  # the socket stays ready, so its loop would spin
    elif not (
        isinstance(error, BlockingIOError) or error.errno in (errno.ETOOMANYREFS, errno.EMFILE)
    ):
        raise EOFError(str(error)) from error


class HasFileno(Protocol):
    """A socket or file that the event loop can watch."""

    def fileno(self) -> int: ...


class Descriptor:
    """Gives a bare descriptor a `fileno` method."""

    def __init__(self, fd: int) -> None:
        self._fd = fd

    def fileno(self) -> int:
        return self._fd


class Timer:
    """A callback that runs at a given time, unless it is cancelled."""

    __slots__ = ("at", "callback")

    def __init__(self, at: float, callback: Callback) -> None:
        self.at = at
        self.callback: Callback | None = callback

    def cancel(self) -> None:
        self.callback = None


class Reactor:
    """The event loop of one process."""

    def __init__(self) -> None:
        self._epoll = select.epoll()
        self._readers: dict[int, Callback] = {}
        self._writers: dict[int, Callback] = {}
        self._paused: set[int] = set()
        self._read_order: dict[int, int] = {}
        self._forgotten: set[int] = set()
        self._unwatched: set[int] = set()  # epoll has refused a change, which a timer makes up for
        self._timers: list[tuple[float, int, Timer]] = []
        self._sweep_at = SWEEP_SLACK
        self._sequence = itertools.count()
        self._end_of_round: dict[Callback, None] = {}
        self._running = False
        self.single_event = False
        """True while a round handles a single event, so that its output need not wait for more."""

    now = staticmethod(time.monotonic)
    """Monotonic seconds."""

    def read(self, source: HasFileno, callback: Callback, *, order: int = 0) -> None:
        """Calls `callback` whenever the source has data to read or is closed.

        In each round, sources with a lower `order` are read first. So a message that refers to
        another connection is handled after the messages of that connection.
        """
        fd = source.fileno()
        self._read_order.pop(fd, None)
        if order:
            self._read_order[fd] = order
        known = fd in self._readers
        self._readers[fd] = callback
        if not known:
            self._control(self._epoll.register, fd, _READ)

    def require_watched(self, source: HasFileno) -> None:
        """Raises OSError if the calls for a source are late, since the kernel lacks memory."""
        if source.fileno() in self._unwatched:
            raise OSError(errno.ENOMEM, "epoll lacks memory, or `max_user_watches` is too low")

    def _control(self, change: Callable[..., None], fd: int, *events: int) -> None:
        """Changes what epoll watches. If the kernel has no room for that, a timer tries again.

        The error is not raised, since the caller is in the middle of work that it could not undo.
        """
        if fd in self._unwatched:
            return
        try:
            change(fd, *events)
        except OSError as error:
            if error.errno not in (*_PASSING, errno.ENOSPC):
                raise
            self._unwatched.add(fd)
            self.after(WATCH_RETRY_SECONDS, lambda: self._watch_again(fd))

    def _watch_again(self, fd: int) -> None:
        self._unwatched.remove(fd)
        with suppress(OSError):  # it was never watched, or is closed
            self._epoll.unregister(fd)
        if fd in self._readers or fd in self._writers:
            self._control(self._epoll.register, fd, self._events(fd))

    def write(self, source: HasFileno, callback: Callback | None) -> None:
        """Calls `callback` whenever the source can be written to, until it is set to None.

        Has no effect for a source without a reader, since the reader has closed it.
        """
        fd = source.fileno()
        if fd not in self._readers or (fd in self._writers) == (callback is not None):
            return
        if callback is None:
            del self._writers[fd]
        else:
            self._writers[fd] = callback
        self._control(self._epoll.modify, fd, self._events(fd))

    def pause(self, source: HasFileno, paused: bool) -> None:
        """Stops or resumes the calls for data to read. A closed source is still reported."""
        fd = source.fileno()
        if fd not in self._readers or (fd in self._paused) == paused:
            return
        (self._paused.add if paused else self._paused.discard)(fd)
        self._control(self._epoll.modify, fd, self._events(fd))

    def _events(self, fd: int) -> int:
        reading = _CLOSED if fd in self._paused or fd not in self._readers else _READ
        return reading | (select.EPOLLOUT if fd in self._writers else 0)

    def when_writable(self, source: HasFileno, callback: Callback | None) -> None:
        """As `write`, for a source without a reader, such as a standard stream."""
        fd = source.fileno()
        if callback is None:
            if self._writers.pop(fd, None) is not None:
                self._control(self._epoll.unregister, fd)
        elif fd not in self._writers:
            self._writers[fd] = callback
            self._control(self._epoll.register, fd, select.EPOLLOUT)

    def forget(self, source: HasFileno) -> None:
        """Removes all callbacks of a source. Must be called before the source is closed."""
        fd = source.fileno()
        reader = self._readers.pop(fd, None)
        writer = self._writers.pop(fd, None)
        self._paused.discard(fd)
        self._read_order.pop(fd, None)
        if reader is not None or writer is not None:
            self._control(self._epoll.unregister, fd)
            self._forgotten.add(fd)

    def after(self, seconds: float, callback: Callback) -> Timer:
        """Calls `callback` once, after this time. A negative time counts as 0."""
        timer = Timer(self.now() + (seconds if seconds > 0 else 0.0), callback)
        heapq.heappush(self._timers, (timer.at, next(self._sequence), timer))
        if len(self._timers) > self._sweep_at:
            self._sweep_timers()
        return timer

    def _sweep_timers(self) -> None:
        """Removes cancelled timers.

        The loop drops one only when it is the next to expire. While an earlier timer is always
        pending, as that of a heartbeat is, cancelled ones would pile up until their time.
        """
        self._timers = [entry for entry in self._timers if entry[2].callback is not None]
        heapq.heapify(self._timers)
        self._sweep_at = 2 * len(self._timers) + SWEEP_SLACK

    def at_end_of_round(self, callback: Callback) -> None:
        """Calls `callback` at the end of this round, once even if it is added several times."""
        self._end_of_round[callback] = None

    def stop(self) -> None:
        """Makes `run` return after this round."""
        self._running = False

    def cancel_stop(self) -> None:
        """Takes back a `stop` of this round, if there was one."""
        self._running = True

    def run(self) -> None:
        """Runs rounds until `stop` is called."""
        self._running = True
        while self._running:
            self.run_once()

    def run_once(self) -> None:
        """Runs one round; see the top of this module."""
        if self._forgotten:
            self._forgotten.clear()
        timers = self._timers
        has_timer = timers and timers[0][2].callback is not None and not self._end_of_round
        if not (has_timer and 0.0 < (seconds := timers[0][0] - self.now()) < WAIT_SECONDS_MAX):
            seconds = self._timeout()  # the usual round saves this call
        # Otherwise `poll` allocates room for `EVENTS_MAX` in each round, which is slow.
        sources = len(self._readers) + len(self._writers)
        ready = self._epoll.poll(seconds, sources if 0 < sources < EVENTS_MAX else -1)
        self.single_event = len(ready) == 1
        if self._read_order and not self.single_event:
            ready.sort(key=lambda event: self._read_order.get(event[0], 0))
        for fd, events in ready:
            if fd in self._forgotten:
                continue  # closed in this round; a new source may have its number
            if events & _READ and (callback := self._readers.get(fd)):
                callback()
            # The reader may just have closed its source, and opened one with the same number.
            if (
                events & _WRITE
                and fd not in self._forgotten
                and (callback := self._writers.get(fd))
            ):
                callback()
        if self._timers and self._timers[0][0] <= self.now():
            self._run_timers()
        while self._end_of_round:
            callbacks, self._end_of_round = self._end_of_round, {}
            for callback in callbacks:
                callback()

    def _timeout(self) -> float:
        if self._end_of_round:
            return 0
        timers = self._timers
        while timers and timers[0][2].callback is None:
            heapq.heappop(timers)
        if not timers:
            return -1
        seconds = timers[0][0] - self.now()
        if seconds > WAIT_SECONDS_MAX:  # not `min`, which is slow for a step of every message
            return WAIT_SECONDS_MAX
        return 0.0 if seconds < 0.0 else seconds

    def _run_timers(self) -> None:
        now = self.now()
        while self._timers and self._timers[0][0] <= now:
            timer = heapq.heappop(self._timers)[2]
            if (callback := timer.callback) is not None:
                timer.callback = None
                callback()

    def fileno(self) -> int:
        """The descriptor of epoll, which a forked child must close."""
        return self._epoll.fileno()

    def close(self) -> None:
        """Closes the descriptor of epoll."""
        self._epoll.close()


class Heartbeat:
    """Sends a ping every `seconds`, and calls `missed(count)` if there was no reply to the last.

    `count` is the number of pings in a row without a reply. If this process itself was suspended
    (a frozen container, a laptop that slept), the missing reply does not count.
    """

    def __init__(
        self,
        reactor: Reactor,
        seconds: float,
        *,
        ping: Callable[[int], None],
        missed: Callable[[int], None],
    ) -> None:
        self._reactor, self._seconds = reactor, seconds
        self._ping, self._missed = ping, missed
        self._serial = self._replied = self._missed_count = 0
        self._due = 0.0
        self._timer: Timer | None = None

    def start(self) -> None:
        """Sends the first ping now."""
        self._serial += 1
        self._due = self._reactor.now() + self._seconds
        self._timer = self._reactor.after(self._seconds, self._beat)
        self._ping(self._serial)

    def replied(self, serial: int) -> None:
        """Must be called with the number of each ping that got a reply."""
        if serial == self._serial:
            self._replied = serial

    def stop(self) -> None:
        """Sends no more pings."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _beat(self) -> None:
        was_suspended = self._reactor.now() - self._due > self._seconds / 2
        if self._replied == self._serial or was_suspended:
            self._missed_count = 0
            self.start()
            return
        self._missed_count += 1
        self.start()  # before `missed`, which may call `stop`
        self._missed(self._missed_count)
