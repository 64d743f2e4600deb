"""Samples processes, their CPU and memory, and their logs, for `otp top` and the dashboard."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterable
from contextlib import closing

from otp.client.control.cluster import cluster_of
from otp.client.control.running_code import releases_of
from otp.client.control.snapshot import LOG_LINES, NodeSnapshot, UpdateDisplay, Usage
from otp.client.control.status import call_stats, certificates_of, conditions_of, jobs_of
from otp.client.control.updates import describe, list_updates
from otp.client.nodes.control_connection import ControlConnection
from otp.core.node_files import run_marker
from otp.core.protocol.paths import is_within
from otp.core.requests import GetMetrics, Metric, NodeInfo, RecentReports
from otp.core.status.states import pids_of
from otp.core.system import linux
from otp.telemetry import log_files
from otp.telemetry.health import LastComparison
from otp.telemetry.log_format import format_report

ANSWER_SECONDS_MAX = 5.0
FIRST_SECONDS = 0.3
"""Interval between the two samples that `snapshot` needs to measure CPU."""
FILES_MAX = 20
"""Log files that are read for a supervisor: those of the children that wrote last."""
REPORTS_MAX = 1000
"""Reports that are searched for a path if the node has no log files."""
EXACT_PROCESSES_MAX = 300
"""With more processes, shared memory counts in full for each, since dividing it takes long."""


class Sampler:
    """Measures CPU and memory of processes; CPU is 0 in the first sample."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._at = 0.0
        self._seconds: dict[int, float] = {}
        self.comparison = LastComparison()

    def sample(self, pids: Collection[int], zygote: int = 0) -> dict[int, Usage]:
        """The usage of each process and its descendants, except those that are in `pids` too.

        With the pid of the zygote, orphans count for the process that started them.
        """
        now, before = self._clock(), self._seconds
        elapsed, self._at, self._seconds = now - self._at, now, {}
        table, wanted = linux.process_table(zygote, pids), set(pids)
        exact_above = 0 if len(wanted) <= EXACT_PROCESSES_MAX else None
        usage = {}
        for pid in pids:
            subtree = list(linux.subtree(pid, table, without=wanted))
            seconds = self._cpu_since(before, subtree)
            cpu = 100 * seconds / elapsed if before and elapsed > 0 else 0.0
            usage[pid] = Usage(cpu, linux.memory_bytes(subtree, exact_above=exact_above))
        return usage

    def _cpu_since(self, before: dict[int, float], pids: Iterable[int]) -> float:
        """Returns the CPU seconds that these processes have used since the sample `before`."""
        used = 0.0
        for pid in pids:
            if (seconds := linux.cpu_seconds(pid)) is not None:
                self._seconds[pid] = seconds
                used += max(0.0, seconds - before.get(pid, 0.0))
        return used


def snapshot(run_dir: str, sampler: Sampler | None = None) -> NodeSnapshot:
    """One snapshot, with CPU usage. Raises OtpError."""
    sampler = sampler or Sampler()
    with closing(ControlConnection.of(run_dir)) as control:
        sample(control, sampler)
        time.sleep(FIRST_SECONDS)
        return sample(control, sampler)


def sample(control: ControlConnection, sampler: Sampler) -> NodeSnapshot:
    """Asks a node for its processes and updates, and measures the processes."""
    rows = control.ask(NodeInfo(), timeout=ANSWER_SECONDS_MAX)
    zygote = next((row.pid for row in rows if row.type == "zygote"), 0)
    usage = sampler.sample([pid for row in rows for pid in pids_of(row)], zygote)
    metrics = _metrics(control)
    paths = {row.path for row in rows}
    calls = {one.path: one for one in call_stats(control) if one.path in paths}
    compare = sampler.comparison.take_turn(time.monotonic())
    releases = sampler.comparison.completed(releases_of(control, compare=compare))
    return NodeSnapshot(
        time.time(),
        tuple(rows),
        usage,
        updates=_updates(control),
        metrics=metrics,
        calls=calls,
        releases=releases,
        certificates=certificates_of(control),
        cluster=cluster_of(control),
        conditions=conditions_of(control),
        jobs=jobs_of(control),
    )


def _metrics(control: ControlConnection) -> tuple[Metric, ...]:
    return tuple(control.ask(GetMetrics(), timeout=ANSWER_SECONDS_MAX))


def _updates(control: ControlConnection) -> tuple[UpdateDisplay, ...]:
    """The updates that run, then those that wait, then those that have failed."""
    infos = list_updates(control, ANSWER_SECONDS_MAX)
    states = ("running", "waiting", "failed")
    ordered = (info for state in states for info in infos if info.state == state)
    return tuple(UpdateDisplay(info, describe(info, time.time())) for info in ordered)


def last_lines(run_dir: str, path: str) -> list[str]:
    """The last log lines of a path and all below it; its reports if the node has no log files."""
    found = run_marker.read(run_dir)
    if found is None or not found.log_dir:
        return _reports(run_dir, path)
    files = log_files.latest_logs(found.log_dir, path, FILES_MAX)
    lines = log_files.last_lines(found.log_dir, files, LOG_LINES)
    single = len({line.path for line in lines}) < 2
    return [
        time.strftime("%H:%M:%S ", time.localtime(line.at))
        + (line.line if single else f"{line.path}: {line.line}")
        for line in lines
    ]


def last_error(run_dir: str, path: str) -> str:
    """The last line that a child wrote before its last exit; "" if the node has no log files."""
    found = run_marker.read(run_dir)
    return log_files.last_error(found.log_dir, path) if found and found.log_dir else ""


def _reports(run_dir: str, path: str) -> list[str]:
    """Reports about a path and all below it, one line each."""
    with closing(ControlConnection.of(run_dir)) as control:
        node = control.ask(NodeInfo(), timeout=1.0)[0].path
        reports = control.ask(RecentReports(REPORTS_MAX), timeout=1.0)
    of_path = [one for one in reports if is_within(one.path, path)]
    lines = [format_report(report, node, "text") for report in of_path]
    return [line.replace(f" [{node}] {path}", " ", 1).replace(" : ", " ", 1) for line in lines]
