"""Caches of what is known about classes. They do not keep a replaced script alive."""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import Any, TypeVar

from otp.core import script

T = TypeVar("T")


class ClassCache(dict[type, T]):
    """Computes a value once for each class. The script that defines the class owns the entry.

    Computing it again would not do: type hints would then name the classes of a later script.
    """

    def __init__(self, compute: Callable[[Any], T]) -> None:
        super().__init__()
        self._compute = compute
        self._borrowed: set[type] = set()
        script.on_let_go.append(self._give_back)

    def __missing__(self, cls: type) -> T:
        for program in _scripts_for(cls):
            if (self._compute, cls) in program.facts:
                self._borrowed.add(cls)
                return self.setdefault(cls, program.facts[self._compute, cls])
        return self.put(cls, self._compute(cls))

    def put(self, cls: type, value: T) -> T:
        """Sets the value of a class, and returns it."""
        self[cls] = value
        for program in _scripts_for(cls):
            if program.variables.get(cls.__name__) is cls:
                program.facts[self._compute, cls] = value
                self._borrowed.add(cls)
        return value

    def _give_back(self) -> None:
        for cls in [*self._borrowed]:
            self._borrowed.discard(cls)
            self.pop(cls, None)


def _scripts_for(cls: type) -> list[script.Program]:
    return script.all_programs() if cls.__module__ == script.MAIN else []


def per_class[T](compute: Callable[[Any], T]) -> Callable[[type], T]:
    """Like `functools.cache`, for a function of one class."""
    return ClassCache(compute).__getitem__


def recent(size_max: int) -> Callable[[Callable[..., T]], functools._lru_cache_wrapper[T]]:
    """Like `functools.lru_cache`, for a function of any annotation."""

    def decorate(function: Callable[..., T]) -> functools._lru_cache_wrapper[T]:
        cached = functools.lru_cache(size_max)(function)
        script.on_let_go.append(cached.cache_clear)
        return cached

    return decorate
