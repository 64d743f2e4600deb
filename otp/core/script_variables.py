"""Sends the code and the global variables of a script to other processes, each change once.

`Sender` remembers what each variable was when it was last sent. A change is

- a new assignment,
- for values up to COMPARED_BYTES_MAX also a change inside, which their pickle shows,
- for larger ones another length.

Classes change attribute by attribute. A `Bundle` has all variables that some code needs: those that
it names, those that these name, and so on.
"""

from __future__ import annotations

import functools
import io
import pickle
import threading
from collections.abc import Callable, Iterable
from enum import Enum
from itertools import repeat
from types import BuiltinFunctionType, FunctionType, MappingProxyType, ModuleType, NoneType
from typing import Any

from otp.core import script
from otp.core.messages import LARGE_BYTES_MIN
from otp.core.pickled import (
    MappedBuffers,
    Pickled,
    Reduced,
    dump_beside,
    dump_inheritable,
    keep_large,
)
from otp.core.script import DELETED, MAIN, Program, Variable
from otp.core.script_pickler import (
    ANY_NAME,
    Cell,
    Pickler,
    VariablePickler,
    attribute,
    attributes_of,
    is_imported,
    is_script_class,
)

COMPARED_BYTES_MAX = 64 * 1024
"""The largest pickle of a variable that is compared before each call."""
LARGE_VARIABLE_BYTES_MIN = 16 * 1024
"""The pickle of a variable of this size is sent to each process once."""
PARTS_DEPTH_MAX = 4
PARTS_MAX = 1_000
"""Limits for values that are compared part by part."""
BUNDLES_MAX = 256
"""Bundles that a program keeps. The oldest is removed first."""
_FIXED = frozenset({int, float, complex, str, bytes, bool, NoneType, ModuleType, range})
_CODE = (
    type,
    BuiltinFunctionType,
    staticmethod,
    classmethod,
    property,
    functools.cached_property,
    type(functools.lru_cache(len)),
)
_IGNORED = frozenset({"__name__", "__builtins__", "__loader__", "__spec__", "__cached__"})
_COMPUTED = ("._abc_impl", ".__annotations__")
"""Attributes that are computed anew each time."""
_NOTHING = object()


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


def _is_fixed(path: str, value: Any) -> bool:
    """Whether only a new assignment can change a variable with this value."""
    if type(value) in _FIXED:
        return True
    if "." in path and (path.endswith("__") or hasattr(type(value), "__get__")):
        return True  # what Python adds to a class, and its methods and properties
    if isinstance(value, FunctionType):
        return value.__module__ != MAIN or all(name.startswith("__") for name in value.__dict__)
    return isinstance(value, _CODE)


class _Same:
    """Identifies an immutable value. It holds a reference, so that the id is not reused."""

    __slots__ = ("_value",)

    def __init__(self, value: Any) -> None:
        self._value = value

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _Same) and self._value is other._value

    __hash__ = None  # type: ignore[assignment]


def content(value: Any, depth: int = 0) -> Any:
    """Returns what changes with the content of a value: its pickle, or the length of a large one.

    Values with code that cannot be pickled by name are compared part by part.
    """
    if type(value) in _FIXED or isinstance(value, _CODE):
        return _Same(value)
    if isinstance(value, MappingProxyType):
        return _Same(value), len(value)
    if not isinstance(value, FunctionType):
        file = _ShortFile()
        try:
            pickle.Pickler(file, 5).dump(value)
            return b"".join(file.parts)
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
    return [(key, content(part, depth + 1)) for key, part in [*pairs]]


class _Sent:
    """The last known state of a variable, for detecting changes."""

    __slots__ = ("content", "data", "needs", "order", "references", "value", "version")

    def __init__(self, path: str, value: Any, content: Any, version: int) -> None:
        self.value, self.content, self.version = value, content, version
        self.data: bytes | str | None = None
        self.needs: frozenset[str] = frozenset()
        self.references: dict[str, Any] = {}
        self.order = 101
        """Classes come first, then functions: other values may need them when they are loaded."""
        if is_script_class(value, path):
            self.order = path.count(".")
        elif isinstance(value, FunctionType | staticmethod | classmethod | property):
            self.order = 100


class _Group:
    """A global variable, together with its attributes if it is a class of the script."""

    def __init__(self, value: Any, sent: dict[str, _Sent]) -> None:
        self.value, self.sent = value, sent
        self._changing = [entry for entry in sent.values() if entry.content is not None]
        self._classes = [
            (
                entry.value.__dict__,
                [*entry.value.__dict__],
                [*map(id, entry.value.__dict__.values())],
            )
            for path, entry in sent.items()
            if is_script_class(entry.value, path)
        ]
        self.is_fixed = not self._changing and not self._classes

    def is_unchanged(self) -> bool:
        """Whether the content of the value is still the same."""
        for attributes, keys, ids in self._classes:
            if [*map(id, attributes.values())] != ids or [*attributes] != keys:
                return False
        return all(_has_content(one.value, one.content) for one in self._changing)


class Bundle:
    """The variables that some code needs."""

    def __init__(
        self,
        main: dict[str, Any],
        latest: dict[str, _Group],
        groups: dict[str, _Group],
        missing: set[str],
        *,
        is_any: bool,
    ) -> None:
        self._main, self._names = main, [*groups, *missing]
        self._latest, self._all_groups = latest, [*groups.values()]
        self._ids = self._ids_now()
        self._groups = [group for group in groups.values() if not group.is_fixed]
        self._all_names = [*main] if is_any else None
        sent = [pair for group in groups.values() for pair in group.sent.items()]
        sent.sort(key=lambda pair: pair[1].order)
        self.variables = [Variable(path, one.version, one.data) for path, one in sent]
        self.packed: dict[str, Any] = {}
        """Functions that were packed with these variables."""

    def _ids_now(self) -> list[int]:
        return [*map(id, map(self._main.get, self._names, repeat(_NOTHING)))]

    def is_current(self) -> bool:
        """Whether all variables are unchanged."""
        if self._ids_now() != self._ids:
            return False
        # A variable that has its old value again has a new version: other code has brought another.
        if [*map(self._latest.get, self._names[: len(self._all_groups)])] != self._all_groups:
            return False
        if self._all_names is not None and self._all_names != [*self._main]:
            return False
        return all(group.is_unchanged() for group in self._groups)


class Sender:
    """Finds and pickles the variables of a program."""

    def __init__(self, program: Program) -> None:
        self._program, self._main = program, program.module.__dict__
        self._sent: dict[str, _Sent] = {}
        self._groups: dict[str, _Group] = {}
        self._attributes: dict[str, frozenset[str]] = {}
        """The names of the attributes of each class."""
        self._version = 0
        self._names: dict[int, str] = {}
        self._cells: dict[int, Cell] = {}
        self._bundles: dict[frozenset[str], Bundle] = {}
        self._lock = threading.RLock()

    def bundle(self, names: frozenset[str]) -> Bundle:
        """Returns the variables that code with these names needs, as they are now."""
        with self._lock:
            bundle = self._bundles.get(names)
            if bundle is None or not bundle.is_current():
                self._bundles.pop(names, None)
                bundle = self._bundles[names] = self._collect(names)
                if len(self._bundles) > BUNDLES_MAX:
                    del self._bundles[next(iter(self._bundles))]
            return bundle

    def unchanged(
        self, function: Any, needs: frozenset[str], pack: Callable[[Any, frozenset[str]], Any]
    ) -> Any:
        """Returns `pack(function, needs)`, or its last result if no variable has changed since."""
        name = getattr(function, "__qualname__", "")
        if self._main.get(name) is not function:
            return pack(function, needs)
        bundle = self.bundle(needs | {name})
        if name not in bundle.packed:
            bundle.packed[name] = pack(function, needs)
        return bundle.packed[name]

    def version(self) -> int:
        """Notices all changes until now. Later ones have a greater version."""
        with self._lock:
            for name in [*self._main]:
                if name not in _IGNORED:
                    self._group(name)
            return self._version

    def _collect(self, names: frozenset[str]) -> Bundle:
        self._name_values()
        groups: dict[str, _Group] = {}
        missing, todo, is_any = set(), [*names], False
        while todo:
            name = todo.pop()
            if name == ANY_NAME:
                todo += [] if is_any else [*self._main]
                is_any = True
            elif name not in self._main:
                missing.add(name)
            elif name not in groups and name not in _IGNORED:
                groups[name] = self._group(name)
                for path, sent in groups[name].sent.items():
                    self._pickle(path, sent)
                    todo += sent.needs
        return Bundle(self._main, self._groups, groups, missing, is_any=is_any)

    def _name_values(self) -> None:
        names: dict[int, str] = {}
        for name, value in [*self._main.items()]:
            if type(value) in _FIXED or name in _IGNORED or is_imported(value):
                continue
            if isinstance(value, tuple | frozenset | Enum):
                continue  # equal ones may be the same object by chance
            if id(value) not in names or getattr(value, "__qualname__", None) == name:
                names[id(value)] = name
        self._names = names

    # ------------------------------------------------------------ changes

    def _group(self, name: str) -> _Group:
        """Returns a global variable as it is now."""
        value, group = self._main[name], self._groups.get(name)
        if group is None or group.value is not value or not group.is_unchanged():
            paths = self._notice(name, value)
            group = _Group(value, {path: self._sent[path] for path in paths})
            self._groups[name] = group
        return group

    def _notice(self, path: str, value: Any, *, is_new: bool = False) -> list[str]:
        """Gives a variable a new version if it has changed. Returns its path and those below."""
        sent = self._sent.get(path)
        is_same = sent is not None and (sent.value is value or path.endswith(_COMPUTED))
        is_new = is_new or not is_same
        if is_new or not _is_fixed(path, value):
            now = None if _is_fixed(path, value) else content(value)
            if is_new or sent is None or sent.content != now:
                self._sent[path] = _Sent(path, value, now, self._next_version(path))
        if not is_script_class(value, path):
            return [path]
        paths, attributes = [path], attributes_of(value)
        for name, other in attributes.items():
            paths += self._notice(f"{path}.{name}", other, is_new=is_new)
        known = self._attributes.get(path, frozenset()) | attributes.keys()
        self._attributes[path] = frozenset(known)
        for name in known - attributes.keys():
            gone = f"{path}.{name}"
            if self._sent[gone].value is not _NOTHING:
                self._sent[gone] = _Sent(gone, _NOTHING, None, self._next_version(gone))
                self._sent[gone].data = DELETED
            paths.append(gone)
        return paths

    def _next_version(self, path: str) -> int:
        """In other processes than the program itself, a change is no news for the others."""
        if not self._program.is_own:
            return self._program.versions.get(path, 0)
        self._version += 1
        return self._version

    # ------------------------------------------------------------ pickles

    def _pickle(self, path: str, sent: _Sent) -> None:
        """Pickles a variable, unless that was done, and its references still have these names.

        If it cannot be pickled, its data is a text that says why.
        """
        module, references = self._program.module, sent.references.items()
        if sent.data is not None and all(attribute(module, k) is v for k, v in references):
            return
        with io.BytesIO() as file:
            names, cells = self._names, self._cells
            pickler = VariablePickler(file, self._program, path, names=names, cells=cells)
            try:
                pickler.dump_variable(sent.value)
            except Exception as error:  # pickling runs user code
                sent.data = f"{type(error).__name__}: {error}"
            else:
                sent.data, sent.needs = file.getvalue(), frozenset(pickler.needs)
                sent.references = pickler.references


def _has_content(value: Any, before: Any) -> bool:
    if type(before) is int:
        return _length(value) == before
    if type(before) is _Same:
        return True
    if type(before) is bytes:
        try:
            return pickle.dumps(value, 5) == before
        except Exception:  # pickling runs user code
            return False
    return bool(content(value) == before)


def _length(value: Any) -> int:
    try:
        return len(value)
    except Exception:  # most values have none
        return -1


# ---------------------------------------------------------------- values for other processes

_senders: dict[str, Sender] = {}


def sender() -> Sender:
    """Returns the sender for the variables of the program that runs now."""
    program = script.current()
    found = _senders.get(program.id)
    if found is None:
        found = _senders[program.id] = Sender(program)
    return found


class Script:
    """A value of a script, pickled with references to the global variables that it uses.

    `needs` has the names of these variables, and of others that are sent with it. `kind` decides
    which buffers stay beside the pickle: see `keep_large`.
    """

    def __init__(
        self, value: Any, needs: frozenset[str] = frozenset(), kind: type[list[memoryview]] = list
    ) -> None:
        self._program = script.current().id
        self._buffers = kind()
        with io.BytesIO() as file:
            pickler = Pickler(file, protocol=5, buffer_callback=keep_large(self._buffers))
            dump_inheritable(pickler, value, is_shared=kind is MappedBuffers)
            self._data = file.getvalue()
        self.needs = needs | pickler.needs

    def with_variables(self, *, has_initializer: bool = False) -> Reduced:
        """Returns what to pickle for a process that may have none of the variables."""
        started = sender().version() if has_initializer else 0
        return self.referring(sender().bundle(self.needs).variables, started)

    def referring(self, variables: Iterable[Variable] = (), started: int = 0) -> Reduced:
        """Returns what to pickle for a process that has all other variables."""
        data, buffers = pickle.PickleBuffer(self._data), [*map(pickle.PickleBuffer, self._buffers)]
        sent = tuple((path, version, _buffer(data)) for path, version, data in variables)
        return Reduced(script.load, (self._program, started, sent, data, buffers))


def _buffer(data: Any) -> Any:
    """Lets a pickler keep large data beside the pickle, without a copy."""
    return pickle.PickleBuffer(data) if data and len(data) >= LARGE_BYTES_MIN else data


def dump_function(
    function: Callable[..., Any], needs: frozenset[str]
) -> tuple[bytes, Callable[[], bytes | Pickled] | None]:
    """Pickles a function with the variables that it needs, but without the data of large ones.

    Returns also a function that pickles all of them, or None if none is large.
    """
    script = Script(function, needs)
    variables = sender().bundle(script.needs).variables
    short = [
        variable._replace(data=None)
        if variable.data and len(variable.data) >= LARGE_VARIABLE_BYTES_MIN
        else variable
        for variable in variables
    ]
    data = pickle.dumps(script.referring(short), 5)
    if short == variables:
        return data, None
    return data, lambda: dump_beside(script.referring(variables))
