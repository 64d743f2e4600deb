"""Sends the deferred calls of a shard. `state.outbox` decides when each one is due."""

from __future__ import annotations

import time
import traceback
from collections import deque
from collections.abc import Callable
from contextlib import suppress

from otp.client.keys import CountShards
from otp.copies.copy_server import CopyServer
from otp.core import codec
from otp.core.errors import Overloaded
from otp.core.messages import Via, parse_via, wire_address
from otp.core.protocol.frames import CALL, ERROR, SAVED, Envelope
from otp.core.tree import FRONT
from otp.durable.error_tracking import trace_in_sender
from otp.durable.reporter import HeldReport
from otp.durable.rows import LATER_ID, Later
from otp.durable.shard_copy import ShardCopy
from otp.durable.state.attempt import Attempt
from otp.durable.state.receipts import CallNumbers
from otp.worker.mailbox import PendingCall

FAILURES_BETWEEN_LOGS = 60
"""A call that keeps failing is logged again after so many attempts: about once an hour."""
FAILURES_LOGGED = 5
"""A deferred call is logged when it has failed so often. A restart causes fewer failures."""


class _LaterCall(PendingCall):
    """A deferred call. Its result is not decoded."""

    __slots__ = ("has_raised",)

    def __init__(self, ref: int, to: str, later: Later, then: Callable[[_LaterCall], None]) -> None:
        super().__init__(ref, to, later, later.timeout, lambda *_: then(self))
        self.has_raised = False

    def answered(self, answer: Envelope) -> None:
        if answer.kind == ERROR:
            failure = codec.decode_failure(answer.body)
            self.error, self.has_raised = Attempt.of(failure, wire_address(self.to))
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
        self._counted = {group}  # the children whose number of shards was asked for
        copy.outbox.divide(group, shards)
        numbers.shards[group] = shards

    def send_due(self) -> None:
        """Sends the calls that are due now."""
        while self._numbers.to_count:
            if (child := self._numbers.to_count.pop()) != self._group:
                self._counted.discard(child)  # it may have been restored with another number
                self._count_shards(child)
        for later in self._copy.due_calls(time.time()):
            self._call_later(later)

    def _call_later(self, later: Later) -> None:
        process = self._server._process
        to = later.to or wire_address(Via(self._group, later.key))
        if LATER_ID.encode() in later.body and (via := parse_via(to)) is not None:
            self._count_shards(via.group)
        call = _LaterCall(next(process.refs), to, later, self._later_ended)
        process.calls.add(call)
        ttl = codec.ttl_ms(later.timeout)
        try:
            # The row may come from an imported file, or from the log of another node.
            process.post(CALL, to, call.ref, later.body, ttl=ttl, origin=SAVED)
        except Overloaded as error:
            process.calls.pop(call.ref)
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
        later = call.request
        error = call.error
        if (
            error is not None
            and trace_in_sender(later, error, has_raised=call.has_raised)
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
        error = call.error
        what = f"the call of key {later.key!r} to {call.to}"
        failures = self._copy.call_ended(later, time.time(), Attempt(error, call.has_raised))
        if call.has_raised and failures <= 1:
            text = "".join(traceback.format_exception(error)).rstrip()
            fate = "will be retried" if later.retry else "is kept as failed"
            self._server.log(f"{what} raised an exception and {fate}: {text}")
        elif error is not None and failures % FAILURES_BETWEEN_LOGS == FAILURES_LOGGED:
            self._server.log(f"{what} will be retried until it is answered: {error}")
