"""Reports failures that no caller sees to error trackers and traces.

Exactly one process reports each kind of failure to the tracker:

- The receiving shard reports what a durable method raises, since it has the real stack.
- The receiving front reports a call that cannot run, or that kills the shard.
- The sending shard reports for other actors and servers, to which it is an ordinary caller.
"""

from __future__ import annotations

import time
from collections import OrderedDict

import msgspec

from otp.core import codec
from otp.core.errors import CallTimeout, HookFailed, ServerDown, Undecodable
from otp.core.frames import Failure
from otp.core.messages import DEFAULTS
from otp.core.system import trackers
from otp.durable.fit_record import CHECKING, REFUSING
from otp.durable.missing.messages import NO_DATA
from otp.durable.rows import LATER_ID, Later
from otp.telemetry.durable_health import UNFINISHED_IMPORT
from otp.worker.hooks.call_hooks import active_hooks, note_failure
from otp.worker.hooks.headers import HEADERS, Headers

REPORTED_MAX = 100_000
"""So many reported calls are remembered, in case they are retried."""
_OUT_OF_SERVICE = (UNFINISHED_IMPORT, NO_DATA, CHECKING, REFUSING)
"""These refusals are no fault of a deferred call, so they must not use up its report."""

_reported: OrderedDict[str, None] = OrderedDict()


class _Notes(msgspec.Struct, frozen=True):
    headers: Headers = msgspec.field(default={}, name=HEADERS)


class _Body(msgspec.Struct):
    type: str = ""
    id: str = msgspec.field(default="", name=LATER_ID)
    notes: _Notes = msgspec.field(default=_Notes(), name=DEFAULTS)


def report_once(error: Exception, id: str = "") -> None:
    """Reports the first failure of the deferred call with this id. A cast has no id."""
    if id in _reported or not trackers.is_listening():
        return
    if id:
        _reported[id] = None
        if len(_reported) > REPORTED_MAX:
            _reported.popitem(last=False)
    trackers.report(error)


def report_in_front(failure: Failure, to: str, id: str = "") -> None:
    """Takes the answer to a cast, or to the deferred call with this id."""
    is_temporary = failure.kind == "overloaded" or failure.text.startswith(_OUT_OF_SERVICE)
    has_raised = failure.kind == "refused" or bool(failure.error)
    if not has_raised and not (id and is_temporary):
        what = "deferred call" if id else "cast"
        report_once(codec.to_exception(failure, what=what, to=to), id)


def report_in_sender(later: Later, error: Exception, *, has_raised: bool) -> None:
    """Takes a failed attempt of a deferred call."""
    if not (active_hooks or trackers.is_listening()):
        return
    try:
        body = msgspec.msgpack.decode(later.body, type=_Body)
    except (ValueError, RecursionError):  # the request for a server may be an array
        body = _Body()
    if body.notes.headers:
        seconds = error.seconds if type(error) is CallTimeout else 0.0
        note_failure(body.type, body.notes.headers, error, time.monotonic() - seconds)
    # An actor that crashes reports that itself. One that is away is no fault of this call.
    is_killed = isinstance(error, ServerDown) and "call_timeout" in str(error)
    is_faulty = is_killed or isinstance(error, Undecodable | HookFailed | CallTimeout)
    if not body.id and (has_raised or is_faulty):
        report_once(error, later.id)
