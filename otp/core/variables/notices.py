"""Names the variables of a script whose copies may give a wrong result without any error.

Each variable has its own pickle, so that a change sends only that variable, and a worker keeps what
it has done to the others. Two variables therefore cannot share an object in a worker, and none can
stand for memory that other processes see.
"""

from __future__ import annotations

import datetime
import gc
import itertools
import logging
import os
import pickle
import re
import sys
import weakref
from collections.abc import Collection
from contextlib import suppress
from enum import Enum
from types import CodeType, FunctionType, MethodType
from typing import Any, NamedTuple

from otp.core.module_objects import say_once
from otp.core.pickled import Reduced
from otp.core.variables.changes import CODE, FIXED

OBJECTS_MAX = 20_000
"""How many objects of a variable are checked, including its numbers and texts."""
PLAIN_ITEMS_MAX = 1_000
"""How many items of a large container of plain data are checked. `dump_plain` does not list the
objects that it meets, so the check looks at the container's first items instead."""
_HARMLESS = FIXED | {frozenset, FunctionType, CodeType, MethodType, pickle.PickleBuffer}
_CONTAINERS = frozenset({list, dict, set, tuple, bytearray})
_BY_NAME = (*CODE, Enum, Reduced, logging.Logger, datetime.tzinfo, weakref.ref)
"""Classes whose objects a worker finds by their names, or that exist only for the pickle."""
_SHARED_MAPPING = re.compile(rb"^(\w+)-(\w+) rw.s ", re.MULTILINE)


class Contents(NamedTuple):
    """The findings among the first objects of a variable's pickle that may deserve a notice."""

    shareable: set[tuple[int, str]]
    """The ids and class names of the objects that another variable may have too. The objects
    themselves must not be kept, since the program may be waiting for their end."""
    is_mapped: bool


def examine(objects: list[Any], named: Collection[int] = ()) -> Contents | None:
    """Examines the objects that a pickler has met and dropped, in their order.

    `named` has the ids of global variables, to which pickles only refer. None means all is well.
    """
    if os.environ.get("OTP_SCRIPT_NOTICES") == "0":
        return None
    unique = {id(one): one for one in objects if type(one) not in _HARMLESS}
    others = [one for one in unique.values() if type(one) not in _CONTAINERS]
    is_mapped = _has_shared_memory(others)
    constants = _constants(others, objects) if others else ()
    # These two lists would count as owners.
    objects.clear()
    others.clear()

    _keep_those_with_two_owners(unique)
    owned = {*unique}.difference(named, constants)
    shareable = {(key, type(unique[key]).__name__) for key in owned if _has_identity(unique[key])}
    return Contents(shareable, is_mapped) if shareable or is_mapped else None


def _keep_those_with_two_owners(objects: dict[int, Any]) -> None:
    """Removes the objects to which fewer than two others refer, since they cannot be shared.

    That includes temporary objects that were made for the pickle. Python will reuse their ids, so
    they could later seem to be part of another variable. They may refer to each other, so the
    references are counted again after each removal.
    """
    dropped = [0]
    while dropped:
        objects[0] = []  # it has no owner, and shows how many references the counting adds
        counts = dict(zip(objects, map(sys.getrefcount, objects.values()), strict=True))
        least = counts.pop(0) + 2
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
    """Examines the first items of a large built-in container."""
    items = container.values() if type(container) is dict else container
    return examine([*itertools.islice(items, PLAIN_ITEMS_MAX)])


def _has_identity(value: Any) -> bool:
    """Whether a copy is no substitute: the object can change, or is equal only to itself."""
    kind: Any = type(value)
    if issubclass(kind, _BY_NAME) or kind.__module__ in ("typing", "dataclasses"):
        return False
    try:
        return kind.__hash__ in (None, object.__hash__) or hash(value) == id(value)
    except Exception:  # it contains something that can change, or hashing runs user code
        return True


def _has_shared_memory(objects: list[Any]) -> bool:
    """Whether other processes would see a write to one of these. Only the kernel can tell."""
    array: Any = getattr(sys.modules.get("numpy"), "ndarray", memoryview)
    kinds = {
        kind
        for kind in {*map(type, objects)}
        if issubclass(kind, array | memoryview) or hasattr(kind, "_b_needsfree_")  # of ctypes
    }
    found = (_borrowed_address(one, array) for one in objects if type(one) in kinds)
    if addresses := [*filter(None, found)]:
        with suppress(OSError), open("/proc/self/maps", "rb") as maps:
            for start, end in _SHARED_MAPPING.findall(maps.read()):
                if any(int(start, 16) <= one < int(end, 16) for one in addresses):
                    return True
    return False


def _borrowed_address(value: Any, array: Any) -> int:
    """Returns the address of a buffer, or 0 if it is an array that numpy has allocated itself."""
    with suppress(TypeError, ValueError):  # it is read-only, empty, released, or has gaps
        if type(value) is memoryview or not issubclass(type(value), array):
            import ctypes

            return ctypes.addressof(ctypes.c_char.from_buffer(value))
        base = value
        while issubclass(type(base), array):
            base = array.base.__get__(base)  # a subclass may have another attribute of that name
        return 0 if base is None else int(array.__array_interface__.__get__(value)["data"][0])
    return 0


def announce(variables: dict[str, Contents]) -> None:
    """Prints the notices for the variables of a call.

    Each variable with shared memory gets one. Of the pairs that share an object, only the first
    does.
    """
    sharing = []
    for path, contents in variables.items():
        if contents.is_mapped:
            _say(
                f"{path} stands for a mapped file or shared memory, but a worker gets a private "
                "copy, so no write reaches another process. Open it in the function that uses it, "
                "or in the initializer, or use an executor with fork=True"
            )
        if contents.shareable and not path.endswith("__"):
            sharing.append((path, contents.shareable))

    for (first, its), (second, others) in itertools.combinations(sorted(sharing), 2):
        if not its.isdisjoint(others):
            _say(
                f"{first} and {second} share an object, but in a worker each has a copy of its "
                "own. If your code changes that object or looks it up, keep both in one variable, "
                "create them in the worker, or use otp.ProcessPoolExecutor with fork=True"
            )
            return


def _say(text: str) -> None:
    say_once(
        f"{text}. OTP_SCRIPT_NOTICES=0 hides this notice, as does an executor's run_script=False"
    )
