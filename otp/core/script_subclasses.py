"""Sends the subclasses of classes along with code that mentions `__subclasses__`.

No variable leads to them. The call may not need them either, so one that cannot be loaded is left
out, and fails nothing.
"""

from __future__ import annotations

import functools
import gc
import sys
from collections.abc import Callable, Iterable
from contextlib import suppress
from types import FunctionType, ModuleType
from typing import Any
from weakref import ref

from otp.core import script
from otp.core.imports.importer import is_importable
from otp.core.module_objects import say_once
from otp.core.script import MAIN, Program
from otp.core.script_pickler import is_from_script, is_library, names_in

SUBCLASSES = ".__subclasses__"
"""As `names_in` reports it."""
RESULTS_MAX = 64
"""Searches that a `Finder` remembers. The oldest is removed first."""


def is_mentioned(values: Iterable[Any], names: set[str]) -> bool:
    """Whether the script's code, or a function that it calls in a module, looks for subclasses.

    `values` are those of the variables that the code needs, and `names` is all that it mentions.
    """
    if SUBCLASSES in names:
        return True
    attributes = [name[1:] for name in names if name.startswith(".")]
    todo = [*values]
    functions = []
    seen: set[int] = set()
    while todo:
        value = todo.pop()
        kind = type(value)
        if id(value) in seen:
            continue
        seen.add(id(value))

        if kind is ModuleType and not _is_foreign(value.__name__):
            todo += map(vars(value).get, attributes)
        elif issubclass(kind, type) and not _is_foreign(value.__module__):
            todo += [*map(vars(value).get, attributes), *value.__bases__]
        elif kind is classmethod or kind is staticmethod:
            todo.append(value.__func__)
        elif kind is FunctionType and not _is_foreign(value.__module__):
            functions.append(value)
    return any(SUBCLASSES in names_in(function.__code__) for function in functions)


def _is_foreign(module: Any) -> bool:
    return not isinstance(module, str) or is_library(module) or module.split(".")[0] == "otp"


def _direct(cls: type) -> list[type]:
    return type.__subclasses__(cls)


def _below(roots: Iterable[type]) -> list[type]:
    """Returns the direct and indirect subclasses of classes, each once."""
    found: dict[int, type] = {}
    todo = [*roots]
    while todo:
        for cls in _direct(todo.pop()):
            if id(cls) not in found:
                found[id(cls)] = cls
                todo.append(cls)
    return [*found.values()]


def _in_order(classes: list[type]) -> list[type]:
    """Sorts classes so that each follows its bases, and the earlier subclasses of those."""
    left = {id(cls) for cls in classes}
    ordered: list[type] = []

    def add(cls: type) -> None:
        if id(cls) not in left:
            return
        left.remove(id(cls))
        for base in cls.__bases__:
            add(base)
            for sibling in _direct(base):
                if sibling is cls:
                    break
                add(sibling)
        ordered.append(cls)

    for cls in classes:
        add(cls)
    return ordered


def find(values: Iterable[Any], names: set[str]) -> tuple[list[type], Callable[[], bool]]:
    """Returns the subclasses that code may look for, and a check that there are no others yet.

    The arguments are those of `is_mentioned`.
    """
    named = {id(value) for value in values}
    everything = [cls for cls in _below([object]) if isinstance(vars(cls).get("__module__"), str)]
    of_script = [cls for cls in everything if is_from_script(cls)]

    # Code also gets classes as `module.Class`, as captured variables and as arguments.
    roots = [cls for cls in everything if id(cls) in named or f".{cls.__name__}" in names]
    roots += [cls for cls in of_script if "<locals>" in cls.__qualname__]
    bases = [base for cls in of_script for base in cls.__mro__ if base.__module__ != MAIN]
    roots += [base for base in bases if not _is_foreign(base.__module__)]

    # Below a class like Enum, half of the program's modules would have to be imported.
    special = [cls for cls in roots if cls.__module__.split(".")[0] not in sys.stdlib_module_names]
    special += [cls for cls in roots if cls.__module__ == MAIN]
    found = [cls for cls in _below(roots) if is_from_script(cls)]
    found += [cls for cls in _below(special) if is_importable(cls)]

    watched = [(ref(cls), [*map(id, _direct(cls))]) for cls in [*roots, *found]]
    return _in_order(found), functools.partial(_is_unchanged, watched)


class Finder:
    """Remembers results of `find`, which takes milliseconds, while other variables change."""

    def __init__(self) -> None:
        self._results: dict[Any, tuple[list[ref[type]], Callable[[], bool]]] = {}

    def find(
        self, values: Iterable[Any], names: set[str], program: Program
    ) -> tuple[list[type], Callable[[], bool]]:
        """Returns what `find` does."""
        variables = [*program.variables.values()]
        classes = tuple(id(value) for value in variables if issubclass(type(value), type))
        key = frozenset(names), classes, len(sys.modules)
        if key in self._results:
            references, check = self._results[key]
            known = [cls for reference in references if (cls := reference()) is not None]
            if check():
                return known, check

        found, check = find(values, names)
        self._results[key] = [*map(ref, found)], check
        if len(self._results) > RESULTS_MAX:
            del self._results[next(iter(self._results))]
        return found, check


def _is_unchanged(watched: list[tuple[ref[type], list[int]]]) -> bool:
    for reference, ids in watched:
        cls = reference()
        if cls is None or [*map(id, _direct(cls))] != ids:
            return False
    return True


def announce_missing(name: str, error: Exception) -> None:
    """Says once that a subclass cannot be sent. It omits the error's text, which may be secret."""
    say_once(
        f"{name} is missing from __subclasses__() in workers, since sending it raises "
        f"{type(error).__name__}; define it in a module"
    )


def reduce(program: Program, variables: list[Any], classes: list[bytes]) -> tuple[Any, ...]:
    """Returns how to load pickled subclasses, and the variables that only they need."""
    arguments = program.id, [*map(tuple, variables)], classes
    return _load, arguments


# ---------------------------------------------------------------- in the receiver


def _load(id: str, variables: list[Any], pickles: list[bytes]) -> list[type]:
    """Returns the classes that are no variables, since their bases do not keep them alive."""
    program = script.get(id)
    changed = program.changes(0, variables)
    program.receive(changed)
    for one in changed:
        try:
            program.apply([one])
        except script.NotImported:
            raise  # the zygote leaves the whole pickle to its child
        except Exception as error:  # unpickling runs user code
            program.unsent[one.path] = f"{type(error).__name__}: {error}"

    classes: list[type] = []
    for data in pickles:
        try:
            classes.append(script.Unpickler(data, program).load_in_main())
        except script.NotImported:
            raise
        except Exception as error:
            announce_missing("a class", error)
    _arrange(classes)
    return [cls for cls in classes if program.variables.get(cls.__name__) is not cls]


def _arrange(classes: list[type]) -> None:
    """Gives `__subclasses__` the program's order, although earlier calls have brought some."""
    places = {id(cls): place for place, cls in enumerate(classes)}
    bases = {id(base): base for cls in classes for base in cls.__bases__ if base is not object}
    has_others = False
    is_sorted = True
    for base in bases.values():
        for cls in _direct(base):
            has_others |= is_from_script(cls) and id(cls) not in places
        now = [places[key] for key in map(id, _direct(base)) if key in places]
        is_sorted &= now == sorted(now)

    if not is_sorted:
        for cls in classes:
            with suppress(TypeError):  # its metaclass is written in C, and forbids it
                type.__setattr__(cls, "__bases__", cls.__bases__)  # moves it to the end
    if has_others:
        gc.collect()  # a class that was replaced is a cycle, and stays listed until then
