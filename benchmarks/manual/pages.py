"""Writes measured tables into the docs, and reads the times for the pictures from there.

A table lies between `<!-- measured: NAME -->` and `<!-- end -->`. The pictures are drawn from the
pages, so the two always agree.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from benchmarks.peers import comparison

ROOT: Final = Path(__file__).resolve().parents[2]
PAGES: Final = (
    ROOT / "docs/benchmarks.md",
    ROOT / "docs/benchmarks/otp.md",
    ROOT / "docs/elections/benchmarks.md",
    ROOT / "docs/benchmarks/elections.md",
    ROOT / "benchmarks/README.md",
)
PICTURE: Final = ROOT / "docs/pictures/recovery.svg"
SIZES_PICTURE: Final = ROOT / "docs/pictures/recovery-by-size.svg"
BLOCK: Final = re.compile(r"<!-- measured: (.+?) -->\n(.*?)<!-- end -->", re.S)


def read() -> dict[str, str]:
    """The measured tables of all pages, by name."""
    return dict(BLOCK.findall("".join(page.read_text(encoding="utf-8") for page in PAGES)))


def write(tables: Mapping[str, str]) -> None:
    """Replaces all tables. Raises ValueError unless the pages have exactly these."""
    if unmatched := tables.keys() ^ read().keys():
        raise ValueError(f"`<!-- measured: {min(unmatched)} -->` needs both a mark and a table")

    def renewed(block: re.Match[str]) -> str:
        text = tables[block[1]]
        return f"<!-- measured: {block[1]} -->\n\n{text}\n\n<!-- end -->"

    for page in PAGES:
        page.write_text(BLOCK.sub(renewed, page.read_text(encoding="utf-8")), encoding="utf-8")


def milliseconds(name: str) -> dict[str, dict[str, float]]:
    """The cells in ms of a table, by row and column."""
    lines = [line for line in read()[name].splitlines() if line.startswith("|")]
    headings, _, *rows = ([cell.strip(" *") for cell in line.split("|")[1:-1]] for line in lines)
    return {
        row[0]: {
            column: float(cell.removesuffix(" ms").replace(",", ""))
            for column, cell in zip(headings, row, strict=True)
            if cell.endswith(" ms")
        }
        for row in rows
    }


def times_by_size() -> dict[str, dict[int, float]]:
    """The lines of the plot, in ms for each number of keys or ballots."""
    return {
        name: {int(size.replace(",", "")): ms for size, ms in times.items()}
        for name, times in milliseconds("sizes").items()
    }


def recovery_times() -> dict[str, dict[str, float]]:
    """The bars of the picture, in ms. Ours is the first of each row."""
    actors = milliseconds("actor restarts")[comparison.LINES["kill_time"].title]
    restarts = milliseconds("restarts")
    del restarts["a worker is killed"]  # an actor is a worker
    return {
        "an actor is killed": actors,
        **restarts,
        **milliseconds("lost nodes"),
        **milliseconds("failovers"),
    }
