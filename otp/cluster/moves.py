"""Compares successive boards to find out which singletons have moved to a node, and why (pure)."""

from __future__ import annotations

from typing import Final

import msgspec

from otp.cluster.board import Board, Member

REASONS: Final = {
    "lease_lost": "node {} lost its lease",
    "node_stopped": "node {} was stopped or killed",
    "stopped": "it was stopped on node {}",
    "waiting": "its supervisor did not start it on node {}",
    "gave_up": "it restarted too often on node {}",
    "start_failed": "it did not start on node {}",
    "released": "node {} released it",
}
"""The log's text for each value of the metric's label `reason`."""
SILENT_SHARE: Final = 0.6
"""A session that disappears after this share of its lease without a renewal has lost the lease."""


class Move(msgspec.Struct, frozen=True):
    """A singleton, or some slots of its keys, came from the node `source`."""

    address: str
    source: str
    reason: str


class _LastHolder(msgspec.Struct):
    node: str
    mask: int
    reason: str = ""
    """Why it gave up these slots. Empty while it holds them."""


class Moves:
    """Remembers the last holder of each slot, since a slot may be free for a while."""

    def __init__(self, node: str) -> None:
        self._node = node
        self._holders: dict[tuple[str, str], _LastHolder] = {}  # by address and session
        self._renewals: dict[str, tuple[Member, float]] = {}  # with the time when it was first seen
        self.counts: dict[str, dict[str, int]] = {}

    def observe(self, board: Board, session: str, now: float) -> list[Move]:
        """Takes the next board, and returns the moves to `session`."""
        own = board.members.get(session)
        moves = []
        for (address, other), last in self._holders.items():
            member = board.members.get(other)
            if member is not None and member.wants.get(address, 1) > 1:
                last.mask = 0  # empty slots go to their home, which moves no key
            elif member is None or last.mask & ~member.mask(address):
                last.reason = last.reason or self._reason(address, other, board, now)
            else:
                last.reason = ""
            if own is not None and own.mask(address) & last.mask and last.node != self._node:
                moves.append(Move(address, source=last.node, reason=last.reason))
                counts = self.counts.setdefault(address, {})
                counts[last.reason] = counts.get(last.reason, 0) + 1
            for holder in board.members.values():
                last.mask &= ~holder.mask(address)
        self._remember(board, now)
        return moves

    def silent(self, now: float) -> dict[str, float]:
        """Returns the seconds since each node's last renewal was first seen."""
        return {member.node: now - seen_at for member, seen_at in self._renewals.values()}

    def _reason(self, address: str, session: str, board: Board, now: float) -> str:
        if (member := board.members.get(session)) is not None:
            reason = member.resigned.get(address, "")
            return reason if reason in REASONS else "released"
        member, seen_at = self._renewals[session]
        if any(other.node == member.node for other in board.members.values()):
            return "lease_lost"  # the node has replaced its own session
        return "lease_lost" if now - seen_at >= SILENT_SHARE * member.lease else "node_stopped"

    def _remember(self, board: Board, now: float) -> None:
        self._holders = {key: last for key, last in self._holders.items() if last.mask}
        renewals = {}
        for session, member in board.members.items():
            before, seen_at = self._renewals.get(session, (member, now))
            renewals[session] = (member, seen_at if before.beat == member.beat else now)
            for address, mask in member.holds.items():
                last = self._holders.setdefault((address, session), _LastHolder(member.node, 0))
                last.mask |= mask
        self._renewals = renewals
