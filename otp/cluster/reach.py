"""Finds the members that hold something to call, but to which this node has no connection. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from otp.cluster.board import Board, Member
from otp.core.tree import WireChild
from otp.supervisor.events import ChildTree


def takes_calls(spec: ChildTree) -> bool:
    """Returns whether a singleton has keys or actors. Programs and jobs need no connection."""
    if isinstance(spec, WireChild):
        return spec.kind == "server" and not spec.schedule
    return spec.per_key is not None or any(map(takes_calls, spec.children))


class Reach:
    """Remembers since when each such member has had no connection to `node`."""

    def __init__(self, node: str, peers: Collection[str], *, discovers: bool = False) -> None:
        self._node = node
        self._peers = peers
        self._discovers = discovers
        self._since: dict[str, float] = {}

    def observe(
        self, board: Board, specs: Mapping[str, ChildTree], connected: Collection[str], now: float
    ) -> None:
        """Takes each new board."""
        self._since = {
            member.node: self._since.get(member.node, now)
            for member in board.members.values()
            if member.node != self._node and member.node not in connected
            if self._should_connect(member)
            if any(member.mask(address) and takes_calls(spec) for address, spec in specs.items())
        }

    def _should_connect(self, member: Member) -> bool:
        if self._discovers and member.discovers:
            return True
        return member.node in self._peers or self._node in member.peers

    def unconnected(self, connected: Collection[str], now: float) -> dict[str, float]:
        """Returns the seconds for which each of those members has had no connection."""
        return {node: now - since for node, since in self._since.items() if node not in connected}
