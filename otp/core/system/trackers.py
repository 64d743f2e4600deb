"""Reports a worker's crash to error trackers, and flushes them and coverage.py at its exit."""

from __future__ import annotations

import _thread
import signal
import sys
import traceback
from collections.abc import Callable
from typing import Any

FLUSH_SECONDS_MAX = 2.0
"""How long an exiting worker waits for Sentry to send its events."""

_crashes: list[BaseException] = []


def is_listening() -> bool:
    """Whether an error tracker has replaced `sys.excepthook`."""
    hook = getattr(sys, "excepthook", sys.__excepthook__)
    # Ubuntu's hook is for its own packages, and its imports would delay every restart.
    return (
        hook is not sys.__excepthook__ and getattr(hook, "__module__", "") != "apport_python_hook"
    )


def note_crash(error: BaseException) -> None:
    """Keeps an exception, whose traceback is in the log already, for `report_crashes`."""
    if is_listening() and not any(error is known for known in _crashes):
        _crashes.append(error)


def report_crashes() -> None:
    """Reports the exceptions that have ended this worker."""
    while _crashes:
        report(_crashes.pop(0))


def report(error: BaseException) -> None:
    """Calls `sys.excepthook`. Most hooks print the traceback, which the log must not get twice."""
    repeats = (_output(sys.__excepthook__, error), _output(traceback.print_exception, error))
    text = _output(sys.excepthook, error)
    for repeat in repeats:
        text = text.replace(repeat, "")
    print(text, end="", file=sys.stderr)


class _HeldStream:
    """Wraps a stream to capture what one thread writes."""

    def __init__(self, stream: Any) -> None:
        self.original = stream
        self.thread: int | None = _thread.get_ident()
        self.held: list[str] = []

    def write(self, text: str) -> Any:
        if self.thread != _thread.get_ident() or not isinstance(text, str):
            return self.original.write(text)
        self.held.append(text)
        return len(text)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.original, name)


def _output(hook: Callable[..., object], error: BaseException) -> str:
    """Calls a hook, and returns what it has written to `sys.stderr`."""
    stream = _HeldStream(sys.stderr)
    sys.stderr = stream
    try:
        hook(type(error), error, error.__traceback__)
    except SystemExit:
        pass  # a hook does not decide when the worker exits
    except BaseException as problem:
        print("Error in sys.excepthook:", file=sys.stderr)
        traceback.print_exception(problem, chain=False)
    finally:
        sys.stderr = stream.original
        stream.thread = None  # the hook may have given it to a log handler
    return "".join(stream.held)


def flush() -> None:
    """Stands in for the exit functions of libraries that were started before the fork."""
    coverage = sys.modules.get("coverage.control")
    if coverage is not None and (measurement := coverage.Coverage.current()) is not None:
        measurement.save()
    if (sentry := sys.modules.get("sentry_sdk")) is not None:
        # A kill for exceeding `shutdown` would replace the reason of the crash.
        left, _ = signal.getitimer(signal.ITIMER_REAL)
        sentry.flush(min(left / 2, FLUSH_SECONDS_MAX) if left else FLUSH_SECONDS_MAX)
