"""Forwards a worker's log records and warnings to the calling program.

The worker has the log levels of the program. Its root logger sends each record over a socket, and
the logger of the same name handles it in the program. Warnings are shown by the filters of the
program.
"""

from __future__ import annotations

import logging
import pickle
import socket
import traceback
import warnings
from collections import deque
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from otp.core import pickling

SEND_SECONDS_MAX = 5.0
"""How long a worker waits for a program that does not read. The record is then lost."""
EARLY_MAX = 1_000
"""Records that wait for the connection to the program. After that, the oldest are lost."""
TEXT_CHARS_MAX = 30_000
"""The longest text of a record, which must fit into one datagram. The rest is cut."""
READ_BYTES = 256 * 1024
RECORDS_MAX = 100
"""Records that the program handles at once, before it looks for results."""


def program_levels() -> dict[str, int]:
    """Returns the levels of this program's loggers, or nothing if no logger has a handler."""
    known = logging.root.manager.loggerDict.values()
    loggers = [logging.root, *(one for one in known if isinstance(one, logging.Logger))]
    if not any(logger.handlers for logger in loggers):
        return {}
    return {logger.name: logger.level for logger in loggers if logger.level or logger.handlers}


class ToProgram(logging.Handler):
    """A log handler that sends records to the calling program."""

    def __init__(self) -> None:
        super().__init__()
        self._early: deque[bytes] = deque(maxlen=EARLY_MAX)
        self._socket: socket.socket | None = None

    def connect(self, path: str) -> None:
        """Connects to the socket of the program, and sends what was logged before."""
        sock = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        sock.settimeout(SEND_SECONDS_MAX)
        sock.connect(path)
        self.acquire()
        try:
            while self._early:
                sock.send(self._early.popleft())
            self._socket = sock
        finally:
            self.release()

    def emit(self, record: logging.LogRecord) -> None:
        try:
            data = _encode(record)
            if self._socket is None:
                self._early.append(data)
            else:
                self._socket.send(data)
        except Exception:
            self.handleError(record)


def _encode(record: logging.LogRecord) -> bytes:
    text = record.getMessage()[:TEXT_CHARS_MAX]
    if record.exc_info and not record.exc_text:
        record.exc_text = logging.Formatter().formatException(record.exc_info)
    fields = {
        **vars(record),
        "msg": text,
        "args": None,
        "exc_info": None,
        "exc_text": record.exc_text and record.exc_text[-TEXT_CHARS_MAX:],
    }
    extra = vars(record).keys() - vars(logging.makeLogRecord({})).keys()
    plain = {name: fields[name] for name in fields if name not in extra}
    for name in extra:  # only what any program can read
        if isinstance(fields[name], str | int | float | None):
            plain[name] = fields[name]
    return pickle.dumps(plain)


def send_warning(
    path: str, message: Warning | str, category: type[Warning], file: str, line: int, *_: object
) -> None:
    """Sends a warning to the socket of a program. It takes the place of `warnings.showwarning`."""
    data = pickling.refer((str(message)[:TEXT_CHARS_MAX], category, file, line))[0]
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock, suppress(OSError):
        sock.settimeout(SEND_SECONDS_MAX)
        sock.sendto(pickle.dumps(data), path)


def install(levels: Mapping[str, int]) -> ToProgram:
    """Sets the levels of this worker's loggers. Returns the handler of its root logger."""
    handler = ToProgram()
    logging.root.addHandler(handler)
    for name, level in levels.items():
        (logging.root if name == "root" else logging.getLogger(name)).setLevel(level)
    return handler


_warning_registry: dict[Any, int] = {}
"""The warnings of all workers that the program has shown."""


def handle(sock: socket.socket) -> None:
    """Gives the records and warnings that have arrived to `logging` and `warnings`."""
    for _ in range(RECORDS_MAX):
        try:
            data = pickle.loads(sock.recv(READ_BYTES))
        except BlockingIOError:
            return
        if isinstance(data, dict):
            record = logging.makeLogRecord(data)
            logger = logging.getLogger(record.name)
            if logger.isEnabledFor(record.levelno):
                logger.handle(record)
            continue
        try:
            text, category, file, line = pickling.loads(data)
            warnings.warn_explicit(text, category, file, line, registry=_warning_registry)
        except Exception as error:  # a filter of the program makes it an error
            traceback.print_exception(error)
