"""Reads the answer to a deferred call. That loads exceptions, which the pure state must not do."""

from __future__ import annotations

from msgspec.structs import replace

from otp.core import codec
from otp.core.errors import CallTimeout, HookFailed
from otp.core.protocol.frames import Failure
from otp.durable.state.attempt import Attempt


def attempt_of(failure: Failure | None, to: str) -> Attempt:
    """Returns how an attempt has ended. `failure` is None if the call has returned."""
    if failure is None:
        return Attempt()
    if failure.kind == "undecodable" and failure.error:  # see `ShardCommands._failed`
        failure = replace(failure, kind="refused")

    error = codec.to_exception(failure, what="call", to=to)
    if isinstance(error, HookFailed):  # a broken hook must not fail a call that has not run
        return Attempt(error, error.processed)
    if isinstance(failure.alone, bool):
        return Attempt(error, fault="crash" if failure.alone else "shared crash")
    if failure.kind == "refused" and isinstance(error, CallTimeout):
        return Attempt(error, fault="timeout")
    return Attempt(error, failure.kind == "refused")
