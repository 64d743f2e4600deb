"""Checks the arguments of a pool. Each function returns the value to use, or raises its error."""

import operator
lazy from collections.abc import Callable, Iterable
lazy from typing import Any, SupportsIndex


def count(name: str, value: SupportsIndex | None) -> int | None:
    if value is None:
        return None
    if not hasattr(value, "__index__"):
        raise TypeError(f"{name} must be an integer, not {value!r}")
    number = operator.index(value)
    if number < 1:
        raise ValueError(f"{name} must be greater than 0, not {number}")
    return number


def function(name: str, value: Callable[..., object] | None) -> Callable[..., object] | None:
    if value is not None and not callable(value):
        raise TypeError(f"{name} must be a callable, not {value!r}")
    return value


def module_names(preload: Iterable[str]) -> tuple[str, ...]:
    names = tuple(preload)
    if isinstance(preload, str) or not all(isinstance(name, str) for name in names):
        raise TypeError(f"preload is {preload!r}; use a list of names, such as ['scipy']")
    return names


def call_timeout(value: Any) -> float | None:
    if value is None:
        return None
    problem = f"call_timeout is {value!r}; use a number of seconds above 0, or None for no limit"
    try:
        seconds = float(value)
    except (TypeError, ValueError) as error:
        raise type(error)(problem) from None
    if not seconds > 0:
        raise ValueError(problem)
    return seconds
