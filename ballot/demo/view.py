"""The output of `ballot demo` in a terminal."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from importlib.util import find_spec
from pathlib import Path

import msgspec
from rich.console import Console, Group
from rich.live import Live
from rich.markup import escape
from rich.panel import Panel
from rich.progress_bar import ProgressBar
from rich.style import Style
from rich.table import Table
from rich.text import Text

from ballot.cluster.topology import parse_node
from ballot.demo.kills import KILLED_NAMES, KillResult
from ballot.demo.load import Load
from ballot.election.counting.result import Round, Tie, Votes
from ballot.files.dataset import Dataset
from ballot.report.names import printable
from otp.copies.copy_requests import CopyStatus
from otp.core.system.extras import install_command


class DemoReport(msgspec.Struct, frozen=True):
    """All stats of a demo; `--json` prints them as they are."""

    ok: bool
    election: str
    submitted: int
    acknowledged: int
    counted: int
    lost: int
    doubled: int
    winners: tuple[str, ...]
    expected_winners: tuple[str, ...] | None
    rounds: tuple[Round, ...]
    tally: dict[str, int] | None
    ties: tuple[Tie, ...]
    differences: list[str]
    refused: list[str]
    heads_equal: bool
    heads: list[CopyStatus]
    kills: list[KillResult]
    retries: int
    commands_per_s: float
    seconds: float
    nodes: int
    processes: int
    page: str | None
    page_problem: str = ""


REFRESH_SECONDS = 0.1
BAR_COLUMNS = 16


class DemoView:
    """Prints on standard output; `quiet` prints nothing, since the caller prints JSON."""

    def __init__(self, data: Dataset, ballots: int, *, kills: bool, quiet: bool) -> None:
        self._console = Console(quiet=quiet, highlight=False)
        self._names = {c.id: escape(c.name) for c in data.definition.contest.candidates}
        self._nodes: list[str] = []
        self._members: tuple[str, ...] = ()
        self._writer = ""
        self._down = ""
        self.about_play = ""
        """What the live map says about the nodes."""
        self._draw_now: Callable[[], None] = lambda: None
        self._data, self._ballots, self._kills = data, ballots, kills

    def _print(self, text: str = "") -> None:
        plain = Text.from_markup(text)
        if self._console.file.isatty() and plain.cell_len > self._console.width:
            from otp.core.system.terminal import wrap_text  # rich would split paths and commands

            text = escape(wrap_text(plain.plain, sys.stdout))
        self._console.print(text, soft_wrap=True)

    @contextmanager
    def starting(self, nodes: int) -> Iterator[None]:
        """Explains the demo, and shows a spinner while the cluster starts."""
        for note in self._data.notes:
            self._print(f"[yellow]note[/]: {escape(note)}")
        self._print(
            f"[bold]{escape(printable(self._data.definition.title))}[/]: {self._ballots:,} ballots"
        )
        kills = " and kills some of its processes with [red]kill -9[/]" if self._kills else ""
        self._print(f"This demo runs an election{kills}.")
        self._print("Then it checks that no acknowledged ballot was lost.\n")
        with self._console.status(f"starting {nodes} nodes on this machine"):
            yield

    def ready(self, nodes: list[str], members: tuple[str, ...], processes: int) -> None:
        """Prints the size of the cluster; `members` are the nodes with a copy, the writer first."""
        self._nodes, self._members, self._writer = nodes, members, members[0]
        self.about_play = (
            f"All of this runs on your own machine: {len(nodes)} nodes and {processes} processes. "
            "Anything you kill restarts automatically."
        )
        self._print(
            f"The election runs on [bold]{processes} processes[/] across {len(nodes)} nodes; each "
            f"ballot is stored on {len(members)} nodes."
        )

    def playing(self, address: str) -> None:
        """Prints the address of the live map; on standard error if standard output is for JSON."""
        console = Console(stderr=True, highlight=False) if self._console.quiet else self._console
        console.print(f"\nOpen this map in your browser to kill nodes:\n{address}", soft_wrap=True)
        console.print(
            "Press Ctrl-C to close the election. Its ballots will then be counted and checked."
        )

    @contextmanager
    def casting(self, load: Load) -> Iterator[None]:
        """Shows the nodes and a progress bar while the clients cast ballots."""
        if not self._console.is_terminal:
            yield
            return
        started = drawn = time.perf_counter()

        def draw(*, now: bool = False) -> None:
            nonlocal drawn
            now_s = time.perf_counter()
            if now or now_s - drawn >= REFRESH_SECONDS:
                drawn = now_s
                progress = self._progress(load, now_s - started)
                live.update(Group("", self._node_table(), "", progress), refresh=True)

        load.on_progress = draw
        self._draw_now = partial(draw, now=True)
        with Live(console=self._console, auto_refresh=False, transient=True) as live:
            yield

    def _progress(self, load: Load, seconds: float) -> Table:
        row = Table.grid(padding=(0, 2))
        row.add_row(
            "  ballots stored",
            _bar(load.acknowledged, load.total),
            f"{load.acknowledged:,} of {load.total:,}",
            f"[dim]{load.acknowledged / seconds:,.0f} per second[/]",
        )
        return row

    def _node_table(self) -> Table:
        """The nodes: a column for each data centre, a row for each node in it."""
        centres: dict[str, list[Text]] = {}
        for node in self._nodes:
            centres.setdefault(parse_node(node).data_centre, []).append(self._node_cell(node))
        table = Table.grid(padding=(0, 2))
        for row in zip(*centres.values(), strict=False):
            table.add_row("", *row)
        return table

    def _node_cell(self, node: str) -> Text:
        if node == self._down:
            return Text(f" {node} KILLED ", "bold white on red")
        if node not in self._members:
            return Text(f" {node}        ", "dim")
        if node == self._writer:
            return Text(f" {node} writer ", "black on green")
        return Text(f" {node} copy   ", "green")

    def killing(self, node: str) -> None:
        """Marks the node on which a process is killed."""
        self._down = node
        self._draw_now()

    def recovered(self, kill: KillResult) -> None:
        """Prints a killed process and its time to recovery."""
        self._down = ""
        node = kill.name.rpartition("@")[2]
        after = "[bold red]did not recover[/]"
        if kill.back_ms is not None:
            after = f"back in [green]{kill.back_ms:>6,.0f} ms[/]"
            if kill.writer != self._writer:
                after += f"  {kill.writer} took over"
            self._writer = kill.writer
        self._print(f"  [red]kill -9[/]  {KILLED_NAMES[kill.what]:<16}  on {node:<6}  {after}")

    def report(self, report: DemoReport) -> None:
        """Prints the result of the election and of the checks."""
        self._print()
        self._console.print(self._result_table(report))
        if report.rounds:  # else the votes seem to add up to more than the ballots
            self._print(
                "  [dim]Each candidate's votes in their last round, before any transfer.[/]"
            )
        self._print()
        good = report.ok
        title = "[bold green]No ballot was lost[/]" if good else "[bold red]FAILED[/]"
        lines = [
            f"{report.submitted:,} cast = {report.acknowledged:,} acknowledged = "
            f"{report.counted:,} counted",
            f"{report.lost:,} lost, {report.doubled:,} counted twice; "
            f"{'all 5 copies are identical' if report.heads_equal else 'THE COPIES DIFFER'}",
            f"winner: [bold]{self._names_of(report.winners)}[/]{self._expected(report)}",
        ]
        style = "green" if good else "red"
        panel = Panel.fit("\n".join(lines), title=title, border_style=style, padding=(0, 2))
        self._console.print(panel)
        for problem in [*report.differences, *(f"refused: {text}" for text in report.refused)]:
            self._print(f"[red]{escape(problem)}[/]")
        if not report.heads_equal:
            self._console.print(self._copies(report.heads))
        if report.page is None and find_spec("jinja2") is None:
            self._print("\nTo get the result as a web page too, run this before the next demo:")
            self._print(escape(install_command("web")))
        elif report.page is None:
            self._print(f"\nCould not write the result page: {escape(report.page_problem)}")
        else:
            self._print("\nOpen the result in your browser:")
            self._console.print(
                Text(report.page, Style(link=Path(report.page).as_uri())), soft_wrap=True
            )

    def _result_table(self, report: DemoReport) -> Table:
        """Each candidate with its last votes, a bar, and what happened to it, the winners first."""
        by_lot = {id for tie in report.ties if tie.by == "lot" for id in tie.chosen}
        last: dict[str, tuple[Votes, str]] = {}
        for round_ in report.rounds:
            for id, votes in round_.tally.items():
                out = id in round_.eliminated
                last[id] = votes, f"[dim]eliminated in round {round_.round}[/]" if out else ""
        for id, votes in (report.tally or {}).items():
            last[id] = votes, ""
        for id in report.winners:  # the Schulze method has no votes for single candidates
            last[id] = last[id][0] if id in last else 0, "[bold green]elected[/]"
        most = max((votes for votes, _ in last.values()), default=0)
        table = Table.grid(padding=(0, 2))
        table.add_column(no_wrap=True)
        table.add_column(justify="right")
        for id in sorted(last, key=lambda id: (-last[id][0], id not in report.winners)):
            votes, outcome = last[id]
            outcome += " by lot, after a tie" if id in by_lot else ""
            bar = _bar(float(votes), float(most))
            table.add_row(f"  {self._names[id]}", f"{votes:,}", bar, outcome)
        return table

    def _expected(self, report: DemoReport) -> str:
        if report.expected_winners is None:
            return ""
        if report.winners == report.expected_winners:
            return ", as expected"
        return f", expected: {self._names_of(report.expected_winners)}"

    def _names_of(self, ids: tuple[str, ...]) -> str:
        return ", ".join(self._names.get(id, id) for id in ids) or "none"

    def _copies(self, copies: list[CopyStatus]) -> Table:
        columns = ("copy", "node", "position", "committed", "last hash")
        table = Table(*columns, box=None, pad_edge=False)
        for copy in copies:
            position, commit = f"{copy.position:,}", f"{copy.commit:,}"
            table.add_row(copy.role, copy.node, position, commit, copy.head[:16])
        return table


def _bar(completed: float, total: float) -> ProgressBar:
    """Returns a bar for a cell of a table."""
    return ProgressBar(
        total=total or 1,
        completed=completed,
        width=BAR_COLUMNS,
        complete_style="cyan",
        finished_style="green",
    )
