"""The systems, the tables that compare them, and the targets against each peer."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from benchmarks.peers.meters import INFLIGHT
from benchmarks.peers.workloads import ACTORS
from benchmarks.report import Row, at_most_times, markdown, number

OURS: Final = "otp"
SCALES: Final = {"µs": 1e6, "ms": 1e3, "MiB": 1}

Figures = Mapping[str, Any]
"""The medians by name, such as `call_time`, and then by system."""


class Contender(NamedTuple):
    """A module of `systems`, with the package and the program that it needs.

    `module:Name` selects another class than `System`.
    """

    module: str
    package: str = ""
    program: str = ""


class Line(NamedTuple):
    """A line of a table. Our figure may be at most `targets[peer]` times that of a peer."""

    title: str
    unit: str
    targets: Mapping[str, float] = {}
    unsupported: tuple[str, ...] = ()
    """The systems that lack the feature."""


ACTOR_SYSTEMS: Final = {
    OURS: Contender("otp_actors"),
    "Ray": Contender("ray_actors", "ray"),
    "xoscar": Contender("xoscar_actors", "xoscar"),
    "multiprocessing.managers": Contender("manager_actors"),
}
DURABLE_SYSTEMS: Final = {
    OURS: Contender("otp_accounts"),
    "DBOS": Contender("dbos_accounts", "dbos"),
    "redis-py": Contender("redis_accounts", "redis", "redis-server"),
    "SQLite": Contender("sqlite_accounts"),
}
APPLICATIONS: Final = {
    "otp, shared": Contender("otp_application:Shared"),
    "otp, imported in each worker": Contender("otp_application:Imported"),
    "otp, `fork: false`": Contender("otp_application:NotForked"),
    "Ray": Contender("ray_application", "ray"),
}
APPLICATION_TITLE: Final = "an actor with scikit-learn and PostgreSQL"
ACTOR_LINES: Final = {
    "call_time": Line("a call", "µs", {"Ray": 0.3, "xoscar": 0.7}),
    "calls_time": Line(f"a call, with {INFLIGHT} in flight", "µs"),
    "stream_time": Line("an item of a stream", "µs"),
    "prefetch_time": Line("the same, with `prefetch`", "µs", {"Ray": 0.2}),
    "kill_time": Line(
        "`kill -9` to the next answer",
        "ms",
        {"Ray": 0.03},
        unsupported=("multiprocessing.managers",),
    ),
    "start_time": Line("start to the first answer", "ms", {"Ray": 0.15}),
    "many_time": Line(f"start of {ACTORS} actors", "ms", {"Ray": 0.06}),
    "idle_memory": Line("idle memory", "MiB", {"Ray": 0.15}),
    "many_memory": Line("memory of each further actor", "MiB"),
    "medium_array_cpu": Line("CPU time of a 1 MB array", "ms", {"Ray": 1}),
    "cold_array_cpu": Line("CPU time of a 100 MB array, cold", "ms"),
    "large_array_cpu": Line("CPU time of a 100 MB array, warm", "ms", {"Ray": 1.7}),
    "shared_array_cpu": Line(
        "the same array again, shared", "ms", unsupported=("xoscar", "multiprocessing.managers")
    ),
}
DURABLE_LINES: Final = {
    "change_time": Line("a durable change", "µs", {"DBOS": 0.25}),
    "changes_time": Line(f"a change, with {INFLIGHT} in flight", "µs", {"redis-py": 2.5}),
    "reopen_time": Line("start after a crash", "ms"),
    "stored_memory": Line("memory", "MiB"),
}
LINES: Final = ACTOR_LINES | DURABLE_LINES


def rows(figures: Figures) -> list[Row]:
    """One row for each figure of a peer, with that figure as the floor."""
    found = []
    for name, line in LINES.items():
        if name not in figures:
            continue
        peers = {system: value * SCALES[line.unit] for system, value in figures[name].items()}
        ours = peers.pop(OURS)
        if not peers:
            found.append(Row(line.title, line.unit, ours))
        for peer, theirs in peers.items():
            cells = (f"{line.title}; floor: {peer}", line.unit, ours, theirs)
            most = line.targets.get(peer)
            found.append(at_most_times(*cells, most) if most else Row(*cells))
    return found


def side_by_side(figures: Figures, names: Sequence[str], prefix: str = "") -> str:
    """A table of these lines, with the best in bold. Raises ValueError if one is missing."""
    is_durable = names[0] in DURABLE_LINES
    systems = DURABLE_SYSTEMS if is_durable else ACTOR_SYSTEMS
    cells = [["durable state" if is_durable else "actors", *systems]]
    for name in names:
        line = LINES[name]
        if missing := systems.keys() - {*figures.get(name, ()), *line.unsupported}:
            raise ValueError(f"`peers` has not measured {name} of {', '.join(sorted(missing))}")
        values = [_cell(figures[name], system, line.unit) for system in systems]
        cells.append([prefix + line.title, *values])
    return markdown(cells)


def application_rows(seconds: Mapping[str, float]) -> list[Row]:
    """One row for each way to start our actor, with Ray as the floor."""
    ms = {system: value * 1e3 for system, value in seconds.items()}
    floor = ms.pop("Ray", None)
    against = "; floor: Ray" if floor else ""
    return [Row(f"restart {APPLICATION_TITLE}: {one}{against}", "ms", ms[one], floor) for one in ms]


def application_table(seconds: Mapping[str, float]) -> str:
    """The restart times of all APPLICATIONS, with the best in bold."""
    cells = [(system, _cell(seconds, system, "ms")) for system in APPLICATIONS]
    return markdown([(APPLICATION_TITLE, LINES["kill_time"].title), *cells])


def _cell(values: Mapping[str, float], system: str, unit: str) -> str:
    if system not in values:
        return ""
    text = f"{number(values[system] * SCALES[unit])} {unit}"
    return f"**{text}**" if values[system] == min(values.values()) else text
