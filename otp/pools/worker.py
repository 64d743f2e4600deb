"""A worker. It takes a ticket before each call, so that the program can take calls back."""

import io
import marshal
import multiprocessing
import os
import pickle
import socket
import sys
from contextlib import suppress
from time import perf_counter
from types import CoroutineType
lazy from collections.abc import Callable, Iterable
lazy from typing import Any

from otp.pools import by_name, errors, orphans, pickles, wire, worker_exit
from otp.pools.pickles import ATOMS
from otp.pools.place import ITEM, JOURNAL_AT, JOURNAL_FORMAT, SENT, TICKS, Place, as_list
from otp.pools.wire import BUFFER, CALL, ERROR, HEAD, LAST, STOP, VALUE, WHOLE

_VERSION = sys.modules["otp"].__version__
MICROSECONDS_MAX = 1 << 30
PART_BYTES_MAX = 1 << 30
"""`marshal` accepts no bytes of more than 2 GiB."""
_NUMBERS = ATOMS - {str, bytes}

_numbers: memoryview | None = None
"""Those of this worker's place. None in a process that the user's code has forked."""


class Setup:
    """The steps of each worker of a pool at its start and its exit."""

    def __init__(
        self,
        *,
        initializer: Callable[..., object] | None,
        initargs: Iterable[Any],
        finalizer: Callable[[], object] | None = None,
        preload: tuple[str, ...] = (),
        call_timeout: float | None,
        is_executor: bool,
    ) -> None:
        self.initializer = initializer
        self.initargs = () if initializer is None else tuple(initargs)
        self.finalizer = finalizer
        self.preload = preload
        self.call_timeout = call_timeout
        self.is_executor = is_executor
        self.version = _VERSION
        self.forward_logs: Callable[[], Callable[[], None]] | None = None
        """Begins to collect records. What it returns sends them, and runs after the initializer."""
        self.variables: Any = None
        """The arguments for `VariableGuard`."""


def work(_script: object, sock: socket.socket, lifeline: Any, place: Place, setup: Any) -> None:
    """The target of the process. Only a fork has its `setup`; for others, it is the first frame."""
    global _numbers  # noqa: PLW0603 - it is a fact about this process
    orphans.set_mark(os.getpid(), place.mark)
    orphans.exit_with_program(lifeline)
    is_spawned = multiprocessing.get_start_method(allow_none=True) == "spawn"
    worker_exit.prepare(place, has_inherited=not is_spawned)
    multiprocessing.current_process()._config["daemon"] = False  # type: ignore[attr-defined]
    os.environ["OTP_REPLICA"] = str(place.number)

    sock.setblocking(True)
    sock.set_inheritable(False)
    _numbers = place.numbers()
    _Worker(sock, place).run(setup)


def _after_fork() -> None:
    global _numbers  # noqa: PLW0603
    _numbers = None


if hasattr(os, "register_at_fork"):  # Windows cannot fork
    os.register_at_fork(after_in_child=_after_fork)


class _Worker:
    def __init__(self, sock: socket.socket, place: Place) -> None:
        self._socket = sock
        self._read = wire.Reader(sock).read
        self._early: list[wire.Frame] = []
        """Frames that have arrived together with the setup."""
        self._place = place
        self._numbers = place.numbers()
        self._check: Callable[[Any, Any], None] | None = None
        self._is_fork = False
        self._is_sending = False
        self._passes: Any = SystemExit
        """The exceptions that end the worker, instead of failing the call."""

    def run(self, setup: Setup | None) -> None:
        self._is_fork = setup is not None
        finalizer = None
        try:
            setup = self._start(setup)
            if setup is not None:
                finalizer = setup.finalizer
                self._serve()
        except BaseException as error:
            if _numbers is None:
                worker_exit.end_fork(error)
            text = error.code if isinstance(error, SystemExit) else None
            if isinstance(error, KeyboardInterrupt):
                text = "KeyboardInterrupt"
            words = text.encode(errors="replace") if isinstance(text, str) else b""
            with suppress(OSError):
                if self._is_sending:  # a signal has cut a frame, which nothing must continue
                    self._socket.shutdown(socket.SHUT_WR)
                else:
                    self._send(wire.EXITING, 0, words)
            if words or isinstance(error, EOFError | ConnectionError):
                sys.exit(1)
            raise
        finally:
            if finalizer is not None:
                _awaited(finalizer())

    def _send(self, kind: int, number: int, body: bytes) -> None:
        if _numbers is None:
            worker_exit.end_fork()
        head = HEAD.pack(kind, number, len(body))
        self._is_sending = True
        if len(body) > wire.SMALL_BYTES_MAX:
            self._socket.sendall(head)
            self._socket.sendall(body)
        else:
            self._socket.sendall(head + body)
        self._is_sending = False

    def _start(self, setup: Setup | None) -> Setup | None:
        """Returns None after a failure."""
        while setup is None and not self._early:
            self._early = self._read()
        try:
            if setup is None:
                setup = self._load(self._early.pop(0)[2], [])
            self._apply(setup)
        except Exception as error:
            if _numbers is None:
                worker_exit.end_fork(error)
            # The program may never make a call that would tell it.
            with suppress(*worker_exit.STREAM_ERRORS):
                sys.stderr.write(errors.traceback_text(error))
            self._send(wire.NOT_READY, 0, errors.pack(error))
            return None
        worker_exit.flush_output()
        self._send(wire.READY, 0, b"")
        return setup

    def _apply(self, setup: Setup) -> None:
        if setup.version != _VERSION:
            raise ImportError(
                f"the program runs otp {setup.version}, but a new worker has found "
                f"{_VERSION}; restart this program"
            )
        if not setup.is_executor:  # as in the standard pool
            self._passes = (SystemExit, KeyboardInterrupt)
        if setup.call_timeout is not None:
            worker_exit.show_stack_at_timeout()
        for name in setup.preload:
            __import__(name)

        if setup.variables is not None:
            from otp.pools.variable_notice import VariableGuard

            who, code, digests = setup.variables
            self._check = VariableGuard(who, code, digests, setup.initializer).refuse

        send_logs = None if setup.forward_logs is None else setup.forward_logs()
        try:
            if setup.initializer is not None:
                _awaited(setup.initializer(*setup.initargs))
        finally:
            if send_logs is not None:
                send_logs()

    def _serve(self) -> None:
        take_ticket = self._place.tickets.acquire
        buffers: list[bytearray] = []
        frames = self._early[::-1]
        while True:
            if not frames:
                frames = self._read()[::-1]
                continue
            kind, _, body = frames.pop()

            if kind == STOP:
                return
            if kind == BUFFER:
                buffers.append(body if isinstance(body, bytearray) else bytearray(body))
                continue
            if take_ticket(False):
                self._answer(kind, body, buffers)
            else:
                self._send(wire.SKIPPED, 0, b"")
            del body  # an idle worker must not keep a large call
            buffers.clear()

    def _answer(self, kind: int, body: wire.Body, buffers: list[bytearray]) -> None:
        began = perf_counter()
        try:
            function, items, more = self._load(body, buffers)
            if self._check is not None:
                self._check(function, items if kind == CALL else ())

            if kind == CALL:
                value = function(*items, **more) if more else function(*items)
                if type(value) is CoroutineType:
                    value = _awaited(value)
                answer, data = VALUE, pickles.dumps(value)
            elif kind == WHOLE:
                answer, data = VALUE, pickles.dumps(self._run_whole(function, items, more))
            else:
                answer, data = LAST, self._run_chunk(function, items, more)
        except self._passes:
            raise
        except BaseException as error:
            if _numbers is None:
                worker_exit.end_fork(error)
            answer, data = ERROR, errors.pack(error)

        worker_exit.flush_output()
        microseconds = min(int((perf_counter() - began) * 1e6), MICROSECONDS_MAX)
        self._send(answer, microseconds, data)
        # Only now: the program reads this if the worker dies while it sends.
        self._numbers[ITEM] = -1

    def _load(self, body: wire.Body, buffers: list[bytearray]) -> Any:
        try:
            return pickle.loads(body, buffers=buffers)
        except AttributeError as error:
            if "__main__" not in str(error) and "__mp_main__" not in str(error):
                raise
            if self._is_fork:
                advice = "the workers were forked earlier, so define it before the pool starts"
            else:
                advice = "workers run only the script's top level, so define it above the guard"
            raise AttributeError(f"{error}; {advice}") from None

    def _run_whole(self, function: Any, items: Any, has_rows: bool) -> list[Any]:
        """One failure fails all of `Pool.map`, so only the item's number must survive a crash."""
        numbers = self._numbers
        values = []
        failure = None
        for numbers[ITEM], item in enumerate(items):
            try:
                value = function(*item) if has_rows else function(item)
                values.append(_awaited(value) if type(value) is CoroutineType else value)
            except Exception as error:
                if _numbers is None:
                    raise
                if failure is None:
                    failure = error
            if _numbers is None:
                worker_exit.end_fork()
        if failure is not None:
            raise failure
        return values

    def _run_chunk(self, function: Any, items: Any, has_rows: bool) -> bytes:
        """Writes each result to the journal, where the program finds it after a crash."""
        numbers = self._numbers
        journal = self._place.memory()
        journal.seek(JOURNAL_AT)
        write = journal.write
        encode = marshal.dumps
        pickler = _ResultPickler()
        numbers[SENT] = 0

        for number, item in enumerate(items):
            numbers[ITEM] = number
            try:
                value = function(*item) if has_rows else function(item)
                kind = type(value)
                if kind in _NUMBERS or (kind in ATOMS and len(value) <= wire.SMALL_BYTES_MAX):
                    entry = encode(value, JOURNAL_FORMAT)
                else:
                    entry = encode(pickler.parts(value), JOURNAL_FORMAT)
            except self._passes:
                raise
            except BaseException as error:
                if _numbers is None:
                    raise
                entry = encode([errors.pack(error)], JOURNAL_FORMAT)
            if _numbers is None:
                worker_exit.end_fork()

            try:
                write(entry)
            except ValueError:  # the journal is full
                entries = journal[JOURNAL_AT : journal.tell()] + entry
                self._send(wire.PART, 0, as_list(number + 1 - numbers[SENT], entries))
                numbers[SENT] = number + 1
                journal.seek(JOURNAL_AT)
        return as_list(len(items) - numbers[SENT], journal[JOURNAL_AT : journal.tell()])


class _ResultPickler:
    """Pickles the results of a chunk one by one. A new pickler would cost more than a small one."""

    def __init__(self) -> None:
        self._file = io.BytesIO()
        self._pickler = by_name.new_pickler(self._file)
        self._modules = len(sys.modules)

    def parts(self, value: Any) -> tuple[bytes, ...]:
        if type(value) is CoroutineType:
            value = _awaited(value)
        if len(sys.modules) != self._modules:  # a new module may have registered reducers
            self.__init__()  # type: ignore[misc]

        file = self._file
        file.seek(0)
        file.truncate()
        self._pickler.clear_memo()
        try:
            self._pickler.dump(value)
            data = file.getvalue()
        except by_name.HAS_NO_NAME:
            data = pickles.dumps(value)

        if len(data) <= PART_BYTES_MAX:
            return (data,)
        return tuple(data[at : at + PART_BYTES_MAX] for at in range(0, len(data), PART_BYTES_MAX))


def _awaited(value: Any) -> Any:
    """Runs what an `async def` has returned, in a new event loop."""
    if type(value) is not CoroutineType:
        return value
    import asyncio  # most workers never need it

    try:
        return asyncio.run(value)
    except asyncio.CancelledError as error:  # it would cancel the task that awaits the future
        raise RuntimeError("the function raised CancelledError") from error


def restart_timer() -> None:
    """Gives the next step of the running call the whole `call_timeout`."""
    if _numbers is None:
        worker_exit.end_fork()
    _numbers[TICKS] += 1


def run_rows(function: Callable[..., Any], rows: list[tuple[Any, ...]]) -> list[Any]:
    """Runs a chunk of `map` that a replaced `submit` has wrapped, into one call."""
    values = []
    for row in rows:
        restart_timer()
        values.append(_awaited(function(*row)))
    return values
