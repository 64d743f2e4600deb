"""The command `otp jobs`."""

from __future__ import annotations

import argparse
import sys
import time

from otp.cli.command import (
    Command,
    UsageError,
    ask,
    is_terminal,
    node_arguments,
    paint,
    print_answer,
    prose,
)
from otp.client.control.lifecycle import problem_with
from otp.client.control.selection import find_all
from otp.client.control.view import span
from otp.core.protocol.paths import is_in_any
from otp.core.requests import DismissFailure, GetJobs, NodeInfo, ProcessInfo
from otp.core.status.states import has_failed_run, obstacle_to_runs
from otp.core.text import aligned, one_line
from otp.core.views.jobs import JobInfo, JobsView

HEADINGS = ("JOB", "LAST RUN", "TOOK", "NODE", "LAST SUCCESS", "NEXT RUN", "RESULT")


def _jobs(arguments: argparse.Namespace) -> None:
    view = ask(arguments, GetJobs())
    processes = ask(arguments, NodeInfo())
    if arguments.dismiss is not None:
        _dismiss(arguments, view, processes)
        return

    jobs = view.jobs
    rows = [HEADINGS, *(_cells(job, processes) for job in jobs)]
    heading, *lines = aligned(rows)
    lines.insert(0, paint()(heading, "bold") if jobs else "no scheduled or manual jobs")
    if is_terminal(sys.stdout):
        from otp.cli import tables

        if jobs and tables.is_too_wide(lines):
            cells = [(*HEADINGS, "REASON"), *map(_narrow_cells, jobs, rows[1:], strict=False)]
            optional = ("LAST RUN", "REASON", "NEXT RUN", "LAST SUCCESS")
            lines = tables.narrow(cells, tables.Layout(optional, minor=("TOOK", "NODE")), "jobs")
    print_answer(arguments, jobs, *lines)


def _dismiss(arguments: argparse.Namespace, view: JobsView, processes: list[ProcessInfo]) -> None:
    paths = [arguments.dismiss]
    if problem := problem_with(paths):
        raise UsageError(problem)

    failed = {*view.failures, *(row.path for row in processes if has_failed_run(row))}
    if arguments.dismiss not in failed:  # a job below a stopped supervisor has no row
        chosen = [one.row.path for one in find_all(processes, paths)]
        paths = sorted(path for path in failed if is_in_any(path, chosen))

    for path in paths:
        ask(arguments, DismissFailure(path.partition("/")[2]))
    lines = [f"{path}: its failed run is dismissed" for path in paths]
    print_answer(arguments, {"dismissed": paths}, *prose(*lines or ["no failed run to dismiss"]))


def _dismiss_argument(parser: argparse.ArgumentParser) -> None:
    text = "end the warning about failed jobs at or below PATH"
    parser.add_argument("--dismiss", metavar="PATH", help=text)


def _cells(job: JobInfo, processes: list[ProcessInfo]) -> tuple[str, ...]:
    cells = (
        job.path,
        _local_time(job.started),
        "-" if job.seconds is None else span(job.seconds),
        job.node or "-",
        _local_time(job.last_success) + ("" if job.overdue_since is None else " (overdue)"),
        _next_run(job, processes),
        f"{job.result} ({job.reason})" if job.reason else job.result,
    )
    return tuple(one_line(cell, None) for cell in cells)


def _narrow_cells(job: JobInfo, cells: tuple[str, ...]) -> tuple[str, ...]:
    """Puts all that must not be cut into RESULT, and the reason into a column of its own."""
    *first, _, next_run, _ = cells
    result = job.result if job.overdue_since is None else f"{job.result} (overdue)"
    reason = one_line(job.reason or "", None)
    return *first, _local_time(job.last_success), next_run, result, reason


def _next_run(job: JobInfo, processes: list[ProcessInfo]) -> str:
    obstacle = obstacle_to_runs(job.path, processes)
    if job.next_run is None and obstacle is not None and (obstacle.paused or obstacle.kept):
        return "stopped"
    return _local_time(job.next_run)


def _local_time(at: float | None) -> str:
    return "-" if at is None else time.strftime("%Y-%m-%d %H:%M", time.localtime(at))


JOBS = Command(
    arguments=(_dismiss_argument, node_arguments),
    run=_jobs,
    access=lambda arguments: "read" if arguments.dismiss is None else "change",
    json="print a JSON array with one object per job: path, result, reason, node, started, "
    "seconds, last_success, next_run, success_within, overdue_since; with --dismiss, one object: "
    "dismissed",
    examples="""\
examples:
  otp jobs                        did last night's backup finish?
  otp jobs --dismiss tax-report   it has failed, but need not run again

Times are local. A job with `success_within` keeps its row across restarts, and
every node of a cluster knows the row of such a singleton.""",
)
