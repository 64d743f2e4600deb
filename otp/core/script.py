"""Recreates a script's global variables in the process that runs its functions.

A worker never imports the script of a program. It has one module for each program that has sent it
code. This module is `sys.modules["__main__"]` while code of the program runs, so that pickle, type
hints and decorators find the names of the script. `otp.core.script_variables` sends the variables.

In the program itself, the same references lead to its own `__main__`.
"""

from __future__ import annotations

import builtins
import importlib
import io
import os
import pickle
import sys
from collections.abc import Iterable
from types import CellType, ModuleType
from typing import Any, NamedTuple

MAIN = "__main__"
DELETED = b""
"""The data of an attribute that the program has deleted."""


class Variable(NamedTuple):
    """A global variable, or an attribute of a class of the script ("Counter.limit").

    `version` grows with each change. `data` is its pickle. It is None if it is large, and the
    receiver probably has it; it is a text if the value cannot be pickled, and says why.
    """

    path: str
    version: int
    data: bytes | memoryview | str | None


class UnknownVariable(Exception):
    """The sender has left out a variable that this process does not have."""


class NotImported(Exception):
    """A pickle needs a module that is not imported yet. See `may_import`."""


class Program:
    """This process's copy of another program's global variables, kept in a module.

    `is_own` is True if the module is that of the script itself. No pickle changes this one.
    """

    def __init__(self, id: str, module: ModuleType, *, is_own: bool) -> None:
        self.id, self.module, self.is_own = id, module, is_own
        self.pid = os.getpid()
        self.started = 0
        """The version of the program's variables when this worker was declared. What an initializer
        has set is newer."""
        self.versions: dict[str, int] = {}
        """The last version of each variable that the program has sent."""
        self.unsent: dict[str, str] = {}
        """Variables that cannot be pickled, and why."""
        self.cells: dict[int, CellType] = {}
        """Variables that several functions of the script have captured."""
        self._waiting: dict[str, bytes | memoryview] = {}
        self._unfinished: list[Unpickler] = []
        """Variables with lazy type hints, whose content is loaded after all variables."""
        self.received = 0
        """The size of all pickled variables that have arrived."""

    def apply(self, variables: Iterable[Variable]) -> None:
        """Sets the variables that have changed in the program since it last sent them.

        The others keep the value that they have here. Raises UnknownVariable.
        """
        if self.is_own:
            return
        variables = list(variables)
        self.received += sum(len(new.data) for new in variables if new.data)
        changed = [new for new in variables if self._needs_update(new)]
        if missing := [new.path for new in changed if new.data is None]:
            raise UnknownVariable(missing)
        for path, version, data in changed:
            self.versions[path] = version
            if isinstance(data, str):
                self.unsent[path] = data
            elif data is not None:
                self.unsent.pop(path, None)
                self._waiting[path] = data
        for path, *_ in changed:
            self._load(path)
        while self._unfinished:
            unpickler = self._unfinished.pop()
            while unpickler.has_more():
                unpickler.load()

    def _needs_update(self, new: Variable) -> bool:
        if new.path in self.versions:
            return new.version > self.versions[new.path]
        return new.version > self.started or not self._has(new.path)

    def _has(self, path: str) -> bool:
        owner, _, name = path.rpartition(".")
        if not owner:
            return name in self.module.__dict__
        return self._has(owner) and name in getattr(self.find(owner), "__dict__", ())

    def _load(self, path: str) -> None:
        data = self._waiting.pop(path, None)
        if data == DELETED:
            owner, _, name = path.rpartition(".")
            if name in self.find(owner).__dict__:
                type.__delattr__(self.find(owner), name)
        elif data is not None:
            unpickler = Unpickler(data, self)
            self.set(path, unpickler.load())
            if unpickler.has_more():
                self._unfinished.append(unpickler)

    def find(self, path: str) -> Any:
        """Returns a global variable, or an attribute of a class: "Counter.limit"."""
        name, *rest = path.split(".")
        if name in self._waiting:
            self._load(name)
        try:
            value = self.module.__dict__[name]
        except KeyError:
            why = self.unsent.get(name)
            if why is not None:
                raise TypeError(unsent_text(name, why)) from None
            raise AttributeError(f"the program has no global variable {name!r}") from None
        for part in rest:
            name = f"{name}.{part}"
            if name in self._waiting:
                self._load(name)
            value = getattr(value, part)
        return value

    def set(self, path: str, value: Any) -> None:
        """Sets a global variable or an attribute of a class."""
        owner, _, name = path.rpartition(".")
        if not owner:
            self.module.__dict__[name] = value
            return
        cls = self.find(owner)
        if name == "_abc_impl":
            for other in value:
                cls.register(other)
        else:
            type.__setattr__(cls, name, value)

    def explain(self, error: Exception) -> Exception:
        """Returns a clear error if code has failed because a variable could not be sent."""
        if isinstance(error, AttributeError):
            kind = error.obj if isinstance(error.obj, type) else type(error.obj)
            paths = [f"{cls.__qualname__}.{error.name}" for cls in kind.__mro__]
        else:
            paths = [str(error.name)] if isinstance(error, NameError) else []
        for path in paths:
            if path in self.unsent:
                clear = TypeError(unsent_text(path, self.unsent[path]))
                clear.__cause__ = error
                return clear
        return error


def unsent_text(path: str, why: str) -> str:
    """Returns the text of the error for a variable that cannot be pickled."""
    return (
        f"the global variable {path} cannot be sent to another process: {why}; "
        "create it there, in the initializer or in the function that uses it"
    )


class Unpickler(pickle.Unpickler):
    """Loads values that refer to global variables of a program."""

    def __init__(self, data: Any, program: Program | None = None, buffers: Any = ()) -> None:
        self._file = io.BytesIO(data)
        super().__init__(self._file, buffers=buffers)
        self._program = program

    def has_more(self) -> bool:
        """Whether the data has another pickle."""
        return self._file.tell() < len(self._file.getvalue())

    def persistent_load(self, path: str) -> Any:
        """Returns the variable with this name."""
        assert self._program is not None
        return self._program.find(path)

    def find_class(self, module: str, name: str) -> Any:
        """Returns a class or function. Imports its module only if that is allowed."""
        if module == MAIN and self._program is not None:
            return self._program.find(name)
        if not may_import:
            if module not in sys.modules and module not in _SAFE_MODULES:
                raise NotImported(module)
            if (module, name) in _IMPORTERS:
                return imported
        return super().find_class(module, name)


may_import = True
"""False in a zygote: the import of a module could start a thread, and a fork with threads can
deadlock."""
_IMPORTERS = frozenset(
    {
        ("cloudpickle.cloudpickle", "subimport"),
        ("builtins", "__import__"),
        ("importlib", "import_module"),
    }
)
"""Functions by which a pickle can import a module."""
_SAFE_MODULES = frozenset(
    {"cloudpickle.cloudpickle", "otp.core.script_pickler", "otp.core.hints.reducers"}
)
"""Modules that start no threads when they are imported."""


def imported(name: str, *_: Any) -> ModuleType:
    """Returns a module. Raises NotImported if it must not be imported here."""
    if not may_import and name not in sys.modules:
        raise NotImported(name)
    return importlib.import_module(name)


# ---------------------------------------------------------------- the programs of this process

_programs: dict[str, Program] = {}
_own: dict[tuple[int, int], Program] = {}
"""Those whose script runs in this process, by their module and this process."""


def get(id: str) -> Program:
    """Returns a program. Creates its module at the first time."""
    program = _programs.get(id)
    if program is None:
        module = ModuleType(MAIN)
        module.__dict__["__builtins__"] = builtins
        program = _programs[id] = Program(id, module, is_own=False)
    return program


def current() -> Program:
    """Returns the program whose module is `__main__` now."""
    module = sys.modules[MAIN]
    for program in _programs.values():
        # After a fork, a program has other variables than its parent, and becomes a new one.
        if program.module is module and not (program.is_own and program.pid != os.getpid()):
            return program
    new = Program(os.urandom(8).hex(), module, is_own=True)
    program = _own.setdefault((id(module), os.getpid()), new)  # two threads get the same one
    _programs[program.id] = program
    return program


def all_programs() -> list[Program]:
    """Returns the programs whose code has arrived here. The one that runs now is the first."""
    first = current()
    return [first, *(other for other in _programs.values() if other is not first)]


def enter(id: str = "") -> None:
    """Makes the module of a program `__main__`. The default is the first that has sent code."""
    programs = [get(id)] if id else [one for one in _programs.values() if not one.is_own]
    if programs:
        sys.modules[MAIN] = programs[0].module


def all_known() -> dict[str, Program]:
    """Returns the programs of this process by their ids, for `swap`."""
    return _programs


def swap(programs: dict[str, Program]) -> dict[str, Program]:
    """Replaces the programs of this process. Returns those that it had."""
    global _programs
    before, _programs = _programs, programs
    return before


def load(
    id: str, started: int, variables: Iterable[tuple[Any, ...]], data: Any, buffers: Any = ()
) -> Any:
    """Unpickles a value that uses code or global variables of a program."""
    program = get(id)
    program.started = max(program.started, started)
    before = sys.modules[MAIN]
    sys.modules[MAIN] = program.module
    try:
        program.apply(map(Variable._make, variables))
        return Unpickler(data, program, buffers).load()
    finally:
        sys.modules[MAIN] = before


def find(id: str, path: str) -> Any:
    """Returns a global variable of a program. Pickles refer to it."""
    return get(id).find(path)


def cell(id: str, number: int) -> CellType:
    """Returns a variable that functions of a script have captured."""
    return get(id).cells.setdefault(number, CellType())


def namespace(id: str) -> dict[str, Any]:
    """Returns all global variables of a program."""
    return get(id).module.__dict__
