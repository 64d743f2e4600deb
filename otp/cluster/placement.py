"""Decides which singletons a node claims, starts, stops and releases (pure).

Two rules keep a singleton on one node: a process starts only in a slot that a board has granted,
and a claim gives a slot back only when no process is left in it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, Literal, TypeAlias

import msgspec

from otp.cluster.board import Board, Claim, home

State: TypeAlias = Literal[
    "standby", "active", "finished", "waiting", "stopped", "node_stopped", "gave_up", "start_failed"
]
"""The state of a singleton on this node. Only the first three make the node a candidate.

- "standby": it starts as soon as the node holds it.
- "active": its supervisor or its schedule decides when it runs.
- "finished": its supervisor will not restart it. The node keeps it, so that no other node runs it
  again. If the node loses it anyway, it becomes a standby.
- "waiting": a supervisor above it is starting or restarting, or an earlier sibling is not ready.
"""
CANDIDATES: Final = ("standby", "active", "finished")


class Local(msgspec.Struct, frozen=True):
    """One singleton on this node. `busy` is the mask of its slots that have a process."""

    state: State
    busy: int = 0
    slots: int = 1


class Placement:
    """Tracks the slots that one node holds. Times are monotonic seconds."""

    def __init__(self, node: str, lease: float) -> None:
        self._node = node
        self._lease = lease
        self.held: dict[str, int] = {}
        """The masks by address, none of them 0. Only a board adds slots."""
        self.is_expiring = False
        """The deadline is near, so everything stops gracefully until the next renewal."""
        self._standing_back: dict[str, tuple[float, State]] = {}
        self._waiting_since: dict[str, float] = {}

    def granted(self, holds: Mapping[str, int]) -> None:
        """Takes the board's answer to the latest claim."""
        self.held = {address: mask for address, mask in holds.items() if mask}

    def lease_lost(self) -> None:
        """Forgets all slots."""
        self.held = {}
        self.is_expiring = False

    def stand_back(self, address: str, reason: State, now: float) -> None:
        """Leaves a singleton to the other nodes for one lease, since they may do better."""
        self._standing_back[address] = (now + self._lease, reason)

    def try_again(self, address: str) -> None:
        """Ends `stand_back`, since the operator may have repaired the child."""
        self._standing_back.pop(address, None)

    def must_stop(self, address: str, now: float) -> bool:
        """Returns whether a singleton has to stop although its supervisor wants it to run."""
        return self.is_expiring or self._setback(address, now) is not None

    def may_start(self, address: str, now: float, slot: int = 0) -> bool:
        """Returns whether a process may start in this slot."""
        return bool(self.held.get(address, 0) >> slot & 1) and not self.must_stop(address, now)

    def _setback(self, address: str, now: float) -> State | None:
        until, reason = self._standing_back.get(address, (now, None))
        return reason if now < until else None

    def propose(self, singletons: Mapping[str, Local], board: Board, now: float) -> Claim:
        """Returns the claim that the node would make now, and changes nothing."""
        wants = {}
        holds = {}
        resigned: dict[str, str] = {}
        for address, local in singletons.items():
            state = self._setback(address, now) or local.state
            keep = local.busy
            if state in CANDIDATES:
                wants[address] = local.slots
                keep |= 1 if local.slots == 1 else home(board.members, address, self._node)
            else:
                resigned[address] = state
            held = self.held.get(address, 0)
            # The restart of a supervisor above it moves nothing, unless that takes a whole lease.
            if state == "waiting" and now - self._waiting_since.get(address, now) < self._lease:
                keep = held
            if held & keep:
                holds[address] = held & keep
        return Claim(wants=wants, holds=holds, resigned=resigned)

    def claim(self, singletons: Mapping[str, Local], board: Board, now: float) -> Claim:
        """Returns the next claim. Released slots go at once: a failed write may still arrive."""
        self._waiting_since = {
            address: self._waiting_since.get(address, now)
            for address, local in singletons.items()
            if local.state == "waiting" and not local.busy
        }
        claim = self.propose(singletons, board, now)
        self.held = {**claim.holds}
        return claim
