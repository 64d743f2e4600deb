"""Makes the collection of tests cheap. Each worker collects all of them, so each pays for it."""

from __future__ import annotations

import ast
import fcntl
import gc
import re
from collections.abc import Generator
from pathlib import Path

import pytest

NEW_OBJECTS_MAX = 20_000
"""The garbage collector runs after so many new objects. Python 3.11 runs it after 700."""
ALL_LONG = re.compile(rb"^pytestmark = (pytest\.mark\.long|\[(\w+, )*pytest\.mark\.long\])$", re.M)


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Keeps a run of the quick tests from importing a file that is marked as long."""
    name = collection_path.name
    if config.option.markexpr != "not long" or not re.fullmatch(r"test_\w+\.py", name):
        return None
    source = collection_path.read_bytes()
    found = ALL_LONG.search(source)
    if found is None:
        return None
    try:
        ast.parse(source[: found.end()])
    except SyntaxError:  # the line is inside a string
        return None
    return True


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Keeps the garbage collector out of modules and tests, which live as long as the session."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.set_threshold(NEW_OBJECTS_MAX)
        gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(
    collector: pytest.Collector,
) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    """Lets the first worker compile a test module alone. The others then read its compiled file."""
    if not isinstance(collector, pytest.Module):
        return (yield)
    with collector.path.open("rb") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            fcntl.flock(file, fcntl.LOCK_SH)
        return (yield)
