"""`ballot demo`: an election on real processes while some of them are killed."""

from __future__ import annotations

import asyncio
import itertools
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import msgspec

from ballot.client import Elections, new_id
from ballot.cluster import sites
from ballot.cluster.embedded import FREE_BYTES_MIN, Cluster, default_run_dir
from ballot.cluster.topology import EMBEDDED_MIN, MemberList, place
from ballot.demo.audit import audit, copy_statuses, in_sync, most_complete_follower
from ballot.demo.kills import Killer, KillResult
from ballot.demo.load import Load
from ballot.demo.saved_page import PageError, file_name, save_page
from ballot.demo.view import DemoReport, DemoView
from ballot.election.counting import tally
from ballot.election.messages import CloseElection, Command, CreateElection, OpenElection, Recorded
from ballot.files.dataset import Dataset, ballots
from ballot.files.expected import compare
from ballot.files.export.folder import load
from ballot.files.reading import FileError
from ballot.report.result_page import ResultPage
from ballot.report.trial import Trial
from ballot.requests import HOST, Outcome
from otp.core.system.extras import install_command

KILLS = ("writer", "follower", "mailroom", "node", "data-centre")
BYTES_PER_BALLOT = 2_000
"""Upper limit for the RAM that one ballot takes in five copies."""
OFFICER = "officer"


class DemoError(Exception):
    """The demo could not be completed."""


class DemoOptions(msgspec.Struct, frozen=True):
    """Options of `ballot demo`; without `ballots`, all ballots of the election are cast.

    `html` is the file for the page of the result; by default it is in the folder of such pages.
    With `play`, people kill nodes on a map until Ctrl-C, and `kills` is not used.
    """

    election: Path
    clients: int
    ballots: int | None
    kills: tuple[str, ...]
    base_port: int
    run_dir: Path | None = None
    data_dir: Path | None = None
    nodes: int = EMBEDDED_MIN
    html: Path | None = None
    play: bool = False
    other_ports: bool = False


def run_demo(options: DemoOptions, *, json: bool) -> bool:
    """Runs the demo and prints its report. Returns True if all checks passed.

    Raises FileError, ClusterError, DemoError and the errors of `Elections.command`.
    """
    if options.play and not sites.installed():
        raise DemoError(f"--play needs the `web` extra: {install_command('web')}")
    data = load(options.election)
    total = options.ballots or data.count
    if total > data.count:
        text = f"the election has {data.count} ballots, fewer than --ballots {total}"
        raise FileError(data.path, None, text)
    view = DemoView(data, total, kills=bool(options.kills) and not options.play, quiet=json)
    cluster = Cluster(
        base_port=options.base_port,
        other_ports=options.other_ports,
        run_dir=options.run_dir or default_run_dir("demos"),
        data_dir=options.data_dir,
        free_bytes_min=FREE_BYTES_MIN + total * BYTES_PER_BALLOT,
        nodes=options.nodes,
    )
    with ExitStack() as stack:
        with view.starting(options.nodes):
            stack.enter_context(cluster)
        report = asyncio.run(Demo(options, data, total, cluster, view).run())
    if json:
        print(msgspec.json.encode(report).decode())
    else:
        view.report(report)
    return report.ok


class Demo:
    """Runs one election on a running cluster."""

    def __init__(
        self, options: DemoOptions, data: Dataset, total: int, cluster: Cluster, view: DemoView
    ) -> None:
        self._options, self._data, self._total = options, data, total
        self._cluster, self._view = cluster, view
        self._key = f"demo/{file_name(data.id)}"
        self._members = place(MemberList(tuple(cluster.nodes), 1), self._key)

    async def run(self) -> DemoReport:
        """Creates and opens the election, casts the ballots, closes, counts and checks."""
        started = time.perf_counter()
        nodes = [self._cluster.socket_dir(name) for name in self._cluster.nodes]
        async with Elections(nodes, token=self._cluster.token) as elections:
            definition = self._data.definition
            await self._record(elections, CreateElection(**self._header(), definition=definition))
            opening = OpenElection(**self._header())
            await self._record(elections, opening)
            await copy_statuses(elections, self._key, self._members)
            processes = self._count_processes()
            self._view.ready(self._cluster.nodes, self._members, processes)
            some = itertools.islice(ballots(self._data), self._total)
            load = Load(elections, self._key, some, self._total, self._options.clients)
            killer = Killer(self._cluster, elections, load, self._members, opening)
            casting = time.perf_counter()
            with first_error():
                kills = await (self._play if self._options.play else self._cast)(load, killer)
            casting_seconds = time.perf_counter() - casting
            closed = await self._record(elections, CloseElection(**self._header()))
            outcome = await elections.outcome(self._key, count=True)
            if not isinstance(outcome, Outcome) or outcome.result is None:
                raise DemoError(f"{self._key} has no result: {outcome}")
            result = outcome.result
            copies = await copy_statuses(elections, self._key, self._members)
            follower = most_complete_follower(copies) or self._members[1]
            audited = await audit(elections, self._key, follower, load.receipts, closed)
        seconds = time.perf_counter() - started
        differences = [*audited.problems]
        again = tally.count(definition, audited.choices, tally.CountInputs(lot=audited.head.hex()))
        if again != result:
            text = f"the writer's result differs from a recount of a follower's log: {again}"
            differences.append(text)
        expected = self._data.expected if self._total == self._data.count else None
        if expected is not None:
            differences += compare(result, expected)
        identical = len(copies) == len(self._members) and in_sync(copies)
        counts = {load.submitted, load.acknowledged, result.ballots, audited.in_log, self._total}
        recovered = all(kill.back_ms is not None for kill in kills)
        complete = len(counts) == 1 and not audited.lost and not audited.duplicated
        ok = complete and identical and recovered and not differences and not load.refused
        trial = Trial(
            kills=tuple(killer.kills),
            ballots=load.acknowledged,
            lost=audited.lost,
            seconds=casting_seconds,
            ok=ok,
        )
        page, page_problem = None, ""
        shown = ResultPage(
            definition=definition,
            result=result,
            status="closed",
            closed=int(time.time() * 1000),
            trial=trial,
        )
        try:
            page = str(save_page(shown, self._data.id, self._options.html))
        except PageError as error:
            page_problem = str(error)
        return DemoReport(
            ok=ok,
            election=self._data.id,
            submitted=load.submitted,
            acknowledged=load.acknowledged,
            counted=result.ballots,
            lost=audited.lost,
            doubled=audited.duplicated,
            winners=result.winners,
            expected_winners=None if expected is None else expected.winners,
            rounds=result.rounds,
            tally=result.tally,
            ties=result.ties,
            differences=differences,
            refused=[f"{refused.reason}: {refused.text}" for refused in load.refused[:10]],
            heads_equal=identical,
            heads=copies,
            kills=kills,
            retries=elections.retries,
            commands_per_s=round(load.acknowledged / casting_seconds, 1),
            seconds=round(seconds, 3),
            nodes=len(self._cluster.nodes),
            processes=processes,
            page=page,
            page_problem=page_problem,
        )

    def _header(self) -> dict[str, Any]:
        return {"command_id": new_id(), "key": self._key, "actor": OFFICER}

    async def _record(self, elections: Elections, command: Command) -> Recorded:
        reply = await elections.send(command)  # the dataset's rules are complete
        if not isinstance(reply, Recorded):
            raise DemoError(f"{type(command).__name__} was refused: {reply.text}")
        return reply

    async def _cast(self, load: Load, killer: Killer) -> list[KillResult]:
        """Casts all ballots, and spreads the kills evenly over them.

        The load pauses before the ballots after the next kill. So each kill happens under load, and
        the load lasts until the process has recovered.
        """
        kills, killed = self._options.kills, list[KillResult]()
        shares = [load.total * (i + 1) // (len(kills) + 1) for i in range(len(kills) + 1)]
        with self._view.casting(load):
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(load.run())
                for i, what in enumerate(kills):
                    load.allow(shares[i + 1])
                    await load.answered(shares[i])
                    node = await killer.choose(what)
                    self._view.killing(node)
                    killed.append(await killer.kill(what, node))
                    self._view.recovered(killed[-1])
                load.allow(load.total)
        return killed

    async def _play(self, load: Load, killer: Killer) -> list[KillResult]:
        from ballot.demo.play import play

        await play(self._cluster, load, killer, self._view, self._key, self._data.definition.title)
        self._total = load.total
        return []

    def _count_processes(self) -> int:
        """Number of OS processes of the cluster, including the host's."""
        count = 0
        for name in (HOST, *self._cluster.nodes):
            with self._cluster.node(name) as handle:
                rows = handle.processes()
            # A node is a program in the host's tree and the first row of its own tree.
            count += sum(row.type != "program" for row in rows if row.pid)
        return count


@contextmanager
def first_error() -> Iterator[None]:
    """Raises the first error of a group of tasks; the others follow from it."""
    try:
        yield
    except ExceptionGroup as group:
        error: Exception = group
        while isinstance(error, ExceptionGroup):
            error = error.exceptions[0]
        raise error from None
