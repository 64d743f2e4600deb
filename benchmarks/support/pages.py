"""Writes measured tables into the docs, and reads the times for the picture from there.

A table lies between `<!-- measured: NAME -->` and `<!-- end -->`. The picture is drawn from the
pages, so it agrees with them even though their tables come from different runs.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final

import msgspec

from benchmarks import __main__ as everything
from benchmarks import report
from benchmarks.peers import comparison
from benchmarks.recovery import table

DOCS: Final = Path(__file__).resolve().parents[2] / "docs"
PAGES: Final = (DOCS / "benchmarks.md", DOCS / "elections" / "benchmarks.md")
BLOCK: Final = re.compile(r"<!-- measured: (.+?) -->\n(.*?)<!-- end -->", re.S)
QUIET_PERCENT_MAX: Final = 50
BUSY: Final = "\n**The machine was busy:** times are much longer than usual, and ratios are rough."
PARTS_WITH_PEERS: Final = {
    "actors": ("handles", "startup"),
    "durable": ("redis", "etcd", "syncs", "records"),
    "large": ("sizes",),
}
"""The parts of other benchmarks whose tables are renewed together with those of the peers."""


def read() -> dict[str, str]:
    """The measured tables of both pages, by name."""
    return dict(BLOCK.findall("".join(page.read_text(encoding="utf-8") for page in PAGES)))


def write(tables: Mapping[str, str]) -> None:
    """Replaces these tables. Raises ValueError if no page has one of them."""
    if unknown := tables.keys() - read().keys():
        raise ValueError(f"no page has the mark `<!-- measured: {min(unknown)} -->`")

    def renewed(block: re.Match[str]) -> str:
        text = tables.get(block[1], block[2].strip())
        return f"<!-- measured: {block[1]} -->\n\n{text}\n\n<!-- end -->"

    for page in PAGES:
        page.write_text(BLOCK.sub(renewed, page.read_text(encoding="utf-8")), encoding="utf-8")


def _targets(rows: Iterable[report.Row]) -> str:
    return report.table(rows).replace("| NO  |", "| **no** |").replace(" us ", " µs ")


def recovery_tables(lines: Sequence[bytes]) -> dict[str, str]:
    """The tables for the JSON lines of `--recovery`. Raises ValueError if they are incomplete."""
    figures = everything.recovery_figures(lines)
    if missing := table.missing_figures(figures):
        raise ValueError(f"these figures are missing: {', '.join(missing)}")
    machine = f"\n\nMeasured with {everything.machine_of(lines)}."
    rows = everything.recovery_rows(lines)
    of_otp = [row for row in rows if row.question.startswith(("restart", "durable", "singleton"))]
    return {
        "restarts": table.recovery_table(figures, table.RESTARTS) + machine,
        "restart targets": _targets(of_otp),
        "failovers": table.recovery_table(figures, table.FAILOVERS) + machine,
        "failover targets": _targets(row for row in rows if row not in of_otp),
    }


def peer_tables(lines: Sequence[bytes]) -> dict[str, str]:
    """The same for the lines of `peers` and of PARTS_WITH_PEERS."""
    outputs = [msgspec.json.decode(line, type=everything.Output) for line in lines]
    figures = {name: value for line in lines for name, value in msgspec.json.decode(line).items()}
    rows = {
        name: [row for output in outputs if output.benchmark == name for row in output.rows]
        for name in PARTS_WITH_PEERS
    }
    missing = [name for output in outputs for name in output.missing]
    missing += [name for name in rows if not rows[name]]
    missing += [name for name in comparison.LINES if len(figures.get(name, ())) < 2]
    if missing:
        raise ValueError(f"these were not measured: {', '.join(dict.fromkeys(missing))}")
    busy = [value for name, value in figures.items() if name.startswith("busy_percent_")]
    versions = ", ".join(
        f"{name.removeprefix('version_of_')} {value}"
        for name, value in figures.items()
        if name.startswith("version_of_")
    )
    conditions = (
        f"Measured with {everything.machine_of(lines)}. Between the parts of the run, other\n"
        f"programs used up to {max(busy):.0f}% of the CPU. Versions: {versions}."
    )
    if max(busy) > QUIET_PERCENT_MAX:
        conditions += BUSY
    return {
        "peers": f"{comparison.side_by_side(figures)}\n\n{conditions}",
        "guards": comparison.guard_table(figures),
        **{name: _targets(found) for name, found in rows.items()},
    }


def milliseconds(name: str) -> dict[str, dict[str, float]]:
    """The cells in ms of the first table of a block, by row and column."""
    lines = read()[name].strip().partition("\n\n")[0].splitlines()
    headings, _, *rows = ([cell.strip(" *") for cell in line.split("|")[1:-1]] for line in lines)
    return {
        row[0]: {
            column: float(cell.removesuffix(" ms").replace(",", ""))
            for column, cell in zip(headings, row, strict=True)
            if cell.endswith(" ms")
        }
        for row in rows
    }


def recovery_times() -> dict[str, dict[str, float]]:
    """The bars of the picture, in ms. Ours is the first of each row."""
    actors = milliseconds("peers")[comparison.LINES["kill_time"].title]
    restarts = milliseconds("restarts")
    del restarts["a worker is killed"]  # an actor is a worker
    return {"an actor is killed": actors, **restarts, **milliseconds("failovers")}
