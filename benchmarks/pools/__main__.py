"""Whole programs with four workers: our pools, the standard ones, pebble, loky and mpire.

CPU time is that of the script and all its processes, from the start of Python to its exit. The
systems take turns, and a ratio is the median over these turns.
"""

from __future__ import annotations

import compileall
import subprocess
import sys
import tempfile
from collections.abc import Collection, Mapping, Sequence
from importlib.metadata import version
from importlib.util import find_spec
from pathlib import Path
from statistics import median
from typing import Final

from benchmarks.cost.__main__ import environ_for
from benchmarks.executor_cost.__main__ import START_S_MAX, start_seconds
from benchmarks.pools.scripts import CRASHES, HEADS, OURS, PEERS, STANDARD, script
from benchmarks.pools.table import LINES, Line, rows
from benchmarks.report import Results, Row, at_most_times, not_installed, repeats, run
from benchmarks.support.versions import ROOT, packages
from otp.core.system.linux import become_subreaper

ROUNDS, ROUNDS_QUICK = 7, 3
SHORT_FACTOR: Final = 5
"""A short program gets so many times as many rounds, since a millisecond of noise shows there."""
RELEASED, RELEASED_COMMIT = "otp 0.9.0", "b02f575b"


def paired_ms(seconds: Mapping[str, Sequence[float]]) -> dict[str, float]:
    """Scales the standard pool's median by each system's median ratio in the same turn."""
    standard = seconds[STANDARD]
    return {
        system: median(a / b for a, b in zip(own, standard, strict=True)) * median(standard) * 1e3
        for system, own in seconds.items()
    }


def cpu_ms(line: Line, method: str, systems: Collection[str], rounds: int) -> dict[str, float]:
    """Measures a program with those of the systems that have its interface."""
    seconds: dict[str, list[float]] = {one: [] for one in HEADS[line.interface] if one in systems}
    with tempfile.TemporaryDirectory(prefix="bench") as folder:
        file = Path(folder, "job.py")
        for _ in range(repeats(rounds * SHORT_FACTOR if line.is_short else rounds)):
            for system, samples in seconds.items():
                text = script(system, method, line.interface, line.work, line.pools)
                file.write_text(text, encoding="utf-8")
                samples.append(start_seconds(file, ROOT))
    return paired_ms(seconds)


def programs(quick: bool) -> Results:
    """The table of targets."""
    peers = [peer for peer in PEERS if find_spec(peer)]
    for peer in sorted({*PEERS} - {*peers}):
        not_installed(peer)

    become_subreaper()
    systems = [STANDARD, OURS, *peers]
    rounds = ROUNDS_QUICK if quick else ROUNDS
    compileall.compile_dir(ROOT / "otp", quiet=2)  # as an installation would
    costs = {
        line.name: {method: cpu_ms(line, method, systems, rounds) for method in line.methods}
        for line in LINES
    }
    versions = {f"version_of_{peer}": version(peer) for peer in peers}
    return {"pool_costs": costs, **versions}, rows(costs)


def crash_ms(package: Path) -> list[float]:
    """Returns the time from each crash of a new program to its next answer."""
    with tempfile.TemporaryDirectory(prefix="bench") as folder:
        Path(folder, "job.py").write_text(CRASHES, encoding="utf-8")
        command = [sys.executable, "-P", "job.py"]
        environ = environ_for(package)
        output = subprocess.check_output(command, cwd=folder, env=environ, timeout=START_S_MAX)
    return [float(seconds) * 1e3 for seconds in output.split()]


def crashes(quick: bool) -> Results:
    """The first crash has a row of its own, since a late import would slow only that one."""
    with packages(RELEASED_COMMIT) as versions:
        if "earlier" not in versions:
            not_installed(f"{RELEASED} (commit {RELEASED_COMMIT} in the history of git)")
            return {}, []
        turns = [
            [crash_ms(versions[name]) for name in ("today", "earlier")]
            for _ in range(repeats(ROUNDS_QUICK if quick else ROUNDS))
        ]

    found: list[Row] = []
    for title, which, target in (("the first", slice(1), 1), ("a later", slice(1, None), 0.5)):
        ours, floor = (median(ms for turn in turns for ms in turn[side][which]) for side in (0, 1))
        question = f"from {title} crash to the next answer, elapsed; floor: {RELEASED}"
        found.append(at_most_times(question, "ms", ours, floor, target))
    return {}, found


if __name__ == "__main__":
    run("pools", __doc__, {"programs": programs, "crashes": crashes})
