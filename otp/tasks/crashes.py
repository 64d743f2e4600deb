"""The errors of a call whose process has crashed, or has not started.

Both are a `BrokenProcessPool`. That class needs `multiprocessing` and `logging`, which would slow
down every short program, so the first failure imports it. An upgrade of otp cannot prevent that.
"""

import os
import sys
import threading
from functools import cache
lazy from concurrent.futures.process import BrokenProcessPool

from otp.core import errors
lazy from otp.core.reason import Reason

_importing = threading.RLock()
"""Delays a fork, whose child would wait for ever for a module that is half imported."""
if hasattr(os, "register_at_fork"):  # Windows cannot fork
    os.register_at_fork(
        before=_importing.acquire,
        after_in_parent=_importing.release,
        after_in_child=_importing._at_fork_reinit,  # type: ignore[attr-defined]
    )


def task_failed(*, task: str, reason: Reason) -> errors.TaskFailed:
    """Returns the error for a crash."""
    try:
        with _importing:
            kind = _task_failed_class()
    except Exception:  # no descriptor is free, the program is exiting, or it has lost its rights
        kind = errors.TaskFailed
    return kind(task=task, reason=reason)


def broken_pool(text: str, cause: BaseException | None) -> Exception:
    """Returns the error for a call that no worker can run."""
    error: Exception
    try:
        with _importing:
            error = BrokenProcessPool(text)
    except Exception:  # as in `task_failed`
        error = getattr(sys.modules.get("concurrent.futures"), "BrokenExecutor", RuntimeError)(text)
    error.__cause__ = cause
    return error


@cache
def _task_failed_class() -> type[errors.TaskFailed]:
    class TaskFailed(errors.TaskFailed, BrokenProcessPool):
        """The process that ran this call has crashed. The pool keeps working.

        Code that was written for `ProcessPoolExecutor` catches it as `BrokenProcessPool`.
        """

        __qualname__ = "TaskFailed"

    return TaskFailed


def __getattr__(name: str) -> type[errors.TaskFailed]:
    """Lets pickle find the class."""
    if name != "TaskFailed":
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    with _importing:
        return _task_failed_class()
