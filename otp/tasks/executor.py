"""`otp.Executor`: a `concurrent.futures.Executor` that runs its calls in a worker pool.

The path of a call. Each file has one part of it:

    program                                                    a process of the pool
    submit, map, generate    executor.py                       runner.py: runs the function
      pickles the call       worker/call.py                      |    chunks.py: many items at once
        with its variables   core/script_pickler.py              |    core/script.py: the variables
      a queue, and a thread  pool_calls.py                       |
        a direct connection  pool.py           ---- RunCall ---> |
      future.set_result      pool_calls.py     <--- result -----

`start_task` and `async_stream` need no executor. They are in worker/task.py, and use the same
`runner.py`.
"""

from __future__ import annotations

import math
import operator
import os
import sys
import threading
import time
import weakref
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent import futures
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Any, ParamSpec, SupportsIndex, TypeVar, cast

import msgspec

from otp.client.client import forked
from otp.client.node import Node
from otp.client.start import StartedNode, start
from otp.core import script
from otp.core.errors import StartError
from otp.core.imports import importer
from otp.core.node_files.run_marker import new_results
from otp.core.system.linux import cpu_count
from otp.core.system.notify import environ_without_socket
from otp.core.system.requirements import check_can_start
from otp.pools import script_file
from otp.pools.options import module_names
from otp.spec.tree import Supervisor, task_pool
from otp.tasks import log_setup, lost_setup, open_streams, submitted_map
from otp.tasks.chunks import run_chunk
from otp.tasks.pool import OwnPoolThread
from otp.tasks.pool_calls import (
    Chunk,
    Failure,
    FutureCall,
    FutureChunk,
    Item,
    PoolCall,
    PoolThread,
    set_exception,
)
from otp.worker.call import PackedFunction, pack_call

if TYPE_CHECKING:
    from multiprocessing.context import BaseContext

    from otp.client.aio import AsyncNode
    from otp.tasks.process_pool import ProcessPoolExecutor

P = ParamSpec("P")
T = TypeVar("T")


class Executor(futures.Executor):
    """Runs functions in the processes of a worker pool, which need not run your script.

        with otp.Executor(4) as executor:
            squares = list(executor.map(square, range(100)))

    If a process crashes, only the call that it was running fails, with `TaskFailed`, and the pool
    keeps working. Exceptions from the function are re-raised unchanged.

    `Executor(4)` or `Executor(max_workers=4)` starts its own node on the first call, and stops it
    after `shutdown`. `initializer(*initargs)` runs first in each process. If it raises, or ends its
    process twice in a row, pending calls raise `BrokenProcessPool`, and the next call tries again.
    `max_tasks_per_child` replaces a process after that many calls. A call that takes longer than
    `call_timeout` seconds fails with `TaskFailed`, and its process is killed. `finalizer()` runs
    when a process exits, except after a kill. `mp_context` has no effect. The standard pool's order
    works too: `Executor(4, mp_context, initializer, initargs)`.

    `preload=["scipy.optimize"]` imports these modules once, in the node, so that no process has to
    import them, not even after a crash. If one does not exist, a call raises `StartError`.

    By default, workers get the functions and variables that a call needs, each variable as a copy
    of its own, and never run your script. That suits notebooks, and scripts that have no guard or
    set their variables below it. Other programs should use `otp.ProcessPoolExecutor`. With
    `run_script=True`, each worker runs the script's top level first, as with "spawn". If a script
    seems to need that, the executor says so on stderr, unless you pass `run_script=False`.

    With `fork=True`, it works as `otp.ProcessPoolExecutor(fork=True)` does, without a node. Each
    worker, even after a crash, is a fork of your program as it was at the first call, with its
    variables, logging and shared objects. An executor in such a worker forks too. Do not fork a
    program that already uses threads, CUDA or OpenMP.

    `Executor(node, "pool")` uses a pool of a running node, which is declared with `otp.task_pool`.

    After a fork, the child process can also use the executor, and gets its own worker processes.

    Local classes are sent by value. One that returns to the process that defined it does not change
    the original.

    If the executor's thread in your program fails, for example for lack of memory, all unfinished
    calls raise `BrokenProcessPool` with that exception as its `__cause__`. Their functions may have
    run. The next call starts a new thread, and new processes. An exception in one of your
    callbacks, log handlers or log filters is printed, and fails no call.
    """

    _name = "otp.Executor"  # for errors

    def __init__(
        self,
        node: Node | AsyncNode | SupportsIndex | None = None,
        pool: str | BaseContext | None = "pool",
        initializer: Callable[..., object] | None = None,
        initargs: tuple[Any, ...] = (),
        *,
        max_workers: SupportsIndex | None = None,
        mp_context: Any = None,
        max_tasks_per_child: SupportsIndex | None = None,
        call_timeout: float | None = None,
        finalizer: Callable[[], object] | None = None,
        preload: Iterable[str] = (),
        run_script: bool | None = None,
        fork: bool | None = None,
    ) -> None:
        if fork and run_script:
            raise ValueError("fork and run_script: a forked worker does not run the script again")
        self._run_script = run_script
        self.__forking: ProcessPoolExecutor | None = None
        """Gets all calls, if the workers are forks."""
        self._preload = module_names(preload)
        is_context = pool is None or hasattr(pool, "Process")  # as in the standard pool
        pool = "pool" if is_context else cast(str, pool)
        self._pool, self._run_dir = pool, ""
        if node is None or isinstance(node, SupportsIndex):
            workers = _plain_int(node if max_workers is None else max_workers)
            if workers is not None and workers < 1:
                raise ValueError(f"max_workers must be greater than 0, not {workers}")
            self._max_workers = workers or cpu_count()
            if initializer is not None and not callable(initializer):
                raise TypeError("initializer must be a callable")
            self._spec = task_pool(
                pool,
                size=self._max_workers,
                initializer=initializer,
                initargs=initargs,
                max_tasks_per_child=_plain_int(max_tasks_per_child),
                call_timeout=call_timeout,
                finalizer=finalizer,
            )
            if fork or (fork is None and run_script is None and script_file.is_forked_worker):
                from otp.tasks.process_pool import ForkingExecutor  # it imports multiprocessing

                self.__forking = ForkingExecutor(
                    self._max_workers,
                    initializer=initializer,
                    initargs=initargs,
                    max_tasks_per_child=max_tasks_per_child,
                    call_timeout=call_timeout,
                    finalizer=finalizer,
                    preload=self._preload,
                    fork=True,
                )
        elif max_workers is not None:
            raise ValueError("max_workers: the size of this pool is set in the node's tree")
        elif any((initializer, max_tasks_per_child, call_timeout, finalizer)):
            text = "initializer, max_tasks_per_child, call_timeout and finalizer"
            raise ValueError(f"{text}: pass them to otp.task_pool, which declares the pool")
        elif self._preload:
            raise ValueError("preload: pass it to otp.start, which starts the node of this pool")
        elif run_script:
            raise ValueError("run_script: the workers of a node's pool cannot run your script")
        elif fork:
            raise ValueError("fork: the workers of a node's pool cannot be forks of your program")
        else:
            self._run_dir = node.run_dir
            with Node(node.run_dir) as found:
                self._max_workers = len(found.which_children(pool))
        self._lock = threading.Lock()
        self._thread: PoolThread | None = None
        self._all_threads: weakref.WeakSet[threading.Thread] = weakref.WeakSet()
        """Includes replaced threads, which may still be failing calls or stopping their nodes."""
        self._is_shut_down = False
        self._last_snapshot = script.Snapshot(is_quiet=run_script is False)
        """Each variable is pickled for it when a call first needs that."""
        forked.add(self)

    def submit(
        self, function: Callable[P, T], /, *arguments: P.args, **keywords: P.kwargs
    ) -> futures.Future[T]:
        """Runs `function(*arguments, **keywords)` in a process, and returns its future.

        The future's `result` raises the function's exception, or TaskFailed if the process dies.
        """
        if self.__forking is not None:
            return self.__forking.submit(function, *arguments, **keywords)

        future: futures.Future[T] = futures.Future()
        since = time.monotonic()
        if importer.imports_children and not self._run_dir:
            _stop_unguarded_script()
            text = (
                "this module is being imported by a worker; only call the executor "
                "inside a function"
            )
            future.set_exception(StartError(who=self._name, reason=text))
            return future
        call: PoolCall
        try:
            if type(function) is partial and function.func is submitted_map.run_rows:
                # A chunk of `map`. It goes the usual way, on which a crash fails only one item.
                packed = PackedFunction(
                    partial(run_chunk, *function.args), snapshot=self._snapshot()
                )
                call = FutureChunk(future, *function.args, *arguments, packed, since)
            else:
                packed, data = pack_call(function, arguments, keywords, self._snapshot())
                call = FutureCall(future, function, arguments, packed, since, data)
        except Exception as error:  # pickling runs user code
            self._check_open()
            set_exception(future, error)
            return future
        self.add(call)
        return future

    def map(
        self,
        function: Callable[..., T],
        *iterables: Iterable[Any],
        timeout: float | None = None,
        chunksize: int = 1,
        buffersize: int | None = None,
    ) -> Iterator[T]:
        """Yields `function(item)` for each item, in the order of the items.

        With a `chunksize`, a process receives that many items at a time, which is faster for items
        that take less than a millisecond. A crash still fails only the item that was running. With
        a `buffersize`, at most that many chunks are read ahead of the results that you have
        consumed.
        """
        if self.__forking is not None:
            submit = vars(self).get("submit")
            return self.__forking._map_through(
                submit, function, iterables, timeout, chunksize, buffersize
            )

        if chunksize < 1:
            raise ValueError("chunksize must be at least 1")
        if buffersize is not None and buffersize < 1:
            raise ValueError("buffersize must be None or at least 1")
        self._check_open()
        if chunksize > 1:
            self._check_run_dir()
        end = time.monotonic() + (math.inf if timeout is None else timeout)
        rows = zip(*iterables, strict=False)
        if "submit" in vars(self):
            return submitted_map.results(
                self.submit,
                function,
                rows,
                chunksize=chunksize,
                buffersize=buffersize,
                end=end,
                run_chunk=submitted_map.run_rows,
            )

        calls = map_calls(function, rows, chunksize, self._snapshot())
        # Without a `buffersize`, the items are read now, as by `concurrent.futures`.
        first = deque(islice(calls, buffersize))
        if first:
            self.add(iter(first))
        return self._results(first, calls, end)

    def _results(self, added: deque[Item], others: Iterator[Item], end: float) -> Iterator[Any]:
        """Yields the results of calls. Adds another one after each.

        Cancels the calls if the program leaves them.
        """
        try:
            while added:
                values = added[0].take(end)[::-1]
                added.popleft()
                while values:
                    if type(values[-1]) is Failure:
                        raise values.pop().error
                    yield values.pop()  # nothing here refers to it any more
                for call in islice(others, 1):
                    self.add(call)
                    added.append(call)
        except BaseException:
            for call in added:
                call.is_cancelled = True
            if self._thread is not None:
                self._thread.run_soon(self._thread.take_back)  # and drops them
            raise

    def generate(
        self, function: Callable[P, Iterable[T]], /, *arguments: P.args, **keywords: P.kwargs
    ) -> Iterator[T]:
        """Runs a generator function in a process, and yields each of its results as it arrives.

        If the program leaves the iterator early, the generator ends at its next result. It also
        ends if a shutdown would wait for ever, because no thread can read. The iterator then yields
        the results that had arrived, and raises RuntimeError.

        If the generator raises an exception or its process dies, the iterator yields the earlier
        results, and then raises that exception or `TaskFailed`. An open iterator stays readable
        after a shutdown, but a first read after it raises RuntimeError.
        """
        if self.__forking is not None:
            return self.__forking.generate(function, *arguments, **keywords)
        from otp.tasks.generators import results

        with self._lock:
            if not self._is_shut_down and not _exiting.is_set():  # else the first read raises
                self._start_ahead()
        call = partial(function, *arguments, **keywords)
        return results(self.new_file, self.submit, call, open_streams.Stream(self))

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """Stops accepting calls. With `wait`, returns when all calls are done.

        Without it, the program still waits for them before it exits.
        """
        if self.__forking is not None:
            self.__forking.shutdown(wait, cancel_futures=cancel_futures)
            return

        with self._lock:
            self._is_shut_down = True
            thread = self._thread
            all_threads = list(self._all_threads)
        if thread is not None:
            thread.finish(cancel=cancel_futures)
        if wait and threading.current_thread() not in all_threads:
            open_streams.join(all_threads, self)

    def kill(self, future: futures.Future[Any]) -> None:
        """Kills the process that runs this call, which then fails with `TaskFailed`.

        A call that has not started yet is cancelled. Raises ValueError for a pool that other
        programs share.
        """
        if self.__forking is not None:
            self.__forking.kill(future)
            return

        thread = self._thread
        if future.cancel() or thread is None:
            return
        if not isinstance(thread, OwnPoolThread):
            raise ValueError(
                "kill: this executor uses a pool that belongs to a node; see otp.Node.kill"
            )
        thread.run_soon(partial(thread.kill, future))

    def kill_workers(self) -> None:
        """Kills all running calls, cancels the rest and stops accepting new ones.

        The killed calls fail with TaskFailed. In a pool that other programs share, nothing is
        killed.
        """
        self.shutdown(wait=False, cancel_futures=True)
        if self.__forking is not None:
            self.__forking.kill_workers()
        elif isinstance(self._thread, OwnPoolThread):
            self._thread.kill_all()

    terminate_workers = kill_workers

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        """Waits for all calls. After Ctrl-C, kills running calls and cancels the rest."""
        if self.__forking is not None:
            self.__forking.__exit__(kind)
        elif kind is not None and issubclass(kind, KeyboardInterrupt):
            self.kill_workers()
        self.shutdown()

    def after_fork(self) -> None:
        """Gives a forked child an executor with no calls. The parent's calls fail in the child."""
        thread, self._thread, self._lock = self._thread, None, threading.Lock()
        self._all_threads.clear()
        if thread is not None:
            thread.after_fork()

    def _snapshot(self) -> script.Snapshot:
        """Returns a new snapshot of the script's variables if this call will start new workers."""
        if not self._run_dir and not self._is_running():
            runs = script.current().id if self._runs_script() else ""
            self._last_snapshot = script.Snapshot(runs=runs, is_quiet=self._run_script is False)
        return self._last_snapshot

    def _runs_script(self) -> bool:
        """Whether new workers run the script."""
        is_wanted = self._run_script
        if is_wanted is None:  # in a worker that has run it, the script's functions go by name
            is_wanted = script.current().has_run_here
        return is_wanted and script_file.has_script()

    def _is_running(self) -> bool:
        thread = self._thread
        return thread is not None and not thread.is_lost and thread.failure is None

    def _check_open(self) -> None:
        # Programs recognise a closed pool by these words of the standard one.
        if self._is_shut_down:
            text = "cannot schedule new futures after shutdown: the executor was shut down"
            raise RuntimeError(text)
        if _exiting.is_set():
            text = "cannot schedule new futures after interpreter shutdown: the program is exiting"
            raise RuntimeError(text)

    def _check_run_dir(self) -> None:
        """Lets a call that needs a file there start a new node, if the run directory is gone."""
        thread = self._thread
        if isinstance(thread, OwnPoolThread):
            thread.check_run_dir()

    def add(self, call: PoolCall | Iterator[PoolCall]) -> None:
        """Adds what `submit` or `map` has made."""
        with self._lock:
            self._check_open()
            self._started().add([call] if isinstance(call, PoolCall) else list(call))

    def new_file(self) -> str:
        """Returns the path of a new file for results. The node removes it when it exits."""
        self._check_run_dir()
        with self._lock:
            self._check_open()
            return new_results(self._start_ahead().run_dir)

    def _start_ahead(self) -> PoolThread:
        """Starts the workers before a call is pickled. Other calls take their snapshot first."""
        self._snapshot()
        return self._started()

    def _started(self) -> PoolThread:
        if self._thread is not None and not self._is_running():
            self._thread.finish()
            self._thread = None
        if self._thread is None:
            self._thread = self._start()
        return self._thread

    def _start(self) -> PoolThread:
        """Connects to the pool. Its own node starts now, with the state of this moment."""
        if self._run_dir:
            thread = PoolThread(self._run_dir, self._pool, self._max_workers)
        else:
            thread = self._start_own()
        thread.start()
        self._all_threads.add(thread.thread)
        _threads.add(thread)
        weakref.finalize(self, thread.finish).atexit = False
        return thread

    def _start_own(self) -> OwnPoolThread:
        """Starts the executor's own node. Raises StartError."""
        _stop_unguarded_script()
        for problem in filter(None, map(importer.missing_module, self._preload)):
            raise StartError(who=self._name, reason=f"preload: {problem}")
        check_can_start()  # before the steps that need Linux

        arguments = dict(self._spec.args)
        if self._last_snapshot.runs:
            from otp.tasks import script_run

            arguments = script_run.with_script(arguments, self._name)

        own = self._start_node(arguments)
        try:
            return OwnPoolThread(own, self._pool, self._max_workers)
        except BaseException:
            own.stop()
            raise

    def _start_node(self, arguments: dict[str, Any]) -> StartedNode:
        """Starts a node whose workers get these arguments, and inherit nothing."""
        logging_setup = log_setup.program_arguments()
        arguments = {**arguments, "argv": tuple(sys.argv), **logging_setup}
        has_setup = self._last_snapshot.runs or self._preload or "initializer" in arguments
        if self._run_script is None and not has_setup:
            lost_setup.mention_once()

        spec = msgspec.structs.replace(self._spec, args=arguments)
        preload = (*self._preload, "logging") if logging_setup else self._preload
        program = script.current()
        program.is_quiet = self._last_snapshot.is_quiet
        try:
            tree = Supervisor("executor", [spec])
            return start(tree, environ=environ_without_socket(), preload=preload)
        finally:
            program.is_quiet = False


def _stop_unguarded_script() -> None:
    """Ends the top level of a script that a worker runs, before that starts further workers."""
    if importer.imports_children:
        from otp.tasks import script_run

        if script_run.is_running:
            raise script_run.Unguarded


def _plain_int(number: SupportsIndex | None) -> int | None:
    """Converts an integer of numpy. Other values are left to the check of the tree."""
    return operator.index(number) if isinstance(number, SupportsIndex) else number


def map_calls(
    function: Callable[..., Any],
    items: Iterator[tuple[Any, ...]],
    chunksize: int,
    snapshot: script.Snapshot,
) -> Iterator[Item]:
    """Returns the calls of a `map`, which are made one by one. The function is pickled now."""
    since = time.monotonic()
    if chunksize == 1:
        packed, _ = pack_call(function, (), {}, snapshot)
        packed = packed.for_map()
        return (Item(function, item, packed, since) for item in items)
    packed = PackedFunction(partial(run_chunk, function), snapshot=snapshot)
    chunks = iter(lambda: list(islice(items, chunksize)), [])
    return (Chunk(function, chunk, packed, since) for chunk in chunks)


_threads: weakref.WeakSet[PoolThread] = weakref.WeakSet()
_exiting = threading.Event()


def _finish_all() -> None:
    """Waits at the end of the program until all calls are done."""
    _exiting.set()
    threads = list(_threads)
    # The workers of the standard pool get the SIGINT of a terminal, too.
    is_uncaught = getattr(sys, "last_type", None) is KeyboardInterrupt
    for thread in threads:
        thread.finish(cancel=is_uncaught)
        if is_uncaught and isinstance(thread, OwnPoolThread):
            thread.kill_all()
    open_streams.join([thread.thread for thread in threads], None)


if hasattr(os, "register_at_fork"):  # Windows cannot fork
    os.register_at_fork(after_in_child=_threads.clear)
# As `concurrent.futures` does: handlers of `atexit` do not run in processes of `multiprocessing`.
threading._register_atexit(_finish_all)  # type: ignore[attr-defined]
