"""Voters and readers of many elections. They keep all answers, and the time of each."""

from __future__ import annotations

import asyncio
import random
import time
from typing import Any

import msgspec

from ballot.client import Elections, new_id
from ballot.election.messages import (
    Ballot,
    CastBallot,
    Command,
    CreateElection,
    OpenElection,
    Recorded,
    Refused,
)
from ballot.election.projections import SUMMARY
from ballot.requests import GetOutcome, GetProjection, Outcome, Projected
from tests.ballot.samples import definition, ranked
from tests.chaos.testbed import pause

ELECTIONS = 20
REQUESTS_PER_SECOND = 14.0
"""Sent to each election."""
SHARES = {"vote": 0.91, "vote again": 0.03, "read": 0.03, "project": 0.03}
"""What the requests are. The second vote of a voter is refused."""
REPEATED = 0.2
"""Share of the commands that another node gets, too."""
PENDING_MAX = 2_000
"""Requests to one election that wait for an answer. No more are sent then."""
WAIT = 3_600.0
"""Seconds for an answer: longer than any run."""
OFFICER = "officer"


class Answered(msgspec.Struct, frozen=True):
    """A request and its answer, with the times of both.

    `since` is the latest version of the election that was known when the request was sent.
    """

    request: Command | GetOutcome | GetProjection
    answer: Recorded | Refused | Outcome | Projected
    sent: int
    received: int
    since: int


class Gap(msgspec.Struct, frozen=True):
    """The time between two answers of an election."""

    seconds: float = 0.0
    key: str = ""
    began: float = 0.0


class Voters:
    """The clients of one election. `others` uses other nodes than `first`."""

    def __init__(self, key: str, first: Elections, others: Elections, draw: random.Random) -> None:
        self.key = key
        self.answered: list[Answered] = []
        self.commands = self.pending = 0
        self.longest = Gap()
        self._first, self._others, self._draw = first, others, draw
        self._version = 0  # the latest that is known
        self._position = 0  # the latest that `first` knows
        self._voted: list[str] = []
        self._answered_at = 0.0

    @property
    def silent_seconds(self) -> float:
        """The time since the last answer."""
        return time.monotonic() - self._answered_at

    async def open(self) -> None:
        """Creates the election and opens it."""
        head: dict[str, Any] = {"key": self.key, "actor": OFFICER}
        await self._send(CreateElection(command_id=new_id(), definition=definition(), **head))
        await self._send(OpenElection(command_id=new_id(), **head))

    async def run(self, end: asyncio.Event, per_second: float) -> None:
        """Sends requests at this rate until `end`, and waits for all answers."""
        self._answered_at = start = time.monotonic()
        self.commands, self.longest, sent = 0, Gap(), 0
        async with asyncio.TaskGroup() as requests:
            while not end.is_set():
                while sent < (time.monotonic() - start) * per_second:
                    sent += 1
                    if self.pending < PENDING_MAX:
                        requests.create_task(self._request())
                await pause(end, 1 / per_second)

    async def _request(self) -> None:
        self.pending += 1
        kind = self._draw.choices([*SHARES], [*SHARES.values()])[0]
        if kind == "read":
            await self._ask(self._first, GetOutcome(self.key))
        elif kind == "project":
            await self._ask(self._first, GetProjection(self.key, SUMMARY, self._position))
        else:
            again = kind == "vote again" and self._voted
            credential = self._draw.choice(self._voted) if again else new_id().hex()
            ballot = Ballot(credential, ranked(self._draw.choice(["a b", "b", "c a b"])))
            command = CastBallot(command_id=new_id(), key=self.key, actor=credential, ballot=ballot)
            await self._send(command)
            self._voted.append(credential)
        self.pending -= 1

    async def _send(self, command: Command) -> None:
        """Sends a command to one node, or to two at the same time."""
        self.commands += 1
        clients = [self._first]
        if self._draw.random() < REPEATED:
            clients.append(self._others)
        await asyncio.gather(*(self._ask(client, command) for client in clients))

    async def _ask(self, client: Elections, request: Command | GetOutcome | GetProjection) -> None:
        sent, since = time.monotonic_ns(), self._version
        answer: Recorded | Refused | Outcome | Projected
        match request:
            case GetOutcome(key):
                answer = await client.outcome(key, timeout=WAIT)
            case GetProjection(key):
                answer = await client.projection(key, timeout=WAIT)
            case command:
                answer = await client.command(command, timeout=WAIT)
        self.answered.append(Answered(request, answer, sent, time.monotonic_ns(), since))
        match answer:
            case Recorded(position, _, version):
                self._version = max(self._version, version)
                if client is self._first:
                    self._position = max(self._position, position)
            case Outcome(status):
                self._version = max(self._version, status.version)
        self.end_gap()

    def end_gap(self) -> None:
        """Notes the time without an answer: one has come, or the run has stopped waiting."""
        now = time.monotonic()
        if now - self._answered_at > self.longest.seconds:
            self.longest = Gap(now - self._answered_at, self.key, self._answered_at)
        self._answered_at = now
