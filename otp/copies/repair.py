"""Finds damaged log entries in the background, and repairs them from other copies.

Every copy has a `LogCheck`, but the user of the log chooses how to repair what it finds. Durable
shards with several copies use `PeerRepair`. For damaged pages of the file, see `probe`.

A quarantined copy loses its vote, and all its intact entries. With a second failure, that
would stop the shard for good. So quarantine is the last resort, and needs a majority that can
refill it.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Sequence

import msgspec

from otp.copies.store import Store, StoreCorrupt, StoreError
from otp.core.errors import CallTimeout, OtpError
from otp.core.messages import Request
from otp.replication.messages import Entry, intact, majority
from otp.worker.gen_server import GenServer

ANSWER_SECONDS_MAX = 1.0
"""Time for a copy to show that it is alive. If no copy helps, the silent ones get twice as long."""
ENTRY_SECONDS_MAX = 30.0
"""Time for a copy that is alive to send an entry, which may be large."""


class FoundEntry(msgspec.Struct, frozen=True):
    """The reply to `GetEntry`.

    `entry` is None if the copy lacks it. `can_refill`: it votes, and has no damage there.
    """

    entry: Entry | None = None
    is_committed: bool = False
    can_refill: bool = False


class GetEntry(Request[FoundEntry], frozen=True, tag="otp.GetEntry"):
    """Asks another copy for one entry, to repair a damaged one."""

    position: int


def find_entry(store: Store, position: int) -> FoundEntry:
    """Answers `GetEntry`. It starts no repair, since the other copy is waiting."""
    state = store.state()
    if not state.first.position < position <= state.last.position:
        return FoundEntry(can_refill=state.voter)
    if (entry := store.if_intact(position)) is None:
        return FoundEntry()
    return FoundEntry(entry, position <= state.commit, state.voter)


class PeerRepair:
    """Implements `Store.repair` by fetching the entry from a peer. It blocks `server` meanwhile."""

    def __init__(
        self,
        server: GenServer,
        store: Store,
        copies: int,
        nodes: Callable[[], Sequence[str]],
        log: Callable[[str], None],
    ) -> None:
        self._server = server
        self._store = store
        self._copies = copies
        self._nodes = nodes
        self._log = log

    def __call__(self, position: int, damage: StoreCorrupt) -> Entry:
        """Raises `damage` if the copy may be moved aside, and a plain `StoreError` if not."""
        sources = 0
        slow = []
        attempts = deque((node, False) for node in self._nodes() if node != self._server.node)
        while attempts:
            node, is_last = attempts.popleft()
            try:
                found = self._fetch(node, position, ANSWER_SECONDS_MAX * (1 + is_last))
            except CallTimeout:
                if is_last:
                    slow.append(node)
                elif sources < majority(self._copies):
                    attempts.append((node, True))
                continue
            except OtpError:
                continue
            if found.entry is not None and is_same_entry(
                self._store, position, found.entry, is_committed=found.is_committed
            ):
                self._store.replace_entry(found.entry)
                self._log(
                    f"entry {position} was damaged, and is repaired from {node}; check the disk"
                )
                return found.entry
            sources += found.can_refill
        if sources >= majority(self._copies) or not self._store.state().voter:
            raise damage
        problem = f"entry {position} is damaged, and no other copy has supplied it"
        if slow:
            problem += f" ({', '.join(slow)}: too slow, or frozen)"
        raise StoreError(self._store.path, problem, "start the other nodes, or restore a backup")

    def _fetch(self, node: str, position: int, seconds: float) -> FoundEntry:
        """Pings first, so that only a copy that is alive gets the time for a large entry."""
        address = f"{self._server.path}@{node}"
        self._server.call(address, GetEntry(0), timeout=seconds)
        request = GetEntry(position)
        found: FoundEntry = self._server.call(address, request, timeout=ENTRY_SECONDS_MAX)
        return found


CHECK_SECONDS_MAX = 0.02
"""The longest time for which a check keeps calls waiting."""


class LogCheck:
    """Scans a log for damage continuously, in short slices that use `share` of one core."""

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
