"""Records the progress of an update, for the command that follows it and for `otp status`.

This is only a display. A fact that decides what an update does belongs in `Update`.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable
from typing import Any

from msgspec.structs import replace

from otp.core.requests import (
    ChildNews,
    DeployAction,
    DeployedChild,
    DeployInfo,
    Phase,
    UpdateInfo,
    WhyLeft,
)
from otp.core.text import shell_word
from otp.spec.diff import Path
from otp.updates.steps import UpdateAborted

WARNINGS_MAX = 20
"""The limit of warnings in the result of a deploy, since each key may cause one."""


class Progress:
    """The current phase of an update, and its events so far. Each change calls `changed`."""

    def __init__(
        self, info: UpdateInfo, display_path: Callable[[Path], str], changed: Callable[[], None]
    ) -> None:
        self.info = info
        self.events: list[ChildNews] = []
        self._display_path = display_path
        self._changed = changed

    def enter(self, path: Path, phase: Phase, seconds: float = 0.0, *, waits: bool = False) -> None:
        """Begins a phase. With `waits`, its seconds always pass, so timeouts leave them out."""
        waited = self.info.waited + (seconds if waits else 0.0)
        child = self._display_path(path)
        self.set(child=child, phase=phase, since=time.time(), seconds=seconds, waited=waited)

    def pause(self, seconds: float) -> None:
        """Begins the pause between two children."""
        waited = self.info.waited + seconds
        self.set(phase="pausing", since=time.time(), seconds=seconds, waited=waited)

    def emit(self, path: Path, state: Any, pid: int | None = None, why: str = "") -> None:
        """Records that a child has started, stopped or finished."""
        self.events.append(ChildNews(self._display_path(path), state, pid, why))
        self.set()

    def set(self, **fields: Any) -> None:
        """Changes fields of `info`. The result of an update that has ended is final."""
        if not self.info.has_ended:
            self.info = replace(self.info, version=self.info.version + 1, **fields)
            self._changed()

    def failure_of(self, path: Path, problem: str) -> UpdateAborted:
        """Returns the error for a child, with the command that shows its output."""
        child = self._display_path(path)
        is_last = self.info.done + 1 >= self.info.changes
        rest = "" if is_last else "the others were not restarted"
        return UpdateAborted(
            f"{child} {problem}", outcome=rest, advice=f"see `otp logs {shell_word(child)}`"
        )


class DeploySummary:
    """The table that an update with new code prints: its step, a row per child, and warnings."""

    def __init__(self, progress: Progress, info: DeployInfo) -> None:
        self.info = info
        self._progress = progress
        self._rows: dict[tuple[str, DeployAction], DeployedChild] = {}
        progress.info = replace(progress.info, deploy=info)

    def report(self, **fields: Any) -> None:
        """Publishes the rows, and these fields of `info`."""
        rows = tuple(row for row in self._rows.values() if row.total)
        self.info = replace(self.info, children=rows, **fields)
        self._progress.set(deploy=self.info)
        if work := [row for row in rows if row.action != "leave"]:
            self._progress.set(
                changes=sum(row.total for row in work), done=sum(row.done for row in work)
            )

    def plan(self, display_path: str, action: DeployAction, why: WhyLeft = "") -> None:
        """Adds one process to the plan. The next report shows it."""
        row = self._rows.get(
            (display_path, action), DeployedChild(display_path, action, total=0, why=why)
        )
        self._rows[display_path, action] = replace(row, total=row.total + 1)

    def unplan(self, display_path: str, action: DeployAction) -> None:
        """Takes one process out of the plan, if it is there."""
        if (row := self._rows.get((display_path, action))) and row.total:
            self._rows[display_path, action] = replace(row, total=row.total - 1)

    def expect(self, stale: Iterable[str]) -> None:
        """Corrects the totals, since keys and dynamic children come and go."""
        for key, row in self._rows.items():
            if row.action == "replace":
                self._rows[key] = replace(row, total=row.done)
        for display_path in stale:
            self.plan(display_path, "replace")
        self.report()

    def count(self, display_path: str, action: DeployAction, *, handed_over: bool = False) -> None:
        """Counts one process as done."""
        row = self._rows.get((display_path, action), DeployedChild(display_path, action))
        done = row.done + 1
        self._rows[display_path, action] = replace(
            row, done=done, total=max(row.total, done), handed_over=row.handed_over + handed_over
        )
        self.report()

    def warn(self, warning: str) -> None:
        if warning and len(self.info.warnings) < WARNINGS_MAX:
            self.report(warnings=(*self.info.warnings, warning))
