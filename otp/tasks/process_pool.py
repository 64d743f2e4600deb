"""`otp.ProcessPoolExecutor`: the methods of the standard executor, on the engine of `pools`."""

from __future__ import annotations

import math
import operator
import os
import sys
import threading
import time
import weakref
from collections import deque
from concurrent import futures
from concurrent.futures import process as standard
from contextlib import suppress
from functools import partial
from itertools import islice, takewhile
lazy from collections.abc import Callable, Iterable, Iterator
lazy from multiprocessing.context import BaseContext
lazy from typing import Any, SupportsIndex

from otp.core.errors import StartError
from otp.pools import options, orphans, script_file, start_method, worker
from otp.pools.calls import CANCELLED, Failure
from otp.pools.dispatch import Call
from otp.pools.engine import Engine
from otp.pools.future import Future, settle
from otp.pools.launcher import Plan
from otp.pools.wire import CALL, CHUNK
from otp.tasks import crashes, pool_logs, submitted_map

CLEANUP_SECONDS_MAX = 1.0
"""After Ctrl-C, which the workers have got too, their calls get so long to run their `finally`."""

_STANDARD: Any = standard.ProcessPoolExecutor
"""The program may put a mock, or our class, under that name later."""
_engines: weakref.WeakSet[Engine] = weakref.WeakSet()
_interrupted: weakref.WeakSet[Engine] = weakref.WeakSet()
"""Those that the program has shut down while it handled Ctrl-C."""
_streaming: weakref.WeakSet[Engine] = weakref.WeakSet()
"""Those that have run `generate`."""


def _settle_rows(future: Future, results: Any) -> None:
    """Settles a chunk for `submitted_map`: with its list, or with its first exception."""
    if results is not CANCELLED:
        values = list(takewhile(lambda result: type(result) is not Failure, results))
        if len(values) < len(results):
            setattr(future, submitted_map.EARLIER, values)
            results = results[len(values)]
    settle(future, results)


class ProcessPoolExecutor(standard.ProcessPoolExecutor):
    """Replaces `concurrent.futures.ProcessPoolExecutor`. A crash fails only the call that it hits.

        if __name__ == "__main__":
            with otp.ProcessPoolExecutor(4) as executor:
                squares = list(executor.map(square, range(100)))

    If a worker dies, or a call takes longer than `call_timeout` seconds, that call raises
    `TaskFailed`, and the executor keeps working. No call runs twice. If `initializer(*initargs)`
    fails, the waiting calls raise `BrokenProcessPool`, and the next call tries again.

    Workers start as in the standard executor: by `mp_context`, or by the start method of
    `multiprocessing`. `fork=True` and `fork=False` override that, and `run_script=True` means the
    same as the latter. A script without a guard forks. A forked worker, even after a crash, is a
    copy of your program as it was at the first call.

    Other workers run only the top level of your script. If you have not chosen how they start, a
    call raises RuntimeError instead of reading a variable that your program has set differently.

    `finalizer()` runs when a worker exits, except after a kill. `preload=["scipy"]` imports modules
    before `initializer`: with a fork once, and otherwise in each worker.

    With `run_script=False`, and in a notebook unless you ask for a fork or pass `mp_context`, the
    calls go to an `otp.Executor`, which sends your current functions and variables.
    """

    _name = "otp.ProcessPoolExecutor"  # for errors

    # No code of the standard executor runs, so its `__init__` must not either.
    def __init__(
        self,
        max_workers: SupportsIndex | None = None,
        mp_context: BaseContext | None = None,
        initializer: Callable[..., object] | None = None,
        initargs: tuple[Any, ...] = (),
        *,
        max_tasks_per_child: SupportsIndex | None = None,
        call_timeout: float | None = None,
        finalizer: Callable[[], object] | None = None,
        preload: Iterable[str] = (),
        run_script: bool | None = None,
        fork: bool | None = None,
    ) -> None:
        if fork and run_script:
            raise ValueError("fork and run_script: a forked worker does not run the script again")
        size = options.count("max_workers", max_workers) or os.process_cpu_count() or 1
        calls_max = options.count("max_tasks_per_child", max_tasks_per_child)
        setup = worker.Setup(
            initializer=options.function("initializer", initializer),
            initargs=initargs,
            finalizer=options.function("finalizer", finalizer),
            preload=options.module_names(preload),
            call_timeout=options.call_timeout(call_timeout),
            is_executor=True,
        )
        if type(self) not in (ProcessPoolExecutor, ForkingExecutor):
            from otp.tasks import ignored_hooks

            ignored_hooks.mention(self, _STANDARD, ProcessPoolExecutor)

        self.__on_node: Any = None
        if self.__needs_node(mp_context, run_script, fork):
            from otp.tasks.executor import Executor

            self.__on_node = Executor(
                size,
                initializer=initializer,
                initargs=initargs,
                max_tasks_per_child=calls_max,
                call_timeout=call_timeout,
                finalizer=finalizer,
                preload=setup.preload,
                run_script=run_script is not False,
                fork=False,
            )

        has_chosen = (mp_context, run_script, fork) != (None, None, None)
        # With `max_tasks_per_child`, the standard executor spawns too.
        spawns = calls_max and mp_context is None and not script_file.lacks_guard()
        if fork is None and (run_script or spawns):
            fork = False
        context: Any = start_method.choose(self._name, mp_context, fork)
        plan = Plan(self._name, size, context, context.Process, setup, calls_max)
        has_chosen = has_chosen or start_method.chosen_method() == start_method.method_of(context)
        plan.checks_variables = not (has_chosen or plan.main_by_value)

        plan.listen_to_logs = pool_logs.listen

        self.__engine = Engine(plan, standard._RemoteTraceback, crashes.TaskFailed)
        self.__began_after_ctrl_c = _follows_ctrl_c(sys.exception())
        _engines.add(self.__engine)
        weakref.finalize(self, self.__engine.close).atexit = False

        # Libraries read these names of the standard executor.
        self._max_workers = size
        self._mp_context = context
        self._initializer: Any = initializer
        self._initargs = initargs
        self._max_tasks_per_child = calls_max
        self._processes = self.__engine.processes
        self._broken = False
        self._shutdown_thread = False

    def __needs_node(
        self, context: BaseContext | None, run_script: bool | None, fork: bool | None
    ) -> bool:
        """Workers that have neither a fork nor the script need its variables with each call."""
        if fork:
            return False
        if run_script is False:
            self.__require_linux("run_script=False", "leave it out, and give your script a guard")
            return True
        if context is not None or not orphans.IS_LINUX or script_file.has_file():
            return False
        return fork is False or bool(run_script) or start_method.chosen_method() != "fork"

    def __require_linux(self, what: str, instead: str) -> None:
        if not orphans.IS_LINUX:
            reason = f"{what} needs Linux, but this is {sys.platform}; {instead}"
            raise StartError(who=self._name, reason=reason)

    def submit[**P, T](
        self, function: Callable[P, T], /, *arguments: P.args, **keywords: P.kwargs
    ) -> futures.Future[T]:
        """Runs `function(*arguments, **keywords)` in a worker, and returns its future.

        The future's `result` raises the function's exception, or TaskFailed if the worker dies.
        """
        if self.__on_node is not None:
            return self.__on_node.submit(function, *arguments, **keywords)  # type: ignore[no-any-return]

        if type(function) is partial and function.func is worker.run_rows and not keywords:
            # A chunk of `map`. It goes the usual way, on which a crash fails only one item.
            call = self.__new_call(CHUNK, function.args[0], arguments[0], True, _settle_rows)
        else:
            call = self.__new_call(CALL, function, arguments, keywords, settle)
        future: Future = call.key

        self.__check_open()
        try:
            self.__engine.pack(call)
        except Exception as error:  # pickling runs the user's code
            settle(future, Failure(error))
        else:
            self.__engine.add((call,))
        return future

    def __new_call(
        self, kind: int, function: Any, items: Any, more: Any, done: Callable[[Any, Any], None]
    ) -> Call:
        future = Future()
        length = len(items) if kind == CHUNK else 0
        call = Call(kind, function, items, more, done, future, length)
        future._work = self.__engine, call
        return call

    def __check_open(self) -> None:
        # Programs recognise a closed pool by these words of the standard one.
        if threading._SHUTTING_DOWN and not self._shutdown_thread:  # type: ignore[attr-defined]
            raise RuntimeError("cannot schedule new futures after interpreter shutdown")
        if self.__engine.is_closed:
            raise RuntimeError("cannot schedule new futures after shutdown")

    def map[T](
        self,
        function: Callable[..., T],
        *iterables: Iterable[Any],
        timeout: float | None = None,
        chunksize: int = 1,
        buffersize: int | None = None,
    ) -> Iterator[T]:
        """Yields `function(item)` for each item, in the order of the items.

        With a `chunksize`, a worker receives that many items at a time, which is faster for tiny
        items. A crash still fails only the item that was running. With a `buffersize`, at most that
        many chunks are read ahead of the results that you have consumed.
        """
        is_replaced = getattr(self.submit, "__func__", None) is not _OWN_SUBMIT
        submit = self.submit if is_replaced else None
        return self._map_through(submit, function, iterables, timeout, chunksize, buffersize)

    def _map_through(
        self,
        submit: Callable[..., futures.Future[Any]] | None,
        function: Callable[..., Any],
        iterables: tuple[Iterable[Any], ...],
        timeout: float | None,
        chunksize: int,
        buffersize: int | None,
    ) -> Iterator[Any]:
        """`map`. If a subclass or a library has replaced `submit`, each chunk goes through that."""
        if chunksize < 1:
            raise ValueError("chunksize must be >= 1.")
        if buffersize is not None and not hasattr(buffersize, "__index__"):
            raise TypeError("buffersize must be an integer or None")
        if buffersize is not None and buffersize < 1:
            raise ValueError("buffersize must be None or > 0")
        if self.__on_node is not None and submit is None:
            arguments = {"timeout": timeout, "chunksize": chunksize, "buffersize": buffersize}
            return self.__on_node.map(function, *iterables, **arguments)  # type: ignore[no-any-return]

        self.__check_open()
        end = time.monotonic() + (math.inf if timeout is None else timeout)
        chunksize = operator.index(chunksize)
        if submit is not None:
            return submitted_map.results(
                submit,
                function,
                zip(*iterables, strict=False),
                chunksize=chunksize,
                buffersize=buffersize,
                end=end,
                run_chunk=worker.run_rows if self.__on_node is None else submitted_map.run_rows,
            )

        # Without a `buffersize`, the items are read now, as by the standard executor.
        unsent = self.__add_calls(weakref.ref(self), function, iterables, chunksize)
        added = deque(islice(unsent, buffersize))
        return _results(added, unsent, end, has_chunks=chunksize > 1)

    @staticmethod
    def __add_calls(
        owner: weakref.ref[ProcessPoolExecutor],
        function: Callable[..., Any],
        iterables: tuple[Iterable[Any], ...],
        chunksize: int,
    ) -> Iterator[Future]:
        """Adds the calls of a `map` one by one. As the standard one, it keeps no executor alive."""
        has_rows = chunksize == 1 or len(iterables) != 1
        items = zip(*iterables, strict=False) if has_rows else iter(iterables[0])
        chunks = items if chunksize == 1 else iter(lambda: list(islice(items, chunksize)), [])
        for chunk in chunks:
            executor = owner()
            if executor is None:
                return
            executor.__check_open()
            if chunksize == 1:
                call = executor.__new_call(CALL, function, chunk, None, settle)
            else:
                call = executor.__new_call(CHUNK, function, chunk, has_rows, settle)
            executor.__engine.add((call,))

            added = [call.key]
            del executor, call, chunk
            yield added.pop()

    def generate[**P, T](
        self, function: Callable[P, Iterable[T]], /, *arguments: P.args, **keywords: P.kwargs
    ) -> Iterator[T]:
        """Runs a generator function in a worker, and yields each of its results as it arrives.

        It works as `otp.Executor.generate` does, and needs Linux.
        """
        self.__require_linux("generate", "let the function return a list, or submit each item")
        if self.__on_node is not None:
            return self.__on_node.generate(function, *arguments, **keywords)  # type: ignore[no-any-return]
        from otp.tasks import pool_streams

        _streaming.add(self.__engine)
        return pool_streams.results(
            self.submit, partial(function, *arguments, **keywords), self.__engine
        )

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """Stops accepting calls. With `wait`, returns when all calls are done.

        Without it, the program still waits for them before it exits.
        """
        self._shutdown_thread = True
        if self.__is_interrupted():
            _interrupted.add(self.__engine)
        self.__engine.close(cancel=cancel_futures)
        if self.__on_node is not None:
            self.__on_node.shutdown(wait, cancel_futures=cancel_futures)
        elif wait:
            _join(self.__engine)

    def kill(self, future: futures.Future[Any]) -> None:
        """Kills the worker that runs this call, which then fails with `TaskFailed`.

        A call that has not started yet is cancelled.
        """
        if self.__on_node is not None:
            self.__on_node.kill(future)
        elif not future.cancel() and isinstance(future, Future) and (work := future._work):
            engine, call = work
            engine.kill(call)

    def kill_workers(self) -> None:
        """Kills all running calls, cancels the rest and stops accepting new ones.

        The killed calls fail with TaskFailed.
        """
        self._shutdown_thread = True
        self.__engine.close(kill=True)
        if self.__on_node is not None:
            self.__on_node.kill_workers()

    terminate_workers = kill_workers

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        """Waits for all calls. After Ctrl-C, kills running calls and cancels the rest."""
        is_uncaught = kind is not None and issubclass(kind, KeyboardInterrupt)
        is_handled = kind is not None and self.__is_interrupted()
        try:
            if is_uncaught or is_handled or self.__engine in _interrupted:
                self.__engine.close(cancel=True)
                self.__engine.join(CLEANUP_SECONDS_MAX)
                self.kill_workers()
            self.shutdown(wait=True)
        except KeyboardInterrupt:
            self.kill_workers()
            raise

    def __is_interrupted(self) -> bool:
        """Whether the program is handling a Ctrl-C that has interrupted this executor."""
        return not self.__began_after_ctrl_c and _follows_ctrl_c(sys.exception())


class ForkingExecutor(ProcessPoolExecutor):
    """Runs the calls of `otp.Executor(fork=True)`, under whose name its errors appear."""

    _name = "otp.Executor"


_OWN_SUBMIT = ProcessPoolExecutor.submit


def _results(
    added: deque[Future], unsent: Iterator[Future], end: float, *, has_chunks: bool
) -> Iterator[Any]:
    """Yields the results of a `map`, and cancels its calls if the program leaves them."""
    try:
        while added:
            values = [added[0].result(None if end == math.inf else end - time.monotonic())]
            added.popleft()
            if has_chunks:
                values = values[0][::-1]
            while values:
                if type(values[-1]) is Failure:
                    raise values.pop().error
                yield values.pop()  # nothing here refers to it any more
            added.extend(islice(unsent, 1))
    finally:
        while added:
            added.popleft().cancel()


def _follows_ctrl_c(error: BaseException | None) -> bool:
    """Whether this is a KeyboardInterrupt, or was raised while the program handled one."""
    seen = set()
    while error is not None and id(error) not in seen:
        if isinstance(error, KeyboardInterrupt):
            return True
        seen.add(id(error))
        error = error.__context__
    return False


def _join(engine: Engine) -> None:
    if engine in _streaming and engine.thread is not None and engine.can_wait():
        from otp.tasks import open_streams

        open_streams.join([engine.thread], engine)
    engine.join()


def _finish_all() -> None:
    """Waits at the end of the program until all calls are done, unless Ctrl-C has ended it."""
    engines = list(_engines)
    is_uncaught = isinstance(getattr(sys, "last_exc", None), KeyboardInterrupt)
    try:
        for engine in engines:
            engine.close(kill=is_uncaught or engine in _interrupted)
        for engine in engines:
            _join(engine)
    except KeyboardInterrupt:  # `multiprocessing` would wait for the workers next
        for engine in engines:
            engine.close(kill=True)
        raise


# As `concurrent.futures` does: functions of `atexit` would run after the threads have been joined.
with suppress(RuntimeError):  # the program is exiting already, so no call will be accepted
    threading._register_atexit(_finish_all)  # type: ignore[attr-defined]
