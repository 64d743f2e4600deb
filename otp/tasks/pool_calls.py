"""The calls of an executor, and the thread that sends them to its pool."""

from __future__ import annotations

import pickle
import threading
import time
from collections import deque
from collections.abc import Callable, Collection, Iterable, Sequence
from concurrent import futures
from contextlib import suppress
from functools import partial
from itertools import takewhile
from typing import Any, ClassVar

from otp.client.nodes.run_dir import socket_in
from otp.client.tasks import WAIT_SECONDS_MAX, CallThread, ThreadCall, print_error, printing_errors
from otp.core import pickling
from otp.core.errors import TaskFailed
from otp.core.messages import Reason
from otp.core.pickled import Pickled
from otp.tasks.chunks import REUSED_BYTES_MAX, ResultsFile
from otp.tasks.runner import PLAIN, PROTOCOL, InitializerFailed, raise_error
from otp.tasks.submitted_map import EARLIER
from otp.worker.call import (
    TASK_SECONDS_MAX,
    UNKNOWN_FUNCTION,
    PackedFunction,
    call_name,
    task_error,
    task_name,
    unpack_result,
)

SENT_MAX = 2
"""Calls for each worker that are sent: one runs, and one waits. All others can be cancelled."""
ITEMS_SENT_MAX = 8
"""The same for small items of a `map`, if the program can take them back. Then the threads and
processes wait for each other less often."""


class PoolCall(ThreadCall):
    """A queued or running call of an executor.

    `packed` is its function. `since` (monotonic) is when the program has asked for it. `data` are
    the pickled arguments, or None before `prepare`.
    """

    __slots__ = (
        "_arguments",
        "_function",
        "_is_known",
        "_packed",
        "data",
        "since",
        "thread",
    )
    sent_max: ClassVar[int] = SENT_MAX

    def __init__(
        self,
        function: Callable[..., Any],
        arguments: Any,
        packed: PackedFunction,
        since: float,
        data: bytes | Pickled | None = None,
    ) -> None:
        super().__init__(0, "", None, TASK_SECONDS_MAX)
        self._function, self._arguments = function, arguments
        self._packed, self.since, self.data = packed, since, data
        self.thread: PoolThread
        """Set when the call is about to be sent."""
        self._is_known = True

    def name(self) -> str:
        """Returns the name of the function with its arguments, for errors."""
        return _name(self._function, self._arguments)

    def begin(self) -> bool:
        """Returns False if the call was cancelled."""
        raise NotImplementedError

    def prepare(self) -> None:
        """Sets the request, before the call is sent."""
        self.request = self._packed.request(self.data, is_known=self._is_known)

    def finish(self, value: Any, error: BaseException | None) -> None:
        """Gives the result to the program, and checks off the call."""
        raise NotImplementedError

    def abandon(self, text: str, cause: BaseException) -> None:
        if self.begin():
            self.finish(None, broken_pool(text, cause))

    def cancel(self) -> bool:
        """Cancels a call that waits. Returns False if it was sent before."""
        self.finish(None, futures.CancelledError())
        return True

    def forget(self) -> None:
        """Fails the call in a forked child."""
        text = "the program forked after this call: only the parent gets its result"
        self.finish(None, RuntimeError(text))

    def crashed(self, error: Exception) -> None:
        """The call has failed, or its process has."""
        if isinstance(error, TaskFailed):
            error = _crash(self.name(), error.reason)
        self.finish(None, error)

    def returned(self, value: Any, error: Exception | None) -> None:
        """The function has returned, or raised an exception."""
        self.finish(value, error)

    def settle(self) -> None:
        """Handles the reply of the process, or the error of the call."""
        self.thread.sent -= 1
        reply, error, self.reply, self.error = self.reply, self.error, None, None
        if error is not None:
            self.crashed(task_error(self.name(), error))
            return
        if reply == UNKNOWN_FUNCTION:
            self._is_known = False
            self.thread.again(self)
            return
        value, problem = _unpack(reply)
        if not isinstance(problem, InitializerFailed):
            self.returned(value, problem)
        elif problem.began < self.since:  # it failed before this call: try it again
            self.thread.again(self)
        else:
            self.thread.initializer_failed(self, problem)


class FutureCall(PoolCall):
    """A call made by `submit`, whose result goes to a future."""

    __slots__ = ("future",)

    def __init__(self, future: futures.Future[Any], *call: Any) -> None:
        super().__init__(*call)
        self.future = future

    def begin(self) -> bool:
        try:
            return self.future.running() or self.future.set_running_or_notify_cancel()
        except RuntimeError:  # the program has settled it itself
            return False

    def finish(self, value: Any, error: BaseException | None) -> None:
        self.check_off()
        try:
            if error is None:
                self.future.set_result(value)
            else:
                set_exception(self.future, error)
        except futures.InvalidStateError:  # the program has settled it itself
            pass
        except BaseException as problem:  # of a callback; `printing_errors` would slow each call
            print_error(problem)

    def cancel(self) -> bool:
        with printing_errors():  # it runs the callbacks
            self.future.cancel()
        if not self.future.cancelled():
            return False
        self.check_off()
        self.future.set_running_or_notify_cancel()  # or `as_completed` would wait for ever
        return True

    def forget(self) -> None:
        # Its lock may have been held by a thread of the parent, and its callbacks belong there.
        self.future.__init__()  # type: ignore[misc]
        super().forget()


def set_exception(future: futures.Future[Any], error: BaseException) -> None:
    """Fails a future, also with an exception whose truth value is false.

    Older Pythons take that for a result of None. A thread may be waiting inside `result` already,
    so only the private method that it calls next can still be replaced.
    """
    if hasattr(error, "__bool__") or hasattr(error, "__len__"):
        future._Future__get_result = partial(raise_error, error)  # type: ignore[attr-defined]
    future.set_exception(error)


class Failure:
    """Wraps the exception of a `map` item, to distinguish it from a returned value."""

    __slots__ = ("error",)

    def __init__(self, error: BaseException) -> None:
        self.error = error


class Item(PoolCall):
    """One item of a `map`. It is pickled shortly before it is sent."""

    __slots__ = ("_is_done", "_results", "is_cancelled")
    sent_max = ITEMS_SENT_MAX

    def __init__(self, *call: Any) -> None:
        super().__init__(*call)
        self.is_cancelled = False
        self._results: list[Any]
        self._is_done = threading.Lock()
        self._is_done.acquire()

    def begin(self) -> bool:
        return not self.is_cancelled

    def pack(self) -> None:
        """Pickles the arguments of a single item."""
        if len(self._arguments) == 1 and type(self._arguments[0]) is int:  # as from a `range`
            self.data = pickle.dumps((self._arguments, {}), PROTOCOL)
            return
        self.data, names = pickling.refer((self._arguments, {}))
        self._packed = self._packed.with_variables(names)

    def prepare(self) -> None:
        if self.data is None:
            self.pack()
        super().prepare()

    def finish(self, value: Any, error: BaseException | None) -> None:
        self._put([value if error is None else Failure(error)])

    def _put(self, results: list[Any]) -> None:
        self.check_off()
        self._arguments = ()
        self.data = self.request = None  # nobody needs the item any more
        self._hand_over(results)

    def _hand_over(self, results: list[Any]) -> None:
        self._results = results
        self._is_done.release()

    def take(self, end: float) -> list[Any]:
        """Waits for the results, once: values and `Failure`s. Raises TimeoutError."""
        while not self._is_done.acquire(
            timeout=max(0.0, min(end - time.monotonic(), WAIT_SECONDS_MAX))
        ):
            if time.monotonic() >= end:
                raise TimeoutError
        results = self._results
        del self._results
        return results


class Chunk(Item):
    """A batch of `map` items, which one process runs in order.

    The process writes each result to a file. So after a crash, only the item that was running has
    failed. The finished ones are not repeated, and another process runs the rest.
    """

    __slots__ = ("_done", "_file")
    sent_max = SENT_MAX

    def __init__(self, *call: Any) -> None:
        super().__init__(*call)
        self._done: list[Any] = []
        self._file: ResultsFile | None = None

    def name(self) -> str:
        return _name(self._function, self._arguments[len(self._done)])

    def prepare(self) -> None:
        if self._file is None:  # else the call was taken back from a process before it began
            items, names = pickling.refer(self._arguments[len(self._done) :])
            self._packed = self._packed.with_variables(names)
            self._file = self.thread.take_file()
            self.data = pickling.pack(((self._file.path, items), {}))
        super().prepare()

    def finish(self, value: Any, error: BaseException | None) -> None:
        """Fails all items that have no result yet."""
        assert error is not None
        left = len(self._arguments) - len(self._done)
        self._put(self._done + [Failure(error)] * left)

    def returned(self, value: Any, error: Exception | None) -> None:
        earlier = len(self._done)
        self._take_results()
        if error is None:
            error = RuntimeError("results are missing")
        elif len(self._done) == len(self._arguments):  # a check after the last item has failed
            del self._done[earlier:]
        self.finish(None, error)

    def crashed(self, error: Exception) -> None:
        if isinstance(error, TaskFailed) and self._file is not None:  # else killed in the queue
            self._take_results()
            if len(self._done) < len(self._arguments):
                self._done.append(Failure(_crash(self.name(), error.reason)))
            if len(self._done) < len(self._arguments) and not self.thread.is_killed:
                self.thread.again(self)
                return
        self.finish(None, error)

    def _take_results(self) -> None:
        assert self._file is not None
        results = self._file.read()
        self._done += [one if type(one) in PLAIN else _unpacked(one) for one in results]
        self.thread.return_file(self._file)
        self._file = None


class FutureChunk(Chunk):
    """A chunk that a replaced `submit` has passed on.

    Its future gets the list of results, or the first exception. In that case, the attribute
    `EARLIER` of the future has the results before it.
    """

    __slots__ = ("future",)

    def __init__(self, future: futures.Future[Any], *call: Any) -> None:
        super().__init__(*call)
        self.future = future

    begin = FutureCall.begin
    cancel = FutureCall.cancel

    def _hand_over(self, results: list[Any]) -> None:
        _set_results(self.future, results)

    def forget(self) -> None:
        self.future.__init__()  # type: ignore[misc]  # as in `FutureCall`
        super().forget()


def _set_results(future: futures.Future[Any], results: list[Any]) -> None:
    values = list(takewhile(lambda result: type(result) is not Failure, results))
    with printing_errors(), suppress(futures.InvalidStateError):  # the program has settled it
        if len(values) == len(results):
            future.set_result(values)
        else:
            setattr(future, EARLIER, values)
            set_exception(future, results[len(values)].error)


def _name(function: Callable[..., Any], arguments: Iterable[Any]) -> str:
    try:
        return call_name(function, *arguments)
    except BaseException:  # of a `__repr__`
        return f"{task_name(function)}(...)"


def _unpacked(result: bytes | list[bytes]) -> Any:
    data = pickle.loads(b"".join(result)) if isinstance(result, list) else result
    value, error = _unpack(data)
    return value if error is None else Failure(error)


def _unpack(result: bytes | Pickled) -> tuple[Any, Exception | None]:
    """Returns the value or the exception in a result. Unpickling it runs code of the user."""
    try:
        return unpack_result(result)[:2]
    except Exception as error:
        return None, error
    except BaseException as error:  # it must not end the thread, nor the program
        return None, RuntimeError(f"unpickling the result raised {error!r}")


def _crash(name: str, reason: Reason) -> Exception:
    try:
        from otp.tasks import crashes  # only now, since it imports multiprocessing
    except OSError, RuntimeError:  # no descriptor is free, or the program is exiting
        return TaskFailed(task=name, reason=reason)
    return crashes.TaskFailed(task=name, reason=reason)


def broken_pool(text: str, cause: BaseException | None) -> Exception:
    error: Exception
    try:
        from concurrent.futures.process import BrokenProcessPool  # it imports multiprocessing

        error = BrokenProcessPool(text)
    except OSError, RuntimeError:  # as in `_crash`
        error = futures.BrokenExecutor(text)
    error.__cause__ = cause
    return error


class PoolThread(CallThread):
    """Sends the calls of an executor to its pool."""

    def __init__(self, run_dir: str, pool: str, workers: int) -> None:
        super().__init__(socket_in(run_dir, "mailroom.sock"), "otp.Executor")
        self.run_dir, self.pool, self.workers = run_dir, pool, workers
        self._waiting: deque[PoolCall] = deque()
        """The program adds calls at the end. Only this thread removes them."""
        self.sent = 0
        self.is_lost = False
        """True if the executor's own node has exited too early, or cannot be reached."""
        self.is_killed = False
        """True after `kill_workers`: no new process may run the rest of a killed chunk."""
        self._files: list[ResultsFile] = []
        self._is_finishing = False

    # ------------------------------------------------------------ for the program

    def expects_result(self, generators: Collection[object]) -> bool:
        """Whether a call other than these futures can run now: see `open_streams`."""
        calls = self._unfinished.copy()
        count = sum(getattr(call, "future", None) in generators for call in calls)
        return count < min(len(calls), self.workers)

    def add(self, calls: Sequence[PoolCall]) -> None:
        """Adds calls at the end of the queue."""
        self.accept(calls)
        self._waiting.extend(calls)
        if self.sent < self.workers * SENT_MAX:  # else the next result wakes the thread
            self.wake()

    def finish(self, *, cancel: bool = False) -> None:
        """Lets the thread end after the last call. With `cancel`, cancels those that wait."""
        if cancel:
            self.run_soon(self._cancel)
        self._is_finishing = True
        self.wake()

    def after_fork(self) -> None:
        for call in list(self._unfinished):
            assert isinstance(call, PoolCall)
            call.forget()
        super().after_fork()

    # ------------------------------------------------------------ for the calls

    def again(self, *calls: PoolCall) -> None:
        """Sends calls again, before all others."""
        self._waiting.extendleft(reversed(calls))

    def fail_all(self, error: Exception) -> None:
        """Fails the calls that wait."""
        for call in self._take_all():
            if self._begin(call):
                call.finish(None, error)

    def _begin(self, call: PoolCall) -> bool:
        """Returns False, and drops the call, if it was cancelled or abandoned."""
        if call in self._unfinished and call.begin():
            return True
        call.check_off()
        return False

    def _take_all(self) -> list[PoolCall]:
        """Removes the calls that wait now."""
        return [self._waiting.popleft() for _ in range(len(self._waiting))]

    def take_file(self) -> ResultsFile:
        """Returns a file for the results of a chunk."""
        file = self._files.pop() if self._files else ResultsFile.create(self.run_dir)
        file.clear()
        return file

    def return_file(self, file: ResultsFile) -> None:
        """Keeps a file for the next chunk. No process may write to it any more."""
        if len(file.data) <= REUSED_BYTES_MAX:
            self._files.append(file)
        else:
            file.remove()

    def initializer_failed(self, call: PoolCall, failure: InitializerFailed) -> None:
        """Fails a call, and those that wait since before the initializer began."""
        _, cause, reason = unpack_result(failure.result)
        self.again(call)
        self.start_failed(failure.began, f"{failure.step} failed: {reason.text}", cause)

    def start_failed(self, began: float, text: str, cause: Exception | None = None) -> None:
        """Fails the calls that wait since before a process began (monotonic) that cannot serve."""
        waiting = self._take_all()
        self.again(*(call for call in waiting if call.since > began))
        for call in waiting:
            if call.since <= began and self._begin(call):
                call.finish(None, broken_pool(text, cause))

    # ------------------------------------------------------------ for CallThread

    def next_call(self) -> PoolCall | None:
        while self._waiting:
            if not self.choose_target(self._waiting[0]):
                return None
            call = self._waiting.popleft()
            if not self._begin(call):
                continue
            call.thread, call.to = self, self.pool
            try:
                call.prepare()
            except Exception as error:  # it cannot be pickled, or the disk is full
                call.finish(None, error)
                continue
            except BaseException as error:  # it must not end the thread, nor the program
                call.finish(None, RuntimeError(f"pickling the arguments raised {error!r}"))
                continue
            self.sent += 1
            return call
        return None

    def choose_target(self, first: PoolCall) -> bool:
        """Returns whether the first call may be sent now.

        Large arguments wait here until a worker is free, so that they are not copied early.
        """
        is_large = isinstance(first.data, Pickled) and first.data.is_large
        return self.sent < self.workers * (1 if is_large else SENT_MAX)

    def take_back(self) -> None:
        """Takes back calls that have not begun, where that is possible."""

    def _cancel(self) -> None:
        self.take_back()
        self.again(*(call for call in self._take_all() if not call.cancel()))

    def is_done(self) -> bool:
        return self._is_finishing and not self._waiting and not self.sent

    def ended(self) -> None:
        for file in self._files:
            file.remove()
