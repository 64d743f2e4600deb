"""Reports failures that no caller sees to error trackers and traces.

Exactly one process reports each kind of failure to the tracker:

- The receiving shard reports what a durable method raises, since it has the real stack.
- The receiving front reports a call that cannot run, or that kills the shard.
- The sending shard reports for other actors and servers, to which it is an ordinary caller.
"""

from __future__ import annotations

import time

import msgspec

from otp.core import codec, phrases
from otp.core.errors import CallTimeout, HookFailed, ServerDown, Undecodable
from otp.core.messages import DEFAULTS
from otp.core.protocol.frames import Failure
from otp.core.system import trackers
from otp.durable.fit_record import CHECKING, REFUSING
from otp.durable.missing.messages import HOLD_TEXTS
from otp.durable.reporter import Reporter
from otp.durable.rows import LATER_ID, Later
from otp.telemetry.durable_health import UNFINISHED_IMPORT
from otp.worker.hooks.call_hooks import active_hooks, note_failure
from otp.worker.hooks.headers import HEADERS, Headers

_OUT_OF_SERVICE = (UNFINISHED_IMPORT, *HOLD_TEXTS, CHECKING, REFUSING)
"""These refusals are no fault of a deferred call, so they must not use up its report."""


class _Notes(msgspec.Struct, frozen=True):
    headers: Headers = msgspec.field(default={}, name=HEADERS)


class _Body(msgspec.Struct):
    type: str = ""
    id: str = msgspec.field(default="", name=LATER_ID)
    notes: _Notes = msgspec.field(default=_Notes(), name=DEFAULTS)


def report_in_front(reporter: Reporter, failure: Failure, to: str, id: str = "") -> None:
    """Takes the answer to a cast, or to the deferred call with this id."""
    is_temporary = failure.kind == "overloaded" or failure.text.startswith(_OUT_OF_SERVICE)
    has_raised = failure.kind == "refused" or bool(failure.error)
    if not has_raised and not (id and is_temporary):
        what = "deferred call" if id else "cast"
        reporter.report(codec.to_exception(failure, what=what, to=to), id)


def trace_in_sender(later: Later, error: Exception, *, has_raised: bool) -> bool:
    """Traces a failed attempt of a deferred call. Returns whether the sender must report it."""
    if not (active_hooks or trackers.is_listening()):
        return False
    try:
        body = msgspec.msgpack.decode(later.body, type=_Body)
    except ValueError, RecursionError:  # the request for a server may be an array
        body = _Body()
    if body.notes.headers:
        seconds = error.seconds if type(error) is CallTimeout else 0.0
        note_failure(body.type, body.notes.headers, error, time.monotonic() - seconds)
    # An actor that crashes reports that itself. One that is away is no fault of this call.
    is_killed = isinstance(error, ServerDown) and phrases.CALL_TIMEOUT in str(error)
    is_faulty = is_killed or isinstance(error, Undecodable | HookFailed | CallTimeout)
    return not body.id and (has_raised or is_faulty)
