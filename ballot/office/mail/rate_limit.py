"""Paces outgoing emails to stay within the provider's rate limit.

Providers count the mails of an hour, and many throw the rest away without a word. Mails leave at
once if all that wait fit into the rest of the hour, and evenly otherwise. A part of each hour is
only for urgent ones: nobody waits for the next hour.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable

from ballot.office.clock import HOUR_MS

URGENT_SHARE = 10
"""One of so many mails in an hour is kept for urgent ones. They leave at once."""
PLANNED_MAX = 2_000
"""Mails whose times an estimate follows one by one. Further ones leave evenly."""


def kept_for_urgent(per_hour: int) -> int:
    """Returns how many mails of each hour only urgent ones can use."""
    return max(per_hour // URGENT_SHARE, 1)


def seconds_for(mails: int, per_hour: int, tries: Iterable[tuple[int, bool]], now: int) -> int:
    """Returns how long so many mails need that are not urgent, after these `tries` of `Pace`."""
    pace, at = Pace(per_hour, tries), now
    for left in range(mails, max(mails - PLANNED_MAX, 0), -1):
        while left > pace.room(at) and (wait := pace.wait_ms(at, is_urgent=False)):
            at += wait
        if left <= pace.room(at):
            break
        pace.add(at, is_urgent=False)
    else:
        at += max(mails - PLANNED_MAX, 0) * pace.gap_ms
    return -((now - at) // 1000)


class Pace:
    """Counts the mails of the last hour. `tries` are the earlier ones: when, and whether urgent."""

    def __init__(self, per_hour: int, tries: Iterable[tuple[int, bool]] = ()) -> None:
        self.per_hour, self.kept = per_hour, kept_for_urgent(per_hour)
        self.gap_ms = -(-HOUR_MS // (per_hour - self.kept))
        self._tries = {True: deque[int](), False: deque[int]()}
        for at, is_urgent in tries:
            self._tries[is_urgent].append(at)

    def add(self, now: int, *, is_urgent: bool) -> None:
        """Notes a mail that leaves now."""
        self._tries[is_urgent].append(now)

    def room(self, now: int) -> int:
        """Returns how many more mails fit into this hour, beside the share of urgent ones."""
        self._forget(now)
        return self.per_hour - len(self._tries[False]) - max(len(self._tries[True]), self.kept)

    def _forget(self, now: int) -> None:
        for tries in self._tries.values():
            while tries and abs(now - tries[0]) >= HOUR_MS:  # or the clock was wrong
                tries.popleft()

    def wait_ms(self, now: int, *, is_urgent: bool) -> int:
        """Returns how long the next mail must wait, if more wait than there is `room` for.

        An urgent one does not wait, up to its share. More urgent ones leave at the times of the
        others.
        """
        self._forget(now)
        urgent, others = self._tries[True], self._tries[False]
        if is_urgent and len(urgent) < self.kept:
            return 0
        if len(others) + max(len(urgent), 0 if is_urgent else self.kept) >= self.per_hour:
            oldest = min(tries[0] for tries in (urgent, others) if tries)
            return max(oldest + HOUR_MS - now, 1)
        before = [tries[-1] for tries in (others, urgent if is_urgent else None) if tries]
        return max(max(before) + self.gap_ms - now, 0) if before else 0
