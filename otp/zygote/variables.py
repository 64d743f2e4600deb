"""Detects workers whose `env` sets a variable that a shared import has already read.

A module that reads an environment variable at its import has read that of the zygote. So the zygote
notes which variables its modules read. A worker that sets one of them starts in a new interpreter,
and imports its modules there. All other workers are forks.

A second import in the fork would be faster, but many modules do not survive one: they register
their tables or metrics with a library, or are written in C.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator, Set
from typing import Any

from otp.core.tree import WireChild
from otp.spec.replicas import COUNT, INDEX

_ALL = "="
"""Stands for all variables, after a module has listed them. No variable can have this name."""
_read: set[str] = set()


@contextlib.contextmanager
def note_reads() -> Iterator[None]:
    """Notes the variables that Python code reads in this context, also those that are not set."""
    environ: Any = type(os.environ)  # all its other ways to read use these two methods
    get, names = environ.__getitem__, environ.__iter__

    def get_and_note(self: Any, name: str | bytes) -> Any:
        _read.add(os.fsdecode(name))
        return get(self, name)

    def list_and_note(self: Any) -> Any:
        _read.add(_ALL)
        return names(self)

    environ.__getitem__, environ.__iter__ = get_and_note, list_and_note
    try:
        yield
    finally:
        environ.__getitem__, environ.__iter__ = get, names


def read_so_far() -> Set[str]:
    """Returns the variables that `note_reads` has noted."""
    return _read


def without_login(child: WireChild) -> dict[str, str]:
    """Returns the variables of a child, except those that come with its `user`."""
    if child.limits is None or child.limits.user is None:
        return child.env
    from otp.spec.environment import login  # most workers never need its libraries

    of_user = login(child.limits.user)
    return {name: value for name, value in child.env.items() if of_user.get(name) != value}


def come_too_late(child: WireChild, also_read: Set[str] = frozenset()) -> bool:
    """Whether a module of the zygote has read a variable of the child's `env` or `env_file`."""
    given = without_login(child).keys() - {INDEX, COUNT}
    return bool(given) and any(name in _read or name in also_read for name in (_ALL, *given))
