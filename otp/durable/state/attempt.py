"""Decides whether a deferred call is finished or must be retried."""

from __future__ import annotations

from typing import Literal, NamedTuple

from otp.core.errors import Undecodable
from otp.durable.rows import Later

CRASHES_MAX = 3
"""A job without `retry` and `attempts` fails when it has crashed its worker so often."""


class Attempt(NamedTuple):
    """The outcome of one attempt to deliver a deferred call.

    `has_raised`: the receiver has run the call, and `error` is its own exception.
    `fault`: the receiver has cancelled a job at its time limit, or has crashed while it ran the job
    alone, or among other calls. A stop, a deploy and a lost node are no faults.
    `result`: see `outcomes.returned`.
    """

    error: Exception | None = None
    has_raised: bool = False
    fault: Literal["", "timeout", "crash", "shared crash"] = ""
    result: bytes = b"\xc0"

    def counts(self, call: Later) -> bool:
        """Whether this attempt uses up one of a limited number."""
        if call.attempts:
            return self.has_raised or self.fault in ("timeout", "crash")
        return self.fault == "crash" and not call.retry

    def is_final(self, call: Later) -> bool:
        """Whether no further attempt follows."""
        if self.error is None:
            return True
        if call.then and isinstance(self.error, Undecodable) and self.error.processed:
            return True  # the method has returned, but its result cannot be saved
        if self.counts(call):
            return call.failures + 1 >= (call.attempts or CRASHES_MAX)
        return self.has_raised and not call.retry

    @property
    def problem(self) -> str:
        """The error in one text, or "" if the call has returned."""
        if self.error is None:
            return ""
        if self.has_raised or self.fault:
            return f"{type(self.error).__name__}: {self.error}"
        return str(self.error)
