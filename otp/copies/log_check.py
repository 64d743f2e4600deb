"""Finds damaged entries before they are needed, and judges their replacements."""

from __future__ import annotations

import time

from otp.copies.store import Store
from otp.replication.messages import Entry, intact

CHECK_SECONDS_MAX = 0.02
"""The longest time for which a check keeps calls waiting."""


class LogCheck:
    """Reads a log again and again, a little at a time, with this `share` of one core."""

    def __init__(self, store: Store, share: float) -> None:
        self._store = store
        self._share = share
        self._next = 0
        self._resting_since = time.monotonic()

    def find_damage(self) -> int | None:
        """Uses the time that has accrued since the last call. Returns a damaged position."""
        began = time.monotonic()
        until = began + min((began - self._resting_since) * self._share, CHECK_SECONDS_MAX)
        self._resting_since = began
        state = self._store.state()
        for _ in range(state.last.position - state.first.position):
            if not state.first.position < self._next <= state.last.position:
                self._next = state.first.position + 1
            if self._store.if_intact(self._next) is None:
                return self._next  # the next call begins here, too
            self._next += 1
            if time.monotonic() >= until:
                break
        return None

    def skip(self, position: int) -> None:
        """Continues behind an entry that cannot be repaired now."""
        self._next = position + 1


def is_same_entry(store: Store, position: int, entry: Entry, *, is_committed: bool) -> bool:
    """Whether an entry from elsewhere is provably the one that this copy had at a position."""
    state = store.state()
    if entry.position != position or not intact(entry):
        return False
    if position == state.last.position:
        return entry.id == state.last
    if (following := store.if_intact(position + 1)) is not None:
        return following.prev_hash == entry.hash
    return is_committed and position <= state.commit
