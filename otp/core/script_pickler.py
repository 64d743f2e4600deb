"""Pickles by value what other processes cannot import: code of scripts, notebooks and closures.

Global variables of a script are pickled as references. See `script` and `script_variables`.
cloudpickle handles classes and functions that are defined in other functions.

Import this module only on demand: it loads logging and threading, which double the time of a fork.
"""

from __future__ import annotations

import abc
import builtins
import contextvars
import copyreg
import dis
import functools
import io
import itertools
import operator
import os
import re
import sys
import threading
import types
import typing
import weakref
from collections.abc import Callable, Iterable, Iterator
from enum import Enum
from types import BuiltinFunctionType, CodeType, FunctionType
from typing import IO, Any, ClassVar
from weakref import WeakKeyDictionary, WeakValueDictionary

import cloudpickle
import msgspec
from cloudpickle import cloudpickle as by_value

from otp.core import class_hooks, ctypes_classes, pickled, script
from otp.core.hints import older_structs
from otp.core.hints.reading import annotations_of, is_alias
from otp.core.hints.reducers import HintReducer
from otp.core.imports.importer import is_importable
from otp.core.module_objects import (
    ImportingBuiltins,
    ImportingGlobals,
    reduce_sentinel,
)
from otp.core.pickled import Reduced
from otp.core.reducers.lazy_imports import LAZY_IMPORT, reduce_lazy
from otp.core.reducers.random_generators import GENERATORS, reduce_generator
from otp.core.script import MAIN, Need, Program
from otp.core.script_loading import local_classes

_NEVER_SENT = ("__msgspec_cache__", "__annotate__", "__annotate_func__", "__annotations_cache__")
"""Caches of a class, and the code of its annotations, which are sent as values instead."""
_CREATED = frozenset(
    {
        "__module__",
        "__qualname__",
        "__slots__",
        "__orig_bases__",
        "__dict__",
        "__weakref__",
        "__firstlineno__",
        *_NEVER_SENT,
        "__slotnames__",
        "_abc_impl",
    }
)
"""Attributes that a class has from its creation, or that Python adds."""
_STRUCT_NAMES = _CREATED | {
    "__annotations__",
    "__doc__",
    "__match_args__",
    "__parameters__",
    "__post_init__",
    "__static_attributes__",
    "__struct_config__",
    "__struct_defaults__",
    "__struct_encode_fields__",
    "__struct_fields__",
}
"""The same for a Struct."""


def _reduce_code(code: CodeType) -> tuple[Any, ...]:
    """Keeps the name of the source file, for tracebacks. cloudpickle replaces it."""
    make, arguments, *rest = cloudpickle.Pickler.dispatch_table[CodeType](code)
    replaced = "<dynamic-code>"
    named = (code.co_filename if type(p) is str and p == replaced else p for p in arguments)
    return make, tuple(named), *rest


def _reduce_weak_keys(value: weakref.WeakKeyDictionary[Any, Any]) -> tuple[Any, ...]:
    """Caches of decorators have classes as keys. Other keys would vanish on the way."""
    if not all(isinstance(key, type) for key in value):
        raise TypeError("cannot pickle a WeakKeyDictionary unless its keys are classes")
    return WeakKeyDictionary, (dict(value),)


def _reduce_cached_property(value: functools.cached_property[Any]) -> tuple[Any, ...]:
    state = {"attrname": value.attrname, "__doc__": value.__doc__}
    return type(value), (value.func,), state


def _reduce_partialmethod(value: functools.partialmethod[Any]) -> tuple[Any, ...]:
    """Since Python 3.14, its `__new__` needs the function, which pickle does not pass."""
    return type(value), (value.func,), vars(value)


def _reduce_lru_cache(value: Any) -> tuple[Any, ...]:
    return _make_lru_cache, (value.__wrapped__, value.cache_parameters()), dict(value.__dict__)


def _make_lru_cache(function: Callable[..., Any], parameters: dict[str, Any]) -> Any:
    return functools.lru_cache(**parameters)(function)


_LRU_CACHE = type(functools.lru_cache(len))
_CODE_AND_HINTS = (type, FunctionType, _LRU_CACHE, typing.ForwardRef, types.GenericAlias)
_NAME = re.compile(r"[^\W\d]\w*")


class Pickler(cloudpickle.Pickler):  # type: ignore[misc]  # it has no types
    """Pickles a value with references to the global variables of scripts."""

    dispatch_table: ClassVar[Any] = pickled.ReducerChain(
        {
            CodeType: _reduce_code,
            WeakKeyDictionary: _reduce_weak_keys,
            functools.cached_property: _reduce_cached_property,
            functools.partialmethod: _reduce_partialmethod,
        },
        cloudpickle.Pickler.dispatch_table,
    )

    def __init__(self, file: IO[bytes], *, path: str = "", **options: Any) -> None:
        super().__init__(file, **options)
        self.program: Program | None = None
        """The first script that the value uses."""
        self.references: dict[Need, Any] = {}
        """The values to which the pickle refers, by their names."""
        self._needs: set[Need] = set()
        self._mentioned: set[str] = set()
        """Names in type hints, which do not say to which script they belong."""
        self._path = path
        """The variable that is pickled itself, by value."""
        self._programs = script.all_programs()
        self._cells: dict[int, Cell] = {}
        self._hints = HintReducer()
        self._data_classes: dict[int, type] = {}
        """The classes in this pickle that have passed `_is_data_class`, by their ids."""

    def needs(self, program: Program) -> frozenset[Need]:
        """Returns the variables that the value or its code uses. Hints belong to `program`."""
        return frozenset([*self._needs, *((program, name) for name in self._mentioned)])

    def _need(self, program: Program, names: Iterable[str]) -> None:
        self.program = self.program or program
        self._needs.update((program, name) for name in names)

    def reducer_override(self, obj: Any) -> Any:
        """Returns how to pickle an object by value or reference. See `pickle.Pickler`."""
        kind = type(obj)
        # A proxy claims the class of its target, which may be code.
        if id(kind) in self._data_classes and getattr(obj, "__class__", None) is kind:
            if getattr(obj, "__module__", None) == MAIN:
                return self._reference(obj) or NotImplemented
            return NotImplemented

        found = self._reduce_any(obj)
        if found is NotImplemented and _is_data_class(kind):
            self._data_classes[id(kind)] = kind
        return found

    def _reduce_any(self, obj: Any) -> Any:
        """A rule that applies to only some objects of a class needs one in `_is_data_class`."""
        if type(obj) is object:
            return reduce_sentinel(obj)
        if type(obj) is LAZY_IMPORT:
            return reduce_lazy(obj)
        if type(obj).__name__ in GENERATORS and (own := reduce_generator(obj)):
            return own
        # Only a message takes a handle. In a variable, it would replace the worker's own.
        if type(self) is Pickler and "_otp_reduce" in type(obj).__dict__:
            return obj._otp_reduce()
        module = getattr(obj, "__module__", None)
        if module == MAIN and (found := self._reference(obj)) is not None:
            return found
        if isinstance(obj, typing.ForwardRef):
            self._needs_text(obj.__forward_arg__)
        if type(obj) is types.GenericAlias:
            self._needs_text(" ".join(part for part in obj.__args__ if isinstance(part, str)))
        if (found := self._hints.reduce(obj)) is not None:
            return self._with_late_state(obj, found)
        if isinstance(obj, FunctionType):
            variables = obj.__globals__
            if isinstance(variables, ImportingGlobals):
                variables = variables.variables
            if (program := script.owner(variables)) is not None:
                return self._reduce_function(obj, program)
            if is_library(module) and not is_importable(obj):
                return self._reduce_function(obj, None)
        if isinstance(obj, type) and issubclass(obj, msgspec.Struct) and not is_importable(obj):
            local_classes.note_sent(obj)
            find = functools.partial(_find_struct, _struct_id(obj))
            return _reduce_struct(obj, find, _describe_struct(obj))
        if ctypes_classes.is_ctypes_class(obj) and not is_importable(obj):
            derived = ctypes_classes.reduce_derived(obj)
            return derived or ctypes_classes.reduce_class(obj)
        if type(obj) is _LRU_CACHE and not is_importable(obj):
            return _reduce_lru_cache(obj)
        if is_library(module) and (name := _constant_name(obj)):
            return getattr, (sys.modules[str(module)], name)
        found = super().reducer_override(obj)
        if isinstance(obj, type) and found is not NotImplemented and len(found) > 2:
            local_classes.note_sent(obj)
            attributes, _ = found[2]
            for name in _NEVER_SENT:
                attributes.pop(name, None)
            attributes["__annotations__"] = annotations_of(obj)
            if found[0] is by_value._make_skeleton_class and is_from_script(obj):
                return *self._reduce_local_class(obj, found[1]), *found[2:]
        return found

    def _reduce_local_class(self, cls: type, skeleton: tuple[Any, ...]) -> tuple[Any, ...]:
        """Returns how to create a class of a script that is no global variable."""
        head = None
        hooks = None
        # The script's hooks have not yet seen a class that a worker has defined.
        if class_hooks.hooks_of(cls) and script.current().is_own:
            _, head = _reduce_class(cls)
            if class_hooks.has_module_hooks(cls):
                hooks = _with_hooks(cls, head, self)
        return _make_local_class, (skeleton, head, hooks)

    def _with_late_state(self, obj: Any, reduced: tuple[Any, ...]) -> tuple[Any, ...]:
        """Lets a subclass postpone a state that is not needed while the pickle is loaded."""
        return reduced

    def _dynamic_function_reduce(self, function: FunctionType) -> Any:
        """cloudpickle drops type parameters, and fails at an annotation with an unknown name."""
        copy = FunctionType(function.__code__, function.__globals__, closure=function.__closure__)
        _set_function_state(copy, (_function_state(function), function.__dict__, ()))
        reduced = super()._dynamic_function_reduce(copy)
        if parameters := getattr(function, "__type_params__", ()):
            _, attributes = reduced[2]
            attributes["__type_params__"] = parameters
        return reduced

    def _reference(self, obj: Any) -> Any:
        """Returns a reference, if the object is a global variable of a script by its own name."""
        path = getattr(obj, "__qualname__", None) or getattr(obj, "__name__", None)
        if not isinstance(path, str) or "<" in path:
            return None
        for program in self._programs:
            if variable(program, path) is obj:
                if path == self._path and program is self.program:
                    return None
                first, *attributes = path.split(".")
                if first == self._path and ctypes_classes.is_ctypes_class(variable(program, first)):
                    return None  # it is sent with its class
                self._need(program, [first, *(f".{name}" for name in attributes)])
                self.references[program, path] = obj
                return script.find, (program.id, path)
        return None

    def _reduce_function(self, function: FunctionType, program: Program | None) -> tuple[Any, ...]:
        """Pickles code, but not its global variables: those are in the module of the program."""
        if program:
            hinted = _NAME.findall(" ".join(_texts(annotations_of(function))))
            self._need(program, [*names_in(function.__code__), "__package__", *hinted])
        state = _function_state(function)
        cells = [self._cell(cell) for cell in function.__closure__ or ()]
        contents = [(cell, cell.cell.cell_contents) for cell in cells if not _is_empty(cell.cell)]
        where = program.id if program else _home(function)
        arguments = where, bool(program), function.__code__, tuple(cells)
        whole_state = state, dict(function.__dict__), contents
        return _make_function, arguments, whole_state, None, None, _set_function_state

    def _cell(self, cell: types.CellType) -> Cell:
        return self._cells.setdefault(id(cell), Cell(cell))

    def _needs_text(self, text: str) -> None:
        self._mentioned.update(_NAME.findall(text))


def _is_data_class(kind: Any) -> bool:
    """Whether no object of a class can be code, a type hint, a generator or a constant."""
    if issubclass(kind, _CODE_AND_HINTS) or kind.__name__ in GENERATORS:
        return False
    module = getattr(kind, "__module__", None)
    if not isinstance(module, str) or module == "typing":
        return False
    return not is_library(module) or kind.__eq__ is not object.__eq__


class Cell(Reduced):
    """A captured variable. It is pickled empty, since its value may refer to the function."""

    def __init__(
        self, cell: types.CellType, make: Callable[..., Any] = types.CellType, *place: Any
    ) -> None:
        super().__init__(make, place)
        self.cell = cell


def _home(function: FunctionType) -> str:
    """Returns the module of a function's global variables. `wraps` changes only `__module__`."""
    name = str(function.__globals__.get("__name__"))
    is_module = getattr(sys.modules.get(name), "__dict__", None) is function.__globals__
    return name if is_module and is_library(name) else function.__module__


def _is_empty(cell: types.CellType) -> bool:
    try:
        return cell.cell_contents is cell
    except ValueError:
        return True


_FUNCTION_STATE = (
    "__name__",
    "__qualname__",
    "__module__",
    "__doc__",
    "__defaults__",
    "__kwdefaults__",
    "__type_params__",
)


def _function_state(function: FunctionType) -> dict[str, Any]:
    state = {name: getattr(function, name, None) for name in _FUNCTION_STATE}
    return state | {"__annotations__": annotations_of(function)}


def _make_function(where: str, is_script: bool, code: CodeType, cells: Any) -> FunctionType:
    variables = script.namespace(where) if is_script else script.imported(where).__dict__
    if not is_script or not script.get(where).importable:
        return FunctionType(code, variables, None, None, cells)

    # Some variables are imported at their first use. Any way to notice that use slows the function
    # that has it, so only those that name such a variable get one.
    program = script.get(where)
    late = {name for name in program.importable if name not in variables}
    inner = [part for part in code.co_consts if isinstance(part, CodeType)]
    awaited = {name for part in inner for name in late & names_in(part)}
    if awaited and ImportingGlobals.suits(code):
        return FunctionType(code, ImportingGlobals(program), None, None, cells)

    # A function keeps the builtins that its globals had when it was created.
    before = variables["__builtins__"]
    variables["__builtins__"] = ImportingBuiltins(program) if late & names_in(code) else builtins
    function = FunctionType(code, variables, None, None, cells)
    if awaited:  # an inner function is created later, so they must stay until the import
        earlier = before.awaited if isinstance(before, ImportingBuiltins) else set()
        variables["__builtins__"].awaited = awaited | earlier
    else:
        variables["__builtins__"] = before
    return function


def _set_function_state(function: FunctionType, state: Any) -> None:
    attributes, others, contents = state
    for name, value in attributes.items():
        if value is not None:
            setattr(function, name, value)
    function.__dict__.update(others)
    for cell, value in contents:
        if _is_empty(cell):
            cell.cell_contents = value


@functools.cache
def is_library(module: Any) -> bool:
    """Whether code of a module belongs to an installed library, which workers can import."""
    if not isinstance(module, str) or module not in sys.modules:
        return False
    file = getattr(sys.modules[module], "__file__", None) or ""
    is_standard = module.partition(".")[0] in sys.stdlib_module_names and module != MAIN
    return is_standard or "site-packages" in file or "dist-packages" in file


def _constant_name(obj: Any) -> str | None:
    """Returns the name of a constant without content, such as `dataclasses.MISSING`.

    Libraries compare it with `is`, so it must stay the same object.
    """
    cls: Any = type(obj)
    if isinstance(obj, type | FunctionType) or getattr(obj, "__dict__", None):
        return None
    if cls.__eq__ is not object.__eq__ or cls.__reduce__ is not object.__reduce__:
        return None
    return _constants(cls.__module__).get(id(obj))


@functools.cache
def _constants(module: str) -> dict[int, str]:
    return {id(value): name for name, value in vars(sys.modules[module]).items()}


def attribute(owner: Any, path: str) -> Any:
    """Returns an attribute of an attribute: "Counter.limit". None if it is missing."""
    for name in path.split("."):
        owner = getattr(owner, name, None)
    return owner


def variable(program: Program, path: str) -> Any:
    """Returns a global variable of a script, or an attribute of one. None if it is missing."""
    name, _, rest = path.partition(".")
    value = program.variables.get(name)
    return attribute(value, rest) if rest else value


# ---------------------------------------------------------------- names that code uses

_GLOBAL_STEPS = frozenset(
    {"LOAD_GLOBAL", "STORE_GLOBAL", "DELETE_GLOBAL", "LOAD_NAME", "LOAD_FROM_DICT_OR_GLOBALS"}
)
ANY_NAME = "*"
"""The code looks up variables by names that only it knows."""
_BY_TEXT = frozenset({"globals", "eval", "exec"})


@functools.lru_cache(maxsize=10_000)
def names_in(code: CodeType) -> frozenset[str]:
    """Returns the names of the global variables that code uses. ANY_NAME stands for all.

    The names of the attributes that it reads are there too, after a dot.
    """
    return frozenset(_names_in(code))


def _names_in(code: CodeType) -> Iterator[str]:
    for step in dis.get_instructions(code):
        if step.opname in _GLOBAL_STEPS:
            yield step.argval
            if step.argval in _BY_TEXT:
                yield ANY_NAME
        elif step.argval == MAIN and step.opname in ("IMPORT_NAME", "LOAD_CONST"):
            yield ANY_NAME
        elif step.opname in ("LOAD_ATTR", "LOAD_METHOD") or step.argval == "__subclasses__":
            yield f".{step.argval}"
    for part in code.co_consts:
        if isinstance(part, CodeType):
            yield from _names_in(part)


def _texts(annotations: dict[str, Any]) -> Iterator[str]:
    return (value for value in annotations.values() if isinstance(value, str))


# ---------------------------------------------------------------- variables of a script


class VariablePickler(Pickler):
    """Pickles the value of a global variable. All other variables in it are references."""

    def __init__(
        self,
        file: IO[bytes],
        program: Program,
        path: str,
        *,
        names: dict[int, str],
        cells: dict[int, Cell],
    ) -> None:
        super().__init__(file, path=path, protocol=5)
        self._program, self._names, self._cells = program, names, cells
        self.program = program
        self._programs.insert(0, program)
        self._value: Any = None
        self._late: list[Reduced] = []
        self.objects: list[Any] = []
        """The objects that were copied, for `variables.notices`."""
        self.room = 0
        """How many more it lists."""

    def reducer_override(self, obj: Any) -> Any:
        """Makes anew what each process has for itself. A fork would give the same."""
        kind: Any = type(obj)
        if kind in _LOCKS:
            return _LOCKS[kind], ()
        if isinstance(obj, threading.local):
            state = {name: value for name, value in obj.__dict__.items() if _is_sendable(value)}
            return copyreg.__newobj__, (kind,), state  # type: ignore[attr-defined]
        if kind is contextvars.ContextVar:
            try:
                return functools.partial(kind, obj.name, default=obj.get()), ()
            except LookupError:
                return kind, (obj.name,)
        if kind is WeakValueDictionary and all(id(value) in self._names for value in obj.values()):
            return kind, (dict(obj),)  # the variables keep its values
        found = (getattr, (os, "environ")) if obj is os.environ else super().reducer_override(obj)
        if found is not NotImplemented and self.objects and self.objects[-1] is obj:
            self.objects.pop()  # it is code, or the worker's own
            if isinstance(obj, type) and len(found) > 2:
                self.room = 0  # a local class stays one class, although each pickle has it
        return _reduce_proxy(obj) if found is NotImplemented else found

    def persistent_id(self, obj: Any) -> str | None:
        """Returns the name of a global variable with this value."""
        name = self._names.get(id(obj))
        if name is None:
            if self.room:
                self.room -= 1
                self.objects.append(obj)
            return None
        if name == self._path and obj is self._value:
            self._value = None  # the first time, it is the value that is pickled here
            return None
        self._needs.add((self._program, name.partition(".")[0]))
        self.references[self._program, name] = obj
        return name

    def _cell(self, cell: types.CellType) -> Cell:
        """Several functions may share a captured variable, also there."""
        self.room = 0  # what a cell holds stays shared, although each pickle has it
        if id(cell) not in self._cells:
            script.drop_unused_cells(self._cells, operator.attrgetter("cell"))
            self._cells[id(cell)] = Cell(cell, script.cell, self._program.id, next(_cell_numbers))
        return self._cells[id(cell)]

    def _with_late_state(self, obj: Any, reduced: tuple[Any, ...]) -> tuple[Any, ...]:
        if len(reduced) > 2:
            state, _, _, set_state = reduced[2:]
            self._late.append(Reduced(set_state, (obj, state)))
        return reduced[:2]

    def dump_variable(self, value: Any) -> None:
        """Pickles a value, followed by one pickle for the content of each of its lazy hints.

        The receiver loads those last: a hint may name a class that cannot be created without it.
        """
        self._dump_value(value)
        while self._late:
            self.dump(self._late.pop())

    def _dump_value(self, value: Any) -> None:
        """Pickles a value so that it is set before its content is loaded, which may refer to it."""
        if self._names.get(id(value), self._path) != self._path or is_imported(value):
            self.dump(value)  # another variable has the same value, or it comes from a module
            return
        if is_script_class(value, self._path):
            for text in _texts(annotations_of(value)):
                self._needs_text(text)
            reduced: Any = self._with_late_state(value, _reduce_class(value))
            if reduced[0] is _make_class and class_hooks.has_module_hooks(value):
                arguments = _with_hooks(value, reduced[1], self)
                reduced = class_hooks.create_with_hooks, arguments
        elif isinstance(value, type) and value.__flags__ & _IMMUTABLE_TYPE:
            reduced = _reduce_native_class(value)
        elif type(value) in (int, float, complex, str, bytes, bool, tuple, types.NoneType):
            self._value = value
            self.dump(value)
            return
        else:
            reduced = self.reducer_override(value)
            if reduced is NotImplemented and isinstance(value, type):
                reduced = getattr, (sys.modules[value.__module__], value.__qualname__)
            elif reduced is NotImplemented:
                reduce = self.dispatch_table.get(type(value))
                reduced = value.__reduce_ex__(5) if reduce is None else reduce(value)
        if isinstance(reduced, str):
            if getattr(value, "__module__", MAIN) != MAIN:
                self._value = value
                self.dump(value)
                return
            # It pickles itself by its name, but here it is defined.
            state = object.__getstate__(value)
            reduced = copyreg.__newobj__, (type(value),), state  # type: ignore[attr-defined]
        make, arguments, *rest = reduced
        if self._late:  # they must refer to this very object, also if it belongs to a class
            self._names = {**self._names, id(value): self._path}
        self.dump(Reduced(_make_variable, (self._program.id, self._path, make, arguments), *rest))


_cell_numbers = itertools.count()
_LOCKS = {type(make()): make for make in (threading.Lock, threading.RLock)}
_IMMUTABLE_TYPE = 1 << 8
"""The flag of a class that is written in C."""


def _reduce_native_class(cls: type) -> tuple[Any, ...]:
    """A class like `type({}.keys())` has no importable name, and its methods cannot be copied."""
    _, head = _reduce_class(cls)
    return _find_native_class, (cls.__module__, head)


def _find_native_class(module: str, head: tuple[Any, ...]) -> Any:
    _, name, bases, _ = head
    for cls in type.__subclasses__(bases[0]):
        if cls.__flags__ & _IMMUTABLE_TYPE and (cls.__module__, cls.__name__) == (module, name):
            return cls
    return _make_class(*head)  # its extension is not loaded, so it has no instances here


class _TrialPickler(Pickler):
    """Tries a part of a variable. As a subclass, it refuses handles."""


def _is_sendable(value: Any) -> bool:
    try:
        _TrialPickler(io.BytesIO(), protocol=5).dump(value)
    except Exception:  # pickling runs user code
        return False
    return True


def _reduce_proxy(obj: Any) -> Any:
    """Lets an object whose `__getattr__` needs its attributes have them before it is asked for any.

    The output of a tqdm bar is one. pickle would ask for `__setstate__` first, without an end.
    """
    kind: Any = type(obj)
    names = {name for cls in kind.__mro__ for name in vars(cls)}
    if "__getattr__" not in names or "__setstate__" in names or isinstance(obj, type):
        return NotImplemented
    reduced = obj.__reduce_ex__(5)
    if not isinstance(reduced, tuple) or [type(part) for part in reduced[2:]][:1] != [dict]:
        return NotImplemented
    return reduced if any(reduced[3:]) else (*reduced[:3], None, None, _set_state)


def _set_state(obj: Any, state: dict[str, Any]) -> None:
    obj.__dict__.update(state)


def _make_variable(id: str, path: str, make: Callable[..., Any], arguments: tuple[Any, ...]) -> Any:
    value = make(*arguments)
    script.get(id).set(path, value)
    return value


def is_imported(value: Any) -> bool:
    """Whether a class or function comes from a module that other processes can import."""
    named = isinstance(value, type | FunctionType | BuiltinFunctionType)
    return named and value.__module__ != MAIN and is_importable(value)


def is_from_script(cls: type) -> bool:
    """Whether a script has defined a class. A call of `type` may give it another module's name."""
    return any(vars(base).get("__module__") == MAIN for base in cls.__mro__)


def is_script_class(value: Any, path: str) -> bool:
    """Whether a value is a class that the script defines by this name, and sends in parts."""
    is_named = isinstance(value, type) and value.__module__ == MAIN and value.__qualname__ == path
    return is_named and not ctypes_classes.is_ctypes_class(value)


def attributes_of(cls: type) -> dict[str, Any]:
    """Returns the attributes of a class that are sent after the class itself."""
    own = _STRUCT_NAMES if issubclass(cls, msgspec.Struct) else _CREATED
    if issubclass(cls, Enum):
        own |= {*cls.__members__, *_ENUM_NAMES}
    attributes = {
        name: value
        for name, value in cls.__dict__.items()
        if name not in own and type(value) not in _DESCRIPTORS
    }
    if issubclass(cls, msgspec.Struct):
        attributes["__doc__"] = cls.__doc__
        if "__post_init__" in cls.__dict__:
            attributes["__post_init__"] = cls.__dict__["__post_init__"]
        return {k: v for k, v in attributes.items() if k not in cls.__struct_fields__}
    attributes["__annotations__"] = annotations_of(cls)
    if isinstance(cls, abc.ABCMeta):
        registered = [reference() for reference in abc._get_dump(cls)[0]]  # type: ignore[attr-defined]
        if registered:
            attributes["_abc_impl"] = tuple(registered)
    return attributes


class _NoMembers(Enum):
    pass


_ENUM_NAMES = vars(_NoMembers).keys() - {"__doc__", "_value_repr_"}
"""Attributes that Python adds to each Enum. `_value_repr_` may be a function of a base class, which
gets its functions later than the Enum."""
_MEMBER_NAMES = frozenset({"_value_", "_name_", "__objclass__", "_sort_order_"})
_DESCRIPTORS = (types.MemberDescriptorType, types.GetSetDescriptorType)


def _reduce_class(cls: type) -> tuple[Any, ...]:
    """Pickles a class without the attributes that `attributes_of` returns."""
    if issubclass(cls, Enum):
        members = {name: member.value for name, member in cls.__members__.items()}  # and aliases
        name, qualname = cls.__name__, cls.__qualname__
        arguments = (cls.__bases__, name, qualname, members, cls.__module__, None, None)
        more = {
            member.name: {k: v for k, v in member.__dict__.items() if k not in _MEMBER_NAMES}
            for member in cls
        }
        return _make_enum, (arguments, more)
    if issubclass(cls, msgspec.Struct):
        return _reduce_struct(cls, _make_struct, _describe_script_struct(cls))
    names = ("__module__", "__slots__", "__orig_bases__")
    namespace = {name: cls.__dict__[name] for name in names if name in cls.__dict__}
    namespace["__qualname__"] = cls.__qualname__
    return _make_class, (type(cls), cls.__name__, cls.__bases__, namespace)


def _make_enum(arguments: tuple[Any, ...], more: dict[str, dict[str, Any]]) -> Any:
    cls = by_value._make_skeleton_enum(*arguments)
    for name, attributes in more.items():
        cls[name].__dict__.update(attributes)
    return cls


def _make_class(
    metaclass: Any, name: str, bases: tuple[type, ...], namespace: dict[str, Any]
) -> Any:
    """Pickles of all versions name this function."""
    return class_hooks.create_empty(metaclass, name, bases, namespace)


def _make_local_class(skeleton: tuple[Any, ...], head: Any = None, hooks: Any = None) -> Any:
    """cloudpickle would create a known class again: hooks and `__subclasses__` see both."""
    id = skeleton[4]
    known = by_value._DYNAMIC_CLASS_TRACKER_BY_ID.get(id)
    if known is not None:
        return known
    if hooks is not None:
        return by_value._lookup_class_or_track(id, class_hooks.create_with_hooks(*hooks))
    if head is not None:
        return by_value._lookup_class_or_track(id, _make_class(*head))
    try:
        return by_value._make_skeleton_class(*skeleton)
    except TypeError:  # the metaclass of TypedDict does not accept its own bases
        return by_value._lookup_class_or_track(id, _make_class(*skeleton[:4]))


def _with_hooks(cls: type, head: tuple[Any, ...], pickler: Pickler) -> tuple[Any, ...]:
    """Returns the arguments of `class_hooks.create_with_hooks`."""
    program = pickler.program or script.current()
    attributes = attributes_of(cls)
    attributes.pop("_abc_impl", None)
    keywords, keywords_need = _copy_early(class_hooks.keywords_of(cls, program), cls, program)
    body, body_needs = _copy_early(attributes, cls, program)
    pickler._need(program, keywords_need)  # the real attributes bring what the body needs

    # Other variables may need the class, so they cannot be loaded before it.
    values = {name: program.variables[name] for name in body_needs & program.variables.keys()}
    constants = [name for name, one in values.items() if type(one) in _PLAIN or is_imported(one)]
    entries = class_hooks.entries_of(cls)
    return program.id, head, keywords, body, sorted(constants), entries, [*vars(cls)]


def _copy_early(values: dict[str, Any], cls: type, program: Program) -> tuple[bytes, set[str]]:
    """Pickles those values that can be loaded before a class. Also returns the names they use."""

    def can_be_early(value: Any) -> bool:
        try:
            _EarlyPickler(_SmallFile(), cls, program).dump(value)
        except Exception:  # it is large, needs the class itself, or cannot be pickled
            return False
        return True

    early = {name: value for name, value in values.items() if can_be_early(value)}
    file = io.BytesIO()
    pickler = _EarlyPickler(file, cls, program)
    pickler.dump(early)
    return file.getvalue(), {name for owner, name in pickler.needs(program) if owner is program}


BODY_BYTES_MAX = 16 * 1024
"""The hooks of a class do not see an attribute with a larger pickle."""
_PLAIN = (int, float, str, bytes, bool, types.NoneType, types.ModuleType)


class _SmallFile(io.BytesIO):
    def write(self, data: Any) -> int:
        if self.tell() + memoryview(data).nbytes > BODY_BYTES_MAX:
            raise OverflowError
        return super().write(data)


class _EarlyPickler(Pickler):
    """Copies a value for the hooks of a class. They cannot change the script's variables by it."""

    def __init__(self, file: IO[bytes], cls: type, program: Program) -> None:
        super().__init__(file, protocol=5)
        self._class = cls
        self._program = program

    def _reference(self, obj: Any) -> Any:
        if not isinstance(obj, type):
            if type(obj).__module__ == MAIN and not isinstance(obj, Enum):
                raise TypeError("its methods, such as __set_name__, must not run again")
            return None
        if obj.__qualname__.startswith(f"{self._class.__qualname__}."):
            if not class_hooks.hooks_of(obj):
                return None  # such as `class Meta`
        elif self._class not in obj.__mro__:
            names = [*self._program.variables, self._class.__qualname__]
            earlier = names[: names.index(self._class.__qualname__)]
            if obj.__qualname__ in earlier and (found := super()._reference(obj)):
                return found
        raise TypeError("this class may need the one that is being created")

    def _reduce_function(self, function: FunctionType, program: Program | None) -> tuple[Any, ...]:
        """Leaves empty the variable by which `super()` finds the class."""
        make, arguments, (state, own, cells), *rest = super()._reduce_function(function, program)
        cells = [(cell, value) for cell, value in cells if value is not self._class]
        hints = state["__annotations__"].items()
        state["__annotations__"] = {name: one for name, one in hints if MAIN not in repr(one)}
        return make, arguments, (state, own, cells), *rest


# ---------------------------------------------------------------- Structs

_ids: WeakKeyDictionary[type, str] = WeakKeyDictionary()
_structs: WeakValueDictionary[str, type] = WeakValueDictionary()
"""The Structs that were pickled or unpickled here. So each is the same class every time."""


def _struct_id(cls: type) -> str:
    if cls not in _ids:
        _ids[cls] = os.urandom(16).hex()
        _structs[_ids[cls]] = cls
    return _ids[cls]


def _find_struct(id: str, *description: Any) -> type:
    cls = _structs.get(id)
    if cls is None:
        cls = _make_struct(*description)
        _ids[cls], _structs[id] = id, cls
    return cls


def _reduce_struct(cls: type, make: Any, description: tuple[Any, ...]) -> tuple[Any, ...]:
    """A Struct whose fields may lead back to it gets their types after it is created."""
    names, bases, fields, *rest = description
    if not _leads_back(cls):
        return make, description
    hints = {name: kind for name, kind, _ in fields}
    untyped = [(name, Any, default) for name, _, default in fields]
    return make, (names, bases, untyped, *rest), hints, None, None, _set_annotations


def _leads_back(cls: type) -> bool:
    todo = list(annotations_of(cls).values())
    seen = set()
    while todo:
        hint = todo.pop()
        if hint is cls or is_alias(hint):
            return True
        if isinstance(hint, list):  # the parameters of a Callable
            todo += hint
        elif origin := typing.get_origin(hint):
            todo += [origin, *typing.get_args(hint)]
        elif isinstance(hint, type) and hint not in seen and not is_imported(hint):
            seen.add(hint)
            todo += vars(hint).get("__orig_bases__", hint.__bases__)
            todo += annotations_of(hint).values()
    return False


def _set_annotations(cls: type, hints: dict[str, Any]) -> None:
    cls.__annotations__ = hints


def _describe_script_struct(cls: type[msgspec.Struct]) -> tuple[Any, ...]:
    """Leaves annotations as they are written: msgspec finds their names in `__main__`."""
    names, bases, fields, _, config, generic = _describe_struct(cls)
    written = annotations_of(cls)
    fields = [(name, written.get(name, kind), default) for name, kind, default in fields]
    namespace = {"__post_init__": _post_init} if "__post_init__" in cls.__dict__ else {}
    return names, bases, fields, namespace, config, generic


def _post_init(self: Any) -> None:
    """msgspec looks for this method when it creates a class, which gets its own one later."""
    type(self).__post_init__(self)


def _describe_struct(cls: type[msgspec.Struct]) -> tuple[Any, ...]:
    # Only the fields that the class itself declares: the base classes add theirs.
    structs = [base for base in cls.__mro__[1:] if issubclass(base, msgspec.Struct)]
    inherited = {field.name for base in structs for field in msgspec.structs.fields(base)}
    declared = annotations_of(cls)
    fields = [
        (field.name, field.type, _default(field))
        for field in msgspec.structs.fields(cls)
        if field.name not in inherited or field.name in declared
    ]
    own = _STRUCT_NAMES.union(cls.__struct_fields__)
    namespace = {k: v for k, v in cls.__dict__.items() if k not in own and not _is_slot(cls, v)}
    if "__post_init__" in cls.__dict__:
        namespace["__post_init__"] = cls.__dict__["__post_init__"]
    namespace["__doc__"] = cls.__doc__
    options = cls.__struct_config__
    config = {name: getattr(options, name) for name in dir(options) if name[0] != "_"}
    config["kw_only"] = any(name not in cls.__match_args__ for name, _, _ in fields)
    # msgspec does not show the rule of `rename`, only its results.
    config["rename"] = dict(zip(cls.__struct_fields__, cls.__struct_encode_fields__, strict=True))
    if options.tag is None:
        config["tag"] = False  # None would inherit the tag of a base class
    if type(cls) is not msgspec.StructMeta:
        config["metaclass"] = type(cls)
    generic = getattr(cls, "__orig_bases__", None) if "__orig_bases__" in cls.__dict__ else None
    names = (cls.__name__, cls.__qualname__, cls.__module__)
    return names, cls.__bases__, fields, namespace, config, generic


def _is_slot(cls: type, value: Any) -> bool:
    """Whether msgspec has added this attribute to the class, as it does for some options."""
    is_native = type(value) in (*_DESCRIPTORS, types.WrapperDescriptorType)
    return is_native and value.__objclass__ is cls


def _default(field: msgspec.structs.FieldInfo) -> Any:
    if field.default is not msgspec.NODEFAULT:
        return ("value", field.default)
    if field.default_factory is not msgspec.NODEFAULT:
        return ("factory", field.default_factory)
    return None


def _make_struct(
    names: tuple[str, str, str],
    bases: tuple[type, ...],
    fields: list[Any],
    namespace: dict[str, Any],
    config: dict[str, Any],
    generic: tuple[Any, ...] | None,
) -> type:
    name, qualname, module = names
    space = {**namespace, "__qualname__": qualname, "__module__": module}
    space["__annotations__"] = {field: kind for field, kind, _ in fields}
    if generic is not None:
        space["__orig_bases__"] = generic
    options = dict(config)
    encoded = options.pop("rename", {})
    for field, _, default in fields:
        given = {"name": encoded.get(field)}
        if default is not None:
            given["default" if default[0] == "value" else "default_factory"] = default[1]
        space[field] = msgspec.field(**given)
    # Skips the code of a custom metaclass: it has run in the program, and its effects are sent.
    metaclass = options.pop("metaclass", msgspec.StructMeta)
    cls: type = msgspec.StructMeta.__new__(metaclass, name, bases, space, **options)
    older_structs.note(cls)
    return cls
