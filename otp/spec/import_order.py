"""Lets a check import modules that rely on `preload`, and checks `setup`."""

from __future__ import annotations

import inspect
import sys
import threading
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Any

from otp.core import importer
from otp.core.text import shown
from otp.spec.rules import is_import_path, is_list


def needs_import(targets: Iterable[Any]) -> bool:
    """Returns whether any "module:name" among these is the user's, and not imported yet."""
    modules = (target.partition(":")[0] for target in targets if isinstance(target, str))
    return any(name not in sys.modules and not name.startswith("otp.") for name in modules)


def can_import(targets: Iterable[Any]) -> bool:
    """Imports each "module:name" among these. Returns False at the first that fails."""
    try:
        for target in filter(is_import_path, targets):
            importer.look_up(target)
    except LookupError:
        return False
    return True


def import_preload(modules: Any) -> dict[int, str]:
    """Imports those modules of `preload` that exist. Returns the failures by their index."""
    failures = {}
    for index, name in enumerate(modules if is_list(modules) else ()):
        if isinstance(name, str) and not importer.missing_module(name):
            try:
                with _daemon_threads():
                    importer.look_up(f"{name}:__name__")
            except LookupError as error:
                failures[index] = str(error)
    return failures


@contextmanager
def _daemon_threads() -> Iterator[None]:
    """Makes new threads daemons by default, or `otp check` would wait for them at its exit.

    They inherit the flag from this thread. Importing in a real daemon thread would fail for a
    module that sets a signal handler.
    """
    thread: Any = threading.current_thread()
    was_daemon = thread.daemon
    thread._daemonic = True
    try:
        yield
    finally:
        thread._daemonic = was_daemon


def setup_problem(setup: str) -> str | None:
    """Returns why workers could not call this function, or None. Does not call it."""
    try:
        function = importer.find(setup)
    except LookupError as error:
        return str(error)
    lazy = (inspect.iscoroutinefunction, inspect.isgeneratorfunction, inspect.isasyncgenfunction)
    if any(is_kind(function) for is_kind in lazy):
        return f"{shown(setup)} would never run: use a plain function, without `async` or `yield`"
    if hasattr(function, "__wrapped__"):  # its decorator may supply the arguments
        return None
    for _, text in importer.argument_problems(function, {}, partial=False):
        return f"{text}, but workers call it without arguments: add a default"
    return None
