"""Turns the exception that ends a worker into its exit reason."""

from __future__ import annotations

import os
import traceback

from otp.core import raised
from otp.core.messages import NORMAL, Reason
from otp.core.system import trackers

REASON_CHARS_MAX = 2_000
"""Length of an exception's text in an exit reason. The whole text goes to stderr."""


def crash_reason(error: BaseException) -> Reason:
    """Prints the traceback, and returns the exit reason for an exception.

    `sys.excepthook` gets the exception at the exit, where `shutdown` limits a hook that hangs.
    """
    traceback.print_exception(error)
    trackers.note_crash(error)
    return exception_reason(error)


def system_exit_reason(error: SystemExit, *, started: bool) -> Reason:
    """Returns the exit reason for `sys.exit`. Before the start, even code 0 is a crash."""
    if started and error.code in (None, 0):
        return NORMAL
    return Reason("crash", f"SystemExit: {error.code}")


def exception_reason(error: BaseException) -> Reason:
    """Returns the exception's type, text and place as an exit reason."""
    frames = traceback.extract_tb(error.__traceback__)
    where = f" ({os.path.basename(frames[-1].filename)}:{frames[-1].lineno})" if frames else ""
    text = raised.text_of(error)[:REASON_CHARS_MAX]
    return Reason("crash", f"{type(error).__name__}: {text}{where}")
