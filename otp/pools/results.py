"""The results that the methods of `otp.ProcessPool` return before their calls have finished.

The standard classes are their bases only for `isinstance` and for type checkers.
"""

import multiprocessing
import threading
import time
from collections import deque
from functools import partial
from itertools import chain, islice
from multiprocessing import pool as standard
from queue import Empty, SimpleQueue
from types import SimpleNamespace
lazy from collections.abc import Callable, Iterable
lazy from typing import Any

from otp.pools.calls import Failure
from otp.pools.dispatch import Call
from otp.pools.jobs import Jobs
from otp.pools.wire import CALL, CHUNK

UNFINISHED_MAX = 128
"""Small items for each worker that an `imap` has read, and that have no result yet."""
UNFINISHED_LARGE_MAX = 4
"""The same for chunks and large items, such as the frames of a video."""
UNREAD_MAX = 64
"""Finished chunks for each worker at which an `imap` waits for its reader."""
TERMINATED = (
    "the pool was terminated before this result arrived; read it inside the `with` block, "
    "or call close() and join() first"
)
_NO_POOL: Any = SimpleNamespace(is_terminated=False)
"""Replaces the `Jobs` of a ready result, which would keep the descriptors of its pool open."""


class AsyncResult(standard.ApplyResult):  # type: ignore[type-arg]
    """The result of `apply_async`. It is ready when its callback has run."""

    def __init__(
        self,
        jobs: Jobs,
        callback: Callable[[Any], object] | None,
        error_callback: Callable[[BaseException], object] | None,
    ) -> None:
        self._jobs = jobs
        self._callback = callback
        self._error_callback = error_callback
        self._value: Any = None
        self._success = True
        self._has_arrived = False
        self._is_ready = False
        self._gate = threading.Lock()
        """Held until the result is ready, or never will be. An `Event` costs more than a call."""
        self._gate.acquire()

    def ready(self) -> bool:
        """Returns whether the call has finished."""
        return self._is_ready

    def successful(self) -> bool:
        """Returns whether the call raised no exception. Raises ValueError if it is not ready."""
        if not self._is_ready:
            raise ValueError(f"{self!r} not ready")
        return self._success

    def wait(self, timeout: float | None = None) -> None:
        """Waits until the result is ready, the pool is terminated, or the time is up."""
        if self._is_ready or (self._jobs.is_terminated and not self._has_arrived):
            return
        if self._gate.acquire(timeout=-1 if timeout is None else max(0, timeout)):
            self._open_gate()  # for the next thread

    def get(self, timeout: float | None = None) -> Any:
        """Returns the result, or raises the call's exception or `multiprocessing.TimeoutError`."""
        if not self._is_ready:
            self.wait(timeout)
            if not self._is_ready:
                raise _missing(timeout)
        if not self._success:
            raise self._value
        return self._value

    def pool_changed(self) -> None:
        # A result that has arrived is still settled, even if its own callback terminates the pool.
        if self._jobs.is_terminated and not self._has_arrived:
            self._open_gate()

    def arrived(self, _: object, value: Any) -> None:
        """Takes the value, or a `Failure`."""
        jobs = self._jobs
        if jobs.is_terminated:
            return
        if jobs.thread is None:
            self._settle(value)
        else:  # as in the standard pool, no result overtakes an earlier callback
            jobs.run_soon(partial(self._settle, value))

    def _settle(self, value: Any) -> None:
        self._has_arrived = True
        self._success = type(value) is not Failure
        self._value = value if self._success else value.error
        callback = self._callback if self._success else self._error_callback
        try:
            if callback:
                callback(self._value)
        finally:
            self._is_ready = True
            self._jobs.remove(self)
            self._jobs = _NO_POOL
            self._open_gate()

    def _open_gate(self) -> None:
        try:  # noqa: SIM105 - `suppress` is slow
            self._gate.release()
        except RuntimeError:  # `terminate` has opened it at the same time
            pass


class MapResult(AsyncResult, standard.MapResult):  # type: ignore[type-arg]
    """The result of `map_async`. It waits for all chunks, and has the error that arrived first."""

    def expect(self, chunks: int, chunksize: int) -> None:
        """Prepares for so many calls of `collect`."""
        # Programs show their progress with these two attributes of the standard class.
        self._number_left = chunks
        self._chunksize = chunksize
        self._parts: list[Any] = [None] * chunks
        self._failure: Failure | None = None
        if not chunks:
            self._callback = None  # as in the standard pool
            self._settle([])

    def collect(self, number: int, values: Any) -> None:
        """Takes the list of a chunk, or a `Failure`."""
        if self._jobs.is_terminated:
            return
        self._parts[number] = values
        if self._failure is None and type(values) is Failure:
            self._failure = _loud(values)
        self._number_left -= 1
        if not self._number_left:
            parts, self._parts = self._parts, []
            self.arrived(None, self._failure or list(chain.from_iterable(parts)))


class Feeder:
    """Reads the input of an `imap`, in a thread: it may block, or wait for earlier results."""

    def __init__(self, jobs: Jobs, workers: int) -> None:
        self._jobs = jobs
        self._workers = workers
        self._arrived: SimpleQueue[tuple[int, Any] | None] = SimpleQueue()
        """The results of chunks, with their numbers. None says that no more will come."""
        self._unfinished: set[int] = set()
        self._unfinished_max = UNFINISHED_MAX
        self._has_reader = False
        self._sent = 0
        self.total: int | None = None
        """The number of chunks, once the input has ended."""
        self._awaited: Callable[[], bool] | None = None
        """The condition that the thread waits for."""
        self._wakeups: SimpleQueue[None] = SimpleQueue()

    def run(self, function: Callable[..., Any], items: Iterable[Any], chunksize: int) -> None:
        number = 0
        try:
            source = iter(items)  # even this may block or raise
            if chunksize == 1:
                kind, chunks = CALL, zip(source)
            else:
                kind, chunks = CHUNK, iter(lambda: list(islice(source, chunksize)), [])  # type: ignore[assignment]

            for chunk in chunks:
                length = len(chunk) if kind == CHUNK else 0
                self._send(Call(kind, function, chunk, None, self._receive, number, length))
                number += 1
                if self._load() >= 1:
                    # Waking this thread for each item would cost more than a small item does.
                    self._wait_for(lambda: self._load() <= 1 / 2)
                if self._jobs.is_terminated:
                    return
        except BaseException as error:  # the reader gets it after the earlier items
            self._wait_for(lambda: not self._unfinished)
            self._receive(number, Failure(error))
            number += 1

        self.total = number
        self._wait_for(lambda: not self._unfinished)
        self._jobs.remove(self)
        self._arrived.put(None)

    def take(self, timeout: float | None) -> tuple[int, Any] | None:
        """Returns the next finished chunk, or None at the end. Raises `queue.Empty`."""
        self._has_reader = True
        chunk = self._arrived.get(timeout=timeout)
        if chunk is None:
            self._arrived.put(None)  # for the next read
        self._notify()
        return chunk

    def finished(self) -> int:
        """Returns the number of finished chunks. It may be too low while others are being sent."""
        return max(0, self._sent - len(self._unfinished))

    def pool_changed(self) -> None:
        self._wakeups.put(None)
        if self._jobs.is_terminated:
            self._arrived.put(None)

    def _send(self, call: Call) -> None:
        self._unfinished.add(call.key)
        self._sent += 1
        engine = self._jobs.engine
        try:
            engine.pack(call)  # now, since the input may reuse the object for its next item
            is_small = call.kind == CALL and type(call.data) is bytes
            self._unfinished_max = UNFINISHED_MAX if is_small else UNFINISHED_LARGE_MAX
            engine.add((call,))
        except Exception as error:
            failure = Failure(error)
            self._receive(call.key, [failure] * call.length if call.length else failure)

    def _receive(self, number: int, values: Any) -> None:
        """Takes the result of an item, or the list of a chunk."""
        if self._jobs.is_terminated:
            return
        self._arrived.put((number, values))
        self._unfinished.discard(number)
        self._notify()

    def _load(self) -> float:
        """Returns how much of the nearer limit is used, where 1 is all of it."""
        load = len(self._unfinished) / self._unfinished_max
        # Before its first read, and after `close`, a program may be waiting for all items to run.
        if self._has_reader and not self._jobs.is_closed:
            load = max(load, self._arrived.qsize() / UNREAD_MAX)
        return load / self._workers

    def _wait_for(self, condition: Callable[[], bool]) -> None:
        while True:
            self._awaited = condition  # before the check, so that no change goes unnoticed
            if condition() or self._jobs.is_terminated:
                self._awaited = None
                return
            self._wakeups.get()

    def _notify(self) -> None:
        condition = self._awaited
        if condition is not None and condition():
            self._awaited = None
            self._wakeups.put(None)


class IMapIterator(standard.IMapIterator):  # type: ignore[type-arg]
    """The results of `imap` or `imap_unordered`. It can go on after an item that has failed."""

    def __init__(self, feeder: Feeder, *, is_ordered: bool, has_chunks: bool) -> None:
        self._feeder = feeder
        self._is_ordered = is_ordered
        self._has_chunks = has_chunks
        self._reading = threading.Lock()
        self._values: deque[Any] = deque()
        self._taken = 0
        self._early: dict[int, Any] = {}
        """Chunks that have overtaken an earlier one. Limiting them would leave workers idle."""

    def next(self, timeout: float | None = None) -> Any:
        """Returns the next result, or raises its exception or `multiprocessing.TimeoutError`."""
        end = None if timeout is None else time.monotonic() + timeout
        if not self._reading.acquire(timeout=-1 if timeout is None else max(0, timeout)):
            raise multiprocessing.TimeoutError
        try:
            value = self._values.popleft() if self._values else self._next_value(end)
        finally:
            self._reading.release()

        if type(value) is Failure:
            raise (_loud(value) if self._has_chunks else value).error
        return value

    def __next__(self, timeout: float | None = None) -> Any:
        return self.next(timeout)

    @property
    def _index(self) -> int:
        """Programs show their progress with this attribute of the standard class."""
        return self._feeder.finished()

    def _next_value(self, end: float | None) -> Any:
        """Returns the first value of the next chunk, and keeps the others."""
        chunk = self._next_chunk(end)
        if not self._has_chunks or type(chunk) is Failure:
            return chunk
        self._values.extend(chunk)
        return self._values.popleft()

    def _next_chunk(self, end: float | None) -> Any:
        while self._taken not in self._early:
            timeout = None if end is None else max(0, end - time.monotonic())
            try:
                chunk = self._feeder.take(timeout)
            except Empty:
                raise multiprocessing.TimeoutError from None
            if chunk is None:
                raise StopIteration if self._feeder.total == self._taken else _missing(timeout)
            number, values = chunk
            self._early[number if self._is_ordered else self._taken] = values

        self._taken += 1
        return self._early.pop(self._taken - 1)


def _missing(timeout: float | None) -> Exception:
    """Returns the error for a result that has not come. The standard pool may wait for ever."""
    return RuntimeError(TERMINATED) if timeout is None else multiprocessing.TimeoutError()


def _loud(failure: Failure) -> Failure:
    """Replaces a StopIteration, for which the standard pool silently drops part of a chunk."""
    if not isinstance(failure.error, StopIteration):
        return failure
    error = RuntimeError("the function raised StopIteration")
    error.__cause__ = failure.error
    return Failure(error)
