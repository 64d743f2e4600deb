"""Finds out whether a worker is stuck, once a caller has given up on it. Pure.

A missing answer proves nothing: a server may ignore a long poll that has timed out. Nor does an
answer prove health: an async actor confirms cancellations while a cast holds its only place. So the
mailroom sends a query (STALLED), which queues behind the worker's other messages.

A worker that stays silent is in a handler. That is fine if a caller still waits for this handler.
`otp.telemetry.health` decides how long a stall must last to become a warning.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import ceil

from otp.core.protocol.frames import STALLED, SYSTEM, Envelope
from otp.mailroom.endpoint import CallKey, Endpoint

OWED_MAX = 100
"""Abandoned calls that are remembered for one worker. The oldest ones matter most."""
ASK_AGAIN_SECONDS = 30.0
"""A silent worker is asked again after this time, since a full queue drops the query."""
_MICROSECONDS = 1e6


class StallDetector:
    """Detects that one worker is stuck. A call's delivery time gives its place in the queue."""

    def __init__(self, endpoint: Endpoint) -> None:
        self._endpoint = endpoint
        self.finished_at = 0.0
        """When the worker last finished a call."""
        self.reached = 0.0
        """The place of that call. Earlier calls that are still open do not block the worker."""
        self._owed: dict[CallKey, float] = {}  # the places of abandoned calls without an answer
        self._doubted_since: float | None = None
        self._asked_at: float | None = None  # of the latest query, until its answer
        self._is_silent = False
        self._is_full = False

    def abandoned(self, key: CallKey, place: float) -> None:
        """A caller has given up on a call that the worker has."""
        if len(self._owed) < OWED_MAX:
            self._owed[key] = place
        if self._doubted_since is None:
            self._doubted_since = place

    def answered_late(self, key: CallKey, now: float, *, is_ok: bool) -> None:
        """An error is no progress by itself, since it may only confirm the cancellation."""
        if self._owed.pop(key, None) is not None and is_ok:
            self.finished_at = now

    def query(self, now: float) -> Envelope | None:
        """Returns the query to send at this sweep, if one is due."""
        if self._doubted_since is None:
            return None
        if self._asked_at is not None:
            self._is_silent = True
            if now - self._asked_at < ASK_AGAIN_SECONDS:
                return None
        self._asked_at = now
        place = ceil(now * _MICROSECONDS)
        return Envelope(STALLED, self._endpoint.process, "", place, codec=SYSTEM)

    def heard(self, answer: Envelope) -> None:
        """The worker has got through its queue up to a query."""
        endpoint = self._endpoint
        self._asked_at = None
        self._is_silent = False
        self._is_full = bool(answer.ttl)
        if endpoint.pool is not None and endpoint.capacity is None:
            # A pool gives a GenServer nothing more until it has answered.
            self._is_full = not endpoint.pool.calls_of(endpoint).isdisjoint(self._owed)
        if not self._is_full:
            owed = self._owed.items()
            self._owed = {key: at for key, at in owed if at * _MICROSECONDS > answer.ref}
            self._doubted_since = min(self._owed.values(), default=None)

    def stalled_since(self, awaited: Sequence[tuple[float, bool]]) -> float | None:
        """Returns since when the worker has been stuck, or None if it is not.

        `awaited` has the place of each of its open calls, and whether the call reads a stream.
        """
        if self._doubted_since is None:
            return None
        if not self._is_silent or self._asked_at is None:
            return max(self.finished_at, self._doubted_since) if self._is_full else None
        first = min([self._asked_at, *self._owed.values()])
        ahead = [(place, is_read) for place, is_read in awaited if place < first]
        if any(place >= self.reached and not is_read for place, is_read in ahead):
            return None
        # A reader may block a plain actor, but subscribers do not explain a blocked event loop.
        if self._endpoint.capacity and len(ahead) >= self._endpoint.capacity:
            return None
        return max(self.finished_at, first)
