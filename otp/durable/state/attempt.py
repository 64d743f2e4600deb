"""Decides whether a deferred call is finished or must be retried."""

from __future__ import annotations

from typing import NamedTuple

from msgspec.structs import replace

from otp.core import codec
from otp.core.errors import CallTimeout, HookFailed
from otp.core.protocol.frames import Failure
from otp.durable.rows import Later


class Attempt(NamedTuple):
    """The outcome of one attempt to deliver a deferred call.

    `has_raised`: the receiver has run the call, and `error` is its own exception.
    """

    error: Exception | None = None
    has_raised: bool = False

    @classmethod
    def of(cls, failure: Failure | None, to: str) -> Attempt:
        """Reads the receiver's answer."""
        if failure is None:
            return cls()
        if failure.kind == "undecodable" and failure.error:  # see `ShardCommands._failed`
            failure = replace(failure, kind="refused")
        error = codec.to_exception(failure, what="call", to=to)
        if isinstance(error, HookFailed):  # a broken hook must not fail a call that has not run
            return cls(error, error.processed)
        return cls(error, failure.kind == "refused" and not isinstance(error, CallTimeout))

    def is_final(self, call: Later) -> bool:
        """Whether no further attempt follows."""
        return self.error is None or (self.has_raised and not call.retry)

    @property
    def problem(self) -> str:
        """The error in one text, or "" if the call has returned."""
        if self.error is None:
            return ""
        return f"{type(self.error).__name__}: {self.error}" if self.has_raised else str(self.error)
