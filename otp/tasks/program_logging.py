"""Forwards a worker's log records and warnings to the calling program.

The worker has the log levels of the program. After its own handlers have run, it sends each record
over a socket, and the logger of the same name handles it in the program. `log_records` converts the
record, and `log_handlers` keeps it from being written twice. The worker learns of later changes
to the program's logging through `log_questions`. Warnings are shown by the filters of the program.
"""

from __future__ import annotations

import logging
import os
import pickle
import select
import socket
import sys
import threading
import traceback
import warnings
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import Any

from otp.core import pickling
from otp.core.imports import importer
from otp.tasks import log_handlers, log_questions, log_socket
from otp.tasks.log_handlers import Place, Route, all_loggers
from otp.tasks.log_questions import Program, Setup
from otp.tasks.log_readers import Fields

SEND_SECONDS_MAX = 60.0
"""How long a worker waits for a program that does not read. The record is then lost."""
EARLY_MAX = 100_000
"""Records that wait for the connection to the program. After that, the oldest are lost."""
TEXT_CHARS_MAX = 30_000
"""The longest text of a warning. The rest is cut."""


def _logger(name: str) -> logging.Logger:
    return logging.root if name == "root" else logging.getLogger(name)


def program_buffers() -> list[tuple[str, str]]:
    """Returns the logger and class of each handler of this program that has a queue or buffer."""
    return [
        (logger.name, type(handler).__qualname__)
        for logger in all_loggers()
        for handler in logger.handlers
        if any(log_handlers.is_standard(handler, one) for one in ("MemoryHandler", "QueueHandler"))
    ]


def with_own_class(names: Iterable[str]) -> list[str]:
    """Returns the loggers that a library has made with `setLoggerClass`."""
    return [
        name for name in names if type(_logger(name)) not in (logging.Logger, logging.RootLogger)
    ]


# ---------------------------------------------------------------- in the worker


class _StandIn(logging.Handler):
    """Takes the place of a handler that the program runs."""

    def emit(self, record: logging.LogRecord) -> None:
        pass


class _Inherited(logging.Handler):
    """Stands for the root handlers of the program, as if the worker had inherited them.

    So `basicConfig` does nothing, unless it removes them with `force=True`. The worker may also
    give them a level or a filter, or move them behind a queue or to another logger.
    """

    is_closed_by_import = False

    def __init__(self, take: Callable[[logging.LogRecord], None]) -> None:
        super().__init__()
        self._take = take

    def emit(self, record: logging.LogRecord) -> None:
        self._take(record)

    def close(self) -> None:
        self.is_closed_by_import |= importer.imports_children
        super().close()


class _Running(threading.local):
    """The route that this thread's record has taken so far."""

    results: dict[int, bool] | None = None
    """Says for each handler whether it has written the record."""
    for_root: logging.LogRecord | None = None
    """The record, if it is on its way to `_Inherited` on the root logger."""


class ToProgram(logging.Handler):
    """Sends records to the calling program.

    It is on no logger: there it would disable `basicConfig`, and miss what does not propagate.
    """

    def __init__(self, setup: Setup, fields: Fields, buffers: Iterable[tuple[str, str]]) -> None:
        super().__init__()
        self._program = Program(setup, fields, lock=self)
        self._buffers = list(buffers)
        self._early: deque[bytes] = deque(maxlen=EARLY_MAX)
        self._socket: socket.socket | None = None
        self._first_levels = {logger: logger.level for logger in all_loggers()}
        self._initializer_levels: dict[logging.Logger, int] = {}
        self._running = _Running()
        self._inherited = _Inherited(self._take_for_root) if "root" in setup.handled else None
        self._default = _StandIn()
        if self._inherited is not None:
            logging.root.addHandler(self._inherited)

    def connect(self, path: str) -> None:
        """Connects to the socket of the program, and sends what was logged before."""
        sock = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        sock.settimeout(SEND_SECONDS_MAX)
        sock.connect(path)
        if self._socket is None:
            self._initializer_levels = {logger: logger.level for logger in all_loggers()}
        self.acquire()
        try:
            while self._early:
                log_socket.send(sock, self._early.popleft())
            self._socket = sock
            self._program.connect(path)
        finally:
            self.release()

    def watch(self) -> None:
        """Wraps the functions of `logging` that a record passes. There are no hooks for this."""
        call_handlers, basic_config = logging.Logger.callHandlers, logging.basicConfig
        handle, handle_error = logging.Handler.handle, logging.Handler.handleError
        open_file = logging.FileHandler._open
        running = self._running

        def call_and_forward(logger: logging.Logger, record: logging.LogRecord) -> None:
            outer = running.results, running.for_root
            is_for_root = self.root_state() == "kept" and logging.root in log_handlers.chain(logger)
            running.results, running.for_root = {}, record if is_for_root else None
            try:
                call_handlers(logger, record)
                self._forward(record, partial(self._route, logger, running.results))
            finally:
                running.results, running.for_root = outer

        def handle_and_note(handler: logging.Handler, record: logging.LogRecord) -> Any:
            if (results := running.results) is None:
                return handle(handler, record)
            log_handlers.share_file(handler)
            if self._is_shared_buffer(handler):
                passed = is_written = _handle_now(handle, handler, record)
            else:
                passed = handle(handler, record)
                is_written = passed and not _holds_records(handler)
            results.setdefault(id(handler), bool(is_written))
            return passed

        def note_error(handler: logging.Handler, record: logging.LogRecord) -> None:
            if running.results is not None:
                running.results[id(handler)] = False
            handle_error(handler, record)

        def configure(**options: Any) -> None:
            if sys._getframe(1).f_globals is not vars(logging):
                basic_config(**options)
            else:  # `logging.error` wants a default handler, but the program may have its own now
                logging.root.addHandler(self._default)

        def open_without_emptying(handler: logging.FileHandler) -> Any:
            mode = handler.mode
            if "w" in mode and self._program.has_log_file(handler.baseFilename):
                handler.mode = mode.replace("w", "a")
            try:
                return open_file(handler)
            finally:
                handler.mode = mode

        for owner, name, replacement in (
            (logging.FileHandler, "_open", open_without_emptying),
            (logging.Logger, "callHandlers", call_and_forward),
            (logging.Handler, "handle", handle_and_note),
            (logging.Handler, "handleError", note_error),
            (logging, "basicConfig", configure),
            (logging, "lastResort", _StandIn(logging.WARNING)),
        ):
            setattr(owner, name, replacement)

    def set_at_creation(self, levels: dict[str, int]) -> None:
        """Gives loggers their levels once they, or their descendants, are first asked for."""
        manager = logging.root.manager
        get_logger = manager.getLogger
        stand_ins: dict[str, logging.Logger] = {}  # made for a descendant, so with a plain class

        def get_with_level(name: str) -> logging.Logger:
            if (stand_in := stand_ins.pop(name, None)) is not None:
                del manager.loggerDict[name]
                levels[name] = stand_in.level
                for child in [one for one in all_loggers() if one.parent is stand_in]:
                    child.parent = get_logger(name)

            asked = get_logger(name)
            for waiting in [one for one in levels.copy() if f"{name}.".startswith(f"{one}.")]:
                if (level := levels.pop(waiting, None)) is not None:  # else another thread has it
                    logger = get_logger(waiting)
                    logger.setLevel(level)
                    self._first_levels[logger] = level
                    if waiting != name:
                        stand_ins[waiting] = logger
            return asked

        manager.getLogger = get_with_level  # type: ignore[method-assign]

    def root_state(self) -> str:
        """Returns what has become of the root handlers that the program had at its first call.

        They are "kept", "removed", or replaced by a module that is "imported" in the program as
        well. If there were "none", a function such as `logging.error` may have asked for a
        "default".
        """
        if self._inherited is None:
            return "default" if self._default in logging.root.handlers else "none"
        if self._inherited in logging.root.handlers:
            return "kept"
        return "imported" if self._inherited.is_closed_by_import else "removed"

    def _is_shared_buffer(self, handler: logging.Handler) -> bool:
        """Whether the program has this queue or buffer too, so that both could write a record."""
        return any(
            type(handler).__qualname__ == kind and handler in _logger(name).handlers
            for name, kind in self._buffers
        )

    def _take_for_root(self, record: logging.LogRecord) -> None:
        """Sends a record for the program's root handlers, unless it is forwarded to them anyway."""
        if record is self._running.for_root:
            self._running.for_root = None
        else:
            has_own_level = self._has_own_level(_logger(record.name))
            self._forward(record, lambda: Route({}, {}, "", True, "only", has_own_level))

    def _forward(self, record: logging.LogRecord, find_route: Callable[[], Route]) -> None:
        from otp.tasks import log_records  # only now, since many workers log nothing

        try:
            route = find_route()
            packed = log_records.pack(record, route, self._program)
            if packed is None:
                return
            data = pickle.dumps((packed, tuple(route)))  # a class would cost an import each time
            self.acquire()
            try:
                if self._socket is None:
                    self._early.append(data)
                else:
                    log_socket.send(self._socket, data)
            finally:
                self.release()
        except Exception:
            self.handleError(record)

    def _route(self, logger: logging.Logger, results: dict[int, bool]) -> Route:
        written: dict[str, list[Place]] = {}
        unknown: dict[str, list[str]] = {}
        loggers = list(log_handlers.chain(logger))
        last = "" if loggers[-1] is logging.root else loggers[-1].name
        has_handler = is_refused = self._running.for_root is not None
        root = "removed" if is_refused else self.root_state()
        for one in loggers:
            for handler in one.handlers:
                if isinstance(handler, _StandIn):
                    continue
                if isinstance(handler, _Inherited | logging.NullHandler):
                    # If the worker keeps the record from the root, it wants no `lastResort` either.
                    has_handler = has_handler or bool(last) or root in ("removed", "imported")
                    continue
                has_handler = True
                listener = _stream_listener(handler)
                for target in listener.handlers if listener else [handler]:
                    place = log_handlers.place_of(target)
                    if place is None:
                        unknown.setdefault(one.name, []).append(type(target).__qualname__)
                    elif place and results.get(id(target)):
                        written.setdefault(one.name, []).append(place)
        return Route(written, unknown, last, has_handler, root, self._has_own_level(logger))

    def _has_own_level(self, logger: logging.Logger) -> bool:
        """A later level does not count: it may be a module's, which the program has overridden."""
        while not logger.level and logger.parent is not None:
            logger = logger.parent
        if logger.level == self._first_levels.get(logger):
            return False
        return self._socket is None or logger.level == self._initializer_levels.get(logger)


def _stream_listener(handler: logging.Handler) -> Any:
    """Returns the `QueueListener` of a handler, if it writes only to files and streams."""
    listener = log_handlers.listener_of(handler)
    if listener and all(isinstance(one, logging.StreamHandler) for one in listener.handlers):
        return listener
    return None


def _holds_records(handler: Any) -> bool:
    return log_handlers.is_standard(handler, "MemoryHandler") and bool(handler.buffer)


def _handle_now(handle: Callable[..., Any], handler: Any, record: logging.LogRecord) -> Any:
    """Runs a handler without its queue or buffer: the program skips only what has been written."""
    if (listener := _stream_listener(handler)) is None:
        passed = handle(handler, record)
        if log_handlers.is_standard(handler, "MemoryHandler") and handler.flushOnClose:
            handler.flush()
    elif passed := handler.filter(record):
        try:
            listener.handle(handler.prepare(passed if hasattr(passed, "msg") else record))
        except Exception:
            handler.handleError(record)
    return passed


def install(
    setup: Setup, fields: Fields, buffers: Iterable[tuple[str, str]], special: Iterable[str] = ()
) -> ToProgram:
    """Sets the levels of this worker's loggers, and starts to forward their records.

    A `special` logger has a class of its own, which it would not get if it were created here.
    """
    later = {name: setup.levels[name] for name in {*special} - {one.name for one in all_loggers()}}
    for name, level in setup.levels.items():
        if name not in later:
            _logger(name).setLevel(level)
    to_program = ToProgram(setup, fields, buffers)
    if later:
        to_program.set_at_creation(later)
    to_program.watch()
    os.register_at_fork(before=_finish_import)
    return to_program


def _finish_import() -> None:
    """A fork would wait forever for the import that another thread's first record has begun."""
    import otp.tasks.log_records  # noqa: F401


def send_warning(
    path: str, message: Warning | str, category: type[Warning], file: str, line: int, *_: object
) -> None:
    """Sends a warning to the socket of a program. It takes the place of `warnings.showwarning`."""
    data = pickling.refer((str(message)[:TEXT_CHARS_MAX], category, file, line))[0]
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock, suppress(OSError):
        sock.settimeout(SEND_SECONDS_MAX)
        sock.connect(path)
        log_socket.send(sock, pickle.dumps((data, None)))


# ---------------------------------------------------------------- in the program

_warning_registry: dict[Any, int] = {}
"""The warnings of all workers that the program has shown."""


def handle(sock: socket.socket) -> None:
    """Gives the records and warnings that have arrived to `logging` and `warnings`."""
    for data in log_socket.arrived(sock, log_questions.answer):
        _handle(data)


def handle_during(sock: socket.socket, stop: Callable[[], object]) -> None:
    """Calls `stop`, and handles what workers log meanwhile. A full socket would hold them up."""
    arrived: list[bytes] = []
    try:
        stopped = os.eventfd(0)
    except OSError:  # there are too many open files, but the node must stop
        stop()
        return

    def read() -> None:
        poll = select.poll()
        poll.register(sock, select.POLLIN)
        poll.register(stopped, select.POLLIN)
        while stopped not in dict(poll.poll()):
            arrived.extend(log_socket.arrived(sock, log_questions.answer))

    reader = threading.Thread(target=read, name="otp-last-records", daemon=True)
    with suppress(RuntimeError):  # there are no more threads; the socket holds some records
        reader.start()
    try:
        stop()
    finally:
        os.eventfd_write(stopped, 1)
        if reader.is_alive():
            reader.join()
        os.close(stopped)
    for data in arrived:
        _handle(data)


def _handle(data: bytes) -> None:
    from otp.tasks import log_fallback, log_records

    try:
        content, route = pickle.loads(data)
        if route is None:
            text, category, file, line = pickling.loads(content)
            warnings.warn_explicit(text, category, file, line, registry=_warning_registry)
            return

        fields, packed, not_flat = content
        record = log_records.unpack(fields, packed)
        if not_flat:
            log_fallback.deliver(record, Route(*route), not_flat)
        else:
            log_handlers.deliver(record, Route(*route))
    except (Exception, SystemExit) as error:  # of a handler or a filter of the program
        traceback.print_exception(error)
