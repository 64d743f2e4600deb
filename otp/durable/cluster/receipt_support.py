"""Finds out whether all copies of a shard consult receipts.

Any copy may take over, and version 0.3 would run a call again whose row was merged into a receipt.
While such a copy may exist, the writer keeps each row for as long as that version would.
"""

from __future__ import annotations

import time
from typing import Any

from otp.core.errors import Undecodable
from otp.durable.cluster.health_poller import ask_all
from otp.durable.requests import ReadsReceipts
from otp.durable.shard_copy import ShardCopy
from otp.worker.gen_server import GenServer

ASK_SECONDS = 1.0
"""The shortest time between two rounds of queries, and the timeout of each."""


class ReceiptSupport:
    """Asks the other copies whether they read receipts. A node that is down keeps its answer."""

    def __init__(self, server: GenServer, copy: ShardCopy) -> None:
        self._server = server
        self._copy = copy
        self._supporting: set[str] = set()
        self._ask_at = 0.0

    def is_everywhere(self) -> bool:
        """Returns what is known, and asks again for the next time."""
        nodes = self._copy.other_members
        if time.monotonic() >= self._ask_at:
            self._ask_at = time.monotonic() + ASK_SECONDS
            addresses = {node: f"{self._server.path}@{node}" for node in nodes}
            ask_all(self._server, addresses, ReadsReceipts(), ASK_SECONDS, self._note)
        return self._supporting.issuperset(nodes)

    def _note(self, replies: dict[str, Any]) -> None:
        for node, reply in replies.items():
            if reply is True:
                self._supporting.add(node)
            elif isinstance(reply, Undecodable):
                self._supporting.discard(node)
