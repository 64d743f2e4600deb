"""Spares a class that was sent by value, and comes home in a result.

Its pickle has all its attributes. Setting those would give the original class the methods of the
worker's copy, along with copies of the variables that they have captured.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any
from weakref import WeakKeyDictionary

_is_defined_here: WeakKeyDictionary[type, bool] = WeakKeyDictionary()
"""For each class that has travelled by value: whether it left this process before it arrived."""


def note_sent(cls: type) -> None:
    """Notes that a class is being pickled by value."""
    _is_defined_here.setdefault(cls, True)


def set_foreign_state(set_state: Callable[[type, Any], object], cls: type, state: Any) -> None:
    """Sets the attributes that have arrived with a class, unless this process has defined it."""
    if not _is_defined_here.setdefault(cls, False):
        set_state(cls, state)
