"""Turns the results of a run into the tables of the manual."""

from __future__ import annotations

import textwrap
from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec

from benchmarks.age.table import Aging, age_table
from benchmarks.cost.table import Cost, cost_table, mailroom_table, target_table
from benchmarks.forks.table import Sample, forks_table
from benchmarks.manual.steps import SEPARATE, STEPS, Run
from benchmarks.peers import comparison
from benchmarks.peers.job_comparison import job_tables
from benchmarks.pools.table import pools_tables
from benchmarks.recovery import table as recovery
from benchmarks.report import Machine, Row, markdown, number, table
from benchmarks.support.web_clients import Requests
from benchmarks.upgrades import TITLES

QUIET_PERCENT_MAX: Final = 20
TEXT_COLUMNS: Final = 140

PEER_TABLES: Final = {
    "actor restarts": ("kill_time",),
    "calls": ("call_time", "calls_time", "stream_time", "prefetch_time"),
    "arrays": ("medium_array_cpu", "cold_array_cpu", "large_array_cpu", "shared_array_cpu"),
    "actors": ("start_time", "many_time", "idle_memory", "many_memory"),
    "durable": tuple(comparison.DURABLE_LINES),
}
ROW_TABLES: Final[dict[str, tuple[Sequence[str], Sequence[tuple[str, str, str]]]]] = {
    "lost nodes": (("time until the next answer", "otp", "etcd"), [
        ("recovery:kills", "^durable: kill", "a durable actor's node is killed"),
        ("recovery:singletons", "is killed", "a singleton's node is killed"),
    ]),
    "messages": (("a call of a `GenServer`, on one core", "otp", "multiprocessing.Pipe"), [
        ("call:calls", "client to worker", "elapsed: from a client"),
        ("call:calls", r"worker to worker \(", "elapsed: from another worker"),
        ("call:calls", "through a lane", "elapsed: through a lane"),
    ]),
    "tasks": (("two processes", "otp.Executor", "ProcessPoolExecutor"), [
        ("tasks:pools", "^Executor: (.+?);", "{}"),
        ("tasks:pools", r"(\S+) tiny tasks", "{} tiny tasks, with `chunksize=100`"),
        ("tasks:pools", "^first", 'the first result of a new program (the pool uses "spawn")'),
    ]),
    "copies": (("three copies", "otp", "etcd"), [
        ("durable:etcd", "one change with three copies", "a durable change"),
    ]),
    "workers": (("workers", "otp"), [
        ("spawn_many", r"(\S+) workers, in order", "start of {}, in order"),
        ("spawn_many", r"(\S+) workers, as replicas", "start of {}, as `replicas`"),
        ("spawn_many", "private memory", "private memory of each, when idle"),
        ("restart:workers", r"with (\S+) siblings", "restart of one with {} siblings"),
        ("restart:workers", "numpy and pandas", "restart of one with numpy and pandas"),
    ]),
    "on demand": (("Redis", "through `otp on-demand`", "directly"), [
        ("on_demand", "first answer", "the first answer, with the server's start"),
        ("on_demand", "round trip", "a `PING`"),
        ("on_demand", "large replies", "replies of 1 MB"),
        ("on_demand", "memory of the relay", "memory of the relay"),
    ]),
    "ballots": (("five copies in RAM", "ballot", "NATS"), [
        ("elections:nats", "one in flight", "one ballot at a time"),
        ("elections:nats", r"(\d+) in flight", "ballots, with {} in flight"),
    ]),
    "hall": (("one site", "ballot"), [
        ("web", "a result page, and", "a result page"),
        ("votes:page", "from the page", "casting a ballot from its page"),
        ("hall", r"while (\S+) vote", "the slowest page while {} members vote at once"),
    ]),
    "server": (("one server", "ballot"), [
        ("server", r"and (\S+) open", "memory with officers and {} open questions"),
        ("server", r"with (\S+) final", "the same, plus {} final questions"),
        ("server", "each further", "each further open question"),
        ("server", "first start", "first start, until the site answers"),
        ("server", "a start with all", "a start with all these questions"),
    ]),
    "cluster": (("a cluster", "ballot"), [
        ("cluster:running", "memory of one of (.+)", "memory of each of {}"),
        ("cluster:running", "cores that", "cores that they use together when idle"),
    ]),
    "counts": (("a count", "ballot", "pyrcv"), [
        ("count:pyrcv", r"(\S+) different rankings", "IRV, {} ballots: CPU time"),
        ("count:large", r"(\S+) ballots, all different$", "STV, {} ballots: CPU time"),
        ("count:large", r"(\S+) ballots, all different: memory", "STV, {} ballots: memory"),
    ]),
}  # fmt: skip
"""The headings of each table, and the arguments of `Run.row`. A third column shows the floor."""


def tables(run: Run) -> dict[str, str]:
    """All measured blocks by name. Raises ValueError if a figure is missing."""
    times = run.figures(*recovery.SOURCES)
    if missing := recovery.missing_figures(times):
        raise ValueError(f"`restart` and `recovery` have not measured {', '.join(missing)}")
    steps = [step for step in STEPS if step not in SEPARATE]
    targets = table(row for step in steps for row in run.rows(step) if row.target)
    blocks = {
        "machine": _conditions(run),
        "restarts": recovery.recovery_table(times, recovery.RESTARTS, ours="otp"),
        "failovers": recovery.recovery_table(times, recovery.FAILOVERS, ours="ballot"),
        "bare processes": _bare_processes(run),
        "singletons": _singletons(run),
        "deploys": _deploys(run),
        "targets": targets,
    }
    for name, lines in PEER_TABLES.items():
        prefix = "elapsed: " if name == "calls" else ""  # "cost" has the CPU time of the same calls
        blocks[name] = comparison.side_by_side(run.figures("peers"), lines, prefix)
    for name, (headings, rows) in ROW_TABLES.items():
        blocks[name] = _table(headings, [run.row(*row) for row in rows])
    return blocks | separate_tables(run)


def separate_tables(run: Run) -> dict[str, str]:
    """The blocks of those SEPARATE steps that the run has."""
    blocks = {}
    if output := run.outputs.get(step := "peers:application"):
        times = comparison.application_table(run.figure(step, "application_time"))
        blocks["application"] = f"{times}\n\n{_conditions_of(output)}"
    if output := run.outputs.get(step := "peers:jobs"):
        blocks["jobs"] = f"{job_tables(output)}\n\n{_conditions_of(output)}"
        blocks["job targets"] = table(row for row in run.rows(step) if row.target)
    if output := run.outputs.get(step := "cost"):
        costs = msgspec.convert(run.figure(step, "costs"), dict[str, Cost])
        blocks["cost"] = f"{cost_table(costs)}\n\n{_conditions_of(output)}"
        blocks["cost targets"] = target_table(costs)
        blocks["mailroom"] = mailroom_table(run.figure(step, "mailroom_seconds"))
    if output := run.outputs.get(step := "tasks:variables"):
        rows = [run.row(step, f"with (a {kind} of .+?);", "{}") for kind in ("list", "dict")]
        times = _table(("the caller's CPU time", "`start_task`", "a call of an executor"), rows)
        blocks["variables"] = f"{times}\n\n{_conditions_of(output)}"
    if output := run.outputs.get(step := "forks"):
        pairs = msgspec.convert(run.figure(step, "forks"), dict[str, tuple[Sample, Sample]])
        blocks["forks"] = f"{forks_table(pairs)}\n\n{_conditions_of(output)}"
        blocks["fork targets"] = table(row for row in run.rows(step) if row.target)
    if output := run.outputs.get(step := "pools"):
        times = pools_tables(run.figure(step, "pool_costs"))
        blocks["pools"] = f"{times}\n\n{_conditions_of(output)}"
        blocks["pool targets"] = table(row for row in run.rows(step) if row.target)
    if output := run.outputs.get(step := "all_workers"):
        rows = [run.row(step, f"one of ({size} workers);", "{}") for size in (20, 200)]
        times = _table(("CPU time per worker", "`ref_all`", "one call to each"), rows)
        blocks["all workers"] = f"{times}\n\n{_conditions_of(output)}"
        blocks["all workers targets"] = table(row for row in run.rows(step) if row.target)
    if output := run.outputs.get(step := "sizes:plot"):
        times = _sizes(run.figure(step, "sizes"), run.figure(step, "recovery_seconds"))
        blocks["sizes"] = f"{times}\n\n{_conditions_of(output)}"
    if output := run.outputs.get("age"):
        results = [value for name, value in output.items() if name.startswith("age_")]
        growth = age_table(msgspec.convert(results, list[Aging]))
        blocks["age"] = f"{growth}\n\n{_conditions_of(output)}"
    if output := run.outputs.get("upgrades"):
        blocks["upgrades"] = f"{_upgrades(run)}\n\n{_conditions_of(output)}"
    if output := run.outputs.get(step := "elections:disk"):
        rows = [
            run.row(step, "disk: one in flight", "one ballot at a time"),
            run.row(step, r"disk: (\d+) in flight", "ballots, with {} in flight"),
        ]
        times = _table(("five copies", "on disk (the default)", "in RAM"), rows)
        blocks["ballots on disk"] = f"{times}\n\n{_conditions_of(output)}"
    return blocks


def _quantity(value: float | None, unit: str) -> str:
    if value is None:
        return ""
    if unit == "MB":  # the manual has one unit for memory
        return f"{number(value * 1e6 / 2**20)} MiB"
    return f"{number(value)} {'µs' if unit == 'us' else unit}".strip()


def _table(headings: Sequence[str], rows: Sequence[Row]) -> str:
    cells = [
        (row.question, _quantity(row.figure, row.unit), _quantity(row.floor, row.unit))
        for row in rows
    ]
    return markdown([headings, *(row[: len(headings)] for row in cells)])


def _sizes(sizes: Sequence[int], lines: Mapping[str, Sequence[float]]) -> str:
    cells = [(name, *(_quantity(s * 1e3, "ms") for s in line)) for name, line in lines.items()]
    return markdown([("keys or ballots", *(f"{size:,}" for size in sizes)), *cells])


def _bare_processes(run: Run) -> str:
    cells = [("elapsed time", "bare system calls", "otp, as a multiple")]
    for row in (
        run.row("restart:workers", "kill, wait, fork", "restart a worker: kill, wait and fork"),
        run.row("restart:programs", "^restart a program$", "restart a program: the same, and exec"),
        run.row("spawn_many", r"(\S+) workers, as replicas", "start {} `replicas`: fork each"),
    ):
        assert row.floor is not None
        cells.append((row.question, _quantity(row.floor, "ms"), f"{row.figure / row.floor:.2f}"))
    return markdown(cells)


def _singletons(run: Run) -> str:
    rows = [
        run.row("recovery:singletons", f"is ({fault})", "its node is {}")
        for fault in ("stopped", "frozen", "cut off")
    ]
    lease = _quantity(rows[-1].floor, "ms")
    return _table((f"a singleton with a lease of {lease}", "time until the next answer"), rows)


def _deploys(run: Run) -> str:
    cells = [("gunicorn under load", "requests lost", "slowest request")]
    for name, title in {
        "restarts": "`otp restart`",
        "broken": "`otp restart`, to a version that fails to start",
        "circus": "`circusctl reload`",
        "supervisord": "`supervisorctl restart`",
    }.items():
        requests = msgspec.convert(run.figure("deploys:web", name), Requests)
        lost = f"{requests.lost:,} of {requests.sent:,}"
        cells.append((title, lost, _quantity(requests.slowest_ms, "ms")))
    return markdown(cells)


def _upgrades(run: Run) -> str:
    found = msgspec.convert(run.figure("upgrades", "renewals"), dict[str, dict[str, Requests]])
    cells = [
        (f"{run.figure('upgrades', 'changes')} times", "child", "requests lost", "longest gap")
    ]
    for change, children in found.items():
        for child, requests in children.items():
            lost = f"{requests.lost:,} of {requests.sent:,}"
            cells.append((TITLES[change], child, lost, _quantity(requests.gap_ms, "ms")))
    return markdown(cells)


def _conditions_of(output: Mapping[str, Any]) -> str:
    machine, busy = msgspec.convert(output["machine"], Machine), output["busy_percent"]
    text = (
        f"Measured separately: {output['processor']}, {machine.setup}. Other programs used "
        f"{busy:.0f}% of the CPU at the start, and the load average was {machine.load_1min:.1f} "
        "at the end."
    )
    if versions := _versions(output):
        text += f" Versions: {versions}."
    return _paragraph(text, busy)


def _versions(figures: Mapping[str, object]) -> str:
    return ", ".join(
        f"{name.removeprefix('version_of_')} {version}"
        for name, version in figures.items()
        if name.startswith("version_of_")
    )


def _paragraph(text: str, busy_percent: float) -> str:
    if busy_percent > QUIET_PERCENT_MAX:
        text += " **The machine was busy,** so times are longer than usual."
    return textwrap.fill(text, TEXT_COLUMNS, break_on_hyphens=False)


def _conditions(run: Run) -> str:
    outputs = run.common
    setups = {
        (output["processor"], msgspec.convert(output["machine"], Machine).setup, output["mode"])
        for output in outputs
    }
    if len(setups) > 1:
        raise ValueError(
            f"the steps differ in machine or mode: {sorted(setups)}; measure all again"
        )
    processor, machine, mode = setups.pop()
    peers = run.figures("peers")
    loads = [output["busy_percent"] for output in outputs]
    busy = max(loads + [load for name, load in peers.items() if name.startswith("busy_percent_")])
    text = (
        f"Measured in {mode} mode on one machine: {processor}, {machine}. Between the steps, other "
        f"programs used up to {busy:.0f}% of the CPU. Versions: {_versions(peers)}."
    )
    return _paragraph(text, busy)
