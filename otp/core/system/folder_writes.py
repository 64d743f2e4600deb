"""Keeps track of this process's writes to its own folders, so that a bad disk gets a name.

A write cannot be interrupted, and no test predicts that it will block. So the node's event loop
leaves each one to a thread.
"""

from __future__ import annotations

import errno
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from otp.core.loop.containment import OUT_OF_RESOURCES

PATIENCE_SECONDS = 1.0
"""How long an event loop waits for a small write, once for each stall."""
STALL_SECONDS = 5.0
"""A write that takes longer draws a warning."""
FAILED_SECONDS = 300.0
"""How long a failed write draws a warning, if no later one shows whether the disk works."""
STALLED = "the disk has stalled"

_running: dict[object, tuple[str, float]] = {}  # the folder and the start of each write
_failed: dict[str, tuple[OSError, float]] = {}  # the cause and the time, by folder
_is_stuck: dict[str, Callable[[], bool]] = {}  # whether the last patient write still runs


@contextmanager
def watched(folder: str) -> Iterator[None]:
    """Surrounds a write, in any thread. Without a folder, it draws no warning."""
    key = object()
    _running[key] = folder, time.monotonic()
    try:
        yield
        _failed.pop(folder, None)
    except OSError as error:
        # The disk is not to blame for a cleaner, or for a socket's long path, which Python refuses.
        if error.errno not in (errno.ENOENT, None, *OUT_OF_RESOURCES):
            # A copy, since the traceback would keep the written data alive.
            _failed[folder] = OSError(error.errno, error.strerror), time.monotonic()
        raise
    finally:
        del _running[key]


def failures() -> dict[str, OSError]:
    """Returns the errors of recent writes, by folder."""
    now = time.monotonic()
    return {folder: why for folder, (why, at) in [*_failed.items()] if now - at < FAILED_SECONDS}


def problems() -> dict[str, str]:
    """Returns why writes do not succeed, by folder."""
    now = time.monotonic()
    failed = {folder: str(error.strerror) for folder, error in failures().items()}
    stalled = {folder: STALLED for folder, at in [*_running.values()] if now - at >= STALL_SECONDS}
    return failed | stalled


def patiently(folder: str, write: Callable[[], object], *, insists: bool = False) -> None:
    """Does a small write for the event loop. On a healthy disk, it is done when this returns.

    Raises OSError, also if the disk has stalled. The write may then still take place. Behind a
    stalled one, it begins only if the caller `insists`, since each needs a thread.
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

    is_stuck = folder in _is_stuck and _is_stuck[folder]()
    if insists or not is_stuck:
        thread = threading.Thread(target=run, daemon=True)
        try:
            thread.start()
            _is_stuck[folder] = thread.is_alive
            thread.join(0 if is_stuck else PATIENCE_SECONDS)
        except RuntimeError:  # the limit of tasks
            run()
    if outcome is not None:
        raise outcome
