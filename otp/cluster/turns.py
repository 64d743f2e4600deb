"""Decides when a session leaves the next write to others, so that renewals take turns (pure).

All nodes swap one record, so only one write per round trip succeeds. In a slow store, the nearest
nodes would win again and again, while others lose their lease. The beats on the board already form
a queue: the member with the oldest beat is next.

Yielding only postpones a write, and never moves a deadline. So a mistake here can cost a lease, but
cannot make a singleton run twice.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Sequence
from typing import Final, NamedTuple

RENEW: Final = 0.1
"""The interval of renewals, as a share of the lease."""
YIELD_MAX: Final = 0.6
"""After this share of the lease without a renewal, a node no longer waits for its turn."""
CROWDED: Final = 0.05
"""A store is crowded if one write of each member takes more than this share of the lease."""
PATIENCE: Final = 0.1
"""How long the others wait for the member whose turn it is, as a share of the lease."""
PATIENCE_WRITES: Final = 2.5
"""They wait at least the time of this many writes: its first attempt may be outdated."""
HEAD_START: Final = 0.6
"""If that member misses its turn, the next ones leave it this share of a write's time to go first.

It learns of each lost race later than they learn of their turn, so it would keep losing."""
HEAD_START_UNTIL: Final = 3
"""They do so until this multiple of their patience has passed."""
OVERTAKEN_MAX: Final = 4
"""A node leaves the queue once others have written out of turn this often."""
POLL: Final = 0.0625
"""The pause between the reads of a node that is next in the queue, as a share of a write's time."""
SKIPPED_RENEWALS: Final = (3, 5)
"""When a member has missed this many renewals, the others skip one to leave it a gap."""


class Other(NamedTuple):
    """The entry of another live session, and when this session first read that beat."""

    session: str
    beat: int
    lease: float
    seen_at: float


class Turns:
    """One session's place in the queue. Call `observe` after each read."""

    def __init__(self, lease: float) -> None:
        self._lease = lease
        self._write_times = deque([0.0], maxlen=2)
        self._has_raced = False
        """Never in a file, whose lock already makes the nodes take turns."""
        self._others: Sequence[Other] = ()
        self._ahead: list[Other] = []
        """The members with an older beat that still get their turn, oldest first."""
        self._first_since: dict[Other, float] = {}
        """When each of them reached the head of the queue."""
        self._has_straggler = False
        """Whether a member has just missed its turn."""
        self._changed_at = 0.0
        """When the session first read the others' current beats."""
        self._overtaken = 0
        self._lost_races = 0
        """Like `_overtaken`, since the last renewal."""
        self._read_at = math.inf
        self._outage_seconds = 0.0
        """The length of a gap between two reads since the last renewal, if it was far too long."""

    @property
    def _write_seconds(self) -> float:
        return min(self._write_times)  # one slow write, as during an election in etcd, is no trend

    @property
    def _is_slow(self) -> bool:
        return (len(self._others) + 1) * self._write_seconds > CROWDED * self._lease

    @property
    def _is_crowded(self) -> bool:
        return self._has_raced and self._is_slow

    @property
    def _patience(self) -> float:
        return max(PATIENCE * self._lease, PATIENCE_WRITES * self._write_seconds)

    def write_saved(self, seconds: float) -> None:
        """Records a renewal, and how long the session took to learn of it."""
        self._write_times.append(seconds)
        self._ahead = []
        self._overtaken = 0
        self._lost_races = 0
        self._outage_seconds = 0.0

    def race_lost(self, seconds: float) -> None:
        """Records that another node wrote first, and how long the session took to learn of it."""
        self._write_times.append(seconds)
        self._has_raced = True
        self._lost_races += 1

    def observe(self, others: Sequence[Other], own_beat: int, now: float) -> None:
        """Takes the other members of the board that the session has just read."""
        if now - self._read_at > RENEW * self._lease + self._patience:
            self._outage_seconds = now - self._read_at
        self._read_at = now

        behind = {other.session: other.beat for other in self._others if other.beat > own_beat}
        for other in others:
            if other.beat > behind.get(other.session, other.beat):
                self._overtaken += 1
        if others != self._others:
            self._changed_at = now
        self._others = others

        # A member that does not use its turn may be dead, and must not hold up the queue again.
        self._first_since = {one: at for one, at in self._first_since.items() if one in others}
        self._ahead = []
        self._has_straggler = False
        for other in sorted(others, key=lambda other: other.beat):
            if other.beat > own_beat or not self._is_due(other, now):
                continue
            if not self._ahead:
                waited = now - self._first_since.setdefault(other, now)
                if waited >= self._patience:
                    self._has_straggler |= waited < HEAD_START_UNTIL * self._patience
                    continue
            self._ahead.append(other)

    def _is_due(self, other: Other, now: float) -> bool:
        """A member with a longer lease renews less often, so an old beat says nothing."""
        return other.lease <= self._lease or now >= other.seen_at + RENEW * other.lease

    def queue_pause(self, age: float, now: float) -> float:
        """Returns the seconds until the session should read again, or 0 if it may write now.

        `age` is the time since it sent its last renewal.
        """
        # An outage leaves little of the lease, and has often taken the member whose turn it is.
        if self._outage_seconds:
            return 0.0

        seconds_left = YIELD_MAX * self._lease - age
        is_in_queue = self._is_crowded and self._overtaken < OVERTAKEN_MAX and seconds_left > 0
        if not is_in_queue:
            return 0.0

        pause = 0.0
        if self._ahead:
            pause = max(POLL, (len(self._ahead) - 1) / 2) * self._write_seconds
        elif self._has_straggler:
            pause = max(0.0, self._changed_at + HEAD_START * self._write_seconds - now)
        return min(pause, RENEW * self._lease, seconds_left)

    def gap_pause(self, age: float, now: float) -> float:
        """Like `queue_pause`, for a node near the store, which wins all races and sees no crowd.

        Its only sign of a distant member in trouble is that member's silence.
        """
        if self._is_crowded:
            return 0.0
        for other in self._others:
            missed = int((now - other.seen_at) / (RENEW * other.lease))
            if missed in SKIPPED_RENEWALS:
                return max(0.0, 2 * RENEW * self._lease - age)
        return 0.0

    def hindrance(self) -> str:
        """Returns what delays the session's renewals, or an empty text."""
        causes = []
        if self._outage_seconds:
            causes.append(f"no answer from the record store for {self._outage_seconds:.0f} s")
        if self._is_slow or self._write_times[-1] > RENEW * self._lease:
            causes.append(f"the record store is slow ({self._write_times[-1]:.2g} s for a write)")
        if self._is_crowded and self._others:
            causes.append(f"{len(self._others) + 1} nodes take turns to write")
        if self._lost_races > 1:
            causes.append(f"others wrote first {self._lost_races} times in a row")
        return ", ".join(causes)
