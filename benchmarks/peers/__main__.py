"""Actors beside Ray, xoscar and multiprocessing.managers; durable ones beside DBOS, Redis, SQLite.

Background jobs run beside Huey, Celery and Dramatiq.

Each system runs in a network namespace that has only loopback, which needs root. The peers are in
benchmarks/peers/requirements.txt. Systems take turns, and a figure is the median of its turns.
With --quick or --once, no peer runs.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from importlib import metadata
from pathlib import Path
from statistics import median
from typing import Any, Final

import psutil

from benchmarks.durable.single import on_disk
from benchmarks.peers.comparison import (
    ACTOR_SYSTEMS,
    APPLICATIONS,
    DURABLE_SYSTEMS,
    OURS,
    Contender,
    application_rows,
    rows,
)
from benchmarks.peers.isolation import NotIsolated
from benchmarks.peers.job_comparison import (
    CELERY_DEFAULTS,
    KILLED_QUEUES,
    QUEUES,
    job_rows,
    rerun_text,
)
from benchmarks.peers.meters import Sample
from benchmarks.peers.sandbox import Sandbox, sandbox
from benchmarks.peers.workloads import expect
from benchmarks.report import Results, not_installed, note, repeats, run

TURNS: Final = 5
STARTS: Final = 3
COLD_CALLS: Final = 3
JOB_TURNS: Final = 3
LOAD_S: Final = 0.5
APPLICATION_PACKAGES: Final = ("scikit-learn", "psycopg")
APPLICATION_PROGRAMS: Final = ("initdb", "pg_ctl")

Running = Mapping[str, Sandbox]


class Part:
    """The installed systems of one part of the benchmark, and their samples."""

    def __init__(self, name: str, systems: Mapping[str, Contender], quick: bool) -> None:
        self.modules: dict[str, str] = {}
        self._samples: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
        # The load average would mostly show the previous part.
        self._facts: dict[str, object] = {f"busy_percent_before_{name}": psutil.cpu_percent(LOAD_S)}
        if quick:
            note("With --quick or --once, no peer runs.")
            systems = {system: one for system, one in systems.items() if system.startswith(OURS)}
        for system, (module, package, program) in systems.items():
            # Not by an import: outside a sandbox, no code of a peer may run.
            if package and not [*metadata.distributions(name=package)]:
                not_installed(system)
            elif program and not shutil.which(program):
                not_installed(program)
            else:
                self.modules[system] = module
                if package:
                    self._facts[f"version_of_{system}"] = metadata.version(package)

    @contextmanager
    def all_running(self, folder: Path) -> Iterator[Running]:
        with ExitStack() as stack:
            yield {
                system: stack.enter_context(sandbox(module, folder))
                for system, module in self.modules.items()
            }

    def add(self, workload: str, system: str, sample: Sample) -> None:
        for kind, value in sample.items():
            self._samples[f"{workload}_{kind}"][system].append(value)

    def take_turns(self, running: Running, *workloads: str) -> None:
        """Measures each workload, after one turn that warms up."""
        for workload in workloads:
            for box in running.values():
                box.measure(workload)
            for _ in range(repeats(TURNS)):
                for system, box in running.items():
                    self.add(workload, system, box.measure(workload))

    def results(self) -> Results:
        medians = {
            name: {system: median(values) for system, values in samples.items()}
            for name, samples in self._samples.items()
        }
        turns = {f"{name}_turns": samples for name, samples in self._samples.items()}
        return {**self._facts, **medians, **turns}, rows(medians)


def measure_calls(quick: bool) -> Results:
    part = Part("calls", ACTOR_SYSTEMS, quick)
    with on_disk() as folder, part.all_running(folder) as running:
        part.take_turns(running, "call", "calls", "stream", "prefetch")
    return part.results()


def measure_arrays(quick: bool) -> Results:
    part = Part("arrays", ACTOR_SYSTEMS, quick)
    with on_disk() as folder, part.all_running(folder) as running:
        part.take_turns(running, "medium_array", "large_array", "shared_array")
        for _ in range(repeats(COLD_CALLS)):
            for system, box in running.items():
                part.add("cold_array", system, box.measure("cold_array"))
    return part.results()


def measure_starts(quick: bool) -> Results:
    """One system at a time, so that they share no pages. A first kill meets no backoff."""
    part = Part("starts", ACTOR_SYSTEMS, quick)
    for _ in range(repeats(STARTS)):
        for system, module in part.modules.items():
            with on_disk() as folder, sandbox(module, folder) as box:
                part.add("start", system, box.start)
                part.add("idle", system, box.measure("idle"))
                part.add("kill", system, box.measure("kill"))
    return part.results()


def measure_application(quick: bool) -> Results:
    """As in `measure_starts`, each kill is the first in a new program."""
    missing = [name for name in APPLICATION_PACKAGES if not [*metadata.distributions(name=name)]]
    missing += [f"PostgreSQL's {name}" for name in APPLICATION_PROGRAMS if not shutil.which(name)]
    for name in missing:
        not_installed(name)
    if missing:
        return {}, []
    part = Part("application", APPLICATIONS, quick)
    for _ in range(repeats(STARTS)):
        for system, module in part.modules.items():
            with on_disk() as folder, sandbox(module, folder) as box:
                part.add("application", system, box.measure("kill"))
    figures: dict[str, Any] = {**part.results()[0]}
    figures |= {f"version_of_{name}": metadata.version(name) for name in APPLICATION_PACKAGES}
    printed = subprocess.check_output(["pg_ctl", "--version"], text=True)
    figures["version_of_PostgreSQL"] = printed.split()[2]
    return figures, application_rows(figures["application_time"])


def measure_many(quick: bool) -> Results:
    """Only once, because it takes the peers so long."""
    part = Part("many", ACTOR_SYSTEMS, quick)
    for system, module in part.modules.items():
        with on_disk() as folder, sandbox(module, folder) as box:
            part.add("many", system, box.measure("many"))
    return part.results()


def measure_durable(quick: bool) -> Results:
    """Also checks that every system has kept its changes after a kill."""
    part = Part("durable", DURABLE_SYSTEMS, quick)
    with on_disk() as folder:
        with part.all_running(folder) as running:
            part.take_turns(running, "change", "changes")
            saved = {system: box.measure("balance")["balance"] for system, box in running.items()}
        for _ in range(repeats(STARTS)):
            for system, module in part.modules.items():
                with sandbox(module, folder) as box:
                    part.add("reopen", system, box.start)
                    saved[system] += 1
                    expect(box.measure("balance")["balance"], saved[system])
                    part.add("stored", system, box.measure("stored"))
    return part.results()


def measure_jobs(quick: bool) -> Results:
    """One system at a time: while it waited for its turn, a peer would poll ever more slowly."""
    part = Part("jobs", KILLED_QUEUES, quick)
    for system, module in part.modules.items():
        # Each kill is the first in its program, so it meets no backoff.
        for start in range(repeats(STARTS)):
            with on_disk() as folder, sandbox(module, folder) as box:
                if start == 0 and system in QUEUES:
                    box.measure("many_submitters")  # warms up, and opens all connections
                    turns = ("many_submitters", "one_submitter") * repeats(JOB_TURNS)
                    for workload in (*turns, "delay", "busy"):
                        part.add(workload, system, box.measure(workload))
                rerun = box.measure("rerun")
            part.add("rerun", system, rerun)
            if "time" not in rerun:
                break  # another try would only wait as long again

    figures: dict[str, Any] = {**part.results()[0]}
    figures.pop(f"version_of_{CELERY_DEFAULTS}", None)
    if any(KILLED_QUEUES[system].program for system in part.modules):
        printed = subprocess.check_output(["redis-server", "--version"], text=True)
        figures["version_of_Redis"] = printed.partition(" v=")[2].split()[0]
    for system in part.modules:
        note(f"The rerun after a kill in {system}: {rerun_text(figures, system)}.")
    return figures, job_rows(figures)


PARTS: Final = {
    "calls": measure_calls,
    "arrays": measure_arrays,
    "starts": measure_starts,
    "application": measure_application,
    "many": measure_many,
    "durable": measure_durable,
    "jobs": measure_jobs,
}


def main() -> None:
    """Measure and print."""
    try:
        run("peers", __doc__, PARTS)
    except NotIsolated as error:
        sys.exit(f"peers: {error}")


if __name__ == "__main__":
    main()
