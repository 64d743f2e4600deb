"""An election on a cluster of real processes, and the ways in which tests hurt it."""

from __future__ import annotations

import asyncio
import itertools
import shutil
import signal
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import psutil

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
from tests.system.elections.clusters import SECONDS_MAX, AnyCluster, running

OFFICER = "officer"

_keys = itertools.count(1)


async def until(
    condition: Callable[[], Awaitable[object]], ignoring: tuple[type[Exception], ...] = ()
) -> None:
    """`eventually` for a coroutine."""
    loop = asyncio.get_running_loop()
    await asyncio.to_thread(
        eventually,
        lambda: asyncio.run_coroutine_threadsafe(condition(), loop).result(),
        within=SECONDS_MAX,
        ignoring=ignoring,
        what=condition.__qualname__,
    )


class Poll:
    """One election of the tests: it keeps what its voters were told."""

    def __init__(
        self, cluster: Cluster | AnyCluster, elections: Elections, key: str | None = None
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
        return await self.elections.command(command, timeout=SECONDS_MAX)

    async def must(self, command: Command) -> Recorded:
        """Carry out a command that must be recorded."""
        answer = await self.ask(command)
        assert isinstance(answer, Recorded), answer
        return answer

    async def opened(self) -> Poll:
        """Create and open it, when all nodes run: new elections avoid those that are away."""
        await until(self._all_nodes_run, ignoring=RETRYABLE)
        await self.must(CreateElection(**self.head(), definition=definition()))
        await self.must(OpenElection(**self.head()))
        await self.five()  # a test that hurts a copy needs the four others
        return self

    async def _all_nodes_run(self) -> bool:
        nodes = {*self.cluster.nodes}  # the client asks one node after the other
        return all([await self.elections.running_nodes() >= nodes for _ in nodes])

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
            assert (each.in_log, each.lost, each.duplicated, each.problems) == (count, 0, 0, ())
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

    async def writer(self) -> str:
        """The node that writes now. On a busy machine, that may not be the first member."""
        copies = await copy_statuses(self.elections, self.key, self.members)
        return max((copy.epoch, copy.node) for copy in copies if copy.role == "writer")[1]

    # ------------------------------------------------------------ hurting it

    def path(self, node: str) -> str:
        """The address of this node's copy, on that node."""
        return f"{GROUP}/{slug(self.key)}/copy"

    def kill(self, node: str, path: str, sign: int = signal.SIGKILL) -> None:
        """Kill, freeze or wake a process of a node's tree, and wait for the effect.

        The node only asks its zygote for the signal. A ballot could overtake that request.
        """
        running(self.cluster, node, path)
        with self.cluster.node(node) as handle:
            pid = handle.kill(path, signal=sign)

        def has_arrived() -> bool:
            try:
                status = psutil.Process(pid).status()
            except psutil.NoSuchProcess:
                return True
            if sign == signal.SIGKILL:
                return status == psutil.STATUS_ZOMBIE
            return (status == psutil.STATUS_STOPPED) == (sign == signal.SIGSTOP)

        eventually(has_arrived, within=SECONDS_MAX, what=f"signal {sign} for {path} on {node}")

    async def kill_writer(self) -> None:
        """Kill the process of the copy that writes now."""
        writer = await self.writer()
        await asyncio.to_thread(self.kill, writer, self.path(writer))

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

    async def through(self, node: str) -> None:
        """Wait until the mailroom of this node leads to its copy."""
        async with Elections([self.cluster.socket_dir(node)]) as one_way:
            await until(lambda: one_way.copy(self.key, node), ignoring=RETRYABLE)
