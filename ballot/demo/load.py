"""Concurrent clients that cast ballots.

The load keeps a receipt for each acknowledged ballot. The audit compares the receipts with the log.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterator
from math import inf

import msgspec

from ballot.client import Elections, new_id
from ballot.election.messages import Ballot, CastBallot, Refused


class Receipt(msgspec.Struct, frozen=True, gc=False):
    """An acknowledged ballot and its place in the log, as the reply to its client named it."""

    ballot: Ballot
    position: int
    leaf: int


class Load:
    """Casts `total` ballots from `clients` concurrent tasks. `allow(n)` pauses after n ballots."""

    def __init__(
        self, elections: Elections, key: str, ballots: Iterator[Ballot], total: int, clients: int
    ) -> None:
        self.total = total
        self.submitted = 0
        self.receipts: dict[bytes, Receipt] = {}
        """By command id."""
        self.refused: list[Refused] = []
        self.on_progress: Callable[[], None] = lambda: None
        self._elections, self._key, self._ballots = elections, key, ballots
        self._clients = clients
        self._limit = total
        self._allowed = asyncio.Event()
        self._replied = asyncio.Event()
        self._last_sent = -inf
        """When the newest of the acknowledged ballots was submitted."""

    @property
    def acknowledged(self) -> int:
        """Number of acknowledged ballots."""
        return len(self.receipts)

    @property
    def paused(self) -> bool:
        """True if no ballot is submitted now: all are, or `allow` sets a limit."""
        return self.submitted >= self._limit

    async def run(self) -> None:
        """Casts all ballots and returns when each has a reply.

        Raises an exception group with the errors of the commands, such as `CommandTimeout`.
        """
        async with asyncio.TaskGroup() as clients:
            for _ in range(min(self._clients, self.total)):
                clients.create_task(self._client())

    async def _client(self) -> None:
        while self.submitted < self.total:
            if self.paused:
                self._allowed.clear()
                await self._allowed.wait()
                continue
            self.submitted += 1
            ballot = next(self._ballots)
            command = CastBallot(
                command_id=new_id(), key=self._key, actor=ballot.credential, ballot=ballot
            )
            sent = time.perf_counter()
            reply = await self._elections.command(command)
            if isinstance(reply, Refused):
                self.refused.append(reply)
            else:
                receipt = Receipt(ballot, reply.position, reply.leaf)
                self.receipts[command.command_id] = receipt
                self._last_sent = max(self._last_sent, sent)
            self._replied.set()
            self.on_progress()

    def allow(self, limit: int) -> None:
        """Lets the clients submit up to `limit` ballots in total."""
        self._limit = min(limit, self.total)
        self._allowed.set()

    def stop(self) -> None:
        """Submits no more ballots. `run` returns when each one has a reply."""
        self.total = self.submitted
        self._allowed.set()

    async def answered(self, replies: int) -> None:
        """Waits until so many ballots have a reply."""
        await self._until(lambda: self.acknowledged + len(self.refused) >= replies)

    async def next_ack(self, since: float) -> None:
        """Waits for the acknowledgement of a ballot submitted after `since` (perf_counter)."""
        await self._until(lambda: self._last_sent >= since)

    async def _until(self, is_reached: Callable[[], bool]) -> None:
        while not is_reached():
            self._replied.clear()
            await self._replied.wait()
