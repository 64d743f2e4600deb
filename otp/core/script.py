"""Recreates a script's global variables in the process that runs its functions.

A worker has one module for each program that has sent it code. This module is
`sys.modules["__main__"]` while code of the program runs, so that pickle, type hints and decorators
find the names of the script. `otp.core.variables.script_variables` sends the variables. Only with
`run_script` does a worker run the script itself: see `otp.tasks.script_run`.

In the program itself, the same references lead to its own `__main__`. A host such as Streamlit
replaces that module for each run, so one process can have many scripts. Each is a `Program`.
"""

from __future__ import annotations

import builtins
import gc
import importlib
import io
import itertools
import os
import pickle
import sys
import weakref
from collections.abc import Callable, Hashable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from types import CellType, ModuleType
from typing import Any, NamedTuple

MAIN = "__main__"
DELETED = b""
"""The data of an attribute that the program has deleted."""
CENSUS = "<scripts>"
"""The path of a variable whose text is a `census`."""
ANCHOR = "__otp_script_"
"""Begins the name of the variable by which a replaced script keeps its `Program` alive."""


class Variable(NamedTuple):
    """A global variable, or an attribute of a class of the script ("Counter.limit").

    `version` grows with each change. `data` is its pickle. It is None if it is large, and the
    receiver probably has it; it is a text if the value cannot be pickled, and says why.
    """

    path: str
    version: int
    data: bytes | memoryview | str | None


class Copies(NamedTuple):
    """The objects of a variable that must not change in a worker. See `variables.copies`."""

    shareable: dict[Hashable, Any]
    """Those that another variable may have too, by keys that stand for the program's objects."""
    mapped: list[Any]
    """Those that stand for a mapped file or shared memory."""
    variables: list[Any]
    """The value of the variable, and then those of the global variables that it contains."""


class UnknownVariable(Exception):
    """The sender has left out a variable that this process does not have."""


class NotImported(Exception):
    """A pickle needs a module that is not imported yet. See `may_import`."""


class Snapshot:
    """Stands for workers that started together. Each value is pickled once for them."""

    def __init__(self, *, runs: str = "", is_quiet: bool = False) -> None:
        self.is_quiet = is_quiet
        """True if the program wants no notices and no checks of copies for these workers."""
        self.runs = runs
        """The id of the program whose script these workers run. They need none of its variables."""


snapshot = Snapshot()
"""The snapshot of the workers that were started last. An executor has its own."""


def renew_snapshot() -> None:
    """Lets the workers that start next get the variables as they are now."""
    global snapshot  # noqa: PLW0603 - it is a fact about this process
    snapshot = Snapshot()


class Program:
    """The global variables of a script, or this process's copy of them, kept in `module`.

    `is_own` is True if they are those of the script itself. No pickle changes these.
    """

    sender: Any = None
    """Sends the variables, once that is needed. See `script_variables`."""
    copy_check: Any = None
    """Watches `copies`, once there are any."""
    has_run_here = False
    """True for a copy that the top level of the script has filled. No pickle changes it either."""
    is_quiet = False
    """True while an executor with a quiet snapshot starts its node, which has another snapshot."""

    def __init__(self, id: str, variables: dict[str, Any], module: ModuleType | None) -> None:
        self.id, self.variables = id, variables
        self.module, self.is_own = module, module is None
        """A script's own module belongs to its host."""
        self.watch: weakref.ref[ModuleType] | None = None
        """Notices when the host drops the module."""
        self.facts: dict[tuple[Any, type], Any] = {}
        """Cached values for its classes. See `class_caches`."""
        self.pid = os.getpid()
        self.census = ""
        """The last one that came with this copy, to pass it on."""
        self.started = 0
        """The version of the program's variables when this worker was declared. What an initializer
        has set is newer."""
        self.versions: dict[str, int] = {}
        """The last version of each variable that the program has sent."""
        self.unsent: dict[str, str] = {}
        """Variables that cannot be pickled, and why."""
        self.importable: dict[str, Callable[[], None]] = {}
        """For those that a module has: a function that tries to set the variable from there."""
        self.cells: dict[int, CellType] = {}
        """Variables that several functions of the script have captured."""
        self.copies: dict[str, Copies] = {}
        self.used: set[str] = set()
        """The variables that the code which was loaded since `take_used` may use."""
        self._waiting: dict[str, bytes | memoryview] = {}
        self._loaded: dict[str, int] = {}
        """The id of the value that the program has last sent for each variable."""
        self._unfinished: list[Unpickler] = []
        """Variables with lazy type hints, whose content is loaded after all variables."""
        self.received = 0
        """The size of all pickled variables that have arrived."""

    def __reduce__(self) -> Any:
        """Lets a tool pickle all variables of a script, although ANCHOR is among them."""
        return str, (self.id,)

    def changes(self, started: int, sent: Iterable[tuple[Any, ...]]) -> list[Variable]:
        """Returns the variables that have changed since they were last sent.

        The others keep the value that they have here. Raises UnknownVariable.
        """
        if self.is_own or self.has_run_here:
            return []
        self.started = max(self.started, started)
        variables = [*map(Variable._make, sent)]
        if variables and variables[-1].path == CENSUS:
            self.census = str(variables.pop().data)
            release(self.census)
        self.used.update(new.path for new in variables)
        self.received += sum(len(new.data) for new in variables if new.data)
        changed = [new for new in variables if self._needs_update(new)]
        if missing := [new.path for new in changed if new.data is None]:
            raise UnknownVariable(missing)
        return changed

    def take_used(self) -> set[str]:
        """Returns `used`, and begins it anew."""
        used, self.used = self.used, set()
        return used

    def receive(self, changed: list[Variable]) -> None:
        """Keeps the pickles of variables, for `apply` and `find`."""
        if replaced := {
            new.path.rpartition(".")[2] for new in changed if new.path in self.versions
        }:
            from otp.core.script_loading.script_caches import clear_outdated  # few workers need it

            clear_outdated(self.variables, replaced)

        for path, version, data in changed:
            self.versions[path] = version
            self.importable.pop(path, None)
            self.copies.pop(path, None)
            if isinstance(data, str):
                self.unsent[path] = data
                self._drop_outdated(path)
            elif data is not None:
                self.unsent.pop(path, None)
                self._waiting[path] = data

    def _drop_outdated(self, path: str) -> None:
        """Removes the program's earlier value. One that this process has assigned stays."""
        if path not in self._loaded:
            return
        owner, _, name = path.rpartition(".")
        variables = vars(self.find(owner)) if owner else self.variables
        if name in variables and id(variables[name]) == self._loaded.pop(path):
            if owner:
                type.__delattr__(self.find(owner), name)
            else:
                del variables[name]

    def apply(self, changed: list[Variable]) -> None:
        """Sets variables that were received."""
        for path, *_ in changed:
            self._load(path)
        while self._unfinished:
            unpickler = self._unfinished.pop()
            while unpickler.has_more():
                unpickler.load_in_main()

    def _needs_update(self, new: Variable) -> bool:
        if new.path in self.versions:
            return new.version > self.versions[new.path]
        return new.version > self.started or not self._has(new.path)

    def _has(self, path: str) -> bool:
        owner, _, name = path.rpartition(".")
        if not owner:
            return name in self.variables
        return self._has(owner) and name in getattr(self.find(owner), "__dict__", ())

    def _load(self, path: str) -> None:
        data = self._waiting.pop(path, None)
        if data == DELETED:
            owner, _, name = path.rpartition(".")
            if name in self.find(owner).__dict__:
                type.__delattr__(self.find(owner), name)
        elif data is not None:
            unpickler = Unpickler(data, self)
            try:
                value = unpickler.load_in_main()
                self.set(path, value)
                self._loaded[path] = id(value)
            except NotImported:
                raise
            except Exception as error:  # unpickling runs user code
                self.unsent[path] = f"{type(error).__name__} while it was loaded"
                error.add_note(f"This happened while a worker loaded {path} from your script.")
                error.add_note(
                    "Define it in a module, or give the executor fork=True or run_script=True."
                )
                raise
            if unpickler.has_more():
                self._unfinished.append(unpickler)

    def find(self, path: str) -> Any:
        """Returns a global variable, or an attribute of a class: "Counter.limit"."""
        name, *rest = path.split(".")
        if name in self._waiting:
            self._load(name)
        if name in self.importable and name not in self.variables:
            self.importable[name]()
        try:
            value = self.variables[name]
        except KeyError:
            why = self.unsent.get(name)
            if why is not None:
                raise TypeError(unsent_text(name, why)) from None
            text = f"the program has no global variable {name!r}"
            if self.has_run_here:
                text += " in its workers; with run_script=True, define it above the guard"
                text += ", or use fork=True instead"
            raise AttributeError(text) from None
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
            self.variables[name] = value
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
        "create it there, in the initializer or in the function that uses it, "
        "or give the executor fork=True"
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

    def load_in_main(self) -> Any:
        """Loads the next value, while the copy of the script is `__main__`."""
        if self._program is None or self._program.module is None:
            return self.load()  # another thread of the host may be replacing `__main__`
        before = sys.modules[MAIN]
        sys.modules[MAIN] = self._program.module
        try:
            return self.load()
        finally:
            sys.modules[MAIN] = before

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
        found = super().find_class(module, name)
        if (module, name) in _CLASS_SETTERS:
            from otp.core.script_loading.local_classes import set_foreign_state

            return partial(set_foreign_state, found)
        return found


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
_CLASS_SETTERS = frozenset(
    {
        ("cloudpickle.cloudpickle", "_class_setstate"),
        ("otp.core.script_pickler", "_set_annotations"),
    }
)
"""Functions by which a pickle can change a class. They are replaced here, and not in the pickle,
so that it does not matter who made the pickle."""
_SAFE_MODULES = frozenset(
    {
        "cloudpickle.cloudpickle",
        "otp.core.class_hooks",
        "otp.core.hints.reducers",
        "otp.core.module_objects",
        "otp.core.script_pickler",
        "otp.core.script_subclasses",
        "otp.core.submodules",
    }
)
"""Modules that start no threads when they are imported."""


def imported(name: str, *_: Any) -> ModuleType:
    """Returns a module. Raises NotImported if it must not be imported here."""
    if not may_import and name not in sys.modules:
        raise NotImported(name)
    return importlib.import_module(name)


# ---------------------------------------------------------------- the programs of this process

Programs = dict[str, Program | weakref.ref[Program]]
_programs: Programs = {}
"""By their ids. A script that was replaced or released has only a weak reference here."""
_own: dict[tuple[int, int], str] = {}
"""The ids of the scripts that run in this process, by their variables and this process."""
_origins: dict[int, str] = {}
"""The beginning of these ids, by the process. They end in a number of fixed width."""
_numbers = itertools.count(1)
_last_freed: dict[str, str] = {}
"""The greatest id that was freed, by its origin."""
discoveries = 0
"""The number of scripts that were first seen after they had been replaced."""
on_freed: list[Callable[[], None]] = []
"""Called in any thread, by the garbage collector, when a script of this process has been freed."""
on_let_go: list[Callable[[], None]] = []
"""Called in any thread when a script is replaced or released, to empty caches."""
on_release: list[Callable[[str], None]] = []
"""Called with the id of a copy that is released."""


def _origin(id: str) -> str:
    return id.partition("-")[0]


def _lookup(id: str) -> Program | None:
    entry = _programs.get(id)
    return entry() if isinstance(entry, weakref.ref) else entry


def _known() -> list[Program]:
    return [*filter(None, map(_lookup, [*_programs]))]


def get(id: str) -> Program:
    """Returns a program. Creates its module at the first time."""
    program = _lookup(id)
    if program is None:
        module = ModuleType(MAIN)
        module.__dict__["__builtins__"] = builtins
        program = _programs[id] = Program(id, module.__dict__, module)
    return program


def current() -> Program:
    """Returns the program whose module is `__main__` now."""
    module = sys.modules[MAIN]
    return _with_variables(module.__dict__) or _add_own(module.__dict__, module)


def owner(variables: dict[str, Any]) -> Program | None:
    """Returns the script with these global variables, even if it is no longer `__main__`.

    A dict for `exec` is no script: it has no `__loader__`, or a copy of that of `__main__`.
    """
    global discoveries  # noqa: PLW0603 - it is a fact about this process
    main = sys.modules[MAIN].__dict__
    if variables is main:
        return current()
    if variables.get("__name__") != MAIN:
        return None
    if (found := _with_variables(variables)) is not None or "__loader__" not in variables:
        return found
    if variables["__loader__"] is not None and variables["__loader__"] is main.get("__loader__"):
        return None
    discoveries += 1
    return _add_own(variables, None)


def discovering[T](dump: Callable[..., T], *arguments: Any) -> T:
    """Pickles something, and does it again if one of its functions has led to an unknown script.

    The classes of that script were pickled by value until then, and would exist twice.
    """
    before = discoveries
    try:
        result = dump(*arguments)
        if discoveries == before:
            return result
    except Exception:
        if discoveries == before:
            raise
    return dump(*arguments)


def _with_variables(variables: dict[str, Any]) -> Program | None:
    # After a fork, a program has other variables than its parent, and becomes a new one.
    own = _lookup(_own.get((id(variables), os.getpid()), ""))
    if own is not None and own.variables is variables:
        return own
    return next((one for one in _known() if one.variables is variables and not one.is_own), None)


def _add_own(variables: dict[str, Any], module: ModuleType | None) -> Program:
    pid = os.getpid()
    origin = _origins.setdefault(pid, os.urandom(8).hex())
    new = Program(f"{origin}-{next(_numbers):08x}", variables, None)
    _programs[new.id] = new
    place = id(variables), pid
    first = _lookup(_own.setdefault(place, new.id))  # two threads get the same one
    if first is not None and first is not new and first.variables is variables:
        del _programs[new.id]
        return first
    _own[place] = new.id
    with suppress(TypeError):  # there is no module, or it allows no weak reference
        new.watch = weakref.ref(module, lambda _: _let_go(new))  # type: ignore[arg-type]
    for program in _known():
        if program.is_own and program.variables is not sys.modules[MAIN].__dict__:
            _let_go(program)
    return new


def _let_go(program: Program) -> None:
    """Lets a program live only as long as some code or object uses its variables.

    A dict allows no weak reference, so the variables themselves must hold the program. That waits
    until now, since a new name would disturb a loop over `globals()`.
    """
    for empty in on_let_go:
        empty()
    key, place = program.id, (id(program.variables), program.pid)
    if _programs.get(key) is not program:
        return
    is_own = program.is_own

    def forget(reference: weakref.ref[Program]) -> None:
        if _programs.get(key) is reference:
            del _programs[key]
        if is_own and place[1] == os.getpid():
            if _own.get(place) == key:
                del _own[place]
            _last_freed[_origin(key)] = max(key, _last_freed.get(_origin(key), ""))
            for notify in [*on_freed]:
                notify()

    program.variables[f"{ANCHOR}{key}__"] = program
    _programs[key] = weakref.ref(program, forget)


def census() -> str:
    """Names the last script that this process has freed, and those that it still has.

    It is empty until one is freed.
    """
    last = _last_freed.get(_origins.get(os.getpid(), ""))
    return " ".join([last, *(one.id for one in _known() if one.is_own)]) if last else ""


def release(census: str) -> None:
    """Frees the copies of the scripts that their process has freed, unless they are in use here.

    A census may be old or late, since it says nothing about later scripts.
    """
    last, *alive = census.split()
    gone = [
        key
        for key, entry in [*_programs.items()]
        if _origin(key) == _origin(last) and key <= last and key not in alive
        if isinstance(entry, Program) and not entry.is_own
    ]
    for key in gone:
        for forget in on_release:
            forget(key)
        _let_go(get(key))
    if gone:
        gc.collect()  # its functions and variables are a cycle, which large data does not trigger


def all_programs() -> list[Program]:
    """Returns the programs whose code has arrived here. The one that runs now is the first."""
    first, pid = current(), os.getpid()
    others = [one for one in _known() if one is not first and (one.pid == pid or not one.is_own)]
    return [first, *others]


def enter(id: str = "") -> None:
    """Makes the module of a program `__main__`. The default is the first that has sent code."""
    modules = [get(id).module] if id else [one.module for one in _known()]
    if module := next(filter(None, modules), None):
        sys.modules[MAIN] = module


def leave(id: str) -> None:
    """Undoes `enter`, so that `__main__` does not keep a copy alive."""
    if sys.modules[MAIN] is get(id).module:
        enter("none")


def all_known() -> Programs:
    """Returns the programs of this process by their ids, for `swap`."""
    return _programs


def swap(programs: Programs) -> Programs:
    """Replaces the programs of this process. Returns those that it had."""
    global _programs
    before, _programs = _programs, programs
    return before


Need = tuple[Program, str]
"""A global variable that a pickle uses."""
Sent = tuple[str, int, Iterable[tuple[Any, ...]]]
"""The id of a program, its `started`, and its variables."""


def load(
    id: str,
    started: int,
    variables: Iterable[tuple[Any, ...]],
    data: Any,
    buffers: Any = (),
    others: Sequence[Sent] = (),
) -> Any:
    """Unpickles a value that uses code or global variables of a program, and of `others`."""
    first = get(id)
    if variables or started or others:
        changes = {first: first.changes(started, variables)}
        changes |= {get(other): get(other).changes(*sent) for other, *sent in others}  # type: ignore[arg-type]
        for program, changed in changes.items():  # first, since they may refer to each other
            program.receive(changed)
        for program, changed in changes.items():
            program.apply(changed)
    return Unpickler(data, first, buffers).load_in_main()


def find(id: str, path: str) -> Any:
    """Returns a global variable of a program. Pickles refer to it."""
    return get(id).find(path)


def keep_copies(description: tuple[Any, ...]) -> None:
    """Notes the `Copies` of a variable. Its pickle ends with this call."""
    id, path, *copies = description
    get(id).copies[path] = Copies(*copies)


def with_shared_copies() -> list[Program]:
    """Returns the programs with a copy of shared memory here, or with two copies of one object."""
    found = []
    for program in _known():
        keys = [key for copies in program.copies.values() for key in copies.shareable]
        if len(keys) > len({*keys}) or any(copies.mapped for copies in program.copies.values()):
            found.append(program)
    return found


def cell(id: str, number: int) -> CellType:
    """Returns a variable that functions of a script have captured."""
    cells = get(id).cells
    if number not in cells:
        drop_unused_cells(cells)
    return cells.setdefault(number, CellType())


def drop_unused_cells(
    cells: dict[int, Any], cell_in: Callable[[Any], Any] = lambda one: one
) -> None:
    """Forgets the cells that no function has any more. They allow no weak reference.

    It looks only when their number is a power of two, so that a new cell has a constant cost.
    """
    if len(cells).bit_count() == 1:
        control = [CellType()]  # it shows how many references the counting adds
        unused, *counts = map(sys.getrefcount, [*control, *map(cell_in, cells.values())])
        for key, count in zip([*cells], counts, strict=True):
            if count == unused:
                del cells[key]


def namespace(id: str) -> dict[str, Any]:
    """Returns all global variables of a program."""
    return get(id).variables
