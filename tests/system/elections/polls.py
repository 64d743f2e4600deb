"""An election on a cluster of real processes, and the ways in which tests hurt it."""

from __future__ import annotations

import asyncio
import itertools
import os
import shutil
import signal
from pathlib import Path
from typing import TYPE_CHECKING, Any

from ballot.client import RETRYABLE, Elections, new_id
from ballot.cluster.embedded import Cluster
from ballot.cluster.topology import MemberList, place
from ballot.demo.audit import Audit, audit, copy_statuses, in_sync
from ballot.demo.load import Receipt
from ballot.election.messages import (
    Ballot,
    CastBallot,
    CloseElection,
    Command,
    CreateElection,
    OpenElection,
    Recorded,
    Refused,
)
from ballot.requests import GROUP, slug
from otp.testing import eventually
from tests.ballot.samples import definition, ranked

if TYPE_CHECKING:
    from tests.system.elections.shared_cluster import SharedCluster

OFFICER = "officer"
COMMAND_SECONDS_MAX = 20.0
"""Far more than anything here takes to come back; a test that waits so long has failed."""

_keys = itertools.count(1)


class Poll:
    """One election of the tests: it keeps what its voters were told."""

    def __init__(
        self, cluster: Cluster | SharedCluster, elections: Elections, key: str | None = None
    ) -> None:
        self.cluster, self.elections = cluster, elections
        self.key = key or f"test/{next(_keys)}"
        self.members = place(MemberList(tuple(cluster.nodes), 1), self.key)
        self.receipts: dict[bytes, Receipt] = {}
        self._credentials = itertools.count(1)

    def head(self, actor: str = OFFICER) -> dict[str, Any]:
        """The fields that all commands share, with a new id."""
        return {"command_id": new_id(), "key": self.key, "actor": actor}

    async def ask(self, command: Command) -> Recorded | Refused:
        """Carry out a command, whatever becomes of it."""
        return await self.elections.command(command, timeout=COMMAND_SECONDS_MAX)

    async def must(self, command: Command) -> Recorded:
        """Carry out a command that must be recorded."""
        answer = await self.ask(command)
        assert isinstance(answer, Recorded), answer
        return answer

    async def opened(self) -> Poll:
        """Create and open it, when all nodes run: new elections avoid those that are away."""
        await asyncio.to_thread(self.wait_for_nodes)
        await self.must(CreateElection(**self.head(), definition=definition()))
        await self.must(OpenElection(**self.head()))
        return self

    def ballot(self, credential: str, ranking: str = "a") -> CastBallot:
        """A vote that nobody has cast yet."""
        ballot = Ballot(credential, ranked(ranking))
        return CastBallot(**self.head(credential), ballot=ballot)

    async def vote(self, count: int = 1) -> None:
        """Cast ballots, all at the same time."""

        async def one() -> None:
            vote = self.ballot(f"v{next(self._credentials)}")
            self.keep(vote, await self.must(vote))

        async with asyncio.TaskGroup() as voters:
            for _ in range(count):
                voters.create_task(one())

    def keep(self, vote: CastBallot, answer: Recorded) -> None:
        """Remember an answer; `check` looks for it."""
        self.receipts[vote.command_id] = Receipt(vote.ballot, answer.position, answer.leaf)

    async def check(self) -> None:
        """Close it; all that was told must be in all five copies, once, and be counted."""
        closed = await self.must(CloseElection(**self.head()))
        found = [await self.audit(node, closed) for node in self.members[1:]]
        count = len(self.receipts)
        for each in found:
            assert (each.in_log, each.lost, each.duplicated, each.faults) == (count, 0, 0, ())
        assert len({each.head for each in found}) == 1
        await self.five()
        outcome = await self.elections.outcome(self.key, count=True)
        assert not isinstance(outcome, Refused) and outcome.result is not None
        assert outcome.result.ballots == len(self.receipts)

    async def audit(self, node: str, closed: Recorded) -> Audit:
        """What the log of one follower says."""
        return await audit(self.elections, self.key, node, self.receipts, closed)

    async def five(self) -> None:
        """All five copies are there and end at the same place."""
        copies = await copy_statuses(self.elections, self.key, self.members)
        assert len(copies) == 5 and in_sync(copies), copies

    # ------------------------------------------------------------ hurting it

    def path(self, node: str) -> str:
        """The address of this node's copy, on that node."""
        return f"{GROUP}/{slug(self.key)}/copy"

    def kill(self, node: str, path: str, sign: int = signal.SIGKILL) -> None:
        """Send a signal, -9 if nothing else is said, to a process of a node's tree."""
        with self.cluster.node(node) as handle:
            handle.kill(path, signal=sign)

    def forget(self, *nodes: str) -> None:
        """These copies lose their RAM: the process is frozen, its folder removed, then it dies."""
        for node in nodes:
            self.kill(node, self.path(node), signal.SIGSTOP)
            shutil.rmtree(self.copy_folder(node))
        for node in nodes:
            self.kill(node, self.path(node))

    def copy_folder(self, node: str) -> Path:
        """The folder with the files of this node's copy."""
        return self.cluster.data_dir / node / slug(self.key)

    def flip_bit(self, node: str, text: bytes) -> None:
        """Change one bit where this text is in the file of a copy, then kill its process."""
        file = self.copy_folder(node) / "data.mdb"
        with file.open("r+b") as data:
            place = data.read().index(text)
            data.seek(place)
            data.write(bytes([text[0] ^ 1]))
        self.kill(node, self.path(node))

    def processes(self) -> dict[tuple[str, str], int]:
        """The OS processes of all nodes."""
        found = {}
        for node in self.cluster.nodes:
            with self.cluster.node(node) as handle:
                found.update({(node, row.path): row.pid for row in handle.processes() if row.pid})
        return found

    def wait_for_nodes(self) -> None:
        """Wait until each node is connected to all others."""

        def connected() -> bool:
            for node in self.cluster.nodes:
                with self.cluster.node(node) as handle:
                    if not {*self.cluster.nodes} <= {node, *handle.nodes()}:
                        return False
            return True

        eventually(connected, within=COMMAND_SECONDS_MAX, ignoring=RETRYABLE)

    async def through(self, node: str) -> None:
        """Wait until the mailroom of this node leads to its copy."""
        async with (
            asyncio.timeout(COMMAND_SECONDS_MAX),
            Elections([self.cluster.socket_dir(node)]) as one_way,
        ):
            while not await self._leads(one_way, node):
                await asyncio.to_thread(os.sched_yield)

    async def _leads(self, one_way: Elections, node: str) -> bool:
        try:
            await one_way.copy(self.key, node)
        except RETRYABLE:
            return False
        return True
