"""Replaces independent programs for a reload, with several on trial at a time.

Each program takes the usual steps of `ProcessReplacer.restart`. At the first failure, no further
one begins, and all that are on trial get their previous version back. Those that have passed stay.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from functools import partial

import msgspec

from otp.core.requests import StopChild
from otp.spec.diff import AnyChange, Path, Replace
from otp.supervisor.spawner import ChildProcess
from otp.supervisor.started_with import previous_version
from otp.updates.independence import Program, next_program
from otp.updates.policy import options_of
from otp.updates.replace import ProcessReplacer
from otp.updates.steps import RolledBack, Steps, UpdateAborted, aborting
from otp.updates.update import POLL_SECONDS, Update


class _Turn(msgspec.Struct):
    """A program whose replacement has begun, and has not ended."""

    program: Program
    old: ChildProcess | None
    is_on_trial: bool = False
    is_recalled: bool = False
    """Another program has failed during its trial."""


class OverlappingTrials:
    """Replaces one run of programs, `width` at a time. `declare` records a change in the tree."""

    def __init__(
        self,
        update: Update,
        replacer: ProcessReplacer,
        declare: Callable[[AnyChange], Steps[None]],
        width: int,
    ) -> None:
        self._update = update
        self._supervisors = update.supervisors
        self._replacer = replacer
        self._declare = declare
        self._width = width
        self._turns: dict[Path, _Turn] = {}
        self._first_failed: Path | None = None
        self._errors: dict[Path, UpdateAborted] = {}
        self._undone = 0

    def run(self, programs: Sequence[Program]) -> Steps[None]:
        """Replaces these programs. Whatever happens, it ends only after all their turns."""
        try:
            with aborting():
                yield from self._begin_all(programs)
        except UpdateAborted as error:
            self._errors[()] = error
        yield from self._update.poll(lambda: self._turns, math.inf, can_cancel=False)
        if self._errors:
            raise self._error()

    def _begin_all(self, programs: Sequence[Program]) -> Steps[None]:
        pending = {program.path: program for program in programs}
        while pending and self._first_failed is None and not self._errors:
            self._update.check_interrupted()
            program = None
            if len(self._turns) < self._width:
                on_trial = [turn.program for turn in self._turns.values()]
                starting = [one.program for one in self._turns.values() if not self._is_ready(one)]
                program = next_program(pending.values(), on_trial, starting)

            if program is None:
                yield from self._update.sleep(POLL_SECONDS)
            else:
                del pending[program.path]
                turn = _Turn(program, self._supervisors.process_at(program.path))
                self._turns[program.path] = turn
                self._update.driver.start(self._take(turn), partial(self._ended, turn))

    def _is_ready(self, turn: _Turn) -> bool:
        processes = self._supervisors.child(turn.program.path).processes
        return any(process is not turn.old and process.has_started for process in processes)

    def _take(self, turn: _Turn) -> Steps[None]:
        if self._first_failed is not None:  # since its turn was queued
            return
        program = turn.program

        def passed() -> Steps[None]:
            turn.is_on_trial = False
            yield from self._declare(program.change)

        turn.is_on_trial = True
        try:
            with aborting():
                yield from self._replacer.restart(
                    program.path,
                    program.change.spec,
                    mode="trial",
                    then=passed(),
                    on_failure=partial(self._recall_others, turn),
                )
        except UpdateAborted as error:
            # Only the stop in `_recall_others` leaves the child down for this update to restore.
            if not (turn.is_recalled and turn.is_on_trial and error.state == "cancelled"):
                raise
            self._update.check_may_start(program.path)
            yield from self._replacer.roll_back(program.path, turn.old, "was undone")

        if turn.is_recalled:
            yield from self._change_back(turn)
        else:
            self._update.progress.set(done=self._update.info.done + 1)

    def _recall_others(self, failed: _Turn) -> None:
        """Ends the other trials, before the failed program has even been restored."""
        failed.is_on_trial = False
        if self._first_failed is not None:
            return
        self._first_failed = failed.program.path

        recalled = [turn for turn in self._turns.values() if turn.is_on_trial]
        for turn in recalled:
            turn.is_recalled = True
        for turn in recalled:
            path = turn.program.path
            above = self._supervisors.supervisor_at(path[:-1])
            # With `start_first`, a stop would also end the old process, which is still serving.
            # So such a trial runs to its end, and `_change_back` follows.
            if above and options_of(turn.program.change.spec, above).order == "stop_first":
                stop = StopChild(path[-1], returns=True)
                self._update.to_return[path] = None
                self._supervisors.request(above.pid, stop, lambda answer: None)

    def _change_back(self, turn: _Turn) -> Steps[None]:
        """Undoes a program that has passed its trial after the failure of another one."""
        program = turn.program
        undo = Replace(program.change.supervisor, program.old)
        run = None if turn.old is None else previous_version(turn.old)
        try:
            with aborting():
                yield from self._replacer.restart(
                    program.path, program.old, mode="trial", run=run, then=self._declare(undo)
                )
        except RolledBack as error:
            raise UpdateAborted(error.cause, outcome="it keeps its new version") from None
        self._undone += 1

    def _ended(self, turn: _Turn, error: UpdateAborted | None) -> None:
        del self._turns[turn.program.path]
        if turn.is_recalled and isinstance(error, RolledBack):
            self._undone += 1
        elif error is not None:
            self._errors[turn.program.path] = error

    def _error(self) -> UpdateAborted:
        """Returns the first failure, with what has become of the other programs."""
        path = self._first_failed
        if path is None or path not in self._errors:
            path = next(iter(self._errors))
        if path:
            self._update.blame(self._supervisors.display_path(path))
        error = self._errors.pop(path)

        if self._undone == 1:
            error = UpdateAborted(error, error.state, outcome="1 other trial was undone")
        elif self._undone:
            undone = f"{self._undone} other trials were undone"
            error = UpdateAborted(error, error.state, outcome=undone)
        if others := [one for one in self._errors.values() if one.state == "failed"]:
            outcome = f"going back failed too: {others[0]}"
            error = UpdateAborted(error, error.state, outcome=outcome, advice="see `otp status`")
        return error
