"""Finds the objects in a script's variables whose copies may give a wrong result.

Each variable has its own pickle, so that a change sends only that variable, and a worker keeps what
it has done to the others. Two variables therefore cannot share an object in a worker, and none can
stand for memory that other processes see. `copies` fails a call that changes such an object. Where
that check is not enough, this module prints a notice.
"""

from __future__ import annotations

import array
import datetime
import dis
import gc
import itertools
import logging
import os
import pickle
import re
import sys
import weakref
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from enum import Enum
from types import CodeType, FunctionType, MethodType
from typing import Any, NamedTuple

from otp.core.module_objects import say_once
from otp.core.pickled import Reduced
from otp.core.variables.changes import CODE, FIXED

LARGE_BYTES_MIN = 1024 * 1024
"""If two variables of this size share objects, the check after each call takes milliseconds."""
OVERLAP_STEPS_MAX = 10_000
_HARMLESS = FIXED | {frozenset, FunctionType, CodeType, MethodType, pickle.PickleBuffer}
_CONTAINERS = frozenset({list, dict, set, tuple, bytearray})
_BY_NAME = (*CODE, Enum, Reduced, logging.Logger, datetime.tzinfo, weakref.ref)
"""Classes whose objects a worker finds by their names, or that exist only for the pickle."""
_SHARED_MAPPING = re.compile(rb"^(\w+)-(\w+) rw.s ", re.MULTILINE)


Key = tuple[int, str]
"""Stands for an object of the program: its id, and the name of its class."""


class Contents(NamedTuple):
    """What a variable's pickle has. It keeps no object: the program may wait for their end."""

    shareable: frozenset[Key] = frozenset()
    """The objects that another variable may have too."""
    unique: frozenset[Key] = frozenset()
    """Those of them that are equal only to themselves."""
    others: Sequence[int] = ()
    """The ids of the remaining objects. A variable that is made later may share them."""
    views: frozenset[str] = frozenset()
    """The global arrays that share memory with this one."""
    is_mapped: bool = False


class Findings(NamedTuple):
    """The `Contents` of a variable, with the objects that a worker must watch."""

    contents: Contents
    shareable: dict[Key, Any]
    mapped: list[Any]


def is_wanted() -> bool:
    """False if the user has turned off the notices and checks."""
    return os.environ.get("OTP_SCRIPT_NOTICES") != "0"


def examine(objects: list[Any], named: Mapping[int, str], variables: dict[str, Any]) -> Findings:
    """Examines the objects that a pickler has met and dropped, in their order, and then the value.

    `named` has the names of global `variables` by their ids. Pickles only refer to those.
    """
    value = objects[-1:]
    unique = {id(one): one for one in objects if type(one) not in _HARMLESS}
    others = [one for one in unique.values() if type(one) not in _CONTAINERS]
    mapped = _in_shared_memory(others)
    constants = _constants(others, objects) if others else ()
    views = _views(value.pop(), named, variables)
    # These two lists would count as owners.
    objects.clear()
    others.clear()

    _keep_those_with_owners(unique, 1)
    ids = {*unique}.difference(named, constants)
    _keep_those_with_owners(unique, 2)
    owned = {key for key in ids.intersection(unique) if _has_identity(unique[key])}
    shareable = {(key, type(unique[key]).__name__): unique[key] for key in sorted(owned)}
    by_identity = frozenset(key for key, one in shareable.items() if _is_unique(one))
    shareable |= dict(views.values())

    rest = array.array("Q", ids - owned)
    contents = Contents(frozenset(shareable), by_identity, rest, frozenset(views), bool(mapped))
    return Findings(contents, shareable, mapped)


def _is_unique(value: Any) -> bool:
    kind: Any = type(value)
    return kind.__eq__ is object.__eq__


def _views(
    value: Any, named: Mapping[int, str], variables: dict[str, Any]
) -> dict[str, tuple[Key, Any]]:
    """Returns a key and the value for each global array whose memory overlaps with the value's."""
    numpy: Any = sys.modules.get("numpy")
    if numpy is None or not issubclass(type(value), numpy.ndarray):
        return {}
    found = {}
    for name in named.values():
        other: Any = variables.get(name)
        if other is not value and issubclass(type(other), numpy.ndarray):
            # An exact answer can take exponential time. The bounds are enough in such a case.
            try:
                overlaps = numpy.shares_memory(value, other, max_work=OVERLAP_STEPS_MAX)
            except RuntimeError:
                overlaps = True
            if overlaps:
                first, second = sorted([id(value), id(other)])
                found[name] = (-first, f"view {second}"), value  # no object has a negative id
    return found


def _keep_those_with_owners(objects: dict[int, Any], owners: int) -> None:
    """Removes the objects to which fewer others refer. With one owner, an object is not shared.

    That includes temporary objects that were made for the pickle. Python will reuse their ids, so
    they could later seem to be part of another variable. They may refer to each other, so the
    references are counted again after each removal.
    """
    dropped = [0]
    while dropped:
        objects[0] = []  # it has no owner, and shows how many references the counting adds
        counts = dict(zip(objects, map(sys.getrefcount, objects.values()), strict=True))
        least = counts.pop(0) + owners
        dropped = [key for key, count in counts.items() if count < least]
        for key in [0, *dropped]:
            del objects[key]


def _constants(some: list[Any], in_order: list[Any]) -> set[int]:
    """Returns the ids of objects that belong to a library, and not to any variable."""
    # If an object is pickled by its name, as `numpy.sin` is, its module or `getattr` comes next.
    following: dict[int, Any] = {}
    for earlier, later in itertools.pairwise(in_order):
        following.setdefault(id(earlier), later)
    ids = set()
    for one in some:
        later = following.get(id(one))
        if type(later) is str or later is getattr:
            ids.add(id(one))

    # pandas puts a list of the class into each pickle, and numpy the dict of a shared dtype.
    for base in {cls for kind in {*map(type, some)} for cls in kind.__mro__}:
        ids.update(map(id, vars(base).values()))
    dtype: Any = getattr(sys.modules.get("numpy"), "dtype", ())
    fields = [one.fields for one in some if issubclass(type(one), dtype)]
    return ids.union(map(id, gc.get_referents(*fields)))


def examine_plain(container: Any) -> Contents | None:
    """Examines built-in containers of plain data. Returns None if they need `examine`."""
    ids = array.array("Q")
    level = [container]
    while level:
        level = [one for one in gc.get_referents(*level) if type(one) in _CONTAINERS]
        level.append([])  # it has no owner, and shows how many references the counting adds
        counts = [*map(sys.getrefcount, level)]
        level.pop()
        most = counts.pop() + 1
        if max(counts, default=0) > most:
            if any(_has_identity(one) for one, n in zip(level, counts, strict=True) if n > most):
                return None
            level = [one for one, n in zip(level, counts, strict=True) if n <= most]
        ids.extend(map(id, level))
    return Contents(others=ids)


def _has_identity(value: Any) -> bool:
    """Whether a copy is no substitute: the object can change, or is equal only to itself."""
    kind: Any = type(value)
    if issubclass(kind, _BY_NAME) or kind.__module__ in ("typing", "dataclasses"):
        return False
    try:
        return kind.__hash__ in (None, object.__hash__) or hash(value) == id(value)
    except Exception:  # it contains something that can change, or hashing runs user code
        return True


def _in_shared_memory(objects: list[Any]) -> list[Any]:
    """Returns those whose writes other processes would see. Only the kernel can tell."""
    ndarray: Any = getattr(sys.modules.get("numpy"), "ndarray", memoryview)
    kinds = {
        kind
        for kind in {*map(type, objects)}
        if issubclass(kind, ndarray | memoryview) or hasattr(kind, "_b_needsfree_")  # of ctypes
    }
    found = [(one, _borrowed_address(one, ndarray)) for one in objects if type(one) in kinds]
    ranges = []
    if any(address for _, address in found):
        with suppress(OSError), open("/proc/self/maps", "rb") as maps:
            ranges = [
                range(int(a, 16), int(b, 16)) for a, b in _SHARED_MAPPING.findall(maps.read())
            ]
    return [one for one, address in found if any(address in mapping for mapping in ranges)]


def _borrowed_address(value: Any, ndarray: Any) -> int:
    """Returns the address of a buffer, or 0 if it is an array that numpy has allocated itself."""
    with suppress(TypeError, ValueError):  # it is read-only, empty, released, or has gaps
        if type(value) is memoryview or not issubclass(type(value), ndarray):
            import ctypes

            return ctypes.addressof(ctypes.c_char.from_buffer(value))
        base = value
        while issubclass(type(base), ndarray):
            base = ndarray.base.__get__(base)  # a subclass may have another attribute of that name
        return 0 if base is None else int(ndarray.__array_interface__.__get__(value)["data"][0])
    return 0


def announce(
    variables: dict[str, tuple[Contents, int]], values: Iterable[Any], *, is_checked: bool
) -> None:
    """Prints the notices for the variables of a call, each of which comes with its pickle's size.

    `values` are all that the call uses. `is_checked`: the worker looks for changes after each call.
    Of the pairs that share an object, only the first that needs a notice gets one.
    """
    for path, (contents, _) in variables.items():
        if contents.is_mapped and not is_checked:
            _say(
                f"{path} stands for a mapped file or shared memory, but a worker gets a private "
                "copy, so no write reaches another process. Open it in the code that uses it"
            )

    sharing = sorted(path for path in variables if variables[path][0].shareable)
    for first, second in itertools.combinations(sharing, 2):
        (its, size), (others, other_size) = variables[first], variables[second]
        if its.shareable.isdisjoint(others.shareable):
            continue
        if not is_checked:
            advice = "If your code changes that object or looks it up, keep"
        elif not its.unique.isdisjoint(others.unique) or any(map(_compares_identities, values)):
            advice = "If your code compares that object or looks it up, keep"
        elif min(size, other_size) >= LARGE_BYTES_MIN:
            advice = "To save the time for comparing them after each call, keep"
        else:
            continue
        _say(
            f"{first} and {second} share an object, but in a worker each has a copy of its own. "
            f"{advice} both in one variable, create them in the worker, or use "
            "otp.ProcessPoolExecutor with fork=True"
        )
        return


def _compares_identities(value: Any) -> bool:
    """Whether a function has `id`, or an `is` without a constant."""
    codes = [value.__code__] if type(value) is FunctionType else []
    for code in codes:
        codes += [constant for constant in code.co_consts if type(constant) is CodeType]
        for before, step in itertools.pairwise(dis.get_instructions(code)):
            if step.opname == "IS_OP" and "CONST" not in before.opname:
                return True
            if step.opname == "LOAD_GLOBAL" and step.argval == "id":
                return True
    return False


def _say(text: str) -> None:
    say_once(
        f"{text}. OTP_SCRIPT_NOTICES=0 hides this notice, as does an executor's run_script=False"
    )
