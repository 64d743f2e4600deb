"""Pickles the value of a log record's field, so that its copy never runs a finalizer.

A finalizer cleans up what the original still uses, such as a temporary folder. So the copy of an
object with `__del__` is of a subclass without one. If an object's own code builds the copy, nothing
can keep that code from adding a finalizer, and the value is refused.
"""

from __future__ import annotations

import abc
import copyreg
import dis
import enum
import functools
import gc
import io
import pickle
import sys
import typing
import weakref
from collections.abc import Callable, Iterator
from types import CodeType, FunctionType, MethodType, WrapperDescriptorType
from typing import Any

from otp.core import script
from otp.core.imports.importer import is_importable
from otp.core.pickled import Reduced, prepare

_CODE = (type, FunctionType)
_CONTAINERS = frozenset([list, tuple, set, frozenset, dict])
_INERT = frozenset(
    [
        *(("builtins", kind.__name__) for kind in (*_CONTAINERS, bytes, bytearray, complex)),
        *(("datetime", name) for name in ("date", "time", "datetime", "timedelta", "timezone")),
        ("decimal", "Decimal"),
        ("fractions", "Fraction"),
        ("pathlib", "PosixPath"),
        ("pathlib._local", "PosixPath"),  # in Python 3.13
        ("uuid", "UUID"),
    ]
)
"""Classes whose pickling runs no code of the user's, and which every program can load."""
_STANDARD_HASHES = (None, object.__hash__, enum.Enum.__hash__, int.__hash__, str.__hash__)
_HOOKS = frozenset(
    f"__{name}__"
    for name in (
        *("new", "del", "class", "slots", "getattr", "getattribute"),
        *("reduce", "reduce_ex", "getstate", "setstate", "getnewargs", "getnewargs_ex"),
    )
)
"""The attributes with which a class takes part in the pickling of its objects."""
_BOOKKEEPERS = ("weakref", "_weakrefset", "sqlalchemy", "blinker")
"""Packages whose functions only forget an object when its weak reference dies."""
_NEIGHBOURS_MAX = 1_000
"""Parts of an object that are searched for a finalizer, if its own code builds its copy."""


class HasFinalizer(Exception):
    """A copy of the value could run a finalizer."""


def is_inert(value: Any) -> bool:
    """Whether a value has only built-in values, dates and the like, whose text is harmless."""
    if (type(value).__module__, type(value).__qualname__) not in _INERT:
        return False
    dumped = dump_harmless(value)
    return dumped is not None and not dumped[1]


def dump_harmless(value: Any) -> tuple[bytes, set[str]] | None:
    """Pickles a value if neither that nor its loading runs code of the user's, or returns None.

    Returns also the modules of those classes that are not inert. Their import would run code.
    """
    file = io.BytesIO()
    pickler = _HarmlessPickler(file, 5)
    pickler.value = value
    pickler.modules = set()
    try:
        pickler.dump(value)
    except Exception:  # it may also be too deep, or a thread may have changed it
        return None
    return file.getvalue(), pickler.modules


class _HarmlessPickler(pickle.Pickler):
    value: Any
    modules: set[str]

    def reducer_override(self, obj: Any) -> Any:
        kind: Any = type(obj)  # `isinstance` would wake a lazy proxy
        is_class = issubclass(kind, type)
        if is_class:
            kind = obj
        # Some versions of Python find the member of an Enum with `getattr`.
        if obj is getattr or (kind.__module__, kind.__qualname__) in _INERT:
            return NotImplemented
        if type(kind) not in (type, enum.EnumType) or not _is_simple_class(kind):
            raise pickle.PicklingError

        # A part may be in a set, whose loading would run its `__hash__`.
        is_part = not is_class and obj is not self.value
        if is_part and kind.__hash__ not in _STANDARD_HASHES:
            raise pickle.PicklingError
        self.modules.add(kind.__module__)
        return NotImplemented


@functools.lru_cache(maxsize=1_000)
def _is_simple_class(kind: Any) -> bool:
    if issubclass(kind, enum.Enum):
        has_hook = getattr(kind.__reduce_ex__, "__module__", None) != "enum"
    else:
        has_hook = any(not _HOOKS.isdisjoint(vars(base)) for base in kind.__mro__[:-1])
    if has_hook or not kind.__dictoffset__ or kind in copyreg.dispatch_table:
        return False
    return is_importable(kind)


class Dumped(typing.NamedTuple):
    """The pickle of a value."""

    data: bytes
    names: frozenset[str]
    """The classes and functions that are needed to load it."""
    has_finalizer: bool
    """Whether the original has one."""


def dump(value: Any) -> Dumped:
    """Pickles a value for the program. Raises HasFinalizer, or whatever its pickling raises."""
    if type(value).__module__ == script.MAIN:
        return _dump_script(value)
    try:
        return _dump_with(_ByNamePickler, value).result()
    except HasFinalizer:
        raise
    except Exception:  # it has code of a script, or needs cloudpickle
        return _dump_script(value)


def _dump_script(value: Any) -> Dumped:
    pickler: Any = script.discovering(_dump_with, _script_pickler(), value)
    dumped: Dumped = pickler.result()
    program = pickler.program or script.current()
    loaded = Reduced(script.load, (program.id, 0, (), dumped.data, []))
    return dumped._replace(data=pickle.dumps(loaded, 5))


def _dump_with(kind: type[_Guard], value: Any) -> _Guard:
    pickler: Any = kind()
    finish = prepare(pickler, is_shared=False)
    try:
        pickler.dump(value)
    finally:
        finish()
    return typing.cast(_Guard, pickler)


class _Guard:
    """The part of a pickler that looks at each object for a finalizer."""

    def __init__(self) -> None:
        self._file = io.BytesIO()
        self._names: set[str] = set()
        self._has_finalizer = False
        super().__init__(self._file, protocol=5)  # type: ignore[call-arg]

    def result(self) -> Dumped:
        return Dumped(self._file.getvalue(), frozenset(self._names), self._has_finalizer)

    def reducer_override(self, obj: Any) -> Any:
        kind = type(obj)
        code = obj if issubclass(kind, _CODE) else kind
        self._names.add(f"{code.__module__}:{code.__qualname__}")
        if code is obj:
            return self._reduce(obj)

        if _has_own_reducer(kind) or hasattr(kind, "__setstate__"):
            # A standard container, such as a deque, leaves its items to the pickler.
            is_standard = str(kind.__module__).partition(".")[0] in sys.stdlib_module_names
            parts = [] if is_standard else _neighbours(obj)
            if any(map(has_finalizer, (obj, *parts))):
                raise HasFinalizer
        elif has_del(kind):
            self._has_finalizer = True
            return _reduce_without_del(obj, kind)
        return self._reduce(obj)

    def _reduce(self, obj: Any) -> Any:
        return super().reducer_override(obj)  # type: ignore[misc]


class _ByNamePickler(_Guard, pickle.Pickler):
    def _reduce(self, obj: Any) -> Any:
        is_code = isinstance(obj, _CODE)
        if (is_code and not is_importable(obj)) or getattr(obj, "__module__", None) == script.MAIN:
            raise pickle.PicklingError
        return NotImplemented


@functools.cache
def _script_pickler() -> type[_Guard]:
    from otp.core.script_pickler import Pickler  # it is large

    return type("ScriptPickler", (_Guard, Pickler), {})


def _has_own_reducer(kind: Any) -> bool:
    is_default = kind.__reduce_ex__ is object.__reduce_ex__ and kind.__reduce__ is object.__reduce__
    return not is_default or kind in copyreg.dispatch_table


def has_del(kind: type) -> bool:
    """Whether a class has `__del__`. That of a built-in one, such as `BytesIO`, does no harm."""
    method = getattr(kind, "__del__", None)
    return method not in (None, _do_nothing) and type(method) is not WrapperDescriptorType


def has_finalizer(obj: Any) -> bool:
    """Whether code runs when this object is collected."""
    if type(obj) is weakref.finalize or has_del(type(obj)):
        return True
    references = [one for one in weakref.getweakrefs(obj) if type(one) is weakref.ref]
    return any(_is_finalizer(one.__callback__) for one in references)


def _is_finalizer(callback: Any) -> bool:
    """Whether the callback of a weak reference may do more than forget the object."""
    if callback is None or type(getattr(callback, "__self__", None)) in _CONTAINERS:
        return False  # as in `weakref.ref(obj)` and `weakref.ref(obj, references.discard)`
    function = callback.__func__ if type(callback) is MethodType else callback
    if type(function) is not FunctionType:
        return True  # such as `weakref.finalize`
    is_known = str(function.__module__).partition(".")[0] in _BOOKKEEPERS
    return not is_known and not _only_forgets(function.__code__)


@functools.lru_cache(maxsize=1_000)
def _only_forgets(code: CodeType) -> bool:
    """Whether code calls nothing but the methods that take an item out of a container."""
    steps = [*dis.get_instructions(code)]
    calls = sum(step.opname.startswith("CALL") for step in steps)
    methods = (step.argval for step in steps if step.opname in ("LOAD_METHOD", "LOAD_ATTR"))
    removals = sum(name in ("pop", "discard", "remove") for name in methods)
    return calls <= removals and "os" not in code.co_names


def _neighbours(obj: Any) -> Iterator[Any]:
    """Yields the attributes of an object, and what those that are containers hold."""
    found = gc.get_referents(obj)
    for number, one in enumerate(found):
        if number == _NEIGHBOURS_MAX:
            return
        if type(one) in _CONTAINERS:
            found += gc.get_referents(one)[:_NEIGHBOURS_MAX]
        elif not issubclass(type(one), type):
            yield one


def _reduce_without_del(obj: Any, kind: type) -> tuple[Any, ...]:
    """Reduces an object to one of `_without_del(kind)`."""
    hooks = [base for base in kind.__mro__ if "__init_subclass__" in vars(base)]
    if type(kind) not in (type, abc.ABCMeta) or not set(hooks) <= {object, typing.Generic}:
        raise HasFinalizer  # a subclass would run code of the user's, which may register it
    reduced: Any = object.__reduce_ex__(obj, 5)
    create, arguments, *state = reduced
    return _create_without_del, (create, kind, *arguments[1:]), *state


def _create_without_del(create: Callable[..., Any], kind: type, *arguments: Any) -> Any:
    return create(_without_del(kind), *arguments)


def _do_nothing(_: object) -> None:
    pass


@functools.lru_cache(maxsize=1_000)
def _without_del(kind: type) -> type:
    attributes = {
        "__slots__": (),
        "__module__": kind.__module__,
        "__qualname__": kind.__qualname__,
        "__del__": _do_nothing,
        # A handler may pickle the record again, and no module has this class.
        "__reduce_ex__": lambda self, _: _reduce_without_del(self, kind),
    }
    return type(kind)(kind.__name__, (kind,), attributes)
