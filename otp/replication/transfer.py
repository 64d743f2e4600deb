"""Sends a log in parts that suit the link, and each part only once while it is on its way.

Refills, gaps and the fetch of a new writer all use this. The receiver asks for one part at a time.
It cannot tell a slow part from a lost one, so it repeats its request. Only the sender knows the
size of the part, so it decides when to answer again.

The first part is small, and the next request shows how long it took. Later parts are as large as
the link carries in about `PART_SECONDS`. A larger one would hold up all other messages on the link,
and its sender would look dead.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from otp.replication.backoff import Backoff
from otp.replication.events import GAP_SECONDS, RESEND_SECONDS
from otp.replication.local_copy import LocalCopy, chunk, wire_bytes
from otp.replication.messages import Entry

PART_SECONDS = 0.5
"""Time for which a part should occupy the link. A longer round trip takes its place."""

PART_WAIT_SECONDS_MAX = 30.0
"""The longest wait for a part before it is requested again."""

FIRST_PART_BYTES = 32 << 10
"""Size of the first part and of each repetition, and the least that any part is allowed."""

LARGE_BYTES = FIRST_PART_BYTES // 4
"""The time of a smaller part says nothing about the rate of the link."""

FIRST_RATE = 125_000.0
"""Bytes per second that are assumed before any measurement: 1 Mbit/s."""

RATE_MIN = 8_000.0
"""Bytes per second that are assumed however long a part has taken."""

GROWTH_MAX = 16
"""The wait for a part doubles until it is so many times as long as the first one."""


def time_for_size(entries: Sequence[Entry], seconds: float) -> float:
    """Returns how much of the time that a part took its size can explain. The rest was a loss."""
    return min(seconds, sum(map(wire_bytes, entries)) / RATE_MIN)


class FetchTimer:
    """Tells a new writer when to repeat `Fetch`, and when to give up on the source of the log.

    The source gets heartbeats while a part is due. One that answers them is alive, however long
    its part takes. A dead one is noticed as soon as on a fast link.
    """

    def __init__(self) -> None:
        self.tries = 0  # heartbeats since the last sign of life
        self.signs_of_life = 0
        self._wait = Backoff(RESEND_SECONDS, PART_WAIT_SECONDS_MAX)
        self._asked_at = self._expected_at = 0.0
        self._has_replied = False

    def start(self, now: float, before: Sequence[Entry] = ()) -> None:
        """Begins to wait for a part. `before` is the part that has just arrived."""
        self._wait.reset(time_for_size(before, now - self._asked_at))
        self._wait.start(now)
        self._asked_at = now
        self._expected_at = now + self._wait.seconds
        self.tries = 1

    def heard(self) -> None:
        """Notes the reply to a heartbeat. It stops counting if the part never comes."""
        if self._wait.seconds < PART_WAIT_SECONDS_MAX:
            self._has_replied = True
            self.tries = 0
            self.signs_of_life += 1

    def is_expected(self, now: float) -> bool:
        """Returns whether the part can still be on time. Replies may have to wait behind it."""
        return now < self._expected_at

    def try_again(self, now: float) -> bool:
        """Counts another heartbeat. Returns whether `Fetch` is due, too."""
        self.tries += 1
        if not self._wait.is_due(now):
            return False

        if self._has_replied:
            self._wait.grow()
        self._wait.start(now)
        return True


class _Part(msgspec.Struct):
    """The entries after position `after`, up to `end`, which are on their way."""

    after: int
    end: int
    size: int
    sent_at: float
    wait: Backoff  # until it counts as lost
    late_at: float  # when the first wait ends


class Transfer:
    """The parts that one copy sends to another one."""

    def __init__(self) -> None:
        self._part: _Part | None = None
        self._budget = FIRST_PART_BYTES
        self._rate = FIRST_RATE
        self._round_trip = 0.0  # the time of the fastest part, including the receiver's save

    def is_arriving(self, now: float) -> bool:
        """Returns whether a large part is on its way, and not late yet."""
        part = self._part
        return part is not None and part.size >= LARGE_BYTES and now < part.late_at

    def is_waiting(self, after: int, now: float) -> bool:
        """Returns whether a request for the entries after a position needs no answer yet."""
        part = self._part
        if part is None or part.wait.is_due(now):
            return False
        # A request for an earlier position is usually late, and must not start all over.
        return after == part.after or (after < part.after and part.size >= LARGE_BYTES)

    def go_back(self, after: int) -> None:
        """Stops waiting for a part that begins later than this position: it was refused.

        A follower learns only from a part that the end of its own log differs. If its request for
        earlier entries counted as late, it would get the same useless part for ever.
        """
        if self._part is not None and after < self._part.after:
            self._part = None

    def received(self, upto: int, now: float) -> bool:
        """Notes that the receiver has the log up to a position. Returns whether no part is due."""
        part = self._part
        if part is None:
            return True
        if upto <= part.after:
            return False

        self._part = None
        if upto < part.end:
            return True  # the part was lost, and its shorter repetition has arrived

        seconds = max(now - part.sent_at, 1e-4)
        if part.wait.started_at == part.sent_at:  # after a repetition, either may have arrived
            self._round_trip = min(self._round_trip or seconds, seconds)
        if part.size >= LARGE_BYTES:
            self._rate = max(part.size / seconds, RATE_MIN)
            wanted = self._rate * (self._round_trip + max(PART_SECONDS, self._round_trip))
            self._budget = max(FIRST_PART_BYTES, int(wanted))
        return True

    def next_part(self, copy: LocalCopy, after: int, now: float) -> tuple[Entry, ...]:
        """Returns the entries to send after a position. Ask `is_waiting` first."""
        self.received(after, now)
        part = self._part
        if part is not None and after == part.after:
            # The part may only be slow. Then a short repetition wastes little.
            part.wait.grow()
            part.wait.start(now)
            return chunk(copy.entry, after, copy.last.position, FIRST_PART_BYTES)

        entries = chunk(copy.entry, after, copy.last.position, self._budget)
        size = sum(map(wire_bytes, entries))
        seconds = self._patience(size)
        seconds_max = max(seconds, min(GROWTH_MAX * seconds, PART_WAIT_SECONDS_MAX))
        wait = Backoff(seconds, seconds_max)
        wait.start(now)

        end = after + len(entries)
        self._part = _Part(after, end, size, sent_at=now, wait=wait, late_at=now + seconds)
        return entries

    def _patience(self, size: int) -> float:
        """Returns the time after which a part of this size is late: twice the expected time."""
        if size < LARGE_BYTES:
            return max(GAP_SECONDS, 2 * self._round_trip)
        return max(RESEND_SECONDS, 2 * self._round_trip, 2 * size / self._rate)
