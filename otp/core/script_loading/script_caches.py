"""Empties a worker's `functools` caches when a variable that their results come from has changed.

The program's own `cache_clear()` does not reach its workers.
"""

from __future__ import annotations

import functools
from collections.abc import Collection, Iterator, Mapping
from types import CodeType, FunctionType
from typing import Any

_CACHE = type(functools.cache(len))


def clear_outdated(variables: Mapping[str, Any], changed: Collection[str]) -> None:
    """Clears the caches among a script's `variables` that may have read one of the `changed`."""
    for value in list(variables.values()):
        for member in _members(value):
            if type(member) is _CACHE and _may_read(member, variables, changed):
                member.cache_clear()


def _members(value: Any) -> list[Any]:
    """Returns a value, or else the attributes of a class of the script."""
    if issubclass(type(value), type) and value.__module__ == "__main__":
        own = (one for base in value.__mro__[:-1] for one in vars(base).values())
        return [one.__func__ if type(one) in (staticmethod, classmethod) else one for one in own]
    return [value]


def _may_read(function: Any, variables: Mapping[str, Any], changed: Collection[str]) -> bool:
    found = [function]
    seen: set[str] = set()
    for value in found:
        inner = value.__wrapped__ if type(value) is _CACHE else value
        if type(inner) is not FunctionType or inner.__module__ != "__main__":
            continue
        for name in set(_names(inner.__code__)) - seen:
            if name in changed:
                return True
            seen.add(name)
            if name in variables:
                found += _members(variables[name]) + _members(type(variables[name]))
    return False


def _names(code: CodeType) -> Iterator[str]:
    yield from code.co_names
    for constant in code.co_consts:
        if type(constant) is CodeType:
            yield from _names(constant)
