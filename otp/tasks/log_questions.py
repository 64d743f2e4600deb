"""A worker's questions about the logging of its program, and the program's answers."""

from __future__ import annotations

import logging
import os
import pickle
import sys
import time
from collections.abc import Collection
from typing import Any, NamedTuple

from otp.tasks import log_handlers, log_readers
from otp.tasks.log_readers import Fields
from otp.tasks.log_socket import NoAnswer, Questions

READ_SECONDS = 1.0
"""How long a worker relies on the answer that a field is read. It never relies on the opposite,
since a handler that the program has just added would miss the field."""
ANSWERS_MAX = 1_000
"""Answers of each kind that a worker keeps. After that, it forgets them all."""


# ---------------------------------------------------------------- in the program


class Setup(NamedTuple):
    """The parts of a program's logging that keep a worker from setting it up again."""

    levels: dict[str, int]
    """The levels of the loggers that have a level or a handler."""
    handled: list[str]
    """The loggers that have a handler."""
    files: list[str]
    """The paths of its log files, except those that it has yet to empty."""


def current_setup() -> Setup:
    """Describes the logging of this process, and prepares its files for the lines of workers."""
    setup = Setup({}, [], [])
    for logger in log_handlers.all_loggers():
        if logger.level or logger.handlers:
            setup.levels[logger.name] = logger.level
        if logger.handlers:
            setup.handled.append(logger.name)
        for handler in log_handlers.with_targets(logger.handlers):
            if isinstance(handler, logging.FileHandler):
                log_handlers.share_file(handler)
                if not _will_empty(handler):
                    setup.files.append(handler.baseFilename)
    return setup


def _will_empty(handler: logging.FileHandler) -> bool:
    """Whether a handler with `delay=True` has yet to open its file with mode "w"."""
    return "w" in handler.mode and handler.stream is None and not vars(handler).get("_closed")


def open_for_worker(path: str) -> bool:
    """Returns whether a worker must append to a file, since it is a log of this program.

    A delayed handler opens the file now. Later, it would remove the worker's lines.
    """
    for logger in log_handlers.all_loggers():
        for handler in log_handlers.with_targets(logger.handlers):
            if isinstance(handler, logging.FileHandler) and _is_among(path, [handler.baseFilename]):
                _open_if_delayed(handler)
    return _is_among(path, current_setup().files)


def _open_if_delayed(handler: logging.FileHandler) -> None:
    handler.acquire()
    try:
        if _will_empty(handler):
            handler.stream = handler._open()
    finally:
        handler.release()


def _is_among(path: str, paths: list[str]) -> bool:
    return os.path.realpath(path) in map(os.path.realpath, paths)


def can_load(data: bytes) -> bool:
    """Whether this process can load a pickle."""
    try:
        pickle.loads(data)
    except Exception, SystemExit:  # such as a module that only the worker can import
        return False
    return True


def answer(subject: str, *arguments: Any) -> Any:
    """Answers a question of `Program`."""
    if subject == "fields":
        return log_readers.of_record(*arguments)
    if subject == "load":
        return can_load(*arguments)
    if subject == "file":
        return open_for_worker(*arguments)
    assert subject == "module"
    return arguments[0] in sys.modules


# ---------------------------------------------------------------- in the worker


class Program:
    """A worker's view of the logging of its program.

    Without an answer, it goes by the last one, or by what the program said at its first call.
    """

    def __init__(self, setup: Setup, fields: Fields, lock: logging.Handler) -> None:
        self._setup = setup
        self._first_fields = fields
        self._lock = lock
        """A handler, since `logging` renews its lock after a fork."""
        self._questions: Questions | None = None
        self._fields: dict[tuple[str, int, bool], tuple[Fields, float]] = {}
        self._loadable: set[frozenset[str]] = set()
        self._modules: dict[str, bool] = {}

    def connect(self, path: str) -> None:
        """Directs all further questions to this socket."""
        self._questions = Questions(path)

    def has_log_file(self, path: str) -> bool:
        """Whether the program writes to this file, so that a worker must not empty it."""
        try:
            return bool(self._ask("file", path))
        except NoAnswer:
            return _is_among(path, self._setup.files)

    def unread(
        self, record: logging.LogRecord, has_own_level: bool, names: Collection[str]
    ) -> set[str]:
        """Returns which of these fields of a record nothing in the program can read."""
        key = str.__str__(record.name), int(record.levelno), has_own_level
        fields, expires = self._fields.get(key, (self._first_fields, 0.0))
        now = time.monotonic()
        if now < expires and (fields is None or fields.issuperset(names)):
            return set()

        try:
            fields = self._ask("fields", *key)
        except NoAnswer:
            if fields is not None:
                fields |= {"message"}  # a guess must not cost the whole record
        else:
            if len(self._fields) >= ANSWERS_MAX:
                self._fields.clear()
            self._fields[key] = fields, now + READ_SECONDS
        return set() if fields is None else set(names) - fields

    def can_load(self, data: bytes, names: frozenset[str]) -> bool:
        """Whether the program can load a pickle. One success counts for all with these names."""
        if names in self._loadable:
            return True
        try:
            is_loadable = self._ask("load", data)
        except NoAnswer:
            return can_load(data)

        if is_loadable:
            if len(self._loadable) >= ANSWERS_MAX:
                self._loadable.clear()
            self._loadable.add(names)
        return bool(is_loadable)

    def has_imported(self, module: str) -> bool:
        """Whether the program had imported a module when the worker first asked."""
        if module not in self._modules:
            try:
                self._modules[module] = self._ask("module", module)
            except NoAnswer:
                return False
        return self._modules[module]

    def _ask(self, *question: Any) -> Any:
        if self._questions is None:
            raise NoAnswer
        self._lock.acquire()
        try:
            return self._questions.ask(*question)
        finally:
            self._lock.release()
