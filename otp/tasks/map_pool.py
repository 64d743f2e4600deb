"""`otp.ProcessPool`: the methods of `multiprocessing.Pool`, on top of our executor.

`map_results` has the objects that the methods return, and `map_jobs` the life of the pool.
"""

from __future__ import annotations

import math
import multiprocessing
import operator
import threading
import time
import warnings
from collections.abc import Callable, Iterable, Iterator, Mapping, Sized
from functools import cached_property, partial
from multiprocessing import pool as standard
from multiprocessing.context import BaseContext
from typing import Any, NamedTuple, Self, SupportsIndex, TypeVar, cast

from otp.client.node import Node
from otp.client.start import StartedNode
from otp.core.errors import OtpError
from otp.core.system.requirements import platform_problem
from otp.tasks import ignored_hooks
from otp.tasks.executor import Executor, map_calls
from otp.tasks.map_jobs import Jobs
from otp.tasks.map_results import AsyncResult, Feeder, IMapIterator, MapResult
from otp.tasks.pool_calls import Failure, Item

S = TypeVar("S")
T = TypeVar("T")

CHUNKS_PER_WORKER = 4
"""A `map` without a `chunksize` makes this many, as in the standard pool."""
RESTART_SECONDS_MAX = 1.0
"""How long the first list of the workers waits for one that is being replaced."""
RESTART_CHECK_SECONDS = 0.005


class _Executor(Executor):
    """An executor whose workers start at once, and which the program's exit does not wait for."""

    _name = "otp.ProcessPool"
    _worker_name = "PoolWorker"
    _finishes_at_exit = False
    _limits_initializer = False  # a pool may do its real work there

    def start(self, *, compares_variables: bool) -> int:
        """Starts the workers, and returns their number."""
        self._compares_variables = compares_variables
        self._pids: dict[str, int] = {}
        self._start_now()
        return self._max_workers

    def pids(self) -> list[int]:
        """Returns the latest process of each worker. The node knows them before the first call."""
        thread = self._thread
        if thread is None or self._is_shut_down:
            return []

        end = time.monotonic() + RESTART_SECONDS_MAX
        try:
            with Node(thread.run_dir) as node:
                while True:
                    children = node.which_children(self._pool)
                    self._pids |= {child.id: child.pid for child in children if child.pid}
                    if len(self._pids) == len(children) or time.monotonic() > end:
                        return list(self._pids.values())
                    time.sleep(RESTART_CHECK_SECONDS)
        except OtpError:  # the node has exited, and the workers with it
            return []

    def _start_node(self, arguments: dict[str, Any]) -> StartedNode:
        if "script_run" in arguments and not self._compares_variables:
            arguments = arguments | {"script_run": arguments["script_run"]._replace(digests=b"")}
        return super()._start_node(arguments)

    def calls(
        self, function: Callable[..., Any], rows: Iterable[tuple[Any, ...]], chunksize: int
    ) -> Iterator[Item]:
        """Yields the calls for these arguments. Reads and pickles nothing before the first one."""
        if chunksize > 1:
            self._check_run_dir()
        yield from map_calls(function, iter(rows), chunksize, self._snapshot())


class _Worker(NamedTuple):
    pid: int


class _CurrentWorkers:
    """Lists the workers of a pool. Unlike a property, it lets a subclass assign to its name."""

    def __get__(self, pool: ProcessPool | None, _: type | None = None) -> list[_Worker]:
        return [] if pool is None else [_Worker(pid) for pid in pool._executor.pids()]


# The base is for `isinstance`, for type checkers, and for its refusal to be pickled.
class ProcessPool(standard.Pool):
    """Replaces `multiprocessing.Pool`. A crash fails only the item that it hits.

        if __name__ == "__main__":
            with otp.ProcessPool(4) as pool:
                squares = pool.map(square, range(100))

    If a worker dies, or an item takes longer than `call_timeout` seconds, that item raises
    `TaskFailed`, and the pool keeps working. If `initializer(*initargs)` fails, the waiting calls
    raise `BrokenProcessPool`. `maxtasksperchild` replaces a worker after that many calls or chunks.

    The workers start at once. If the start method of `context` or of `multiprocessing` is "fork",
    each of them, even after a crash, is a copy of your program as it is now. Otherwise they run the
    top level of your script, as with "spawn". `fork` overrides this choice.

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
        _mention_hooks(self, context)

        # A pool that follows the start method loses no variable that the standard one would have.
        compares_variables = fork is not None
        if fork is None:
            fork = _would_fork(context)
        self.__context, self.__fork = context, fork

        self._executor = _executor_class()(
            processes,
            initializer=initializer,
            initargs=() if initializer is None else tuple(initargs),
            max_tasks_per_child=maxtasksperchild,
            call_timeout=call_timeout,
            run_script=None if fork else True,
            fork=fork,
        )
        self._processes = self._executor.start(compares_variables=compares_variables)
        """Libraries read this name of the standard pool."""
        self._pool_jobs = Jobs(self._executor)  # after the fork, since it starts a thread
        self._cache = self._pool_jobs.unfinished
        """Programs limit their backlog by the length of this attribute of the standard pool."""

    def apply(
        self, func: Callable[..., T], args: Iterable[Any] = (), kwds: Mapping[str, Any] = {}
    ) -> T:
        """Runs `func(*args, **kwds)` in a worker, and returns its result."""
        return self.apply_async(func, args, kwds).get()

    def apply_async(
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
        result = AsyncResult(self._pool_jobs, callback, error_callback)
        with self._pool_jobs.submitting(result, self):
            try:
                self._executor.submit(func, *args, **kwds).add_done_callback(result.future_done)
            except Exception as error:
                result.settle_soon(Failure(error))
        return result

    def map(
        self, func: Callable[[S], T], iterable: Iterable[S], chunksize: int | None = None
    ) -> list[T]:
        """Returns `func(item)` for each item, in order. A worker gets `chunksize` items at a time.

        If items fail, it raises the first exception that arrived, after all other items have run.
        """
        return self.map_async(func, iterable, chunksize).get()

    def map_async(
        self,
        func: Callable[[S], T],
        iterable: Iterable[S],
        chunksize: int | None = None,
        callback: Callable[[list[T]], object] | None = None,
        error_callback: Callable[[BaseException], object] | None = None,
    ) -> standard.MapResult[T]:
        """Starts `map`. The result and the callbacks work as in `apply_async`."""
        result = MapResult(self._pool_jobs, callback, error_callback)
        return self._map(result, func, iterable, zip, chunksize)

    def starmap(
        self,
        func: Callable[..., T],
        iterable: Iterable[Iterable[Any]],
        chunksize: int | None = None,
    ) -> list[T]:
        """Works like `map`, but calls `func(*item)`."""
        return self.starmap_async(func, iterable, chunksize).get()

    def starmap_async(
        self,
        func: Callable[..., T],
        iterable: Iterable[Iterable[Any]],
        chunksize: int | None = None,
        callback: Callable[[list[T]], object] | None = None,
        error_callback: Callable[[BaseException], object] | None = None,
    ) -> standard.MapResult[T]:
        """Starts `starmap`. The result and the callbacks work as in `apply_async`."""
        result = MapResult(self._pool_jobs, callback, error_callback)
        return self._map(result, func, iterable, partial(map, tuple), chunksize)

    def imap(
        self, func: Callable[[S], T], iterable: Iterable[S], chunksize: int | None = 1
    ) -> standard.IMapIterator[T]:
        """Yields `func(item)` for each item, in order. The iterator also has `next(timeout)`.

        A failed item raises its exception, and the iterator can go on after it. A thread reads the
        input as the workers need it, so it may be endless. From your first read until `close`, that
        thread also pauses while you are 64 chunks per worker behind.
        """
        return self._imap(func, iterable, chunksize, is_ordered=True)

    def imap_unordered(
        self, func: Callable[[S], T], iterable: Iterable[S], chunksize: int | None = 1
    ) -> standard.IMapIterator[T]:
        """Works like `imap`, but yields the results as they arrive."""
        return self._imap(func, iterable, chunksize, is_ordered=False)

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
        """Libraries start a `Manager` from this attribute. It forks only if the workers do."""
        return self.__context or multiprocessing.get_context("fork" if self.__fork else "spawn")

    @property
    def _state(self) -> str:
        return self._pool_jobs.state if hasattr(self, "_pool_jobs") else standard.INIT

    def _map(
        self,
        result: MapResult[T],
        function: Callable[..., T],
        items: Iterable[Any],
        to_rows: Callable[[Iterable[Any]], Iterable[tuple[Any, ...]]],
        chunksize: int | None,
    ) -> MapResult[T]:
        self._pool_jobs.check_running()
        # As in the standard pool, only an input without a length raises here, and not in `get`.
        if not isinstance(items, Sized):
            items = list(items)
        if chunksize is None or len(items) == 0:
            chunksize = math.ceil(len(items) / (CHUNKS_PER_WORKER * self._processes)) or 1
        chunksize = _checked(chunksize)

        with self._pool_jobs.submitting(result, self):
            try:
                calls = list(self._executor.calls(function, to_rows(items), chunksize))
                result.expect(calls, chunksize)
                if calls:
                    self._executor.add(iter(calls))
            except Exception as error:
                result.settle_soon(Failure(error))
        return result

    def _imap(
        self,
        function: Callable[[S], T],
        items: Iterable[S],
        chunksize: int | None,
        *,
        is_ordered: bool,
    ) -> IMapIterator[T]:
        def rows() -> Iterator[tuple[S]]:
            yield from zip(items)  # even `iter(items)` may block or raise, so the thread calls it

        chunksize = _checked(1 if chunksize is None else chunksize)
        feeder = Feeder(self._pool_jobs, self._processes)
        calls = self._executor.calls(function, rows(), chunksize)
        feed = partial(feeder.run, calls, self._executor.add)
        with self._pool_jobs.submitting(feeder, self):
            threading.Thread(target=feed, name="otp.ProcessPool.imap", daemon=True).start()
        return IMapIterator(feeder, is_ordered=is_ordered, has_chunks=chunksize > 1)


def _executor_class() -> type[_Executor]:
    if not platform_problem():
        return _Executor
    from otp.tasks.portable import PoolExecutor

    return cast(type[_Executor], PoolExecutor)  # it has all that this module uses


def _mention_hooks(pool: ProcessPool, context: BaseContext | None) -> None:
    """Names the hooks of a subclass or a context that only the standard pool would call."""
    ignored_hooks.mention(pool, ProcessPool.__bases__[0], _Executor._name)
    process = getattr(context, "Process", multiprocessing.Process)
    if getattr(process, "__module__", "") != multiprocessing.Process.__module__:
        ignored_hooks.mention_once(_Executor._name, f"{type(context).__name__}.Process")


def _would_fork(context: BaseContext | None) -> bool:
    """Whether `multiprocessing` would fork. Asking does not fix its start method."""
    method = (context or multiprocessing).get_start_method(allow_none=True)
    return (method or multiprocessing.get_all_start_methods()[0]) == "fork"


def _checked(chunksize: int) -> int:
    if chunksize < 1:
        raise ValueError(f"Chunksize must be 1+, not {chunksize}")
    return chunksize
