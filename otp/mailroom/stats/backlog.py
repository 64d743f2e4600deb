"""Estimates how many messages wait in a worker's socket and its own mailbox (pure).

A cast has no reply, so only the worker knows whether it keeps up. The mailroom asks (BACKLOG) after
some casts, and again while the mailbox stays long. A worker that only gets calls is never asked.
"""

from __future__ import annotations

from otp.core.protocol.frames import CAST, SYSTEM, Envelope
from otp.mailroom.endpoint import QUEUE_BYTES_MAX, Endpoint
from otp.mailroom.stats.symptoms import QueueTrend

MESSAGES_MIN = 10
"""Fewer messages are no backlog."""
LARGE_MAILBOX_BYTES = 16 * 1024 * 1024
"""A mailbox of this size matters without growing, if it does not shrink."""


class Backlog:
    """Follows the backlog of one worker. `trend` is None while the backlog is short."""

    def __init__(self, endpoint: Endpoint) -> None:
        self._endpoint = endpoint
        self.trend: QueueTrend | None = None
        self._messages = 0  # at the last answer
        self._bytes = 0
        self._casts_at_answer = 0
        self._is_asking = False

    def sweep(self, now: float) -> Envelope | None:
        """Updates the trend. Returns the query to send, if one is due."""
        endpoint = self._endpoint
        at_most = self._messages + endpoint.casts - self._casts_at_answer
        # Casts behind an unanswered query are unread. Other new casts may be done already.
        messages = at_most if self._is_asking else self._messages
        if messages < MESSAGES_MIN:
            self.trend = None
        else:
            self.trend = self.trend or QueueTrend(now)
            is_large = self._bytes >= LARGE_MAILBOX_BYTES
            self.trend.sweep(messages, must_shrink=is_large and not endpoint.pending_calls)
        if self._is_asking or at_most < MESSAGES_MIN:
            return None
        if endpoint.channel.waiting > QUEUE_BYTES_MAX // 2:  # a full queue would drop the query
            return None
        self._is_asking = True
        return Envelope(CAST, endpoint.process, "", endpoint.casts, codec=SYSTEM)

    def heard(self, answer: Envelope) -> None:
        """The worker has read the query, but not the casts that were sent after it."""
        self._is_asking = False
        self._casts_at_answer = self._endpoint.casts
        self._messages = answer.hops + self._endpoint.casts - answer.ref
        self._bytes = answer.ttl
