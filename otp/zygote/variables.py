"""Detects workers whose `env` sets a variable that a shared import has already read.

A module that reads an environment variable at its import has read that of the zygote. So the zygote
notes which variables its modules read. A worker that sets one of them starts in a new interpreter,
and imports its modules there. A scan of the environment counts as reading all variables, unless the
worker has `fork: true`.

A second import in the fork would be faster, but many modules do not survive one: they register
their tables or metrics with a library, or are written in C.
"""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Iterator, Mapping, Set
from types import FrameType
from typing import Any

from otp.core.tree import FENCE_VARIABLE, WireChild
from otp.spec.replicas import COUNT, INDEX

_ALL = "="
"""Stands for all variables, after a module has listed them. No variable can have this name."""
_read: dict[str, str] = {}
"""The first module that has read each variable."""
_READ_FOR_CALLER = (__name__, "os", "posixpath", "collections.abc", "_collections_abc")


@contextlib.contextmanager
def note_reads() -> Iterator[None]:
    """Notes the variables that Python code reads in this context, also those that are not set."""
    environ: Any = type(os.environ)  # all its other ways to read use these two methods
    get, names = environ.__getitem__, environ.__iter__
    listed: dict[str | bytes, str | bytes] = {}

    def get_and_note(self: Any, name: str | bytes) -> Any:
        # A scan also gets the values, with the very objects that it has listed. Names of a single
        # character prove nothing, since Python has only one object for each.
        if listed.get(name) is not name or len(name) == 1:
            _note(os.fsdecode(name))
        return get(self, name)

    def list_and_note(self: Any) -> Any:
        _note(_ALL)
        found = list(names(self))
        listed.update({name: name for name in found})
        return iter(found)

    environ.__getitem__, environ.__iter__ = get_and_note, list_and_note
    try:
        yield
    finally:
        environ.__getitem__, environ.__iter__ = get, names


def _note(name: str) -> None:
    if name in _read:
        return
    frame: FrameType = sys._getframe()
    while frame.f_back is not None and frame.f_globals.get("__name__") in _READ_FOR_CALLER:
        frame = frame.f_back
    _read[name] = str(frame.f_globals.get("__name__", "a module"))


def read_so_far() -> Mapping[str, str]:
    """Returns the variables that `note_reads` has noted, each with its first reader."""
    return _read


def restore_reads(readers: Mapping[str, str]) -> None:
    """Notes the reads of an earlier import attempt."""
    _read.update(readers)


def without_login(child: WireChild) -> dict[str, str]:
    """Returns the variables of a child, except those that come with its `user`."""
    if child.limits is None or child.limits.user is None:
        return child.env
    from otp.spec.environment import login  # most workers never need its libraries

    of_user = login(child.limits.user)
    return {name: value for name, value in child.env.items() if of_user.get(name) != value}


def _given(child: WireChild) -> list[str]:
    names = without_login(child).keys() - {INDEX, COUNT}
    if FENCE_VARIABLE not in _read:  # a scan of the environment must not slow down every key
        names.discard(FENCE_VARIABLE)
    return sorted(names)


def why_no_fork(child: WireChild) -> str:
    """Returns why the child's variables need a new interpreter, with the remedy, or ""."""
    given = _given(child)
    for name in given:
        if name in _read:
            return (
                f"it sets {name}, which {_read[name]} reads on import. For a faster start, set the "
                "variable for the whole node, or read it in `__init__`"
            )
    if given and _ALL in _read and not child.fork:
        more = f" and {len(given) - 1} more" if len(given) > 1 else ""
        return (
            f"it sets {given[0]}{more}, and {_read[_ALL]} scans the environment on import. If no "
            "import needs the worker's variables, set `fork: true` for a faster start"
        )
    return ""


def come_too_late(child: WireChild, also_read: Set[str] = frozenset()) -> bool:
    """Whether a module of the zygote has read a variable of the child's `env` or `env_file`."""
    given = _given(child)
    return bool(given) and any(name in _read or name in also_read for name in (_ALL, *given))
