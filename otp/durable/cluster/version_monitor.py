"""Asks the other copies of a shard for their class versions, and applies `version_rule`."""

from __future__ import annotations

import time
from typing import Any

from msgspec.structs import replace

from otp.durable.cluster.health_poller import ask_all
from otp.durable.cluster.version_rule import decide
from otp.durable.requests import GetVersion
from otp.durable.shard_copy import ShardCopy
from otp.replication.events import HandOverTo
from otp.worker.gen_server import GenServer

ASK_SECONDS = 0.2
"""The time between two rounds of queries."""
ANSWER_SECONDS_MAX = 1.0


class VersionWatch:
    """Coordinates a version change for the shard `server`, whose class has the version `own`."""

    def __init__(self, server: GenServer, copy: ShardCopy, own: int) -> None:
        self._server = server
        self._copy = copy
        self._own = own
        self._ask_at = 0.0
        self._rounds = 0
        copy.commands.version = own

    @property
    def is_undecided(self) -> bool:
        return self._copy.table.notes.version != self._own and self._copy.commands.writes

    def follow(self) -> None:
        """Begins the next round, if it is time. Call it while the version `is_undecided`."""
        if time.monotonic() >= self._ask_at:
            self._ask_at = float("inf")
            addresses = {node: f"{self._server.path}@{node}" for node in self._copy.other_members}
            ask_all(self._server, addresses, GetVersion(), ANSWER_SECONDS_MAX, self._decide)

    def _decide(self, replies: dict[str, Any]) -> None:
        versions = {
            node: reply if isinstance(reply, int) else None for node, reply in replies.items()
        }
        self._ask_at = time.monotonic() + ASK_SECONDS
        self._rounds += 1
        if not self.is_undecided or versions.keys() != {*self._copy.other_members}:
            return
        table = self._copy.table
        agrees, nodes = decide(self._own, table.notes.version, versions, is_empty=not table.keys)
        if agrees:
            table.write(replace(table.notes, version=self._own))
        elif nodes:  # in turns, since one of them may still be catching up
            self._copy.take(HandOverTo(nodes[self._rounds % len(nodes)]))
