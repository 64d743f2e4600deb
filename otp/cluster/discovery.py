"""With `discover`, finds the addresses of the other nodes on the board. Pure.

The board only says where to look. A node still has to prove its name on each connection.
"""

from __future__ import annotations

from collections.abc import Collection

from otp.cluster.board import Board, Member
from otp.spec.rules import peer_problem


class Discovery:
    """Follows the board for the node `own`. Unless `encrypted`, only loopback addresses count."""

    def __init__(self, own: Member, *, encrypted: bool) -> None:
        self._own = own
        self._encrypted = encrypted
        self._seen: set[str] = set()

    def observe(self, board: Board, session: str, connected: Collection[str]) -> dict[str, str]:
        """Takes each new board, and returns the address of each node to stay connected to."""
        found = {}
        if self._may_connect(board, session):
            for _, member in sorted(board.members.items()):  # the latest session of a name wins
                if member.address and self._is_peer(member):
                    found[member.node] = member.address
        self._seen = {*found, *self.still_running(connected)}
        return found

    def still_running(self, connected: Collection[str]) -> list[str]:
        """Returns the found nodes that are connected. Without a lease, these count as missing.

        They still serve their durable copies. A node that has neither a lease nor a connection may
        have been retired, so it is forgotten until it returns.
        """
        return sorted(self._seen.intersection(connected))

    def _may_connect(self, board: Board, session: str) -> bool:
        if not self._own.address:
            return False  # nobody could reply
        # Peers keep one connection per name, so this node would displace a running namesake. One at
        # the same address is an earlier run of this node, which now has the port.
        return session in board.members or all(
            member.address == self._own.address
            for member in board.members.values()
            if member.node == self._own.node
        )

    def _is_peer(self, member: Member) -> bool:
        if member.node == self._own.node or self._own.has_other_authkey(member):
            return False
        return not peer_problem(member.node, member.address, encrypted=self._encrypted)
