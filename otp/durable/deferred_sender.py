"""Sends the deferred calls of a shard. `state.outbox` decides when each one is due."""

from __future__ import annotations

import time
import traceback
from collections import deque
from collections.abc import Callable
from contextlib import suppress

from otp.client.calls.keys import CountShards
from otp.copies.copy_server import CopyServer
from otp.core import codec
from otp.core.errors import Overloaded
from otp.core.messages import Via, parse_via, wire_address
from otp.core.protocol.frames import CALL, ERROR, PICKLE, SAVED, Envelope
from otp.core.tree import FRONT
from otp.durable.answers import attempt_of
from otp.durable.error_tracking import trace_in_sender
from otp.durable.job_runs import JobRuns
from otp.durable.reporter import HeldReport
from otp.durable.rows import Later
from otp.durable.shard_copy import ShardCopy
from otp.durable.state.attempt import Attempt
from otp.durable.state.receipts import CallNumbers
from otp.worker.mailbox import PendingCall

FAILURES_BETWEEN_LOGS = 60
"""A call that keeps failing is logged again after so many attempts: about once an hour."""
FAILURES_LOGGED = 5
"""A deferred call is logged when it has failed so often. A restart causes fewer failures."""
_RETURNED = Attempt()


class _LaterCall(PendingCall):
    """A deferred call. Its result is not decoded."""

    __slots__ = ("_attempt",)

    def __init__(
        self, ref: int, to: str, later: Later, seconds: float, then: Callable[[_LaterCall], None]
    ) -> None:
        super().__init__(ref, to, later, seconds, lambda *_: then(self))
        self._attempt: Attempt | None = None

    @property
    def attempt(self) -> Attempt:
        """How the call has ended."""
        return self._attempt or (_RETURNED if self.error is None else Attempt(self.error))

    def answered(self, answer: Envelope) -> None:
        later = self.request
        if answer.kind == ERROR:
            failure = codec.decode_failure(answer.body)
            self._attempt = attempt_of(failure, later.to or wire_address(self.to))
        elif later.then:
            is_plain = answer.codec != PICKLE
            self._attempt = Attempt(result=bytes(codec.contents(answer.body)) if is_plain else b"")
        self.settle()


class DeferredSender:
    """Makes deferred calls as `server`, and reports their outcomes to the copy."""

    def __init__(
        self,
        server: CopyServer,
        copy: ShardCopy,
        numbers: CallNumbers,
        group: str,
        shards: int,
        report: HeldReport,
    ) -> None:
        self._report = report
        # These calls still count as sent, so the outbox limits their number.
        self._unreported: deque[tuple[_LaterCall, Exception]] = deque()
        self._server = server
        self._copy = copy
        self._numbers = numbers
        self._group = group
        self._jobs = JobRuns(server, copy, group, self._post)
        self._counted = {group}  # the children whose number of shards was asked for
        copy.outbox.divide(group, shards)
        numbers.shards[group] = shards

    def send_due(self) -> float:
        """Sends the calls that are due now. Returns the seconds until it has more to do."""
        while self._numbers.to_count:
            if (child := self._numbers.to_count.pop()) != self._group:
                self._counted.discard(child)  # it may have been restored with another number
                self._count_shards(child)
        self._jobs.find_earlier_runs()
        self._jobs.cancel_withdrawn()
        for later in self._copy.due_calls(time.time()):
            if later.is_job:
                self._jobs.send(later)
            else:
                self._call_key(later)
        return min(self._jobs.watch(), self._copy.outbox.seconds_to_wait(time.time()))

    def _call_key(self, later: Later) -> None:
        to = later.to or wire_address(Via(self._group, later.key))
        if (via := parse_via(to)) is not None:
            self._count_shards(via.group)
        # The row may come from an imported file, or from the log of another node.
        self._post(later, next(self._server._process.refs), to, later.body, SAVED, later.timeout)

    def _post(
        self,
        later: Later,
        ref: int,
        to: str,
        body: bytes,
        origin: int,
        seconds: float = codec.TTL_SECONDS_MAX,
    ) -> None:
        process = self._server._process
        call = _LaterCall(ref, to, later, seconds, self._later_ended)
        process.calls.add(call)
        try:
            process.post(CALL, to, ref, body, ttl=codec.ttl_ms(seconds), origin=origin)
        except Overloaded as error:
            process.calls.pop(ref)
            call.failed(error)

    def _count_shards(self, child: str) -> None:
        """Tells the outbox how a receiver is divided, so that one silent shard delays no others."""

        def counted(shards: int, error: Exception | None) -> None:
            if error is None:
                self._copy.outbox.divide(child, shards)
                self._numbers.shards[child] = shards
            else:
                self._counted.discard(child)

        if child not in self._counted:
            with suppress(Overloaded):
                self._server.send_request(f"{child}/{FRONT}", CountShards(), counted)
                self._counted.add(child)

    def _later_ended(self, call: _LaterCall) -> None:
        call.callback = None  # it refers to the call, which only the collector could then free
        later = call.request
        error = call.attempt.error
        self._jobs.ended(later)
        if (
            error is not None
            and trace_in_sender(later, error, has_raised=call.attempt.has_raised)
            and self._report.wants(later.id)
        ):
            self._unreported.append((call, error))
        else:
            self._save_outcome(call)

    def save_failures(self) -> bool:
        """Saves failures that need a report, until one is held. Returns whether it saved any."""
        count = len(self._unreported)
        while self._unreported and not self._report.is_waiting:
            call, error = self._unreported.popleft()
            self._save_outcome(call)
            self._report.hold(error, call.request.id)
        return len(self._unreported) < count

    def report_unsaved(self) -> None:
        """The shard ends. The next writer repeats these calls, but they may not fail again."""
        for call, error in self._unreported:
            self._report.report_now(error, call.request.id)

    def _save_outcome(self, call: _LaterCall) -> None:
        later = call.request
        attempt = call.attempt
        error = attempt.error
        failures = self._copy.call_ended(later, time.time(), attempt)
        if error is None:
            return

        what = f"the call of key {later.key!r} to {call.to}"
        if not attempt.is_final(later):
            fate = "will be retried"
        else:
            fate = "has failed" if later.then else "is kept as failed"
        if attempt.has_raised and failures <= 1:
            text = "".join(traceback.format_exception(error)).rstrip()
            self._server.log(f"{what} raised an exception and {fate}: {text}")
        elif attempt.is_final(later):
            self._server.log(f"{what} {fate} after {later.failures + 1} attempts: {error}")
        elif failures % FAILURES_BETWEEN_LOGS == FAILURES_LOGGED:
            self._server.log(f"{what} will be retried until it is answered: {error}")
