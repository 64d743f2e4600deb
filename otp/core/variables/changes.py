"""Notices changes inside the value of a script's variable, if that is cheap enough for each call.

A script may change a global list or dict in place, and its workers should then get the new value.
So before each call, the sender compares the value's `content` with the last one. Up to
COMPARED_BYTES_MAX, that is its pickle. Of a larger value, only the length is compared.
"""

from __future__ import annotations

import functools
import pickle
from types import BuiltinFunctionType, FunctionType, MappingProxyType, ModuleType, NoneType
from typing import Any

from otp.core.script import MAIN, Program
from otp.core.script_pickler import variable

COMPARED_BYTES_MAX = 64 * 1024
"""The largest pickle of a variable that is compared before each call."""
PARTS_DEPTH_MAX = 4
PARTS_MAX = 1_000
"""Limits for values that are compared part by part."""
FIXED = frozenset({int, float, complex, str, bytes, bool, NoneType, ModuleType, range})
CODE = (
    type,
    BuiltinFunctionType,
    staticmethod,
    classmethod,
    property,
    functools.cached_property,
    type(functools.lru_cache(len)),
)


class _TooLarge(Exception):
    """The pickle of a value is larger than COMPARED_BYTES_MAX."""


class _ShortFile:
    """A write buffer that collects a pickle of up to COMPARED_BYTES_MAX."""

    def __init__(self) -> None:
        self.parts: list[bytes] = []
        self._size = 0

    def write(self, data: Any) -> None:
        self._size += len(data)
        if self._size > COMPARED_BYTES_MAX:
            raise _TooLarge
        self.parts.append(bytes(data))


class _Same:
    """Identifies an immutable value. It holds a reference, so that the id is not reused."""

    __slots__ = ("_value",)

    def __init__(self, value: Any) -> None:
        self._value = value

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _Same) and self._value is other._value

    __hash__ = None  # type: ignore[assignment]


class _NamingPickler(pickle.Pickler):
    """Writes the names of a script's classes and functions, whichever script is `__main__`.

    Otherwise, their instances would seem to change when a host replaces that module.
    """

    def __init__(self, file: _ShortFile, program: Program) -> None:
        super().__init__(file, 5)
        self._program = program

    def reducer_override(self, obj: Any) -> Any:
        if not isinstance(obj, type | FunctionType) or obj.__module__ != MAIN:
            return NotImplemented
        if variable(self._program, obj.__qualname__) is not obj:
            raise pickle.PicklingError("the script has no such variable")
        return str, (obj.__qualname__,)


class _Named(bytes):
    """The output of `_NamingPickler`. `plain` is the ordinary pickle, which is faster to make."""

    plain = b""


def _pickle(program: Program, value: Any) -> bytes:
    plain = b""
    try:
        pickle.Pickler(file := _ShortFile(), 5).dump(value)
        plain = b"".join(file.parts)
        if MAIN.encode() not in plain:
            return plain
    except pickle.PicklingError:  # `__main__` may be another script
        pass
    _NamingPickler(file := _ShortFile(), program).dump(value)
    named = _Named(b"".join(file.parts))
    named.plain = plain
    return named


def content(program: Program, value: Any, depth: int = 0) -> Any:
    """Returns what changes with the content of a value: its pickle, or the length of a large one.

    Values with code that cannot be pickled by name are compared part by part.
    """
    if type(value) in FIXED or isinstance(value, CODE):
        return _Same(value)
    if isinstance(value, MappingProxyType):
        return _Same(value), len(value)
    if not isinstance(value, FunctionType):
        try:
            return _pickle(program, value)
        except _TooLarge:
            return _length(value)
        except Exception:  # it has code of the script, or a lock
            if depth == PARTS_DEPTH_MAX or _length(value) > PARTS_MAX:
                return _length(value)
    elif depth:
        return _Same(value)
    parts = value if isinstance(value, dict | list | tuple) else getattr(value, "__dict__", None)
    if parts is None:
        size = _length(value)
        return _Same(value) if size < 0 else (_Same(value), size)
    pairs = parts.items() if isinstance(parts, dict) else enumerate(parts)
    return [(key, content(program, part, depth + 1)) for key, part in [*pairs]]


def has_content(program: Program, value: Any, before: Any) -> bool:
    """Whether the `content` of a value is the same as before. False may also mean "unknown"."""
    if type(before) is int:
        return _length(value) == before
    if type(before) is _Same:
        return True
    if type(before) is bytes:
        return _has_pickle(value, before)
    if type(before) is _Named and before.plain and _has_pickle(value, before.plain):
        return True
    return bool(content(program, value) == before)


def _has_pickle(value: Any, data: bytes) -> bool:
    try:
        return pickle.dumps(value, 5) == data
    except Exception:  # pickling runs user code
        return False


def _length(value: Any) -> int:
    try:
        return len(value)
    except Exception:  # most values have none
        return -1
