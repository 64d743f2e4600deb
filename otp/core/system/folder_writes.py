"""Keeps track of this process's writes to its own folders, so that a bad disk gets a name.

A write cannot be interrupted, and no test predicts that it will block. So the node's event loop
leaves each one to a thread.
"""

from __future__ import annotations

import errno
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

PATIENCE_SECONDS = 1.0
"""How long the event loop waits for a small write, once for each stall."""
STALL_SECONDS = 5.0
"""A write that takes longer draws a warning."""
FAILED_SECONDS = 300.0
"""How long a failed write draws a warning, if no later one shows whether the disk works."""
STALLED = "the disk has stalled"

_running: dict[object, tuple[str, float]] = {}  # the folder and the start of each write
_failed: dict[str, tuple[str, float]] = {}  # the cause and the time, by folder


@contextmanager
def watched(folder: str) -> Iterator[None]:
    """Surrounds a write, in any thread."""
    key = object()
    _running[key] = folder, time.monotonic()
    try:
        yield
        forget_failure(folder)
    except OSError as error:
        if error.strerror:  # otherwise Python has refused it, such as a socket's long path
            _failed[folder] = error.strerror, time.monotonic()
        raise
    finally:
        del _running[key]


def forget_failure(folder: str) -> None:
    _failed.pop(folder, None)


def _stalled(seconds: float) -> list[str]:
    return [folder for folder, at in [*_running.values()] if time.monotonic() - at >= seconds]


def problems() -> dict[str, str]:
    """Returns why writes do not succeed, by folder."""
    recent = time.monotonic() - FAILED_SECONDS
    failed = {folder: cause for folder, (cause, at) in [*_failed.items()] if at > recent}
    return failed | dict.fromkeys(_stalled(STALL_SECONDS), STALLED)


def patiently(folder: str, write: Callable[[], object]) -> None:
    """Does a small write for the event loop. On a healthy disk, it is done when this returns.

    Raises OSError, also if the disk has stalled. The write may then still take place.
    """
    import threading  # workers need none of it

    outcome: Exception | None = OSError(errno.ETIMEDOUT, STALLED)

    def run() -> None:
        nonlocal outcome
        try:
            with watched(folder):
                write()
            outcome = None
        except Exception as error:
            outcome = error

    if folder not in _stalled(PATIENCE_SECONDS):
        thread = threading.Thread(target=run, daemon=True)
        try:
            thread.start()
            thread.join(PATIENCE_SECONDS)
        except RuntimeError:  # the limit of tasks
            run()
    if outcome is not None:
        raise outcome
