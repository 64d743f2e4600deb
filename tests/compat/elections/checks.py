"""Runs named checks, and compares what an earlier release has said with today's answers.

A check is a function that returns its problem, or a false value if there is none.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterable, Iterator, Mapping

import pytest

from tests.system.visitors.waits import caught_up


def check(what: str, look: Callable[..., object], *arguments: object) -> None:
    """Ends the test at the first problem: later checks build on this one, and would only wait."""
    started = time.monotonic()
    try:
        problem = look(*arguments)
    except (Exception, pytest.fail.Exception) as error:
        raise AssertionError(f"{what}: {error}") from error
    assert not problem, f"{what}: {problem}"
    print(f"ok {time.monotonic() - started:5.1f} s  {what}")


def check_soon(what: str, look: Callable[..., object], *arguments: object) -> None:
    """For a check that only reads. Gives the cluster time to load its stored elections."""
    check(what, caught_up, lambda: look(*arguments))


def differences(old: object, new: object, where: str = "") -> Iterator[str]:
    """What the old version said and the new one does not. New keys are fine."""
    if isinstance(old, dict) and isinstance(new, dict):
        for key, value in old.items():
            if key not in new:
                yield f"{where}/{key} is gone"
            else:
                yield from differences(value, new[key], f"{where}/{key}")
    elif isinstance(old, list) and isinstance(new, list) and len(old) == len(new):
        for number, (before, after) in enumerate(zip(old, new, strict=True)):
            yield from differences(before, after, f"{where}/{number}")
    elif old != new:
        yield f"{where}: {json.dumps(old)[:80]} is now {json.dumps(new)[:80]}"


def without_texts(result: object) -> object:
    """A result without its sentences, which may change. Or those of all questions of a vote."""
    if not isinstance(result, dict):
        return result
    return {key: without_texts(value) for key, value in result.items() if key != "notes"}


def without_zeros(tally: Mapping[str, float]) -> dict[str, float]:
    return {name: number for name, number in tally.items() if number}


def not_in(text: str, wanted: Iterable[str]) -> str:
    missing = [each for each in wanted if each not in text]
    return f"missing: {missing[:5]}" if missing else ""
