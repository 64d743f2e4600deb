"""Pickles a script's large containers of plain data, several times as fast as `VariablePickler`.

An item of a container may be another global variable, which must be sent as a reference.
`VariablePickler` calls Python code for each item to find out. This module pickles without that
check, and afterwards tests whether it has met such a variable.
"""

from __future__ import annotations

import pickle
import sys
from collections.abc import Sequence
from typing import IO, Any

CONTAINERS = frozenset({list, tuple, dict, set, frozenset})


class _PlainPickler(pickle.Pickler):
    def reducer_override(self, obj: Any) -> Any:
        """Refuses an object. Python does not ask about its own scalars and containers."""
        raise pickle.PicklingError("not plain data")


def dump_plain(value: Any, file: IO[bytes], variables: Sequence[Any]) -> bool:
    """Pickles built-in scalars and containers, unless one of `variables` is among them.

    Returns whether it did. Otherwise, the file may have a part of the pickle.
    """
    pickler = _PlainPickler(file, 5)
    try:
        pickler.dump(value)
    except pickle.PicklingError, RuntimeError:  # also if it is too deep, or a thread changes it
        return False
    # The pickler's memo refers to each container that was pickled, but reading it would take as
    # long as the dump. So clear it: a variable that loses a reference was part of the value.
    with_memo = [*map(sys.getrefcount, variables)]
    pickler.clear_memo()
    return with_memo == [*map(sys.getrefcount, variables)]
