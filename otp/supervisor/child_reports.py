"""Turns what a machine says about a child into a report, and into the child's history."""

from __future__ import annotations

import time

from msgspec.structs import replace

from otp.core.messages import AUTO_SHUTDOWN, NORMAL, RECYCLED, Reason
from otp.core.reports import ChildExited, ChildStarted, ChildStartFailed, GaveUp, Report
from otp.core.status.states import RECYCLE_ADVICE
from otp.core.text import one_line, shell_word
from otp.supervisor import events as e
from otp.supervisor.running import RunningSupervisor
from otp.supervisor.spawner import ChildProcess

_NO_PROCESS = ChildStarted("", 0.0)


class ChildReports:
    """Adds what a machine does not know, such as the OS pid of a process."""

    def __init__(self) -> None:
        self._started: dict[str, ChildStarted] = {}  # by pid, until the exit is reported

    def started(self, process: ChildProcess) -> None:
        """A process is ready, or has done its work. Its supervisor hears of that next."""
        self._started[process.pid] = ChildStarted(
            process.path,
            process.started_at,
            pid=process.os_pid,
            start_method=process.start_method,
            start_reason=process.start_reason,
        )

    def abandoned(self, pid: str) -> None:
        """The exit of this process will not be reported."""
        self._started.pop(pid, None)

    def record(self, supervisor: RunningSupervisor, report: e.ChildReport) -> Report:
        """Updates the child's restart count and last exit, and returns the report."""
        path = supervisor.path_of(report.id)
        now = time.time()
        event: Report
        is_end = report.kind in ("child_exited", "child_start_failed")
        reason = report.reason or NORMAL
        if report.recycled and report.kind == "child_exited":
            reason = RECYCLED
            supervisor._crashes.restarts.exited(path, None)
        if is_end and not supervisor._is_second(report.id, report.key):
            supervisor._last_exit[report.id] = str(reason)
        if report.kind == "gave_up" or report.restart or supervisor._restarting:
            supervisor._crashes.confirm(path)
        match report.kind:
            case "child_started":
                restarts = supervisor._restarts.get(report.id, 0)
                if report.restart and not report.recycled:  # people read this number as crashes
                    restarts += 1
                supervisor._restarts[report.id] = restarts
                supervisor._paused.discard(report.id)  # also if it has started with its siblings
                supervisor._forget_removed_children()
                supervisor._crashes.started(path)
                start = self._started.get(report.pid or "", _NO_PROCESS)
                event = replace(start, path=path, at=now, restarts=restarts)
            case "child_exited":
                os_pid = self._started.pop(report.pid or "", _NO_PROCESS).pid
                if report.restart and reason.kind == "normal":
                    supervisor._recurring.add(report.id)
                event = ChildExited(path, now, pid=os_pid, reason=reason, restart=report.restart)
            case "child_start_failed":
                event = ChildStartFailed(path, now, reason)
            case "gave_up":
                why = supervisor._limit_exceeded(report.id)
                event = GaveUp(supervisor.path, now, Reason("shutdown", why))
                if supervisor.parent is not None:
                    last_exit = one_line(supervisor.child(report.id).last_exit)
                    cause = f"{why}; last exit: {last_exit}; see `otp logs {shell_word(path)}`"
                    if supervisor.child(report.id).has_finished:
                        cause += RECYCLE_ADVICE
                    supervisor._crashes.gave_up(supervisor.path, cause, now)
                    # It exits with `shutdown`, after which only a permanent child restarts.
                    # The node retries its own supervisors.
                    if supervisor.spec.restart != "permanent" and not supervisor.internal:
                        supervisor._crashes.gave_up_for_good(supervisor.path, cause, now)
            case "auto_shutdown":
                event = GaveUp(supervisor.path, now, AUTO_SHUTDOWN)
        return event
