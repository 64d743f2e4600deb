"""Explains why a node's lease is at risk or was lost, for the log and the status (pure)."""

from __future__ import annotations

import math
from typing import Final

import msgspec

from otp.cluster.board import Board
from otp.core.requests import Condition
from otp.core.views.cluster import STALE_SHARE

NOTE_LEASES: Final = 20
"""How many leases the status keeps its note after a late renewal."""
FROZEN_SHARE: Final = 0.1
"""A node that notices the risk this share of the lease too late has not been running itself."""
SILENCE_SHARE: Final = 0.25
"""After this share of the lease without an answer, the store counts as silent and not as slow."""
LEASE_BYTES: Final = 256 * 1024
"""As in `otp.copies.lease_document`, whose import would load `ssl` and `http` into the node."""
LARGE_SHARE: Final = 0.8
"""The status has a note once the board fills this share of a Lease of Kubernetes."""

_FROZEN: Final = "this node was frozen or overloaded"
_NO_ANSWER: Final = "the record store did not answer in time"


def size_notes(board: Board) -> list[Condition]:
    """Returns a note if the board nearly fills a Lease of Kubernetes. A full one stops renewals."""
    share = len(msgspec.json.encode(board)) / LEASE_BYTES
    if share < LARGE_SHARE:
        return []

    text = f"the cluster's Lease is {share:.0%} full, and a full one stops all singletons"
    return [Condition("large_record", f"{text}; add no more jobs or pods, or use `etcd`")]


class LeaseRisk:
    """Collects what has delayed the next renewal. Times are monotonic seconds."""

    def __init__(self, lease: float) -> None:
        self._lease = lease
        self.hindrance = ""
        """See `Rule.hindrance`."""
        self.begins_at = math.inf
        """The lease is at risk from this time on, unless it is renewed."""
        self.cause = ""
        """Why the lease is at risk now, or an empty text."""
        self._store_error = ""
        self._answered_at = -math.inf
        self._is_frozen = False
        self._note = ""
        self._noted_at = -math.inf

    def renewed(self, now: float) -> None:
        """Ends the risk. Its note stays for a while."""
        self.begins_at = now + STALE_SHARE * self._lease
        self.cause = ""
        self._store_error = ""

    def store_answered(self, now: float) -> None:
        """Records a sign that the node still reaches the store."""
        self._answered_at = now

    def store_failed(self, error: str) -> None:
        """Remembers an error until the next renewal, since a read may succeed in between."""
        self._store_error = error or self._store_error

    def overdue(self, now: float) -> str:
        """Records that a renewal is overdue. Returns a line for the log, unless it has one."""
        is_known = now < self._noted_at + NOTE_LEASES * self._lease
        self._find_cause(now)
        self._note = f"its lease was at risk; {self._explanation()}"
        self._noted_at = now
        if is_known:
            return ""
        return f"its lease is at risk, since a renewal is late; {self._explanation()}"

    def lost(self, now: float) -> str:
        """Records the end of the lease. Returns an explanation if a late renewal was the cause."""
        explanation = ""
        if self.cause or now >= self.begins_at:
            self._find_cause(now)
            explanation = self._explanation()
            self._note = f"it lost its lease; {explanation}"
            self._noted_at = now

        self.begins_at = math.inf
        self.cause = ""
        self.hindrance = ""
        return explanation

    def notes(self, now: float, time_of_day: float) -> list[Condition]:
        """Returns the note about the last late renewal, if that is recent."""
        age = now - self._noted_at
        if age >= NOTE_LEASES * self._lease:
            return []
        return [Condition("late_renewal", self._note, since=time_of_day - age)]

    def _find_cause(self, now: float) -> None:
        if not self.cause:
            self._is_frozen = now >= self.begins_at + FROZEN_SHARE * self._lease
        if self._is_frozen:
            self.cause = _FROZEN
            return

        failure = self._store_error
        is_silent = now >= self._answered_at + SILENCE_SHARE * self._lease
        if not failure and (is_silent or not self.hindrance):
            failure = _NO_ANSWER
        self.cause = "; also, ".join(filter(None, (failure, self.hindrance)))

    def _explanation(self) -> str:
        # The cause comes first, since the report for other nodes cuts long lines.
        return f"cause: {self.cause}; if that recurs, raise `lease` (now {self._lease:g} s)"
