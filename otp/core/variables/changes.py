"""Notices changes inside the value of a script's variable.

A script may change a global list, array or object in place, and its workers must then get the new
value. So before each call, the sender asks whether the value still `matches` its last `Content`.
Only immutable values are skipped. A read-only array is not one: it can change through its base.
"""

from __future__ import annotations

import array
import contextvars
import functools
import hashlib
import io
import operator
import pickle
import sys
import threading
from collections.abc import Sequence
from contextlib import suppress
from types import (
    BuiltinFunctionType,
    CellType,
    CodeType,
    FunctionType,
    MethodType,
    ModuleType,
    NoneType,
)
from typing import Any, Protocol
from weakref import WeakSet

from otp.core import script_pickler
from otp.core.imports.importer import is_importable
from otp.core.reducers.random_generators import GENERATORS, reduce_generator
from otp.core.script import Program

SMALL_BYTES_MAX = 64 * 1024
"""The largest pickle for which `is_small` is true."""
PIECE_ITEMS = 8192
"""An array with gaps is hashed in pieces of so many items."""
FIXED = frozenset({int, float, complex, str, bytes, bool, NoneType, ModuleType, range})
_LRU_CACHE = type(functools.lru_cache(len))
CODE = (
    type,
    BuiltinFunctionType,
    staticmethod,
    classmethod,
    property,
    functools.cached_property,
    _LRU_CACHE,
)
_BY_IDENTITY = (ModuleType, CodeType, io.TextIOWrapper)
"""cloudpickle would read these anew for each call."""


class Content(Protocol):
    """What a value has contained at one moment."""

    @property
    def cells(self) -> Sequence[CellType]:
        """The variables that its functions have captured."""

    def matches(self, value: Any) -> bool:
        """Whether the value still contains the same."""


def content(program: Program, value: Any) -> Content | None:
    """Returns what a value contains now, or None if it cannot change."""
    if _is_immutable(value) or _goes_by_name(program, value):
        return None
    if type(value) in (list, dict, set) or _function_in(value):
        parts = Parts(value)
        if FIXED.issuperset(map(type, parts.parts)):  # the usual case, without a step for each
            return parts
        if all(_is_immutable(part) or _goes_by_name(program, part) for part in parts.parts):
            return parts
    return Digest(program, value)


def _is_immutable(value: Any) -> bool:
    if type(value) is tuple or type(value) is frozenset:
        with suppress(RecursionError):
            return FIXED.issuperset(map(type, value)) or all(map(_is_immutable, value))
    return type(value) in FIXED or type(value) is CodeType


def _goes_by_name(program: Program, value: Any) -> bool:
    """Whether this is code that workers import, or a class whose attributes are sent apart."""
    kind = type(value)
    if kind is BuiltinFunctionType:  # `prices.get` is one too, and brings its dict
        return issubclass(type(value.__self__), ModuleType | NoneType | type)
    if issubclass(kind, type):
        return is_importable(value) or script_pickler.variable(program, value.__qualname__) is value
    if kind is FunctionType or kind is _LRU_CACHE:
        return hasattr(value, "__qualname__") and is_importable(value)
    return False


# ---------------------------------------------------------------- values with immutable parts


class Parts:
    """The items or attributes of a value, which are compared by their identity.

    That is exact if they are immutable, and several times as fast as a pickle.
    """

    def __init__(self, value: Any) -> None:
        self.parts = _parts_of(value)
        function = _function_in(value)
        self.cells: Sequence[CellType] = (function and function.__closure__) or ()

    def matches(self, value: Any) -> bool:
        now = _parts_of(value)
        return len(now) == len(self.parts) and all(map(operator.is_, now, self.parts, strict=False))


def _parts_of(value: Any) -> list[Any]:
    kind = type(value)
    if kind is dict:
        return [*value, *value.values()]
    if kind is list or kind is set or kind is tuple:
        return [*value]
    if (function := _function_in(value)) is None:
        with suppress(AttributeError, TypeError):
            return _parts_of(dict(object.__getattribute__(value, "__dict__")))
        return []

    parts = [function.__code__, function.__defaults__]
    if function.__kwdefaults__:
        parts += _parts_of(function.__kwdefaults__)
    if function.__dict__:
        parts += _parts_of(function.__dict__)
    if function.__closure__:
        parts += map(captured, function.__closure__)
    return parts


def _function_in(value: Any) -> FunctionType | None:
    """Returns a function, or the only one in a descriptor."""
    if type(value) is staticmethod or type(value) is classmethod:
        value = value.__func__
    elif type(value) is property and value.fset is None and value.fdel is None:
        value = value.fget
    return value if type(value) is FunctionType else None


def captured(cell: CellType) -> Any:
    """Returns the value of a captured variable, or the class of cells if it has none yet."""
    try:
        return cell.cell_contents
    except ValueError:
        return CellType


# ---------------------------------------------------------------- all other values


class Digest:
    """The hash of a value's pickle. It does not look into the objects in `ends`.

    With `ignores_caches`, the value of a `functools.cached_property` does not count.
    """

    def __init__(
        self, program: Program, value: Any, ends: Sequence[Any] = (), ignores_caches: bool = False
    ) -> None:
        self._options = program, ends, ignores_caches
        self._is_careful = False
        pickler = self._read(value)
        self.hash = pickler and pickler.file.hash.digest()
        """None if the value cannot be read, as when it is nested too deeply."""
        self.cells: Sequence[CellType] = pickler.cells if pickler else ()
        self._named = pickler and pickler.named  # so that no other object gets one of these ids

    def matches(self, value: Any) -> bool:
        pickler = self._read(value)
        return pickler is not None and pickler.file.hash.digest() == self.hash

    def _read(self, value: Any) -> _HashingPickler | None:
        while True:
            pickler = _HashingPickler(_HashingFile(), *self._options, is_careful=self._is_careful)
            try:
                pickler.dump(value)
            except Exception:  # pickling runs user code
                if self._is_careful:
                    return None
                self._is_careful = True
            else:
                return pickler


def is_small(program: Program, value: Any) -> bool:
    """Whether the `content` of a value is cheap. This reads only its beginning."""
    if type(value) in FIXED:
        return True
    try:
        _HashingPickler(_HashingFile(SMALL_BYTES_MAX), program, is_careful=True).dump(value)
    except _TooLarge, Exception:  # pickling runs user code
        return False
    return True


class _TooLarge(BaseException):
    """Ends a pickle. It must pass the handlers for the errors of single objects."""


class _HashingFile:
    """Hashes a pickle. The pickler hands it large buffers as they are, so nothing is copied."""

    def __init__(self, room: int = sys.maxsize) -> None:
        self.hash = hashlib.sha256()
        self._room = room

    def write(self, data: Any) -> None:
        view = pickle.PickleBuffer(data).raw()
        self._room -= len(view)
        if self._room < 0:
            raise _TooLarge
        self.hash.update(view)


class _HashingPickler(pickle.Pickler):
    """Writes all that `VariablePickler` would send, but faster. The result cannot be loaded.

    An object that cannot be pickled counts by its identity, so a lock hides no change beside it.
    Unless `is_careful`, only the first object of each class is tried, and a later one may raise.
    """

    def __init__(
        self,
        file: _HashingFile,
        program: Program,
        ends: Sequence[Any] = (),
        ignores_caches: bool = False,
        *,
        is_careful: bool,
    ) -> None:
        super().__init__(file, 5)
        self.file = file
        self.cells: list[CellType] = []
        self.named: list[Any] = []
        """The objects whose ids are in the pickle."""
        self._program = program
        self._ignores_caches = ignores_caches
        self._is_careful = is_careful
        self._plain: set[int] = set()
        """The ids of the classes whose objects need no help."""
        if ends:  # the pickler takes them for objects that it has written already
            self.memo = {id(one): (place, one) for place, one in enumerate(ends)}

    def reducer_override(self, obj: Any) -> Any:
        if id(type(obj)) in self._plain or obj is int:
            return NotImplemented
        try:
            return self._reduce_code(obj) or self._reduce_buffer(obj) or self._reduce_object(obj)
        except RecursionError:
            raise
        except Exception:  # pickling runs user code
            return self._identity(obj)

    def _identity(self, obj: Any, state: Any = None) -> tuple[Any, ...]:
        """As a state, the parts of an object may lead back to it."""
        self.named.append(obj)
        return int, (id(obj),), state

    def _reduce_code(self, obj: Any) -> tuple[Any, ...] | None:
        kind = type(obj)
        if issubclass(kind, _BY_IDENTITY) or _goes_by_name(self._program, obj):
            return self._identity(obj)
        if kind is FunctionType:
            self.cells += obj.__closure__ or ()
            return self._identity(obj.__code__, _parts_of(obj))
        if kind is _LRU_CACHE:
            return self._identity(obj, vars(obj))
        if issubclass(kind, type):
            own = vars(obj).items()
            return self._identity(obj, [pair for pair in own if not pair[0].endswith("__")])
        if kind is MethodType:
            return int, (), (obj.__func__, obj.__self__)
        return None

    def _reduce_buffer(self, obj: Any) -> tuple[Any, ...] | None:
        """Hashes the buffers that their own `__reduce__` would copy."""
        kind = type(obj)
        if kind is array.array or (kind is memoryview and obj.contiguous):
            self.file.write(obj)
            view = memoryview(obj)
            return int, (view.format, view.shape)

        numpy: Any = sys.modules.get("numpy")
        if numpy is None or not (kind is numpy.ndarray or kind is numpy.memmap):
            return None
        if obj.dtype.hasobject or not obj.nbytes:
            return None
        if obj.flags.forc:
            self.file.write(obj.ravel("K").view("u1"))
        else:
            for piece in numpy.nditer(obj, ["external_loop", "buffered"], buffersize=PIECE_ITEMS):
                self.file.write(piece.tobytes())
        return int, (obj.dtype, obj.shape, obj.strides)

    def _reduce_object(self, obj: Any) -> Any:
        kind = type(obj)
        if kind.__name__ in GENERATORS and reduce_generator(obj):
            return self._identity(obj)  # each worker uses its own
        if issubclass(kind, threading.local):
            return self._identity(obj, obj.__dict__)
        if kind is contextvars.ContextVar:
            return self._identity(obj, [obj.get()])
        if kind is WeakSet:
            return self._identity(obj, [*obj])

        reducer = script_pickler.Pickler.dispatch_table.get(kind)
        reduced = obj.__reduce_ex__(5) if reducer is None else reducer(obj)
        if isinstance(reduced, str):  # it is a singleton
            return self._identity(obj, getattr(obj, "__dict__", None))
        if caches := self._ignores_caches and _cached_properties(kind):
            return _without(caches, reduced)
        if reducer is None and not self._is_careful and not _needs_help(kind):
            self._plain.add(id(kind))
        return reduced


def _needs_help(kind: type) -> bool:
    """Whether another object of this class may get another answer from `reducer_override`."""
    is_array = kind.__name__ in ("ndarray", "memmap")
    return is_array or kind is BuiltinFunctionType or kind.__name__ in GENERATORS


def _cached_properties(kind: type) -> set[str]:
    members = (member for base in kind.__mro__ for member in vars(base).items())
    return {name for name, one in members if type(one) is functools.cached_property}


def _without(names: set[str], reduced: tuple[Any, ...]) -> tuple[Any, ...]:
    make, arguments, state, *rest = (*reduced, None)[: max(len(reduced), 3)]
    if type(state) is dict:
        state = {name: one for name, one in state.items() if name not in names} or None
    return make, arguments, state, *rest
