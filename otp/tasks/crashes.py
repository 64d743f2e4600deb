"""The error of a call whose process has crashed. Importing it imports multiprocessing."""

from __future__ import annotations

from concurrent.futures.process import BrokenProcessPool

from otp.core import errors


class TaskFailed(errors.TaskFailed, BrokenProcessPool):
    """The process that ran this call has crashed. The pool keeps working.

    Code that was written for `ProcessPoolExecutor` catches it as `BrokenProcessPool`.
    """
