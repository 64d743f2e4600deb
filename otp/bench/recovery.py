"""Decides from a node's reports when its tree is ready, after the start or a kill.

Pure. All times are those of the node's reports, so the delay until they are read does not count.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

from otp.bench.plan import Plan, short
from otp.bench.results import Kill
from otp.core.messages import AUTO_SHUTDOWN, NORMAL
from otp.core.reports import (
    BACKOFF,
    ChildExited,
    ChildStarted,
    ChildStartFailed,
    EssentialEnded,
    GaveUp,
    Report,
    RestartDelayed,
    report_text,
)
from otp.core.requests import ProcessInfo
from otp.core.status.states import state_name, state_of
from otp.core.tree import WireChild

CRASHES_MAX = 20
"""A tree in which restarted children crash so often does not recover."""
_ON_THE_WAY = ("starting", "unready", "waiting", "restarting", "stopping", "unkillable")


class Recovery:
    """Tracks a tree until it is ready, from its start or the kill of `victim` at `since`.

    `problem` says why the tree does not recover, and `culprit` is the child whose output explains
    it. `ready_at` is the time of the last start, and `changed_at` that of the last start or exit.
    `first_exit` describes the exit that has caused the first restart, and `last_exit` the latest.
    `relapses` counts the failures of children that had already restarted.
    """

    def __init__(self, plan: Plan, since: float, victim: str = "") -> None:
        self._places, self._since, self._victim = plan.places, since, victim
        self.problem, self.culprit, self.first_exit = "", victim, ""
        self.ready_at = self.changed_at = since
        self.is_ready = False
        self.last_exit = ""
        self.relapses = 0
        self._down = {victim} - {""}
        self._started: dict[str, None] = {}
        self._stopped: dict[str, None] = {}
        self._crashes: list[str] = []
        self._exits: list[float] = []  # of the victim, then of the siblings that stop for it
        self._spawned_at = math.inf  # of the first new process
        self._late = ""

    @property
    def needs_rows(self) -> bool:
        """Whether the reports name nobody who is down. Only `confirm` knows who starts anew."""
        return not (self.is_ready or self._down)

    def add(self, report: Report, *, is_restart: bool) -> None:
        """Takes the next report. `is_restart`: it counts for `max_restarts`."""
        path = report.path
        if path not in self._places and "/" in path:  # a task, or a process of the node itself
            return
        if isinstance(report, ChildStarted | ChildStartFailed):  # its row may be gone too soon
            self._spawned_at = min(self._spawned_at, report.at)
        match report:
            case ChildStarted():
                self._down.discard(path)
                self._started[path], self.ready_at = None, report.at
            case ChildExited():
                if report.restart:
                    self._down.add(path)
                else:
                    self._down.discard(path)
                self._stopped[path] = None
                if not self._started and (self._exits or path == self._victim):
                    self._exits.append(report.at)
                if is_restart:
                    self.last_exit = f"{short(path)} exited ({report.reason})"
                if is_restart and not self.first_exit:
                    self.first_exit = self.last_exit
                    self.culprit = path
                if is_restart and path in self._started:
                    self._crashed(path, f"exited again ({report.reason})")
                    # Another child may exit regularly by design, such as after each batch.
                    if path == self._victim or report.reason != NORMAL:
                        self.relapses += 1
            case ChildStartFailed():
                self.relapses += 1
                self._crashed(path, f"did not start ({report.reason})")
            case GaveUp() if report.reason != AUTO_SHUTDOWN:
                self.fail(report_text(report))
            case RestartDelayed() if report.text != BACKOFF:
                self.fail(report_text(report))
            case EssentialEnded():
                self.culprit = path
                self.fail(report_text(report))
            case _:
                return
        self.is_ready, self.changed_at = False, report.at

    def _crashed(self, path: str, how: str) -> None:
        if self._is_process(path):
            self.culprit = path
            self._crashes.append(f"{short(path)} {how}")
        if len(self._crashes) >= CRASHES_MAX:
            self.fail(f"{CRASHES_MAX} crashes in a row")

    def confirm(self, rows: Sequence[ProcessInfo]) -> None:
        """Takes the processes of the node, after all reports that came before them."""
        rows = [row for row in rows if row.path in self._places]
        new = (row.started for row in rows if row.pid and row.started >= self._since)
        self._spawned_at = min((self._spawned_at, *new))
        # A migration beside running siblings has the status "running", but is part of the recovery.
        late = [row for row in rows if state_name(row) in _ON_THE_WAY or _is_migrating(row)]
        if late:
            row = next((row for row in late if not row.waits), late[0])
            self._late = f"{short(row.path)} is {state_of(row).text}"
            self.culprit = self.culprit if self._crashes else row.path
            return
        if self._down:
            return
        victim = next((row for row in rows if row.path == self._victim), None)
        if self._victim and not (victim and victim.pid):
            self.fail(
                f"it exited and was not restarted ({victim.last_exit if victim else 'shutdown'})"
            )
        self.is_ready = True

    def time_out(self, seconds: float) -> None:
        """Ends the wait."""
        self.fail(f"{self._late or 'the tree is still not stable'} after {seconds:g} s")

    def fail(self, problem: str) -> None:
        """Records why the tree does not recover. The first cause counts."""
        last = f"; last crash: {self._crashes[-1]}" if self._crashes else ""
        self.problem = self.problem or f"{problem}{last}"

    def measured(self) -> Kill:
        """Returns the stats of a tree that is ready again."""
        spawned_at = self._spawned_at
        exits = [at for at in self._exits if at <= spawned_at] or [spawned_at]
        stopping = exits[-1] - exits[0]
        others = [path for path in self._places if path != self._victim and self._is_process(path)]
        lost = self._stopped.keys() - self._started.keys()
        return Kill(
            seconds=self.ready_at - self._since,
            otp_seconds=spawned_at - self._since - stopping,
            stopping_seconds=stopping,
            also_restarted=tuple(short(path) for path in others if path in self._started),
            not_restarted=tuple(short(path) for path in others if path in lost),
            crashes=tuple(self._crashes),
        )

    def _is_process(self, path: str) -> bool:
        return path in self._places and isinstance(self._places[path].spec, WireChild)


def _is_migrating(row: ProcessInfo) -> bool:
    return row.status == "running" and row.state in _ON_THE_WAY
