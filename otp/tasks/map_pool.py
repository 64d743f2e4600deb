"""`otp.ProcessPool`: the methods of `multiprocessing.Pool`, on the engine of `pools`.

There, `results` has the objects that the methods return, and `jobs` the life of the pool.
"""

from __future__ import annotations

import math
import operator
import os
import threading
import warnings
from functools import cached_property, partial
from itertools import islice
from multiprocessing import pool as standard
lazy from collections.abc import Callable, Iterable, Mapping
lazy from multiprocessing.context import BaseContext
lazy from typing import Any, Self, SupportsIndex

from otp.pools import options, start_method, worker
from otp.pools.calls import Failure
from otp.pools.dispatch import Call
from otp.pools.engine import Engine
from otp.pools.jobs import Jobs
from otp.pools.launcher import Plan
from otp.pools.results import AsyncResult, Feeder, IMapIterator, MapResult
from otp.pools.wire import CALL, WHOLE
from otp.tasks import crashes, pool_logs

CHUNKS_PER_WORKER = 4
"""A `map` without a `chunksize` makes this many, as in the standard pool."""

_NAME = "otp.ProcessPool"
_STANDARD = standard.Pool
"""The program may put a mock, or our class, under that name later."""


class _CurrentWorkers:
    """Lists the workers of a pool. Unlike a property, it lets a subclass assign to its name."""

    def __get__(self, pool: ProcessPool | None, _: type | None = None) -> list[Any]:
        jobs = getattr(pool, "_pool_jobs", None)
        if jobs is None or jobs.is_terminated:
            return []
        return list(jobs.engine.latest.copy().values())


# The base is for `isinstance`, for type checkers, and for its refusal to be pickled.
class ProcessPool(standard.Pool):
    """Replaces `multiprocessing.Pool`. A crash fails only the item that it hits.

        if __name__ == "__main__":
            with otp.ProcessPool(4) as pool:
                squares = pool.map(square, range(100))

    If a worker dies, or an item takes longer than `call_timeout` seconds, that item raises
    `TaskFailed`, and the pool keeps working. If `initializer(*initargs)` fails, the waiting calls
    raise `BrokenProcessPool`. `maxtasksperchild` replaces a worker after that many calls or chunks.

    The workers start at once, as in the standard pool: by `context`, or by the start method of
    `multiprocessing`. `fork=True` and `fork=False` override that, and a script without a guard
    forks. A forked worker, even after a crash, is a copy of your program as it is now.

    The end of the `with` block terminates the pool, and so does the program's exit. To wait for
    unfinished calls, use `close` and `join` first.
    """

    _pool = _CurrentWorkers()
    """dask counts this list of the standard pool, and `datasets` notices a crash by its pids."""

    def __init__(
        self,
        processes: SupportsIndex | None = None,
        initializer: Callable[..., object] | None = None,
        initargs: Iterable[Any] = (),
        maxtasksperchild: int | None = None,
        context: BaseContext | None = None,
        *,
        call_timeout: float | None = None,
        fork: bool | None = None,
    ) -> None:
        if processes is not None and operator.index(processes) < 1:
            raise ValueError("Number of processes must be at least 1")
        is_count = isinstance(maxtasksperchild, int) and maxtasksperchild > 0
        if maxtasksperchild is not None and not is_count:
            raise ValueError("maxtasksperchild must be a positive int or None")
        setup = worker.Setup(
            initializer=options.function("initializer", initializer),
            initargs=initargs,
            call_timeout=options.call_timeout(call_timeout),
            is_executor=False,
        )
        if type(self) is not ProcessPool:
            from otp.tasks import ignored_hooks

            ignored_hooks.mention(self, _STANDARD, ProcessPool)

        if processes is None:
            processes = os.process_cpu_count() or 1
        self._processes = operator.index(processes)
        """Libraries read this name of the standard pool."""
        self.__context = start_method.choose(_NAME, context, fork)
        new_process = partial(_new_process, self.Process, self.__context)
        plan = Plan(_NAME, self._processes, self.__context, new_process, setup, maxtasksperchild)
        plan.listen_to_logs = pool_logs.listen
        engine = Engine(plan, standard.RemoteTraceback, crashes.TaskFailed)  # type: ignore[attr-defined]
        engine.start()
        self._pool_jobs = Jobs(engine)
        self._cache = self._pool_jobs.unfinished
        """Programs limit their backlog by the length of this attribute of the standard pool."""

    def apply[T](
        self, func: Callable[..., T], args: Iterable[Any] = (), kwds: Mapping[str, Any] = {}
    ) -> T:
        """Runs `func(*args, **kwds)` in a worker, and returns its result."""
        return self.apply_async(func, args, kwds).get()

    def apply_async[T](
        self,
        func: Callable[..., T],
        args: Iterable[Any] = (),
        kwds: Mapping[str, Any] = {},
        callback: Callable[[T], object] | None = None,
        error_callback: Callable[[BaseException], object] | None = None,
    ) -> standard.AsyncResult[T]:
        """Starts `apply`, and returns an object with `get`, `wait`, `ready` and `successful`.

        `callback` gets the result, or `error_callback` the exception. All callbacks of a pool run
        in one thread. An exception in a callback is printed, and fails no call.
        """
        jobs = self._pool_jobs
        result = AsyncResult(jobs, callback, error_callback)
        try:
            jobs.add(result, self, has_callback=bool(callback or error_callback))
            try:
                call = Call(CALL, func, tuple(args), kwds, result.arrived, None)
                jobs.engine.pack(call)
                jobs.engine.add((call,))
            except Exception as error:
                result.arrived(None, Failure(error))
        except BaseException:  # such as Ctrl-C: `join` must not wait for a call that was never made
            jobs.remove(result)
            raise
        return result

    def map[S, T](
        self, func: Callable[[S], T], iterable: Iterable[S], chunksize: int | None = None
    ) -> list[T]:
        """Returns `func(item)` for each item, in order. A worker gets `chunksize` items at a time.

        If items fail, it raises the first exception that arrived, after all other items have run.
        """
        return self.map_async(func, iterable, chunksize).get()

    def map_async[S, T](
        self,
        func: Callable[[S], T],
        iterable: Iterable[S],
        chunksize: int | None = None,
        callback: Callable[[list[T]], object] | None = None,
        error_callback: Callable[[BaseException], object] | None = None,
    ) -> standard.MapResult[T]:
        """Starts `map`. The result and the callbacks work as in `apply_async`."""
        return self.__map(func, iterable, chunksize, callback, error_callback, has_rows=False)

    def starmap[T](
        self,
        func: Callable[..., T],
        iterable: Iterable[Iterable[Any]],
        chunksize: int | None = None,
    ) -> list[T]:
        """Works like `map`, but calls `func(*item)`."""
        return self.starmap_async(func, iterable, chunksize).get()

    def starmap_async[T](
        self,
        func: Callable[..., T],
        iterable: Iterable[Iterable[Any]],
        chunksize: int | None = None,
        callback: Callable[[list[T]], object] | None = None,
        error_callback: Callable[[BaseException], object] | None = None,
    ) -> standard.MapResult[T]:
        """Starts `starmap`. The result and the callbacks work as in `apply_async`."""
        return self.__map(func, iterable, chunksize, callback, error_callback, has_rows=True)

    def imap[S, T](
        self, func: Callable[[S], T], iterable: Iterable[S], chunksize: int | None = 1
    ) -> standard.IMapIterator[T]:
        """Yields `func(item)` for each item, in order. The iterator also has `next(timeout)`.

        A failed item raises its exception, and the iterator can go on after it. A thread reads the
        input as the workers need it, so it may be endless. From your first read until `close`, that
        thread also pauses while you are 64 chunks per worker behind.
        """
        return self.__imap(func, iterable, chunksize, is_ordered=True)

    def imap_unordered[S, T](
        self, func: Callable[[S], T], iterable: Iterable[S], chunksize: int | None = 1
    ) -> standard.IMapIterator[T]:
        """Works like `imap`, but yields the results as they arrive."""
        return self.__imap(func, iterable, chunksize, is_ordered=False)

    def close(self) -> None:
        """Stops accepting calls. The workers exit when they have finished the earlier ones."""
        self._pool_jobs.close()

    def terminate(self) -> None:
        """Kills the running calls, drops the others, and waits until the workers have exited.

        Unfinished results never become ready, and their callbacks do not run. Reading one without a
        timeout raises RuntimeError.
        """
        self._pool_jobs.terminate()

    def join(self) -> None:
        """Waits for the workers and the callbacks. Call `close` or `terminate` first."""
        if self._state == standard.RUN:
            raise ValueError("Pool is still running")
        self._pool_jobs.join()

    def __enter__(self) -> Self:
        self._pool_jobs.check_running()
        return self

    def __exit__(self, *_: object) -> None:
        self.terminate()

    def __del__(self) -> None:
        # At the program's exit, the pool has ended by now, and the globals here may be gone.
        jobs = getattr(self, "_pool_jobs", None)
        if jobs is None or jobs.is_closed or jobs.is_terminated:
            return
        if self._state == standard.RUN:
            text = f"unclosed running pool {self!r}"
            jobs.close()  # it has no jobs, and the garbage collector must not wait
            warnings.warn(text, ResourceWarning, stacklevel=2, source=self)

    def __repr__(self) -> str:
        return f"<otp.ProcessPool state={self._state} pool_size={getattr(self, '_processes', 0)}>"

    @cached_property
    def _ctx(self) -> BaseContext:
        """Libraries start a `Manager` from this attribute. It is the context of the workers."""
        return self.__context

    @property
    def _state(self) -> str:
        return self._pool_jobs.state if hasattr(self, "_pool_jobs") else standard.INIT

    def __map(
        self,
        function: Callable[..., Any],
        items: Any,
        chunksize: int | None,
        callback: Callable[[Any], object] | None,
        error_callback: Callable[[BaseException], object] | None,
        *,
        has_rows: bool,
    ) -> MapResult:
        jobs = self._pool_jobs
        jobs.check_running()
        # As in the standard pool, only an input without a length raises here, and not in `get`.
        if not hasattr(items, "__len__"):
            items = list(items)
        if chunksize is None or len(items) == 0:
            chunksize = math.ceil(len(items) / (CHUNKS_PER_WORKER * self._processes)) or 1
        chunksize = _checked(chunksize)

        result = MapResult(jobs, callback, error_callback)
        try:
            jobs.add(result, self, has_callback=bool(callback or error_callback))
            try:
                calls = [
                    Call(WHOLE, function, chunk, has_rows, result.collect, number, len(chunk))
                    for number, chunk in enumerate(_chunks(items, chunksize))
                ]
                result.expect(len(calls), chunksize)
                if calls:
                    jobs.engine.add(calls)
            except Exception as error:
                result.arrived(None, Failure(error))
        except BaseException:  # as in `apply_async`
            jobs.remove(result)
            raise
        return result

    def __imap(
        self,
        function: Callable[..., Any],
        items: Iterable[Any],
        chunksize: int | None,
        *,
        is_ordered: bool,
    ) -> IMapIterator:
        jobs = self._pool_jobs
        chunksize = _checked(1 if chunksize is None else chunksize)
        feeder = Feeder(jobs, self._processes)
        feed = partial(feeder.run, function, items, chunksize)
        try:
            jobs.add(feeder, self)
            threading.Thread(target=feed, name="otp pool imap", daemon=True).start()
        except BaseException:
            jobs.remove(feeder)
            raise
        return IMapIterator(feeder, is_ordered=is_ordered, has_chunks=chunksize > 1)


def _new_process(new: Callable[..., Any], context: BaseContext, **arguments: Any) -> Any:
    """Makes a worker as the standard pool does, with its hook `Process`."""
    process = new(context, **arguments)
    process.name = process.name.replace("Process", "PoolWorker")
    process.daemon = True
    return process


def _chunks(items: Any, size: int) -> list[Any]:
    if type(items) in (list, tuple, range):
        return [items[at : at + size] for at in range(0, len(items), size)]
    source = iter(items)
    return list(iter(lambda: list(islice(source, size)), []))


def _checked(chunksize: int) -> int:
    if chunksize < 1:
        raise ValueError(f"Chunksize must be 1+, not {chunksize}")
    return operator.index(chunksize)
