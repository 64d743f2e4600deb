"""Our pools against the standard ones, with four workers.

CPU time is that of the script and all its processes. A first turn warms up, and does not count.
"""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from statistics import median
from typing import Final, NamedTuple

from benchmarks.cost.__main__ import environ_for
from benchmarks.forks.__main__ import answer, cpu_seconds_when_idle
from benchmarks.report import Results, Row, at_most_times, repeats, run
from benchmarks.support.versions import ROOT

ROUNDS, ROUNDS_QUICK = 7, 3
PROGRAM: Final = Path(__file__).with_name("program.py")
PER_SECOND: Final = {"ms": 1e3, "µs": 1e6}


class Line(NamedTuple):
    """The figure is that of one of the `operations`. The target is the greatest ratio."""

    title: str
    unit: str
    operations: int
    target: float | None = None


LINES: Final = {
    "fork": Line("create and close a pool that forks", "ms", 20),
    "spawn": Line('the same with `fork=False`, or "spawn"', "ms", 4),
    "objects": Line("an item of a `map` that returns the script's dataclasses", "µs", 30_000, 6),
    "functions": Line("functions that the caller runs for one `apply_async`", "", 200, 13),
    "portable": Line(
        "an item of 0.5 ms in chunks, in the pool for other systems", "µs", 2_000, 1.3
    ),
}


def one_round(workload: str, system: str) -> float:
    line = LINES[workload]
    command = [sys.executable, "-P", str(PROGRAM), workload, system]
    with subprocess.Popen(
        command, env=environ_for(ROOT), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as program:
        cpu_seconds = []
        for operations in (max(1, line.operations // 10), line.operations):
            print(operations, file=program.stdin, flush=True)
            functions = answer(program)
            cpu_seconds.append(cpu_seconds_when_idle(program.pid))

    before, after = cpu_seconds
    return functions or (after - before) / line.operations * PER_SECOND[line.unit]


def measure(quick: bool) -> Results:
    """The two pools alternate, so that a busy moment affects both."""
    rows = []
    for workload, line in LINES.items():
        ours, standard = [], []
        for _ in range(repeats(ROUNDS_QUICK if quick else ROUNDS)):
            ours.append(one_round(workload, "otp"))
            standard.append(one_round(workload, "standard"))

        cells = f"pools: {line.title}; floor: the standard pool", line.unit
        if line.target is None:
            rows.append(Row(*cells, median(ours), median(standard)))
        else:
            rows.append(at_most_times(*cells, median(ours), median(standard), line.target))
    return {}, rows


if __name__ == "__main__":
    run("pools", __doc__, measure)
