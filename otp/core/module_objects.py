"""Sends an object that belongs to a module as a reference, where a copy cannot work.

That is so for a bare `object()`, whose only use is `is`, and for a variable of a script that cannot
be pickled, such as `db` after `from store import db`. All other objects are copied.

An import can have effects, such as emptying a file. So no module is imported for a call that can do
without it.
"""

from __future__ import annotations

import builtins
import dis
import functools
import sys
from collections.abc import Iterator
from contextlib import suppress
from types import CodeType, FrameType, FunctionType, ModuleType
from typing import Any

from otp.core import script
from otp.core.script import MAIN, Program

Place = tuple[str, str]
"""The names of a module and of its attribute."""
_OF_THE_PROCESS = frozenset({MAIN, "builtins", "sys"})
"""Modules whose attributes mean something else in another process, such as `sys.stdin`."""
_FORWARDED = (
    *("__getitem__", "__setitem__", "__delitem__", "__contains__", "__iter__", "__len__", "__eq__"),
    *("__or__", "__ror__", "get", "keys", "items", "values", "copy", "pop", "setdefault", "update"),
)
"""The methods of `ImportingGlobals`."""
SCANNED_CODE_MAX = 4096
"""So many code objects keep the result of `_steps`."""


def _modules() -> Iterator[tuple[str, dict[str, Any]]]:
    """Yields the variables of importable modules. A module follows those that it imports."""
    for name, module in sys.modules.copy().items():
        if issubclass(type(module), ModuleType) and name not in _OF_THE_PROCESS:
            variables = object.__getattribute__(module, "__dict__")  # a lazy module stays lazy
            if variables.get("__name__") == name and variables.get("__spec__") is not None:
                yield name, variables.copy()


def places_of(value: Any, program: Program) -> list[Place]:
    """Returns the attributes of modules that have this value, unless the script has assigned them.

    Those that the script imports come first: their module may also configure the object.
    """
    places = [
        (module, name)
        for module, variables in _modules()
        if id(value) in map(id, variables.values())
        for name, other in variables.items()
        if other is value
    ]
    if not places:
        return []

    imported: set[Place] = set()
    assigned: set[Place] = set()
    for code in _script_code(program):
        imported.update(_imports(code))
        assigned.update(_assignments(code, program))

    def is_imported(place: Place) -> bool:
        module, name = place  # the script may import it by a relative name
        return any(name == other and f".{module}".endswith(f".{end}") for end, other in imported)

    places = [place for place in places if place not in assigned]
    return sorted(places, key=is_imported, reverse=True)


def _find(places: list[Place], kind: str) -> Any:
    """Returns the first of these attributes that has the right type here. Raises LookupError."""
    problem = ""
    for module, name in places:
        try:
            value = getattr(script.imported(module), name)
        except script.NotImported:
            raise  # the zygote leaves the whole pickle to its child
        except (Exception, SystemExit) as error:  # an import runs user code
            problem = problem or f"{module}.{name} is missing there ({error!r})"
            continue
        if type(value).__qualname__ == kind:
            return value
        problem = problem or f"{module}.{name} is a {type(value).__qualname__} there"
    raise LookupError(problem)


# ---------------------------------------------------------------- sentinels


@functools.lru_cache(maxsize=1)
def _sentinels(_module_count: int) -> dict[object, list[Place] | None]:
    """Returns the bare objects of all modules, with their places once those were needed.

    The search takes milliseconds, so it is repeated only after an import.
    """
    values = (value for _, variables in _modules() for value in variables.values())
    return {value: None for value in values if type(value) is object}


def reduce_sentinel(value: object) -> Any:
    """Returns how to pickle a bare `object()`, or NotImplemented if no module has it."""
    known = _sentinels(len(sys.modules))
    if value not in known:
        return NotImplemented
    if known[value] is None:
        known[value] = places_of(value, script.current())
    if not known[value]:
        return NotImplemented
    return _find_sentinel, (known[value],)


def _find_sentinel(places: list[Place]) -> Any:
    if script.may_import:  # else the zygote leaves the choice to its child, which has more modules
        places = [place for place in places if place[0] in sys.modules]
    try:
        return _find(places, "object")
    except LookupError:
        return object()  # no code here can compare it with the original


# ---------------------------------------------------------------- variables that cannot be pickled


def reduce_import(program: Program, path: str, value: Any, places: list[Place]) -> tuple[Any, ...]:
    """Returns how to set a variable that has arrived only as the reason why it cannot be sent."""
    arguments = program.id, path, places, type(value).__qualname__
    return _offer_variable, arguments


def _offer_variable(id: str, path: str, places: list[Place], kind: str) -> None:
    program = script.get(id)
    if path in program.unsent:  # else an initializer has set it
        why = program.unsent[path]
        program.importable[path] = functools.partial(_import_variable, id, path, places, kind, why)


def _import_variable(id: str, path: str, places: list[Place], kind: str, why: str) -> None:
    program = script.get(id)
    try:
        value = _find(places, kind)
    except LookupError as error:
        program.unsent[path] = f"{why}, and {error}"
        return
    program.set(path, value)

    current = program.variables["__builtins__"]
    if isinstance(current, ImportingBuiltins) and current.awaited <= program.variables.keys():
        program.variables["__builtins__"] = builtins


class ImportingBuiltins(dict[str, Any]):
    """Imports a variable at its first use: Python looks for a missing global among the builtins."""

    __slots__ = ("__dict__", "_program", "awaited")

    def __init__(self, program: Program) -> None:
        super().__init__(vars(builtins))  # the interpreter reads some of them directly
        self._program = program
        self.awaited: set[str] = set()
        """The variables for whose sake it stays in the script's `__builtins__`."""
        self.__dict__ = vars(builtins)  # a script expects `__builtins__` to be the module

    def __reduce__(self) -> tuple[Any, ...]:
        """`exec` adds the builtins to its namespace, which a call may copy or return."""
        return dict, (vars(builtins),)

    def __setitem__(self, name: str, value: Any) -> None:
        super().__setitem__(name, value)
        setattr(builtins, name, value)

    def __getitem__(self, name: str) -> Any:
        program = self._program
        # `eval` and the body of a class bypass the methods of `ImportingGlobals`, and land here.
        if name in program.variables and type(sys._getframe(1).f_globals) is ImportingGlobals:
            return program.variables[name]
        if name not in program.importable:
            return builtins.__dict__[name]
        program.importable[name]()
        return program.variables[name]


class ImportingGlobals(dict[str, Any]):
    """A view of a script's variables, which has `ImportingBuiltins` as its own `__builtins__`.

    An inner function, such as a generator expression, inherits the globals of its function, and
    takes its builtins from those. In the variables themselves, they would slow all inner functions.
    """

    # Each slot gets the bound method of the variables, so that no read runs Python code.
    __slots__ = ("variables", *_FORWARDED)

    def __init__(self, program: Program) -> None:
        self.variables = program.variables
        for name in _FORWARDED:
            setattr(self, name, getattr(program.variables, name))

        # The interpreter reads these from the dict itself.
        dict.update(self, __name__=MAIN, __builtins__=ImportingBuiltins(program))
        with suppress(AttributeError):
            dict.update(self, __package__=program.find("__package__"))

    def __reduce__(self) -> tuple[Any, ...]:
        return dict, (self.variables,)

    @classmethod
    def suits(cls, code: CodeType) -> bool:
        """Whether code cannot assign to a `global`, which would bypass `__setitem__`."""
        for operation, name in _steps(code):
            if operation in ("STORE_GLOBAL", "DELETE_GLOBAL") or name == "exec":
                return False
        return all(cls.suits(part) for part in code.co_consts if isinstance(part, CodeType))


def announce(path: str, place: Place) -> None:
    """Says that workers have their own object, and what that costs."""
    full_name = ".".join(place)
    say_once(
        f"{path} cannot be pickled, so a worker that uses it imports {full_name}. "
        "Your script's changes to it do not arrive there; make them in the worker, for example in "
        f"the initializer. Functions that name {path} are slow there; for full speed, use "
        f"`import {place[0]}` and write {full_name}"
    )


@functools.cache
def say_once(text: str) -> None:
    """Writes a line to stderr. As a warning, `-W error` would make it a failure."""
    with suppress(AttributeError, OSError, ValueError):  # stderr is missing or closed
        sys.stderr.write(f"otp: {text}\n")


def is_set_by_function(name: str, program: Program) -> bool:
    """Whether a function of the script, such as an initializer, assigns to a global variable."""
    for code in _script_code(program):
        steps = set(_steps(code))
        if code.co_name != "<module>" and ("STORE_GLOBAL", name) in steps:
            return True
        if {("LOAD_GLOBAL", "globals"), ("LOAD_CONST", name), ("STORE_SUBSCR", "")} <= steps:
            return True
    return False


# ---------------------------------------------------------------- what the script's code does


def _script_code(program: Program) -> set[CodeType]:
    """Returns the code of a script's functions, and of its top level while that runs."""
    values = [*program.variables.values()]
    functions = [value for value in values if type(value) is FunctionType]
    todo = [one.__code__ for one in functions if one.__globals__ is program.variables]
    for innermost in sys._current_frames().values():
        frame: FrameType | None = innermost
        while frame is not None:
            if frame.f_globals is program.variables:
                todo.append(frame.f_code)
            frame = frame.f_back

    found: set[CodeType] = set()
    while todo:
        code = todo.pop()
        found.add(code)
        todo += [part for part in code.co_consts if isinstance(part, CodeType)]
    return found


@functools.lru_cache(maxsize=SCANNED_CODE_MAX)
def _steps(code: CodeType) -> list[tuple[str, str]]:
    """Returns the instructions of code, each with its argument if that is a name or a text."""
    steps = [step for step in dis.get_instructions(code) if step.opname != "EXTENDED_ARG"]
    return [(step.opname, step.argval if type(step.argval) is str else "") for step in steps]


def _imports(code: CodeType) -> Iterator[Place]:
    module = ""
    for operation, name in _steps(code):
        if operation == "IMPORT_NAME":
            module = name
        elif operation == "IMPORT_FROM":
            yield module, name


def _assignments(code: CodeType, program: Program) -> Iterator[Place]:
    """Yields the targets of statements like `package.module.name = value`."""
    owner = None
    for operation, name in _steps(code):
        if operation in ("LOAD_NAME", "LOAD_GLOBAL"):
            owner = program.variables.get(name)
        elif not issubclass(type(owner), ModuleType):
            owner = None
        elif operation == "LOAD_ATTR":
            owner = vars(owner).get(name)
        else:
            if operation == "STORE_ATTR":
                yield vars(owner)["__name__"], name
            owner = None
