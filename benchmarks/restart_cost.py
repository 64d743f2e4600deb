"""The CPU time of stopping a plain program and starting it again, against the released version.

All processes of a node count, including those that have exited. The two versions share one core,
and take short turns. The released version comes from the history of git.
"""

from __future__ import annotations

import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from statistics import median
from typing import Final

import psutil

import otp
from benchmarks.cost.__main__ import environ_for
from benchmarks.executor_cost.__main__ import START_S_MAX
from benchmarks.report import Results, Row, at_most_times, not_installed, repeats, run
from benchmarks.support.cpu import own_seconds
from benchmarks.support.floors import one_core
from benchmarks.support.versions import packages

RELEASED, RELEASED_COMMIT = "otp 0.9.0", "b02f575b"
"""This program controls both nodes, so it must be the previous release."""
TARGET: Final = 1.03
ROUNDS, ROUNDS_QUICK = 7, 1
TURNS: Final = 30  # in each round
RESTARTS: Final = 5  # in each turn
TREE: Final = "{id: root, node: {run_dir: run}, children: [{id: idle, command: [sleep, '600']}]}"


@contextmanager
def running(package: Path) -> Iterator[otp.Node]:
    """Runs a node with the `otp` in this folder."""
    with tempfile.TemporaryDirectory(prefix="bench") as folder:
        Path(folder, "supervisors.yaml").write_text(TREE, encoding="utf-8")
        run_dir = f"{folder}/run"

        def command(*words: str) -> None:
            subprocess.run(
                [sys.executable, "-P", "-m", "otp", *words],
                cwd=folder,
                env=environ_for(package) | {"XDG_STATE_HOME": folder},
                stdout=subprocess.DEVNULL,
                timeout=START_S_MAX,
                check=True,
            )

        command("run", "-d")
        try:
            with otp.connect(run_dir=run_dir) as node:
                take_turn(node)  # the first restarts fill caches
                yield node
        finally:
            command("stop", "--run-dir", run_dir)


def take_turn(node: otp.Node) -> None:
    for _ in range(RESTARTS):
        node.terminate_child("/", "idle")
        node.restart_child("/", "idle")


def cpu_seconds(node: otp.Node) -> float:
    """The CPU time so far of a node, its processes, and those that they have reaped."""
    top = psutil.Process(node.processes()[0].pid)
    seconds = 0.0
    for process in (top, *top.children(recursive=True)):
        times = process.cpu_times()
        seconds += own_seconds([process.pid]) + times.children_user + times.children_system
    return seconds


def one_round(versions: Mapping[str, Path]) -> dict[str, float]:
    """Returns the CPU seconds of one restart, by version."""
    turns = repeats(TURNS)
    with ExitStack() as stack:
        nodes = {name: stack.enter_context(running(path)) for name, path in versions.items()}
        before = {name: cpu_seconds(node) for name, node in nodes.items()}

        for _ in range(turns):
            for node in nodes.values():
                take_turn(node)

        restarts = turns * RESTARTS
        return {name: (cpu_seconds(node) - before[name]) / restarts for name, node in nodes.items()}


def measure(quick: bool) -> Results:
    """Each round has new nodes, whose memory layout affects their speed."""
    with packages(RELEASED_COMMIT) as versions, one_core():
        orders = (versions, dict(reversed(versions.items())))  # neither is always the first
        count = repeats(ROUNDS_QUICK if quick else ROUNDS)
        rounds = [one_round(orders[number % 2]) for number in range(count)]

    title = "CPU time of a restart of a program without `stop_command`"
    ours = median(one["today"] for one in rounds) * 1e3
    if "earlier" not in versions:
        not_installed(f"{RELEASED} (commit {RELEASED_COMMIT} in the history of git)")
        return {}, [Row(title, "ms", ours)]

    ratio = median(one["today"] / one["earlier"] for one in rounds)
    return {}, [at_most_times(f"{title}; floor: {RELEASED}", "ms", ours, ours / ratio, TARGET)]


if __name__ == "__main__":
    run("restart_cost", __doc__, measure)
