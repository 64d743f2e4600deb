"""The job queues, the tables that compare them, and our targets."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple

from benchmarks.peers.comparison import OURS, Contender, Figures
from benchmarks.peers.job_workloads import LONG_JOB_S, RERUN_S_MAX, SUBMITTERS, WORKERS
from benchmarks.report import (
    Row,
    at_least,
    at_least_times,
    at_most,
    at_most_times,
    markdown,
    number,
)

CELERY: Final = "Celery"
QUEUES: Final = {
    OURS: Contender("otp_jobs"),
    "Huey": Contender("huey_jobs", "huey"),
    CELERY: Contender("celery_jobs", "celery", "redis-server"),
    "Dramatiq": Contender("dramatiq_jobs", "dramatiq", "redis-server"),
}
CELERY_DEFAULTS: Final = "Celery, without `acks_late`"
KILLED_QUEUES: Final = QUEUES | {
    CELERY_DEFAULTS: Contender("celery_jobs:Defaults", "celery", "redis-server")
}
RERUN_TITLE: Final = "`kill -9` of a busy worker until its job runs again"


class JobLine(NamedTuple):
    """A line of the table. `scale` converts a figure to the unit, and `best` picks the winner."""

    title: str
    unit: str
    scale: float
    best: Callable[..., float]


LINES: Final = {
    "one_submitter_rate": JobLine("empty jobs, one submitter", "/s", 1, max),
    "many_submitters_rate": JobLine(f"empty jobs, {SUBMITTERS} submitters", "/s", 1, max),
    "delay_time": JobLine("from submission to start", "ms", 1e3, min),
    "busy_share": JobLine(f"busy workers, with jobs of {LONG_JOB_S:g} s", "%", 100, max),
}


def job_rows(figures: Figures) -> list[Row]:
    """Our targets. Those against a peer are missing if it has not run."""
    rows = []
    for name in ("one_submitter_rate", "many_submitters_rate", "delay_time"):
        line = LINES[name]
        peers = {system: value * line.scale for system, value in figures[name].items()}
        ours = peers.pop(OURS)
        if not peers:
            rows.append(Row(f"jobs: {line.title}", line.unit, ours))
        for peer, theirs in peers.items():
            cells = (f"jobs: {line.title}; floor: {peer}", line.unit, ours, theirs)
            if name != "delay_time":
                rows.append(at_least_times(*cells, 2 if peer == CELERY else 1))
            elif peer == CELERY:
                rows.append(at_most_times(*cells, 1))
            else:
                rows.append(Row(*cells))

    busy = LINES["busy_share"]
    return [
        *rows,
        at_least(f"jobs: {busy.title}", busy.unit, figures["busy_share"][OURS] * busy.scale, 90),
        at_most(f"jobs: {RERUN_TITLE}", "ms", figures["rerun_time"][OURS] * 1e3, 50),
    ]


def job_tables(figures: Figures) -> str:
    """The table of speeds, with the best in bold, and that of kills."""
    speeds = [[f"{WORKERS} workers", *QUEUES]]
    for name, line in LINES.items():
        texts = {system: number(figures[name][system] * line.scale) for system in QUEUES}
        best = number(line.best(figures[name].values()) * line.scale)
        cells = (
            f"**{text} {line.unit}**" if text == best else f"{text} {line.unit}"
            for text in texts.values()
        )
        speeds.append([line.title, *cells])

    kills = [(system, rerun_text(figures, system)) for system in KILLED_QUEUES]
    return f"{markdown(speeds)}\n\n{markdown([('system', RERUN_TITLE), *kills])}"


def rerun_text(figures: Figures, system: str) -> str:
    """The outcome of the kills. One job that did not run again outweighs any times."""
    is_lost = figures.get("rerun_lost", {}).get(system)
    if is_lost is None:
        return f"{number(figures['rerun_time'][system] * 1e3)} ms"
    return "never: the job is lost" if is_lost else f"over {RERUN_S_MAX:g} s, but the job is kept"
