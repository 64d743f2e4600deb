"""The rows of `benchmarks.forks`, and their table in the manual."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from benchmarks.report import Row, at_most_times, markdown, number

POOLS: Final = {"standard": "`multiprocessing.Pool`", "script": "`fork=False`"}


class Sample(NamedTuple):
    """The times of one operation, and the memory after it, of all processes."""

    elapsed_ms: float
    cpu_ms: float
    pss_mib: float


class Line(NamedTuple):
    """The target is the greatest ratio to the pool `floor`, in the `judged` figure."""

    title: str
    floor: str
    target: float
    judged: str = "CPU time"


FIGURES: Final = {"elapsed": "ms", "CPU time": "ms", "PSS": "MiB"}
"""The names and units of a sample's fields."""
LINES: Final = {
    "memory": Line("four workers read a 300 MB global", "standard", 1.25, "PSS"),
    "kill": Line("`kill -9` to the next result, with that global", "script", 0.25),
    "start": Line("first result of a script with pandas", "script", 0.35),
}

Pairs = Mapping[str, tuple[Sample, Sample]]
"""The sample with `fork=True` and that of the floor, by line."""


def rows(pairs: Pairs) -> list[Row]:
    found = []
    for name, line in LINES.items():
        for (figure, unit), ours, floor in zip(FIGURES.items(), *pairs[name], strict=True):
            title = f"fork: {line.title}, {figure}; floor: {POOLS[line.floor]}"
            if figure == line.judged:
                found.append(at_most_times(title, unit, ours, floor, line.target))
            else:
                found.append(Row(title, unit, ours, floor))
    return found


def forks_table(pairs: Pairs) -> str:
    cells = [("`otp.ProcessPool(fork=True)`, all processes", "CPU time", "PSS", "(ratio to)")]
    for name, line in LINES.items():
        _, cpu, pss = [
            f"{number(ours)} {unit} ({ours / floor:.2f})"
            for unit, ours, floor in zip(FIGURES.values(), *pairs[name], strict=True)
        ]
        cells.append((line.title, cpu, pss, POOLS[line.floor]))
    return markdown(cells)
