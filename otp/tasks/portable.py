"""The workers of `otp.ProcessPool` and `otp.ProcessPoolExecutor` outside Linux, without a node.

Each worker is a spawned process, with a pipe and a thread of its own in the program. Workers share
no queue and no lock, so a crash fails only the call, or the chunk, that it hits.

`otp.ProcessPool` is the same class everywhere, and only runs on another executor here. Linux never
imports this module. docs/otp/executor-reference.md lists the differences.
"""

from __future__ import annotations

import importlib
import math
import multiprocessing
import operator
import os
import pickle
import signal
import sys
import threading
import time
import weakref
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent import futures
from contextlib import suppress
from functools import partial
from itertools import islice
from multiprocessing import connection, spawn
from multiprocessing.context import BaseContext
from multiprocessing.reduction import ForkingPickler
from typing import Any, NamedTuple, NoReturn, SupportsIndex

from otp.client.tasks import error_line, printing_errors
from otp.core import phrases, raised
from otp.core.errors import StartError
from otp.core.messages import KILLED, Reason
from otp.core.module_objects import say_once
from otp.core.system.linux import cpu_count
from otp.tasks import ignored_hooks, submitted_map
from otp.tasks.crashes import TaskFailed
from otp.tasks.pool_calls import Failure, broken_pool, set_exception
from otp.tasks.runner import PoolRunner
from otp.worker import process_end
from otp.worker.call import call_name, task_name

LOOK_SECONDS = 0.1
"""How often a waiting thread looks at its process, whose pipe a subprocess may keep open."""
EXIT_SECONDS_MAX = 5.0
"""For an idle worker of a killed pool, and for a successor's initializer after a shutdown."""
STARTS_MAX = 2
"""The waiting calls fail after so many processes in a row have exited during their start."""
UNKNOWN_EXIT_CODE = 255
"""As `multiprocessing` reports it for a process of a fork server."""
SMALL_BYTES_MAX = 64 * 1024
"""An `imap` reads fewer items ahead if they are larger."""
_TICK = _STOP = b""
"""From a worker: the next item or the initializer begins, and so does its time limit.
To a worker: exit."""
_LAST_WORDS = b"!"
"""Begins the text of a `sys.exit`, which counts as a crash. No pickle begins like this."""

# ---------------------------------------------------------------- in a worker


class _Script(NamedTuple):
    """Runs the script in a worker, since "spawn" no longer finds it once the program is exiting."""

    where: dict[str, Any]

    def __reduce__(self) -> tuple[Any, ...]:
        return spawn.prepare, (self.where,)


class _Setup(NamedTuple):
    """A worker's arguments. The script comes first, since it defines the functions after it."""

    script: _Script | None
    preload: Sequence[str]
    initializer: Callable[..., object] | None
    initargs: Iterable[Any]
    finalizer: Callable[[], object] | None
    call_timeout: float | None


def _work(pipe: connection.Connection, number: int, setup: _Setup) -> None:
    # The program decides what Ctrl-C means. Subprocesses would inherit SIG_IGN, except on Windows,
    # where any handler would interrupt the wait for a call.
    signal.signal(signal.SIGINT, signal.SIG_IGN if sys.platform == "win32" else lambda *_: None)
    threading.Thread(target=_exit_with_program, daemon=True).start()
    os.environ["OTP_REPLICA"] = str(number)

    def start() -> None:
        for name in setup.preload:
            importlib.import_module(name)
        if setup.initializer is not None:
            pipe.send_bytes(_TICK)
            submitted_map.run_item(setup.initializer, setup.initargs, {})

    with suppress(EOFError, ConnectionError):  # the program has exited
        pipe.send_bytes(_reply(lambda: (start, [()], {})))
        if setup.call_timeout is not None:
            PoolRunner.restart_timer = partial(pipe.send_bytes, _TICK)
        while (request := pipe.recv_bytes()) != _STOP:
            pipe.send_bytes(_reply(partial(pickle.loads, request)))
            del request  # an idle worker must not keep a large one
        if setup.finalizer is not None:
            submitted_map.run_item(setup.finalizer, (), {})


def _exit_with_program() -> None:
    program = multiprocessing.parent_process()
    assert program is not None
    program.join()
    os._exit(1)


def _reply(load: Callable[[], Any]) -> bytes | memoryview:
    """Runs the items of a call. Returns a result for each, or one exception for them all."""
    try:
        function, rows, keywords = load()
        results = []
        for row in rows:
            try:
                results.append(submitted_map.run_item(function, row, keywords))
            except Exception as error:
                results.append(raised.pack(error, pickles=True))
        return ForkingPickler.dumps(results)
    except Exception as error:
        return ForkingPickler.dumps(raised.pack(error, pickles=True))
    except SystemExit as stop:
        if not isinstance(stop.code, str):
            raise
        return _LAST_WORDS + stop.code.encode(errors="replace")
    finally:
        process_end.flush_standard_streams()  # a later kill must not lose this call's output


# ---------------------------------------------------------------- in the program


class _Call:
    """One round trip: a function, and the arguments of one item or of a chunk.

    `receiver` gets a value or a `Failure` for each item. `map_results` takes this for an `Item`.
    """

    def __init__(self, function: Callable[..., Any], rows: list[Any], keywords: Any = None) -> None:
        self.function = function
        self.rows = rows
        self._keywords = keywords or {}
        self.since = time.monotonic()
        self.future: futures.Future[Any] = futures.Future()
        self.receiver: Callable[[list[Any]], None] = partial(_settle, self.future)
        self.data: bytes | bytearray | None = None

    def pack(self) -> bytes | bytearray:
        if self.data is None:
            data = ForkingPickler.dumps((self.function, self.rows, self._keywords))
            is_small = len(self.rows) == 1 and len(data) <= SMALL_BYTES_MAX
            self.data = bytes(data) if is_small else bytearray(data)  # an `imap` reads the type
        return self.data

    def name(self) -> str:
        if len(self.rows) == 1:
            return call_name(self.function, *self.rows[0])
        return f"{task_name(self.function)} (a chunk of {len(self.rows)} items)"

    def begin(self) -> bool:
        """Returns False if the program has cancelled the call, or has settled it itself."""
        with suppress(RuntimeError):
            return self.future.set_running_or_notify_cancel()
        return False

    def finish(self, results: list[Any] | Failure) -> None:
        with printing_errors(), suppress(futures.InvalidStateError):  # it runs the callbacks
            self.receiver(results if isinstance(results, list) else [results] * len(self.rows))


class _Exited(Exception):
    """A worker's process is gone. The argument is the `Reason`."""


class _Worker:
    """A thread that serves calls with one process after the other."""

    def __init__(self, crew: _Crew, number: int) -> None:
        self._crew = crew
        self._number = number
        self.is_busy = True
        self._follows_crash = False
        self._spawn()  # in the caller, who then learns of `initargs` that cannot be pickled
        self.thread = threading.Thread(target=self._keep_up, name="otp pool", daemon=True)

    def _spawn(self) -> None:
        context = multiprocessing.get_context("spawn")
        self._began = time.monotonic()
        self._pipe, far_end = context.Pipe()
        with far_end:
            process = context.Process(target=_work, args=(far_end, self._number, self._crew.setup))
            process.name = process.name.replace("Process", self._crew.worker_name)
            process.start()
        self.process = process

    def _keep_up(self) -> None:
        exits = 0
        while True:
            try:
                if self._pipe.closed:
                    self._spawn()
                self._await_start()
                exits = 0
                self._serve()
            except BaseException as error:  # whatever it is, the waiting calls must hear of it
                self._end(kill=True)
                exits += 1
                if not isinstance(error, _Exited) or exits >= STARTS_MAX:
                    self._crew.fail_calls_until(self._began, error)
                    self._crew.wait_for_call()
            if self._crew.is_done():
                return

    def _await_start(self) -> None:
        """No call is taken before, so an initializer that waits for ever holds none up."""
        self.is_busy = True
        (result,) = self._receive(self._start_is_too_late, count=1, since=math.inf)
        if type(result) is Failure:
            raise result.error
        self._follows_crash = False

    def _start_is_too_late(self, waited: float) -> Reason | None:
        is_unneeded = self._follows_crash and self._crew.is_executor and self._crew.is_done()
        if not is_unneeded or waited < EXIT_SECONDS_MAX:
            return None
        say_once("a worker that replaces a crashed one is still in its initializer; killing it")
        return KILLED

    def _serve(self) -> None:
        """Returns when the process has exited."""
        served = 0
        while served != self._crew.tasks_max and (call := self._crew.take(self)) is not None:
            if call.begin():
                served += 1
                results = self._round_trip(call)
                self.is_busy = False
                call.finish(results)
                del call, results  # an idle pool must not keep them alive
            if self._pipe.closed:
                break
        self._follows_crash = not self.is_alive()
        self._end(kill=False)

    def is_alive(self) -> bool:
        """Also notices an exit that the program has reaped, or lost by ignoring SIGCHLD.

        `multiprocessing` would take that process for alive, and signal a pid that is free again.
        """
        popen: Any = vars(self.process)["_popen"]
        if sys.platform != "win32" and popen.returncode is None:
            try:
                pid, status = os.waitpid(popen.pid, os.WNOHANG)
                if pid:
                    popen.returncode = os.waitstatus_to_exitcode(status)
            except ChildProcessError:
                if popen.returncode is None:  # else another thread has just recorded the exit
                    popen.returncode = UNKNOWN_EXIT_CODE
        return self.process.is_alive()

    def _round_trip(self, call: _Call) -> list[Any] | Failure:
        def is_too_late(waited: float) -> Reason | None:
            limit = self._crew.setup.call_timeout
            if limit is not None and waited > limit:
                return Reason("killed", f"a call took longer than `{phrases.CALL_TIMEOUT}`")
            return KILLED if call.future in self._crew.doomed else None

        try:
            request = call.pack()
            with suppress(OSError):  # the wait then tells how the process has exited
                self._pipe.send_bytes(request)
            try:
                return self._receive(is_too_late, len(call.rows), since=time.monotonic())
            except _Exited as exited:
                raise TaskFailed(task=call.name(), reason=exited.args[0]) from None
        except BaseException as error:  # pickling runs the program's code, in both directions
            return Failure(error)

    def _receive(
        self, is_too_late: Callable[[float], Reason | None], count: int, since: float
    ) -> list[Any]:
        """Waits for so many results. Raises _Exited, after the end of the process.

        `is_too_late` gets the time since the last tick, or at first since `since`.
        """
        reason = None
        with suppress(EOFError, OSError):
            data = _TICK
            while data == _TICK and reason is None:
                is_alive = self.is_alive()  # first, since a result may precede the exit
                if self._pipe.poll(LOOK_SECONDS if is_alive else 0):
                    data, since = self._pipe.recv_bytes(), time.monotonic()
                elif not is_alive:
                    break
                reason = KILLED if self._crew.killed_at else is_too_late(time.monotonic() - since)
        if data.startswith(_LAST_WORDS):
            reason = Reason("crash", data.removeprefix(_LAST_WORDS).decode())
        if data != _TICK and reason is None:
            return _results(data, count)

        if reason is None:  # its pipe closes a moment before it has an exit code
            self.process.join(EXIT_SECONDS_MAX if self.is_alive() else 0)
        self._end(kill=True)
        raise _Exited(reason or (KILLED if self._crew.killed_at else _why(self.process.exitcode)))

    def _end(self, *, kill: bool) -> None:
        """As in the standard pools, an orderly exit has no limit until the pool is killed."""
        self.is_busy = kill
        if not kill:
            with suppress(OSError):
                self._pipe.send_bytes(_STOP)
        while self.is_alive():
            killed_at = self._crew.killed_at or math.inf
            if kill or time.monotonic() > killed_at + EXIT_SECONDS_MAX:
                self.process.kill()
            self.process.join(LOOK_SECONDS)
        self._pipe.close()


def _results(data: bytes, count: int) -> list[Any]:
    results = pickle.loads(data)
    return [
        Failure(raised.unpack(one, trusted=True, where="In the process of the task"))
        if type(one) is raised.Raised
        else one
        for one in (results if isinstance(results, list) else [results] * count)
    ]


def _why(code: int | None) -> Reason:
    if code is None or code >= 0:
        return Reason("crash", f"{phrases.EXIT_CODE} {code}")
    return Reason("crash", f"killed by signal {-code}")


class _Crew:
    """The workers of one pool, and the calls that wait for them."""

    def __init__(self, setup: _Setup, tasks_max: int | None, *, is_executor: bool) -> None:
        self.setup = setup
        self.tasks_max = tasks_max
        self.is_executor = is_executor
        self.worker_name = "Process" if is_executor else "PoolWorker"
        self.workers: list[_Worker] = []
        self.doomed: weakref.WeakSet[futures.Future[Any]] = weakref.WeakSet()
        """The running calls that the program wants killed."""
        self.is_closed = False
        self.killed_at = 0.0
        self._calls: deque[_Call] = deque()
        self._changed = threading.Condition()  # reentrant: signals and the collector close pools

    def start(self, size: int, who: str) -> None:
        """Starts the missing workers. Raises StartError, or the error of pickling."""
        with self._changed:
            if self.setup.script is None:
                try:
                    data = spawn.get_preparation_data("")
                except RuntimeError:  # a worker is running the top level of the script
                    reason = 'put this call below `if __name__ == "__main__":`'
                    raise StartError(who=who, reason=reason) from None
                where = {key: data[key] for key in data if key.startswith("init_main")}
                self.setup = self.setup._replace(script=_Script(where))
                _crews.add(self)
            while len(self.workers) < size and not self.is_closed:
                worker = _Worker(self, len(self.workers))
                worker.thread.start()
                self.workers.append(worker)

    def add(self, calls: Iterable[_Call]) -> None:
        with self._changed:
            self.check_open()
            self._calls.extend(calls)
            self._changed.notify_all()

    def check_open(self) -> None:
        if self.is_closed:  # programs know these words of the standard pool
            raise RuntimeError("cannot schedule new futures after shutdown")
        if self.is_executor and _exiting.is_set():
            raise RuntimeError("cannot schedule new futures after interpreter shutdown")

    def is_done(self) -> bool:
        return self.is_closed and not self._calls

    def wait_for_call(self) -> None:
        with self._changed:
            self._changed.wait_for(lambda: self._calls or self.is_closed)

    def take(self, worker: _Worker) -> _Call | None:
        """Returns None at the end, or if the worker's process has died while it was idle."""
        with self._changed:
            worker.is_busy = False
            self.wait_for_call()
            if not self._calls or not worker.is_alive():
                return None
            worker.is_busy = True
            return self._calls.popleft()

    def fail_calls_until(self, began: float, cause: BaseException) -> None:
        """Later calls stay, and make the worker try again."""
        with self._changed:
            failed = [call for call in self._calls if call.since <= began]
            self._calls = deque(call for call in self._calls if call.since > began)
        if isinstance(cause, _Exited):
            error = broken_pool(f"a worker exited during its start: {cause}", None)
        else:
            error = broken_pool(f"a worker did not start: {error_line(cause)}", cause)
        for call in filter(_Call.begin, failed):
            call.finish(Failure(error))

    def close(self, *, cancel: bool = False, kill: bool = False) -> None:
        with self._changed:
            self.is_closed = True
            dropped: Iterable[_Call] = ()
            if cancel or kill:
                dropped, self._calls = self._calls, deque()
            if kill and not self.killed_at:
                self.killed_at = time.monotonic()
                for worker in self.workers:
                    if worker.is_busy and worker.is_alive():
                        worker.process.kill()
            self._changed.notify_all()
        for call in dropped:
            with printing_errors():
                call.future.cancel()
            call.begin()  # or `as_completed` would wait for ever

    def join(self) -> None:
        threads = [worker.thread for worker in self.workers]
        if threading.current_thread() not in threads:  # a callback would wait for itself
            for thread in threads:
                while thread.is_alive():
                    thread.join(LOOK_SECONDS)  # on Windows, Ctrl-C interrupts no endless wait


class ProcessPoolExecutor(futures.ProcessPoolExecutor):
    """Replaces `concurrent.futures.ProcessPoolExecutor`. A crash fails only the call that it hits.

    Workers start at the first call, with "spawn". The arguments and methods are those that
    `otp.Executor` describes, except for what needs Linux: a fork, `run_script=False` and
    `generate`. In a `map`, an exception, a crash or a timeout fails the whole chunk.
    """

    _name = "otp.ProcessPoolExecutor"
    _is_executor = True

    # No code of the standard pool runs, so its `__init__` must not either.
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
        if fork or (fork is None and mp_context and mp_context.get_start_method() == "fork"):
            self._refuse("a pool that forks", 'pass fork=False, whose workers start with "spawn"')
        if run_script is False:
            self._refuse("run_script=False", "leave it out, and give your script a guard")
        if initializer is not None and not callable(initializer):
            raise TypeError("initializer must be a callable")
        if isinstance(preload, str):
            raise TypeError(f"preload is {preload!r}; use a list of names, such as ['scipy']")
        ignored_hooks.mention(self, ProcessPoolExecutor.__bases__[0], self._name)

        self._max_workers = _count("max_workers", max_workers) or cpu_count()
        seconds = None if call_timeout is None else float(call_timeout)
        setup = _Setup(None, tuple(preload), initializer, initargs, finalizer, seconds)
        tasks_max = _count("max_tasks_per_child", max_tasks_per_child)
        self._crew = _Crew(setup, tasks_max, is_executor=self._is_executor)
        weakref.finalize(self, self._crew.close).atexit = False

    def _refuse(self, what: str, instead: str) -> NoReturn:
        reason = f"{what} needs Linux, but this is {sys.platform}; {instead}"
        raise StartError(who=self._name, reason=reason)

    def submit(self, function: Any, /, *arguments: Any, **keywords: Any) -> futures.Future[Any]:
        """Runs `function(*arguments, **keywords)` in a process, and returns its future."""
        self._crew.check_open()
        call = _Call(function, [arguments], keywords)
        try:
            call.pack()  # now, since the program may change the arguments afterwards
        except Exception as error:
            set_exception(call.future, error)
        else:
            self.add(call)
        return call.future

    def map(
        self,
        function: Callable[..., Any],
        *iterables: Iterable[Any],
        timeout: float | None = None,
        chunksize: int = 1,
        buffersize: int | None = None,
    ) -> Iterator[Any]:
        """Yields `function(item)` for each item, in order. See `otp.Executor.map`."""
        if chunksize < 1:
            raise ValueError("chunksize must be at least 1")
        if buffersize is not None and buffersize < 1:
            raise ValueError("buffersize must be None or at least 1")
        self._crew.check_open()
        rows = zip(*iterables, strict=False)
        end = time.monotonic() + (math.inf if timeout is None else timeout)
        return submitted_map.results(
            self.submit, function, rows, chunksize=chunksize, buffersize=buffersize, end=end
        )

    def add(self, calls: _Call | Iterator[_Call]) -> None:
        """Queues calls, and starts the workers if these are the first."""
        self._crew.start(self._max_workers, self._name)
        self._crew.add([calls] if isinstance(calls, _Call) else calls)

    def generate(self, *arguments: Any, **keywords: Any) -> NoReturn:
        """Needs Linux."""
        self._refuse("generate", "let the function return a list, or submit each item")

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """Stops accepting calls. With `wait`, returns when all calls are done."""
        self._crew.close(cancel=cancel_futures)
        if wait:
            self._crew.join()

    def kill(self, future: futures.Future[Any]) -> None:
        """Kills the process that runs this call, or cancels a call that has not started."""
        if not future.cancel():
            self._crew.doomed.add(future)

    def kill_workers(self) -> None:
        """Kills all running calls, cancels the rest and stops accepting new ones."""
        self._crew.close(kill=True)

    terminate_workers = kill_workers

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        """Waits for all calls. After Ctrl-C, kills running calls and cancels the rest."""
        self._crew.close(kill=kind is not None and issubclass(kind, KeyboardInterrupt))
        self._crew.join()


class PoolExecutor(ProcessPoolExecutor):
    """Stands in for `map_pool._Executor`: `otp.ProcessPool` runs on it."""

    _name = "otp.ProcessPool"
    _is_executor = False

    def start(self, *, compares_variables: bool) -> int:
        """Starts the workers, and returns their number."""
        try:
            self._crew.start(self._max_workers, self._name)
        except BaseException:
            self.kill_workers()
            raise
        return self._max_workers

    def calls(
        self, function: Callable[..., Any], rows: Iterable[tuple[Any, ...]], chunksize: int
    ) -> Iterator[_Call]:
        """Yields the calls for these arguments. Reads nothing before the first one."""
        rows = iter(rows)
        while chunk := list(islice(rows, chunksize)):
            yield _Call(function, chunk)

    def pids(self) -> list[int]:
        """Returns the latest process of each worker."""
        return [worker.process.pid or 0 for worker in self._crew.workers]


def _count(name: str, value: SupportsIndex | None) -> int | None:
    if not isinstance(value, SupportsIndex | None):
        raise TypeError(f"{name} must be an integer, not {value!r}")
    if value is not None and operator.index(value) < 1:
        raise ValueError(f"{name} must be greater than 0, not {value}")
    return None if value is None else operator.index(value)


def _settle(future: futures.Future[Any], results: list[Any]) -> None:
    if type(results[0]) is Failure:
        set_exception(future, results[0].error)
    else:
        future.set_result(results[0])


_crews: weakref.WeakSet[_Crew] = weakref.WeakSet()
_exiting = threading.Event()


def _finish_all() -> None:
    """Waits for the calls of executors at the program's end. A pool terminates itself later."""
    _exiting.set()
    crews = [crew for crew in _crews if crew.is_executor]
    try:
        if getattr(sys, "last_type", None) is not KeyboardInterrupt:
            for crew in crews:
                crew.close()
                crew.join()
    finally:  # after Ctrl-C, or `multiprocessing` would wait for the workers
        for crew in crews:
            crew.close(kill=True)
            crew.join()


if hasattr(os, "register_at_fork"):  # the exit of a forked child must not kill its parent's workers
    os.register_at_fork(after_in_child=_crews.clear)
# As `concurrent.futures` does: handlers of `atexit` do not run in processes of `multiprocessing`.
threading._register_atexit(_finish_all)  # type: ignore[attr-defined]
