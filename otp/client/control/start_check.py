"""Checks that the children which a command has started are really up.

Without `ready`, a program counts as started once it is executed, and a supervisor counts as started
while it retries a child. So the reply of the node does not yet back a report of success.

The check only reads the node's reports. It changes nothing about restarts, and costs a crash no
time.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator, Sequence
from contextlib import closing, suppress
from posixpath import basename, dirname

from otp.client.control.last_output import with_last_output
from otp.client.control.limits import ANSWER_SECONDS_MAX, NAMES_MAX
from otp.client.nodes.control_connection import REPORTS_MAX, ControlConnection
from otp.client.nodes.run_dir import exit_text
from otp.core.errors import Disconnected, NoProcess, NotRunning, OtpError, SupervisorError
from otp.core.messages import NORMAL, RECYCLED
from otp.core.protocol.paths import is_below, is_in_any
from otp.core.reports import ChildExited, ChildStarted, ChildStartFailed, Report
from otp.core.requests import GetChildSpec, GetDeclared, NodeInfo, ProcessInfo, RecentReports
from otp.core.status.states import lacks_tree
from otp.core.text import one_line, shell_word
from otp.core.tree import WireChild, WireSupervisor, walk
from otp.spec.diff import is_replica_by_hand
from otp.updates.deploy_plan import stable_seconds
from otp.updates.policy import STABLE_SECONDS, runs_to_completion

POLL_SECONDS = 0.1
"""How soon a wait notices that its caller has cancelled it."""


class NotUp(OtpError):
    """The child at `path` has not started, or has exited too soon.

    `cause` lacks the advice and the quoted output of the message, which a terminal shows apart.
    """

    def __init__(self, cause: str, path: str = "", with_output: str = "") -> None:
        super().__init__(f"{with_output or cause}; see `otp logs {shell_word(path)}`")
        self.cause = cause
        self.path = path


class NodeExited(OtpError):
    """The node has exited before its new children had proved themselves."""


class Trials:
    """Follows the first process that each program has had since the time `since`. Pure.

    `seconds` has the `stable_for` of the programs, by path. With `allow_retries`, an exit is no
    failure if the supervisor restarts the program. As in the node's trials, neither is exit code 0
    of a program that is known to exit when its work is done: see `recurring_programs`.
    """

    def __init__(
        self,
        seconds: dict[str, float],
        since: float,
        *,
        allow_retries: bool,
        recurring: Collection[str] = (),
    ) -> None:
        self._recurring = recurring
        self._seconds = seconds
        self._since = since
        self._allow_retries = allow_retries
        self._running: dict[str, ChildStarted] = {}
        self.started: set[str] = set()
        """The paths of all children that have started, including workers and supervisors."""

    def add(self, report: Report) -> None:
        """Takes the next report. Raises NotUp."""
        if report.at < self._since:
            return
        if isinstance(report, ChildStarted) and report.path not in self.started:
            self.started.add(report.path)
            if report.path in self._seconds:
                self._running[report.path] = report
        elif isinstance(report, ChildExited):
            self._exited(report)

    def _exited(self, end: ChildExited) -> None:
        start = self._running.get(end.path)
        if start is None or start.pid != end.pid:  # with `start_first`, the old one exits later
            return
        del self._running[end.path]

        uptime = end.at - start.at
        if uptime >= self._seconds[end.path] or (end.restart and self._allow_retries):
            return
        has_crashed = end.reason.kind not in ("normal", "shutdown")
        should_have_stayed = (
            end.restart and end.reason != RECYCLED and end.path not in self._recurring
        )
        if has_crashed or should_have_stayed:
            cause = f"{end.path} exited after {uptime:.1f} s ({one_line(str(end.reason))})"
            raise NotUp(cause, end.path)

    def seconds_left(self, now: float) -> float:
        """Returns the time until the last trial ends."""
        # A clock that was set back must not prolong a trial.
        left = (
            self._seconds[path] - max(now - start.at, 0.0) for path, start in self._running.items()
        )
        return max((0.0, *left))


def without_predecessors(history: Sequence[Report]) -> list[Report]:
    """Drops the reports about each child that precede its latest fresh or failed start.

    A child may have crashed and restarted while the command was waiting for its turn. That says
    nothing about the process which the command has then started. Unlike a restart by the
    supervisor, such a start does not raise `restarts`.
    """
    restarts: dict[str, int] = {}
    first: dict[str, int] = {}
    for place, report in enumerate(history):
        if isinstance(report, ChildStartFailed):
            first[report.path] = place
        elif isinstance(report, ChildStarted):
            if report.restarts <= restarts.get(report.path, 0):
                first[report.path] = place
            restarts[report.path] = report.restarts
    return [one for place, one in enumerate(history) if place >= first.get(one.path, 0)]


def recurring_programs(history: Sequence[Report], since: float) -> set[str]:
    """Returns the children whose last run before `since` has ended with 0 and a restart."""
    last = {
        report.path: report.reason
        for report in history
        if isinstance(report, ChildExited) and report.restart and report.at < since
    }
    return {path for path, reason in last.items() if reason == NORMAL}


def confirm_start(
    control: ControlConnection, paths: Sequence[str], since: float, *, allow_retries: bool = False
) -> None:
    """Returns once the new programs at or below these full paths have run for their `stable_for`.

    They are new if they have started after the time `since`. Raises NotUp at the first one that
    fails, or for a child that has not started at all, unless `allow_retries` leaves those to their
    supervisor. Raises NodeExited.
    """
    if not paths:
        return
    try:
        with closing(control.another()) as reports:
            reports.cancellation = control.cancellation
            _confirm(reports, paths, since, allow_retries=allow_retries)
    except NotUp as error:
        raise NotUp(
            error.cause, error.path, with_last_output(error.cause, control, error.path, since)
        ) from None
    except (EOFError, Disconnected, NotRunning) as error:
        raise NodeExited(exit_text(control.run_dir) or "the node has exited") from error


def _confirm(
    control: ControlConnection, paths: Sequence[str], since: float, *, allow_retries: bool
) -> None:
    history = control.ask(RecentReports(REPORTS_MAX, follow=True), timeout=ANSWER_SECONDS_MAX)
    everything: list[ProcessInfo] = control.ask(NodeInfo(), timeout=ANSWER_SECONDS_MAX)
    rows = [row for row in everything if is_in_any(row.path, paths)]
    seconds = {
        p: length for p, length in trial_seconds(control, rows).items() if is_in_any(p, paths)
    }
    trials = Trials(
        seconds, since, allow_retries=allow_retries, recurring=recurring_programs(history, since)
    )
    for report in (*without_predecessors(history), *_received(control)):
        trials.add(report)
    # In a large tree, the history lacks the first starts.
    for row in rows:
        if row.pid and row.state == "running":
            trials.add(ChildStarted(row.path, row.started, row.pid))

    missing = [row for row in rows if row.path not in trials.started and retry_notes([row])]
    if missing and not allow_retries:
        raise _not_started(missing)

    deadline = time.monotonic() + trials.seconds_left(time.time())
    while (left := min(deadline - time.monotonic(), trials.seconds_left(time.time()))) > 0:
        if control.cancellation is not None and control.cancellation.is_set():
            raise OtpError("the caller has stopped waiting")
        if report := control.report(time.monotonic() + min(left, POLL_SECONDS)):
            trials.add(report)

    # Silence proves nothing, since the node may be frozen. Its reply follows all earlier reports.
    everything = control.ask(NodeInfo(), timeout=ANSWER_SECONDS_MAX)
    for report in _received(control):
        trials.add(report)
    if lacks_tree(everything):
        raise EOFError


def _received(control: ControlConnection) -> Iterator[Report]:
    """Yields the reports that have arrived already."""
    for _ in range(REPORTS_MAX):
        if (report := control.report(time.monotonic())) is None:
            return
        yield report


def trial_seconds(control: ControlConnection, rows: Sequence[ProcessInfo]) -> dict[str, float]:
    """Returns the `stable_for` of all programs and functions except jobs, by path.

    The `rows` show which programs a request has added to the declared tree.
    """
    tree: WireSupervisor = control.ask(GetDeclared(), timeout=ANSWER_SECONDS_MAX).tree
    declared = {path: (spec, above) for path, spec, above in walk(tree, f"{tree.id}/")}
    specs = {
        path: spec
        for path, (spec, above) in declared.items()
        if not is_replica_by_hand(spec, above)
    }
    for row in rows:
        is_added = row.path not in declared and not row.dynamic and is_below(row.path, tree.id)
        if is_added and row.type == "program":
            supervisor = dirname(row.path).partition("/")[2] or "/"
            with suppress(NoProcess, SupervisorError):  # it was removed again
                specs[row.path] = control.ask(GetChildSpec(basename(row.path)), to=supervisor)

    return {
        path: stable_seconds(tree, path.partition("/")[2], spec, STABLE_SECONDS)
        for path, spec in specs.items()
        if isinstance(spec, WireChild) and spec.kind != "server" and not runs_to_completion(spec)
    }


def _not_started(rows: Sequence[ProcessInfo]) -> NotUp:
    rows = sorted(rows, key=lambda row: row.waits)  # causes come before their effects
    notes = retry_notes(rows)
    if more := notes[NAMES_MAX:]:
        notes[NAMES_MAX:] = [f"and {len(more)} more"]
    return NotUp("; ".join(notes), rows[0].path)


def retry_notes(rows: Sequence[ProcessInfo]) -> list[str]:
    """Returns a line for each child that did not start, and for each that waits for one."""
    notes = []
    for row in rows:
        is_trying_again = row.state in ("starting", "unready") and row.last_exit
        if row.status == "recycling":
            continue
        if row.waits:
            siblings = ", ".join(row.waits_for) or "an earlier child"
            notes.append(f"{row.path} is waiting for {siblings} to become ready")
        elif row.state == "restarting" or is_trying_again:
            notes.append(f"{row.path} is not running and will be retried ({row.last_exit})")
    return notes
