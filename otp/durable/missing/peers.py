"""Makes one `--init`, restore or import count for all nodes of a group.

A node trusts only the replies to its own requests, since network clients can also send it messages.
It keeps asking while it is `held` or `other`, so it catches up after it has been away.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from otp.durable.cluster.health_poller import ask_all
from otp.durable.missing.guard import DataGuard
from otp.durable.missing.messages import DataStatus, GetDataStatus
from otp.worker.gen_server import GenServer

ASK_SECONDS = 2.0
"""The time for the reply of another node. One that has to ask back gets twice as long."""


class DataPeers:
    """Finds out whether another node of the group has accepted the data."""

    def __init__(self, server: GenServer, guard: DataGuard) -> None:
        self._server = server
        self._guard = guard

    def announce(self, then: Callable[[], None]) -> None:
        """Calls `then` when all nodes that respond know of this node's acceptance."""
        request = GetDataStatus(accepted_on=self._server.node)
        peers = self._addresses(self._guard.layout.nodes)
        ask_all(self._server, peers, request, 2 * ASK_SECONDS, lambda _: then())

    def catch_up(self) -> None:
        if self._guard.status.state in ("held", "other"):
            for node in self._guard.layout.nodes:  # one by one, so a frozen one delays no other
                self.learn_from(node, lambda: None)

    def learn_from(self, node: str, then: Callable[[], None]) -> None:
        def ended(replies: dict[str, Any]) -> None:
            self._follow(replies.get(node))
            then()

        peers = self._addresses({node}.intersection(self._guard.layout.nodes))
        ask_all(self._server, peers, GetDataStatus(), ASK_SECONDS, ended)

    def _follow(self, reply: object) -> None:
        own = self._guard.status
        if not (isinstance(reply, DataStatus) and own.id and reply.id == own.id):
            return
        if own.hold == "overlay":
            return  # another node's consent says nothing about this node's disk
        if reply.is_accepted:
            self._guard.accept()
        elif own.state == "held" and reply.state == "present":
            self._guard.release()

    def _addresses(self, nodes: Iterable[str]) -> dict[str, str]:
        return {node: f"{self._server.path}@{node}" for node in nodes if node != self._server.node}
