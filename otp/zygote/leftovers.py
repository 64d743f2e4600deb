"""Frees temporary files and shared memory where Python's own cleanup does not run.

A zygote ends by `exec` or `os._exit`, so it removes the temporary files of its imports itself.
Shared memory is freed by a resource tracker: a process of `multiprocessing` or joblib that cleans
up and exits once all its users are gone. It must not be killed together with them.
"""

from __future__ import annotations

import contextlib
import os
import sys
import weakref
from collections.abc import Callable
from typing import Any

from otp.core.system.linux import children, kill_all_below, kill_quietly, subtree
from otp.zygote.libraries import instances_of

TRACKER_SECONDS_MAX = 2.0
"""How long a resource tracker may take to free the shared memory of a process that has exited."""


class TemporaryFiles:
    """The temporary files and folders that imports have created so far."""

    def __init__(self) -> None:
        self._files: list[weakref.ref[Any]] = []
        if module := sys.modules.get("tempfile"):
            found = instances_of(module.TemporaryDirectory, module._TemporaryFileWrapper)
            self._files = [weakref.ref(file) for file in found]

    def remove(self, is_needed: Callable[[str], bool] = lambda path: False) -> None:
        """Removes those that Python would remove at its exit, as far as that is possible."""
        for reference in self._files:
            with contextlib.suppress(OSError, AttributeError):  # it is gone, or was never created
                file: Any = reference()
                if is_needed(str(file.name)):
                    continue
                if not hasattr(file, "cleanup"):
                    file.close()
                elif file._finalizer.alive and getattr(file, "_delete", True):
                    file.cleanup()


def remove_semaphores() -> None:
    """Removes the named semaphores of this process from /dev/shm."""
    finalizers = getattr(sys.modules.get("multiprocessing.util"), "_finalizer_registry", {})
    for finalizer in list(finalizers.values()):
        if getattr(finalizer._callback, "__qualname__", "") == "SemLock._cleanup":
            with contextlib.suppress(OSError):
                finalizer()


def is_resource_tracker(pid: int) -> bool:
    """Returns whether a process is a running resource tracker."""
    try:
        with open(f"/proc/{pid}/cmdline", "rb") as file:
            return b".resource_tracker import main" in file.read()
    except OSError:
        return False


def let_trackers_finish() -> None:
    """If there are resource trackers, kills all other descendants, and waits for the cleanup."""
    descendants = [pid for child in children(os.getpid()) for pid in subtree(child)]
    trackers = set(filter(is_resource_tracker, descendants))
    if not trackers:
        return
    for pid in descendants:
        if pid not in trackers:
            kill_quietly(pid)
    for name, module in list(sys.modules.items()):
        if name.endswith(".resource_tracker"):  # an import may have made this process a user
            with contextlib.suppress(AttributeError, TypeError, OSError):
                os.close(module._resource_tracker._fd)
    # A tracker is still below its dying user, and would be killed as part of that subtree.
    kill_all_below(TRACKER_SECONDS_MAX, spared=set(descendants))
