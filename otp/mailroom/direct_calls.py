"""The mailroom's part in direct calls, which it does not carry.

See `otp.core.protocol.direct_calls`.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Mapping

import msgspec

from otp.core.codec import encode, encode_frame
from otp.core.messages import NOCONNECTION, Reason
from otp.core.protocol.direct_calls import (
    LEASE_SECONDS,
    MAILROOM,
    AskForLease,
    AwaitExit,
    CallIsSlow,
    Lease,
    SlowCallEnded,
)
from otp.core.protocol.frames import CALL, ERROR, REPLY, Envelope, Failure
from otp.mailroom.endpoint import CALL_SECONDS_MAX, CallKey, Endpoint, call_deadline
from otp.mailroom.held_workers import HeldWorkers
from otp.mailroom.stats.meters import CallMeters

EXITS_MAX = 1_024
"""So many exit reasons of actors are kept for callers that have yet to ask."""
_REFUSAL = Envelope(ERROR, "", "", body=encode(Failure("refused", "")))
_decode = msgspec.msgpack.Decoder(AskForLease | AwaitExit | CallIsSlow | SlowCallEnded).decode


class Leases:
    """Grants leases, and counts slow direct calls as open. All arguments belong to the router."""

    def __init__(
        self,
        message_max: int,
        clock: Callable[[], float],
        meters: CallMeters,
        held: HeldWorkers,
        local: Mapping[str, Endpoint],
        *,
        is_singleton: Callable[[str], bool],
        route: Callable[[Envelope, bytes, None], None],
        fail: Callable[[Envelope, Failure], None],
    ) -> None:
        self._message_max = message_max
        self._clock = clock
        self._meters = meters
        self._held = held
        self._local = local
        self._is_singleton = is_singleton
        self._route = route
        self._fail = fail
        self._exits: dict[str, Reason] = {}
        self._slow: dict[str, tuple[CallKey, Endpoint]] = {}  # by caller, which blocks meanwhile
        # No caller uses these numbers, so none takes the mailroom's error for the lane's answer.
        self._refs = itertools.count(-1, -1)

    def handle(self, envelope: Envelope, source: Endpoint | None) -> None:
        """Takes a message to MAILROOM. A lane has no `origin`, so its user needs all rights."""
        message = None
        if source is not None and not (source.remote or source.confined or source.member):
            try:
                message = _decode(envelope.body)
            except ValueError, TypeError:
                message = None
        match message:
            case AskForLease(to) if envelope.kind == CALL:
                body = encode(self._lease(to))
                reply = Envelope(REPLY, envelope.frm, MAILROOM, envelope.ref, body=body)
                self._route(reply, encode_frame(reply), None)
            case AwaitExit(pid) if envelope.kind == CALL:
                self._await_exit(envelope, pid)
            case CallIsSlow():
                self._begin(envelope.frm, message)
            case SlowCallEnded(kind):
                self.end_call_of(envelope.frm, kind)
            case _:
                self._fail(envelope, Failure("noproc", envelope.to))

    def _lease(self, to: str) -> Lease | None:
        actor = self._local.get(to)
        if actor is None or not (actor.open and actor.capacity):  # only a running actor has one
            return None
        if actor.confined or actor.member or actor.pool is not None:
            return None
        if any(map(self._is_singleton, actor.addresses)) or self._held.is_replacing(actor):
            return None
        actor.lent_until = self._clock() + 2 * LEASE_SECONDS  # with time for `CallIsSlow`
        return Lease(actor.process, self._message_max)

    def _await_exit(self, call: Envelope, pid: str) -> None:
        if (actor := self._local.get(pid)) is not None:  # the router fails its calls at the exit
            actor.pending_calls[call.frm, call.ref] = call_deadline(call, self._clock())
        else:
            reason = self._exits.get(pid, NOCONNECTION)
            self._fail(call, Failure("serverdown", str(reason), reason))

    def exited(self, worker: Endpoint, reason: Reason) -> None:
        """A worker has exited."""
        self.end_call_of(worker.process)
        if worker.lent_until:
            self._exits[worker.process] = reason
            if len(self._exits) > EXITS_MAX:
                del self._exits[next(iter(self._exits))]

    def _begin(self, caller: str, slow: CallIsSlow) -> None:
        self.end_call_of(caller)
        if (actor := self._local.get(slow.pid)) is None:
            return
        key = caller, next(self._refs)
        began = self._clock() - slow.waited
        deadline = began + min(slow.timeout, CALL_SECONDS_MAX)
        self._slow[caller] = key, actor
        actor.pending_calls[key] = deadline
        self._meters.delivered(key, Envelope(CALL, "", caller), actor, began, deadline)
        self._held.waits_changed()

    def end_call_of(self, caller: str, kind: int = 0) -> None:
        """Ends the slow call of a process, if it has one. `kind` is as in `SlowCallEnded`."""
        if caller not in self._slow:
            return
        key, actor = self._slow.pop(caller)
        actor.pending_calls.pop(key, None)
        if kind:
            self._meters.answered(key, actor, _REFUSAL if kind == ERROR else None)
        else:
            self._meters.cancelled(key)
