"""The table of restart and recovery, from the figures of two benchmarks."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from benchmarks.report import markdown, number

SOURCES: Final = ("restart", "recovery")
OURS: Final = "otp, ballot"
COLUMNS: Final = (OURS, "supervisord", "circus", "PM2", "etcd", "NATS")
RESTARTS: Final = {
    "a worker is killed": {OURS: "worker"},
    "a program is killed": {OURS: "program", **{name: name for name in COLUMNS[1:4]}},
    "the mailroom is killed": {OURS: "mailroom"},
}
FAILOVERS: Final = {
    "the writer of an election is killed": {OURS: "writer"},
    "the writer's node is killed": {OURS: "node", "etcd": "etcd_killed", "NATS": "nats_killed"},
    "the writer's node is cut off": {OURS: "node_cut", "etcd": "etcd_cut", "NATS": "nats_cut"},
    "the writer's data centre is killed": {OURS: "data_centre"},
    "the writer's data centre is cut off": {OURS: "data_centre_cut"},
    "refill of {ballots:,} ballots, until the first read": {OURS: "refill"},
    "cold start with {ballots:,} ballots": {OURS: "cold_start"},
    "a sleeping election wakes": {OURS: "wake"},
    "rolling restart: the longest wait": {OURS: "rolling_restart"},
}
ROWS: Final = RESTARTS | FAILOVERS
"""The title of each row, and the name of the figure in each of its columns."""

Rows = Mapping[str, Mapping[str, str]]


def milliseconds(figures: Mapping[str, Any], rows: Rows) -> dict[str, dict[str, float]]:
    """The medians by row and column. A figure that was not measured is left out."""
    return {
        title.format(ballots=figures.get("ballots", 0)): {
            column: figures[f"{name}_ms"]["p50"]
            for column, name in names.items()
            if f"{name}_ms" in figures
        }
        for title, names in rows.items()
    }


def missing_figures(figures: Mapping[str, Any]) -> list[str]:
    """The names of the figures whose cells are empty."""
    return [name for row in ROWS.values() for name in row.values() if f"{name}_ms" not in figures]


def recovery_table(figures: Mapping[str, Any], rows: Rows = ROWS, *, ours: str = OURS) -> str:
    """Formats the medians as a Markdown table. `ours` is the heading of our column."""
    columns = [name for name in COLUMNS if any(name in row for row in rows.values())]
    cells = [
        (title, *(f"{number(ms[column])} ms" if column in ms else "" for column in columns))
        for title, ms in milliseconds(figures, rows).items()
    ]
    return markdown([("time until the next answer", ours, *columns[1:]), *cells])
