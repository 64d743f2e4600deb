"""Sends the code and the global variables of a script to other processes, each change once.

A worker cannot import a script, so a function travels with the variables that it uses. A `Bundle`
has all that some code needs: the variables that it names, those that these name, and so on.

`Sender` remembers what each variable was when it was last sent. A variable has changed if it was
assigned again, or if its `changes.Content` differs. It then gets a new version, which replaces the
value in running workers. Classes change attribute by attribute. Workers that start later get a new
pickle in any case: see `script.Snapshot`.
"""

from __future__ import annotations

import io
import operator
import pickle
import sys
import threading
import zlib
from collections.abc import Callable, Sequence
from enum import Enum
from itertools import repeat
from types import CellType, FunctionType, ModuleType
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary, WeakValueDictionary

from otp.core import module_objects, previous_release, script, script_subclasses, submodules
from otp.core.messages import LARGE_BYTES_MIN
from otp.core.pickled import (
    MappedBuffers,
    Pickled,
    Reduced,
    dump_beside,
    dump_inheritable,
    keep_large,
)
from otp.core.reducers.lazy_imports import LAZY_IMPORT, lazy_submodules
from otp.core.reducers.plain_data import CONTAINERS, dump_plain
from otp.core.script import CENSUS, DELETED, Need, Program, Snapshot, Variable
from otp.core.script_pickler import (
    ANY_NAME,
    Cell,
    Pickler,
    VariablePickler,
    attributes_of,
    is_imported,
    is_script_class,
    variable,
)
from otp.core.variables import notices
from otp.core.variables.changes import FIXED, Content, Digest, Parts, captured, content, is_small

LARGE_VARIABLE_BYTES_MIN = 16 * 1024
"""The pickle of a variable of this size is sent to each process once."""
PLAIN_ITEMS_MIN = 1_000
"""A container of this length is worth an attempt of `dump_plain`."""
BUNDLES_MAX = 256
"""Bundles that a program keeps for a snapshot. The oldest is removed first."""
_IGNORED = frozenset({"__name__", "__builtins__", "__loader__", "__spec__", "__cached__"})
_COMPUTED = ("._abc_impl", ".__annotations__")
"""Attributes that are computed anew each time."""
_GENERATED = ("_abc_", "__annotations", "__attrs_", "__dataclass_", "__pydantic_", "__slot")
"""So begin the names of containers that Python and common libraries add to a class."""
_NOTHING = object()
_HIDDEN = "__otp_"
"""Begins the name of a variable that exists only in workers. Loading its pickle has an effect."""


def _is_generated(path: str, value: Any) -> bool:
    """Whether this is an attribute that Python or a decorator has added to a class."""
    owner, _, name = path.rpartition(".")
    if not owner or not (name.endswith("__") or name == "_abc_impl"):
        return False
    if type(value) in (list, dict, set) and not name.startswith(_GENERATED):
        return False  # the script's own, such as `__limits__`
    return type(value) is not FunctionType or value.__code__.co_qualname != path


class _Pickle(NamedTuple):
    """A variable as it is sent. If it cannot be pickled, `data` is a text that says why."""

    data: bytes | str
    needs: frozenset[Need]
    references: dict[Need, Any]
    places: tuple[module_objects.Place, ...] = ()
    """The attributes of modules from which workers can import a value that cannot be pickled."""
    contents: notices.Contents | None = None


class _ReusingFile(io.BytesIO):
    """Collects a pickle. While that equals an earlier one, it only compares, which is faster."""

    def __init__(self, earlier: bytes) -> None:
        super().__init__()
        self._earlier, self._equal = earlier, 0

    def write(self, data: Any) -> int:
        part = pickle.PickleBuffer(data).raw()
        if self._earlier.startswith(part, self._equal):
            self._equal += len(part)
        else:
            self._stop_comparing()
            super().write(part)
        return len(part)

    def _stop_comparing(self) -> None:
        super().write(memoryview(self._earlier)[: self._equal])
        self._earlier, self._equal = b"", 0

    def getvalue(self) -> bytes:
        if self._earlier and self._equal == len(self._earlier):
            return self._earlier
        self._stop_comparing()
        return super().getvalue()


class _Sent:
    """The last known state of a variable, for detecting changes."""

    __slots__ = (
        "content",
        "harmless",
        "is_unsent",
        "last_data",
        "order",
        "pickles",
        "value",
        "version",
    )

    def __init__(self, path: str, value: Any, content: Content | None, version: int) -> None:
        self.value, self.content, self.version = value, content, version
        self.last_data = b""
        self.harmless: notices.Contents | None = None
        """The contents of `last_data`, if it has nothing to watch. They save a second exam."""
        self.is_unsent = False
        """True if it cannot be pickled. `content` then has only its own items or attributes."""
        self.pickles: WeakKeyDictionary[Snapshot, _Pickle] | None = None
        self.order = 101
        """Classes come first, then functions: other values may need them when they are loaded."""
        if is_script_class(value, path):
            self.order = path.count(".")
        elif "." not in path and (type(value) is ModuleType or is_imported(value)):
            self.order = 99  # a bare `object()` is found only in a module that is imported by then
        elif type(value) is object and "." not in path:
            self.order = 102
        elif isinstance(value, FunctionType | staticmethod | classmethod | property):
            self.order = 100

    def is_unchanged(self) -> bool:
        return self.content is None or self.content.matches(self.value)


class _Group:
    """A global variable, together with its attributes if it is a class of the script."""

    def __init__(self, value: Any, sent: dict[str, _Sent]) -> None:
        self.value = value
        self.sent = sent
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
        return all(map(_Sent.is_unchanged, self._changing))


class _Found:
    """The variables that were found so far for some code."""

    def __init__(self) -> None:
        self.groups: dict[str, _Group] = {}
        self.pickles: dict[str, _Pickle] = {}
        self.missing: set[str] = set()
        self.names: set[str] = set()
        """All that the code mentions. See `names_in`."""
        self.needs: set[Need] = set()
        self.has_same_subclasses: Callable[[], bool] | None = None

    def variables(self, program: Program, start: int = 0) -> list[Variable]:
        """Returns the variables in the order of loading, without the first `start` groups."""
        names = [*self.groups][start:]
        # In the script's order, since a hook of a module may list classes as they are created.
        if sum(issubclass(type(self.groups[name].value), type) for name in names) > 1:
            places = {name: place for place, name in enumerate([*program.variables])}
            names.sort(key=lambda name: places.get(name, 0))
        sent = [pair for name in names for pair in self.groups[name].sent.items()]
        sent.sort(key=lambda pair: pair[1].order)
        imports = []
        for path, one in sent:
            if origins := self.pickles[path].places:
                reduced = module_objects.reduce_import(program, path, one.value, [*origins])
                name = f"{_HIDDEN}import_{path}__"
                imports.append(Variable(name, one.version, pickle.dumps(Reduced(*reduced), 5)))

        return imports + [
            Variable(path, one.version, self.pickles[path].data) for path, one in sent
        ]


class Bundle:
    """The variables that some code needs."""

    def __init__(
        self,
        main: dict[str, Any],
        latest: dict[str, _Group],
        found: _Found,
        variables: list[Variable],
    ) -> None:
        self._main, self._names = main, [*found.groups, *found.missing]
        self._latest, self._all_groups = latest, [*found.groups.values()]
        self._ids = self._ids_now()
        self._groups = [group for group in found.groups.values() if not group.is_fixed]
        self._has_same_subclasses = found.has_same_subclasses
        is_any = ANY_NAME in found.names or found.has_same_subclasses is not None
        self._all_names = [*main] if is_any else None
        self.variables = variables
        self.foreign = frozenset(need for need in found.needs if need[0].variables is not main)
        """The variables of other scripts that these variables need."""
        self.packed: dict[str, Any] = {}
        """Functions that were packed with these variables."""

    def _ids_now(self) -> list[int]:
        return [*map(id, map(self._main.get, self._names, repeat(_NOTHING)))]

    def is_current(self) -> bool:
        """Whether all variables are unchanged."""
        if self._ids_now() != self._ids:
            return False
        # A variable may have been changed, sent with other code, and changed back. It looks the
        # same then, but workers have the value in between, so it needs its new version.
        if [*map(self._latest.get, self._names[: len(self._all_groups)])] != self._all_groups:
            return False
        if self._all_names is not None and self._all_names != [*self._main]:
            return False
        if self._has_same_subclasses is not None and not self._has_same_subclasses():
            return False
        return all(group.is_unchanged() for group in self._groups)


class Sender:
    """Finds and pickles the variables of a program."""

    def __init__(self, program: Program) -> None:
        self._program, self._main = program, program.variables
        self._sent: dict[str, _Sent] = {}
        self._groups: dict[str, _Group] = {}
        self._attributes: dict[str, frozenset[str]] = {}
        """The names of the attributes of each class."""
        self._version = 0
        self._names: dict[int, str] = {}
        self._cells: dict[int, Cell] = {}
        self._captured: WeakKeyDictionary[Cell, Content | None] = WeakKeyDictionary()
        """What each of these had when it was first sent."""
        self._bundles: WeakKeyDictionary[Snapshot, dict[frozenset[str], Bundle]]
        self._bundles = WeakKeyDictionary()
        self._subclasses: dict[str, Variable] = {}
        """The last hidden variables that have brought subclasses."""
        self._finder = script_subclasses.Finder()
        self._named_classes: WeakValueDictionary[int, type] = WeakValueDictionary()
        """The classes that were ever sent as global variables."""
        self._lock = threading.RLock()

    def bundle(self, names: frozenset[str], snapshot: Snapshot, *, is_task: bool = True) -> Bundle:
        """Returns the variables that code with these names needs, as they are now.

        `is_task`: a runner of tasks gets them, which checks its copies after each call.
        """
        with self._lock:
            bundles = self._bundles.get(snapshot)
            if bundles is None:
                bundles = self._bundles[snapshot] = {}
            bundle = bundles.get(names)
            if bundle is None or not bundle.is_current():
                bundles.pop(names, None)
                bundle = bundles[names] = self._collect(names, snapshot, is_task)
                if len(bundles) > BUNDLES_MAX:
                    del bundles[next(iter(bundles))]
            return bundle

    def version(self) -> int:
        """Notices the changes of small variables until now. Later ones have a greater version.

        A large one is read only if some code needs it.
        """
        with self._lock:
            for name, value in [*self._main.items()]:
                if self._is_variable(name) and is_small(self._program, value):
                    self._group(name)
            return self._version

    def _is_variable(self, name: str) -> bool:
        return name not in _IGNORED and not str(name).startswith(_HIDDEN)  # also ANCHOR

    def _collect(self, names: frozenset[str], snapshot: Snapshot, is_task: bool) -> Bundle:
        self._name_values()
        found = _Found()
        self._follow([*names], found, snapshot)
        if self._renew_earlier(found, snapshot):
            found = _Found()
            self._follow([*names], found, snapshot)
        variables = found.variables(self._program)

        if script_subclasses.is_mentioned(_values(found), found.names):
            variables.append(self._collect_subclasses(names, found, snapshot))
        # Each submodule is offered both before and after the variables. Loading a variable may need
        # the submodule, or may be what first imports its package.
        used = submodules.mentioned(_values(found), found.names)
        variables[:0] = [_submodule(name, "before") for name in used]
        variables += [_submodule(name, "after") for name in used]
        if LAZY_IMPORT is not None:
            variables[:0] = map(_lazy_submodule, lazy_submodules(_values(found), found.names))
        if self._program.is_own:
            _announce(names, found, is_task)
        return Bundle(self._main, self._groups, found, variables)

    def _follow(self, todo: list[str], found: _Found, snapshot: Snapshot) -> None:
        """Adds the variables with these names, those that these need, and so on."""
        while todo:
            name = todo.pop()
            if name in found.names:
                continue
            found.names.add(name)
            if name == ANY_NAME:
                todo += self._main
            elif name not in self._main:
                if not name.startswith("."):
                    found.missing.add(name)
            elif self._is_variable(name):
                found.groups[name] = self._group(name)
                for path, sent in found.groups[name].sent.items():
                    found.pickles[path] = one = self._pickle(path, sent, snapshot)
                    found.needs |= one.needs
                    todo += [need for program, need in one.needs if program is self._program]

    def _collect_subclasses(
        self, names: frozenset[str], found: _Found, snapshot: Snapshot
    ) -> Variable:
        """Returns a hidden variable that brings subclasses, with the variables that they add."""
        start = len(found.groups)
        pickles: dict[int, bytes] = {}
        is_complete = False
        while not is_complete:  # their code may look for the subclasses of further classes
            count = len(found.names)
            classes, check = self._finder.find(_values(found), found.names, self._program)
            for cls in classes:
                if id(cls) not in pickles:
                    pickles[id(cls)] = self._dump_subclass(cls, found, snapshot)
            is_complete = len(found.names) == count
        found.has_same_subclasses = check

        variables = found.variables(self._program, start)
        ordered = [pickles[id(cls)] for cls in classes if pickles[id(cls)]]
        data = pickle.dumps(
            Reduced(*script_subclasses.reduce(self._program, variables, ordered)), 5
        )
        path = f"{_HIDDEN}subclasses_{zlib.crc32(repr(sorted(names)).encode()):08x}__"
        if path not in self._subclasses or self._subclasses[path].data != data:
            self._subclasses[path] = Variable(path, self._next_version(path), data)
        one = self._subclasses[path]
        if len(self._subclasses) > BUNDLES_MAX:
            del self._subclasses[next(iter(self._subclasses))]
        return one

    def _dump_subclass(self, cls: type, found: _Found, snapshot: Snapshot) -> bytes:
        """Returns no data for a class that the script has replaced, or that cannot be pickled."""
        is_named = id(cls) in self._names or variable(self._program, cls.__qualname__) is cls
        if id(cls) in self._named_classes and not is_named:
            return b""
        file = io.BytesIO()
        pickler = VariablePickler(file, self._program, "", names=self._names, cells=self._cells)
        try:
            pickler.dump(cls)
        except Exception as error:  # pickling runs user code
            script_subclasses.announce_missing(cls.__qualname__, error)
            return b""
        needs = pickler.needs(self._program)
        found.needs |= needs
        self._follow([name for program, name in needs if program is self._program], found, snapshot)
        return file.getvalue()

    def _name_values(self) -> None:
        names: dict[int, str] = {}
        for name, value in [*self._main.items()]:
            if type(value) in FIXED or name in _IGNORED or is_imported(value):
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
        if group is not None and group.value is not value and is_script_class(group.value, name):
            for bundles in self._bundles.values():
                bundles.clear()  # they would keep the old class in `__subclasses__()`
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
        if is_new or sent is None or not sent.is_unchanged():
            now = None if _is_generated(path, value) else content(self._program, value)
            self._sent[path] = _Sent(path, value, now, self._next_version(path))
        if not is_script_class(value, path):
            return [path]
        self._named_classes[id(value)] = value
        paths, attributes = [path], attributes_of(value)
        for name, other in attributes.items():
            paths += self._notice(f"{path}.{name}", other, is_new=is_new)
        known = self._attributes.get(path, frozenset()) | attributes.keys()
        self._attributes[path] = frozenset(known)
        for name in known - attributes.keys():
            gone = f"{path}.{name}"
            if self._sent[gone].value is not _NOTHING:
                self._sent[gone] = _Sent(gone, _NOTHING, None, self._next_version(gone))
            paths.append(gone)
        return paths

    def _next_version(self, path: str) -> int:
        """Returns the version for a variable that has changed.

        Only the program that runs the script counts versions up. A worker may change its copy and
        send it on, but that must not replace the value in other workers, so it keeps the version.
        """
        if not self._program.is_own:
            return self._program.versions.get(path, 0)
        self._version += 1
        return self._version

    # ------------------------------------------------------------ pickles

    def _pickle(self, path: str, sent: _Sent, snapshot: Snapshot) -> _Pickle:
        """Pickles a variable, unless that was done, and its references still have these names."""
        if sent.value is _NOTHING:
            return _Pickle(DELETED, frozenset(), {})
        if sent.pickles is None:
            sent.pickles = WeakKeyDictionary()
        known = sent.pickles.get(snapshot)
        if known is not None and all(variable(*k) is v for k, v in known.references.items()):
            return known

        cells = sent.content.cells if sent.content else ()
        self._forget_changed(cells)
        new = script.discovering(self._dump, path, sent, self._is_examined(snapshot))
        sent.pickles[snapshot] = new
        self._note_captured(cells)

        # What cannot be sent may lead to half of the program, as an executor does.
        is_unsent = isinstance(new.data, str)
        if sent.content is not None and is_unsent != sent.is_unsent:
            sent.content = Parts(sent.value) if is_unsent else content(self._program, sent.value)
            sent.is_unsent = is_unsent
        return new

    def _forget_changed(self, cells: Sequence[CellType]) -> None:
        """Lets workers get a changed captured variable as a new one. They keep those they know."""
        changed = []
        for cell in cells:
            known = self._cells.get(id(cell))
            before = None if known is None else self._captured.get(known)
            if before is not None and not before.matches([captured(cell)]):
                changed.append(cell)
        if changed:  # `singledispatch` would answer from the cache that the worker has filled
            changed += [cell for cell in cells if type(captured(cell)) is WeakKeyDictionary]
        for cell in changed:
            self._cells.pop(id(cell), None)

    def _note_captured(self, cells: Sequence[CellType]) -> None:
        for cell in cells:
            known = self._cells.get(id(cell))
            if known is not None and known not in self._captured:
                self._captured[known] = content(self._program, [captured(cell)])

    def _is_examined(self, snapshot: Snapshot) -> bool:
        """Whether to look for objects whose copies may give a wrong result."""
        is_quiet = self._program.is_quiet or snapshot.is_quiet
        return self._program.is_own and not is_quiet and notices.is_wanted()

    def _dump(self, path: str, sent: _Sent, is_examined: bool) -> _Pickle:
        if plain := self._dump_plain(path, sent, is_examined):
            return plain
        with _ReusingFile(sent.last_data) as file:
            pickler = self._pickler(file, path, lists_objects=is_examined)
            try:
                pickler.dump_variable(sent.value)
            except Exception as error:  # pickling runs user code
                why = f"{type(error).__name__}: {error}"
                return _Pickle(why, frozenset(), {}, self._places(path, sent.value))
            data = file.getvalue()
        new = _Pickle(data, pickler.needs(self._program), pickler.references)

        if data is not sent.last_data:
            sent.harmless = None
        if is_examined and sent.harmless is not None:
            new = new._replace(contents=sent.harmless)
        elif is_examined and not path.endswith("__"):  # dataclasses share their fields
            pickler.clear_memo()
            pickler.objects.append(sent.value)
            findings = notices.examine(pickler.objects, self._names, self._main)
            if findings.shareable or findings.mapped:
                data = self._dump_with_copies(path, sent, findings)
            else:
                sent.harmless = findings.contents
            new = new._replace(data=data, contents=findings.contents)
        sent.last_data = data
        return new

    def _pickler(self, file: io.BytesIO, path: str, *, lists_objects: bool) -> VariablePickler:
        pickler = VariablePickler(file, self._program, path, names=self._names, cells=self._cells)
        pickler.room = sys.maxsize if lists_objects else 0
        return pickler

    def _dump_plain(self, path: str, sent: _Sent, is_examined: bool) -> _Pickle | None:
        """Takes the fast way for a large container of plain data."""
        if type(sent.value) not in CONTAINERS or len(sent.value) < PLAIN_ITEMS_MIN:
            return None
        if self._names.get(id(sent.value), path) != path:  # it is an alias
            return None
        others = [self._main.get(name) for name in self._names.values() if name != path]
        with _ReusingFile(sent.last_data) as file:
            if not dump_plain(sent.value, file, others):
                return None
            data = file.getvalue()

        contents = None
        if is_examined and isinstance(sent.content, Digest):  # else no item can change
            contents = notices.examine_plain(sent.value)
            if contents is None:
                return None
        sent.last_data = data
        return _Pickle(data, frozenset(), {}, contents=contents)

    def _dump_with_copies(self, path: str, sent: _Sent, findings: notices.Findings) -> bytes:
        """Pickles a variable, and then which of its objects a worker must watch.

        The second part refers to objects of the first through the pickler's memo. `examine` had to
        clear that, so the variable is pickled again.
        """
        itself = Reduced(script.find, (self._program.id, path))
        with _ReusingFile(sent.last_data) as file:
            pickler = self._pickler(file, path, lists_objects=bool(findings.mapped))
            pickler.dump_variable(sent.value)

            # An array that was made only for the pickle cannot be found, so all of it is watched.
            met = {*map(id, pickler.objects)} - {id(sent.value)}
            is_found = all(id(one) in met for one in findings.mapped)
            mapped = findings.mapped if is_found else [itself]
            shareable = {
                key: itself if one is sent.value else one for key, one in findings.shareable.items()
            }
            variables = [itself, *pickler.references.values()]

            module = Reduced(script.imported, (script.__name__,))
            keep = Reduced(getattr, (module, "keep_copies", previous_release.KEEP_COPIES))
            copies = self._program.id, path, shareable, mapped, variables
            pickler.dump(Reduced(operator.call, (keep, copies)))
            return file.getvalue()

    def _renew_earlier(self, found: _Found, snapshot: Snapshot) -> bool:
        """Pickles variables again that have come to share an object since they were pickled.

        Returns whether there were any. Running workers then get them again, too.
        """
        examined = {path: one.contents for path, one in found.pickles.items() if one.contents}
        wanted = {id(group.value) for group in found.groups.values()} & self._names.keys()
        wanted.update(number for one in examined.values() for number, _ in one.shareable)
        views = {(name, path) for path, one in examined.items() for name in one.views}

        has_renewed = False
        for path, contents in examined.items():
            partners = {partner for name, partner in views if name == path} - contents.views
            if wanted.isdisjoint(contents.others) and not partners:
                continue
            sent, old = self._sent[path], found.pickles[path]
            assert sent.pickles is not None
            sent.pickles.pop(snapshot, None)
            sent.harmless = None
            new = self._pickle(path, sent, snapshot)

            # The id may have been that of an object that no longer exists.
            gained = new.contents.shareable - contents.shareable if new.contents else frozenset()
            shares_more = any(number in wanted for number, _ in gained)
            if shares_more or new.references.keys() - old.references.keys():
                sent.version = self._next_version(path)
                sent.pickles = WeakKeyDictionary({snapshot: new})
                has_renewed = True
        return has_renewed

    def _places(self, path: str, value: Any) -> tuple[module_objects.Place, ...]:
        if "." in path:
            return ()  # only the first use of a global variable can be noticed
        places = module_objects.places_of(value, self._program)
        if not places or module_objects.is_set_by_function(path, self._program):
            return ()
        return tuple(places)


def _submodule(name: str, when: str) -> Variable:
    """Returns a hidden variable that offers a submodule, once in each worker."""
    path = f"{_HIDDEN}submodule_{when}_{name.replace('.', ' ')}__"
    return Variable(path, 0, pickle.dumps(Reduced(*submodules.reduce_import(name)), 5))


def _lazy_submodule(name: str) -> Variable:
    """Returns a hidden variable that declares a submodule, once in each worker."""
    path = f"{_HIDDEN}lazy_{name.replace('.', ' ')}__"
    return Variable(path, 0, pickle.dumps(Reduced(exec, (f"lazy import {name}", {})), 5))


def _announce(names: frozenset[str], found: _Found, is_task: bool) -> None:
    """Says which variables that code with these names uses are not the same in a worker."""
    pickles = found.pickles
    suspects = {
        path: (one.contents, len(one.data))
        for path, one in pickles.items()
        if one.contents and (one.contents.shareable or one.contents.is_mapped)
    }
    if not suspects and not any(one.places for one in pickles.values()):
        return
    used = _probably_used(names, found)
    for path in used:
        if places := pickles[path].places:
            module_objects.announce(path, places[0])

    values = [found.groups[path.partition(".")[0]].sent[path].value for path in used]
    # In an actor, a call hook runs the check. A GenServer or a plain function has no hooks.
    is_checked = is_task or any(_is_server(one) and hasattr(one, "_otp_methods") for one in values)
    notices.announce(
        {path: suspects[path] for path in used if path in suspects}, values, is_checked=is_checked
    )


def _values(found: _Found) -> list[Any]:
    return [one.value for group in found.groups.values() for one in group.sent.values()]


def _probably_used(names: frozenset[str], found: _Found) -> list[str]:
    """Returns the paths of the variables that code reaches by their names.

    A class brings all its methods, and `globals()` all functions, but many run only in the program.
    """
    mentioned = set(names)
    used: list[str] = []
    count = -1
    while len(used) != count:
        count = len(used)
        for path in sorted(found.pickles.keys() - used):
            first, _, rest = path.partition(".")
            last = rest.rpartition(".")[2]
            is_server = _is_server(found.groups[first].value)
            is_called = not last or f".{last}" in mentioned or last.startswith("__") or is_server
            if first in mentioned and is_called:
                used.append(path)
                mentioned.update(name for _, name in found.pickles[path].needs)
    return used


def _is_server(value: Any) -> bool:
    """Whether a value is the class of an actor or server, whose methods run for messages."""
    return isinstance(value, type) and any(c.__module__.startswith("otp.") for c in value.__mro__)


# ---------------------------------------------------------------- values for other processes

Variables = dict[Program, list[Variable]]


def _sender(program: Program) -> Sender:
    found: Sender = program.sender or vars(program).setdefault("sender", Sender(program))
    return found


def _variables(needs: frozenset[Need], snapshot: Snapshot, *, is_task: bool = True) -> Variables:
    """Returns the variables that are needed, and those that these need, in whichever script."""
    found: Variables = {}
    todo = {program for program, _ in needs}
    while todo:
        program = todo.pop()
        names = frozenset(name for owner, name in needs if owner is program)
        bundle = _sender(program).bundle(names, snapshot, is_task=is_task)
        found[program] = bundle.variables
        todo.update(other for other, _ in bundle.foreign - needs)
        needs |= bundle.foreign
    return found


def unchanged(
    function: Any, needs: frozenset[Need], snapshot: Snapshot, pack: Callable[..., Any]
) -> Any:
    """Returns `pack(function, needs, snapshot)`, or its last result if no variable has changed."""
    name, program = getattr(function, "__qualname__", ""), script.current()
    if program.variables.get(name) is not function:
        owners = (one for one in script.all_programs() if one.variables.get(name) is function)
        program = next(owners, program)
    names = [need for owner, need in needs if owner is program]
    # A result that uses another script would keep that alive, and miss its changes.
    if program.variables.get(name) is function and len(names) == len(needs):
        bundle = _sender(program).bundle(frozenset([name, *names]), snapshot)
        if not bundle.foreign:
            if name not in bundle.packed:
                bundle.packed[name] = pack(function, needs, snapshot)
            return bundle.packed[name]
    return pack(function, needs, snapshot)


class Script:
    """A value of a script, pickled with references to the global variables that it uses.

    `needs` has these variables, and others that are sent with it. `kind` decides which buffers stay
    beside the pickle: see `keep_large`. `program` is `__main__` where the value is loaded.
    """

    def __init__(
        self, value: Any, needs: frozenset[Need] = frozenset(), kind: type[list[memoryview]] = list
    ) -> None:
        self._buffers = kind()
        pickler = script.discovering(self._dump, value)
        latest = max((program for program, _ in needs), key=lambda one: one.id, default=None)
        self.program: Program = pickler.program or latest or script.current()
        self.needs = needs | pickler.needs(self.program)

    def _dump(self, value: Any) -> Pickler:
        with io.BytesIO() as file:
            pickler = Pickler(file, protocol=5, buffer_callback=keep_large(self._buffers))
            dump_inheritable(pickler, value, is_shared=type(self._buffers) is MappedBuffers)
            self._data = file.getvalue()
        return pickler

    def with_variables(self, *, has_initializer: bool = False) -> Reduced:
        """Returns what to pickle for a process that may have none of the variables."""
        started = {self.program: _sender(self.program).version()} if has_initializer else {}
        variables = _variables(self.needs, script.snapshot, is_task=has_initializer)
        return self.referring(variables, started)

    def referring(
        self, variables: Variables | None = None, started: dict[Program, int] | None = None
    ) -> Reduced:
        """Returns what to pickle for a process that has all other variables."""
        data, buffers = pickle.PickleBuffer(self._data), [*map(pickle.PickleBuffer, self._buffers)]
        if variables is None:
            return Reduced(script.load, (self.program.id, 0, (), data, buffers))
        own: Variables = {self.program: []}
        first, *others = [
            (program.id, (started or {}).get(program, 0), _for_pickle(program, its))
            for program, its in (own | variables).items()
        ]
        return Reduced(script.load, (*first, data, buffers, *([others] if others else [])))


def _for_pickle(program: Program, variables: list[Variable]) -> tuple[tuple[Any, ...], ...]:
    sent = tuple((path, version, _buffer(data)) for path, version, data in variables)
    census = script.census() if program.is_own else program.census
    return (*sent, (CENSUS, 0, census)) if census else sent


def _buffer(data: Any) -> Any:
    """Lets a pickler keep large data beside the pickle, without a copy."""
    return pickle.PickleBuffer(data) if data and len(data) >= LARGE_BYTES_MIN else data


def dump_function(
    function: Callable[..., Any], needs: frozenset[Need], snapshot: Snapshot
) -> tuple[Program, bytes, Callable[[], bytes | Pickled] | None]:
    """Pickles a function with the variables that it needs, but without the data of large ones.

    Returns its script, that pickle, and a function that pickles all variables if one is large.
    """
    pickled = Script(function, needs)
    variables = _variables(pickled.needs, snapshot)
    short = {program: [*map(_without_large_data, its)] for program, its in variables.items()}
    data = pickle.dumps(pickled.referring(short), 5)
    if short == variables:
        return pickled.program, data, None
    return pickled.program, data, lambda: dump_beside(pickled.referring(variables))


def _without_large_data(one: Variable) -> Variable:
    is_large = one.data and len(one.data) >= LARGE_VARIABLE_BYTES_MIN
    return one._replace(data=None) if is_large else one
