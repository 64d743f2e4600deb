"""Waits for the end of the jobs that a command has started, and judges their runs."""

from __future__ import annotations

import time
from collections.abc import Collection, Sequence
from contextlib import closing
from posixpath import dirname

from otp.client.control.last_output import with_last_output
from otp.client.control.limits import ANSWER_SECONDS_MAX
from otp.client.control.start_check import POLL_SECONDS, NodeExited, NotUp
from otp.client.control.view import span
from otp.client.nodes.control_connection import REPORTS_MAX, ControlConnection
from otp.client.nodes.run_dir import exit_text
from otp.core.errors import Disconnected, NotRunning, OtpError
from otp.core.reports import ChildExited, ChildStarted, Report
from otp.core.requests import GetDeclared, NodeInfo, RecentReports
from otp.core.text import one_line, shell_word
from otp.core.tree import WireChild, WireSupervisor, walk
from otp.spec.diff import is_replica_by_hand
from otp.spec.replicas import expanded
from otp.updates.policy import runs_to_completion


def jobs_among(tree: WireSupervisor, paths: Collection[str]) -> list[str]:
    """Returns the jobs with these full paths, and the replicas of such a job.

    Other jobs below a supervisor do not count, since its start has not run them.
    """
    return [
        path
        for path, spec, above in walk(expanded(tree), f"{tree.id}/")
        if isinstance(spec, WireChild)
        and (
            (path in paths or dirname(path) in paths)
            if is_replica_by_hand(spec, above)
            else (path in paths and runs_to_completion(spec))
        )
    ]


class Runs:
    """Follows the first run of each of these jobs since the time `since`. Pure."""

    def __init__(self, paths: Sequence[str], since: float) -> None:
        self.unfinished = [*paths]
        self._since = since
        self._pids: dict[str, int] = {}

    def add(self, report: Report) -> None:
        """Takes the next report. Raises NotUp if a run has ended without success."""
        path = report.path
        if report.at < self._since or path not in self.unfinished:
            return
        if isinstance(report, ChildStarted):
            self._pids[path] = report.pid
        # A restart first ends the previous run.
        elif isinstance(report, ChildExited) and self._pids.get(path) == report.pid:
            if report.reason.kind == "normal":
                self.unfinished.remove(path)
            elif report.reason.kind == "shutdown":
                raise NotUp(f"{path} was stopped before it had finished", path)
            elif not report.restart:
                raise NotUp(f"{path} has failed ({one_line(str(report.reason))})", path)


def wait_for_jobs(
    control: ControlConnection, paths: Collection[str], since: float, deadline: float
) -> list[str]:
    """Returns the jobs among these paths, once each has succeeded.

    Raises NotUp, NodeExited, and OtpError at the monotonic `deadline`.
    """
    if not paths:
        return []
    try:
        jobs = jobs_among(control.ask(GetDeclared(), timeout=ANSWER_SECONDS_MAX).tree, paths)
        if jobs:
            with closing(control.another()) as reports:
                reports.cancellation = control.cancellation
                _follow(reports, Runs(jobs, since), since, deadline)
    except NotUp as error:
        with_output = with_last_output(error.cause, control, error.path, since)
        raise NotUp(error.cause, error.path, with_output) from None
    except (EOFError, Disconnected, NotRunning) as error:
        raise NodeExited(exit_text(control.run_dir) or "the node has exited") from error
    return jobs


def _follow(control: ControlConnection, runs: Runs, since: float, deadline: float) -> None:
    for report in control.ask(RecentReports(REPORTS_MAX, follow=True), timeout=ANSWER_SECONDS_MAX):
        runs.add(report)
    # In a large tree, the history may lack the start.
    for row in control.ask(NodeInfo(), timeout=ANSWER_SECONDS_MAX):
        if row.pid:
            runs.add(ChildStarted(row.path, row.started, row.pid))

    while runs.unfinished:
        if control.cancellation is not None and control.cancellation.is_set():
            raise OtpError("the caller has stopped waiting")
        if time.monotonic() >= deadline:
            path = runs.unfinished[0]
            raise OtpError(
                f"{path} has not finished after {span(time.time() - since)} (--timeout), and "
                f"keeps running; see `otp jobs` and `otp logs {shell_word(path)}`"
            )
        if report := control.report(min(deadline, time.monotonic() + POLL_SECONDS)):
            runs.add(report)
