"""Names the variables of a script whose copies may give a wrong result without any error.

Each variable has its own pickle, so that a change sends only that variable, and a worker keeps what
it has done to the others. Two variables therefore cannot share an object in a worker, and none can
stand for memory that other processes see.
"""

from __future__ import annotations

import datetime
import itertools
import logging
import os
import pickle
import re
import sys
import weakref
from collections.abc import Container
from contextlib import suppress
from enum import Enum
from types import CodeType, FunctionType, MethodType
from typing import Any, NamedTuple

from otp.core.module_objects import say_once
from otp.core.pickled import Reduced
from otp.core.script_content import CODE, FIXED

PLAIN_ITEMS_MAX = 1_000
"""So many items of a large container of plain data are checked. Its pickler lists no objects."""
_HARMLESS = FIXED | {frozenset, FunctionType, CodeType, MethodType, pickle.PickleBuffer}
_BY_NAME = (*CODE, Enum, Reduced, logging.Logger, datetime.tzinfo, weakref.ref)
"""Classes whose objects a worker finds by their names, or that exist only for the pickle."""
_SHARED_MAPPING = re.compile(rb"^(\w+)-(\w+) rw.s ", re.MULTILINE)


class Contents(NamedTuple):
    """What was found among the first objects in a variable's pickle."""

    shareable: dict[int, Any]
    """The objects that another variable may have too, by their ids."""
    is_mapped: bool


def examine(objects: list[Any], named: Container[int] = ()) -> Contents | None:
    """Examines the objects that a pickler has met and dropped. None means that all is well.

    `named` has the ids of global variables. These stay shared, since pickles refer to them.
    """
    unique = {id(one): one for one in objects if type(one) not in _HARMLESS}
    objects.clear()
    is_mapped = _has_shared_memory([*unique.values()])

    # Only an object with two owners is kept alive here, so none that was made for the pickle.
    unique[0] = []  # it has no owner, and shows how many references the counting adds
    counts = {key: sys.getrefcount(one) for key, one in unique.items()}
    owned = (key for key, count in counts.items() if count >= counts[0] + 2 and key not in named)
    shareable = {key: unique[key] for key in owned if _has_identity(unique[key])}
    # pandas, for one, puts a list of the class into the state of each instance.
    kinds = {cls for kind in {*map(type, unique.values())} for cls in kind.__mro__}
    for cls in kinds if shareable else ():
        for key in shareable.keys() & map(id, vars(cls).values()):
            del shareable[key]
    return Contents(shareable, is_mapped) if shareable or is_mapped else None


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
    if addresses := [*filter(None, map(_borrowed_address, objects))]:
        with suppress(OSError), open("/proc/self/maps", "rb") as maps:
            for start, end in _SHARED_MAPPING.findall(maps.read()):
                if any(int(start, 16) <= one < int(end, 16) for one in addresses):
                    return True
    return False


def _borrowed_address(value: Any) -> int:
    """Returns the address of an array's data if it has not allocated that itself, or else 0."""
    kind = type(value)
    array: Any = getattr(sys.modules.get("numpy"), "ndarray", ())
    with suppress(Exception):  # it is read-only or released, or a subclass runs user code
        if issubclass(kind, array):
            base = value
            while isinstance(base, array):
                base = base.base
            return 0 if base is None else int(value.__array_interface__["data"][0])
        if kind is memoryview or hasattr(kind, "_b_needsfree_"):  # the second is C data
            import ctypes

            return ctypes.addressof(ctypes.c_char.from_buffer(value))
    return 0


def announce(variables: dict[str, Contents]) -> None:
    """Names the mapped ones among the variables of a call, and the first two that share."""
    if os.environ.get("OTP_SCRIPT_NOTICES") == "0":
        return
    sharing = []
    for path, contents in variables.items():
        if contents.is_mapped:
            _say(
                f"{path} stands for a mapped file or shared memory, but a worker gets a private "
                "copy, so no write reaches another process. Open it in the function that uses it, "
                "or in the initializer"
            )
        if contents.shareable and not path.endswith("__"):
            sharing.append((path, contents.shareable))

    for (first, its), (second, others) in itertools.combinations(sorted(sharing), 2):
        if any(_is_copied(its[key]) for key in its.keys() & others.keys()):
            _say(
                f"{first} and {second} share an object, but in a worker each has a copy of its "
                "own. If your code changes that object or looks it up, keep both in one variable, "
                "create them in the worker, or use otp.ProcessPoolExecutor"
            )
            return


def _is_copied(value: Any) -> bool:
    """False for an object that pickles itself by its name, such as `numpy.sin`."""
    with suppress(Exception):  # pickling runs user code
        reduced = value.__reduce_ex__(5)
        return not isinstance(reduced, str) and reduced[0] is not getattr
    return False


def _say(text: str) -> None:
    say_once(
        f"{text}. OTP_SCRIPT_NOTICES=0 hides this notice, as does an executor's run_script=False"
    )
