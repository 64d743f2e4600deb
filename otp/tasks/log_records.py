"""Converts a log record of a worker to plain values, and back to a record in the program.

Each field travels by itself and with its text, so one that cannot be pickled or unpickled costs
neither the record nor another field. An exception gets a traceback again, since formatters such as
those of structlog read its frames.
"""

from __future__ import annotations

import ast
import functools
import itertools
import logging
import pickle
import reprlib
import sys
import traceback
from collections.abc import Callable, Iterator
from types import CodeType, TracebackType
from typing import Any

from otp.core import pickling, raised

FIELD_BYTES_MAX = 16 * 1024 * 1024
"""A field with a larger pickle arrives as text, which is cut after that many characters."""
LOCAL_CHARS_MAX = 1_000
"""The longest text of a local variable in a traceback."""
_PLAIN = frozenset([bool, int, float, type(None)])
_SHORT = reprlib.Repr()
_SHORT.maxlist = _SHORT.maxtuple = _SHORT.maxdict = _SHORT.maxset = 40
_SHORT.maxstring = _SHORT.maxother = _SHORT.maxlong = LOCAL_CHARS_MAX

Position = tuple[int, int, int, int]
"""The first and last line of an expression, then its columns, which are -1 if unknown."""
Frame = tuple[str, str, str, Position, dict[str, Any]]
"""File, module, function, position and local variables."""


# ---------------------------------------------------------------- in the worker


def pack(record: logging.LogRecord) -> dict[str, Any]:
    """Returns the fields of a record, as values that any program can unpickle."""
    fields = {**vars(record), "msg": None, "args": None, "exc_info": None}
    error = _exception_in(record.exc_info)
    if record.exc_info and not record.exc_text:
        fields["exc_text"] = logging.Formatter().formatException(record.exc_info)
    packed = {name: _pack_value(value, str) for name, value in fields.items()}
    if error is not None:
        packed["exc_info"] = _pack_exception(error)
    if not isinstance(record.msg, dict) or record.args:
        packed["msg"] = _pack_value(record.getMessage(), str)
        return packed
    items = []
    for key, value in record.msg.items():
        # structlog leaves `exc_info=True` for the formatter, which asks for the current exception.
        own = _exception_in(value) if key == "exc_info" else None
        if own is None:
            field = _pack_value(value, repr)
        else:
            field = packed["exc_info"] if own is error else _pack_exception(own)
        items.append((_pack_value(key, repr), field))
    text = None if type(record.msg) is dict else _text(record.msg, str)[:FIELD_BYTES_MAX]
    packed["msg"] = "dict", items, text
    return packed


def _pack_value(value: Any, to_text: Callable[[Any], str]) -> Any:
    if type(value) is str:
        return value[:FIELD_BYTES_MAX]
    if type(value) in _PLAIN:
        return value
    text = _text(value, to_text)[:FIELD_BYTES_MAX]
    try:
        data = pickle.dumps(pickling.refer(value)[0], pickle.HIGHEST_PROTOCOL)
    except Exception:  # pickling runs user code
        return text
    return ("pickle", data, text) if len(data) <= FIELD_BYTES_MAX else text


def _text(value: Any, to_text: Callable[[Any], str]) -> str:
    try:
        return str.__str__(to_text(value))
    except Exception:
        return object.__repr__(value)


def _exception_in(exc_info: Any) -> BaseException | None:
    if exc_info is True:
        return sys.exception()
    if isinstance(exc_info, tuple) and len(exc_info) == 3:
        exc_info = exc_info[1]
    return exc_info if isinstance(exc_info, BaseException) else None


def _pack_exception(error: BaseException) -> Any:
    try:
        packed = raised.pack(error, pickles=True)
        stacks = {path: list(_frames(one.__traceback__)) for path, one in _linked(error)}
        return "exception", pickle.dumps(packed), stacks
    except Exception:  # the record still has the text of the traceback
        return None


def _linked(
    error: BaseException, path: tuple[int, ...] = ()
) -> Iterator[tuple[tuple[int, ...], BaseException]]:
    """Yields an exception, its causes and its members, each with the path that leads to it."""
    yield path, error
    context = None if error.__context__ is error.__cause__ else error.__context__
    members = error.exceptions if isinstance(error, BaseExceptionGroup) else ()
    for number, other in enumerate((error.__cause__, context, *members)):
        if other is not None and len(path) <= raised.LINKED_MAX:
            yield from _linked(other, (*path, number))


def _frames(entry: TracebackType | None) -> Iterator[Frame]:
    while entry is not None:
        frame, line = entry.tb_frame, max(entry.tb_lineno or 0, 0)
        code, position = frame.f_code, (line, line, -1, -1)
        positions = itertools.islice(code.co_positions(), max(entry.tb_lasti, 0) // 2, None)
        match next(positions, None):
            case int(first), int(last), int(start), int(end) if first == line:
                position = first, last, start, end
        # Their texts take time, and the standard formatter does not show them.
        variables = dict(frame.f_locals) if "structlog" in sys.modules else {}
        texts = {str(name): _pack_local(value) for name, value in variables.items()}
        yield code.co_filename, str(frame.f_globals.get("__name__")), code.co_name, position, texts
        entry = entry.tb_next


def _pack_local(value: Any) -> Any:
    if type(value) is str:
        return value[:LOCAL_CHARS_MAX]
    if type(value) in _PLAIN:
        return value
    return "repr", _text(value, _SHORT.repr)[:LOCAL_CHARS_MAX]


# ---------------------------------------------------------------- in the program


class _Repr:
    """Stands for a local variable of a worker."""

    def __init__(self, text: str) -> None:
        self._text = text

    def __repr__(self) -> str:
        return self._text


class _DictWithText(dict[Any, Any]):
    """Stands for a message of a subclass of `dict`, which may have its own text."""

    def __init__(self, fields: Any = (), text: str = "") -> None:
        super().__init__(fields)
        self._text = text

    def __str__(self) -> str:
        return self._text or repr(self)


def unpack(fields: dict[str, Any]) -> logging.LogRecord:
    """Returns the record whose fields `pack` has returned."""
    return logging.makeLogRecord({name: _unpack_value(value) for name, value in fields.items()})


def _unpack_value(packed: Any) -> Any:
    if type(packed) is not tuple:
        return packed
    match packed:
        case "pickle", data, text:
            try:
                return pickling.loads(pickle.loads(data))
            except Exception:  # such as a module that only the worker can import
                return text
        case "dict", items, text:
            fields = {_unpack_value(key): _unpack_value(value) for key, value in items}
            return fields if text is None else _DictWithText(fields, text)
        case "repr", text:
            return _Repr(text)
        case "exception", data, stacks:
            try:
                error = raised.restore(pickle.loads(data), trusted=True)
                for path, one in _linked(error):
                    BaseException.with_traceback(one, _traceback(stacks.get(path, [])))
            except Exception:  # the record still has the text of the traceback
                return None
            return type(error), error, error.__traceback__
    return None


def _traceback(frames: list[Frame]) -> TracebackType | None:
    """Only running code has a frame, so this runs code that fails at the same position."""
    entry = None
    for file, module, function, position, variables in reversed(frames):
        local = {name: _unpack_value(value) for name, value in variables.items()}
        try:
            eval(_failing_code(file, function, position), {"__name__": module}, local)
        except NameError as error:
            *_, (frame, _) = traceback.walk_tb(error.__traceback__)
            entry = TracebackType(entry, frame, frame.f_lasti, position[0])
    return entry


@functools.lru_cache(maxsize=1_000)
def _failing_code(file: str, function: str, position: Position) -> CodeType:
    name = ast.Name("<undefined>", ast.Load())
    name.lineno, name.end_lineno, name.col_offset, name.end_col_offset = position
    return compile(ast.Expression(name), file, "eval").replace(co_name=function)
