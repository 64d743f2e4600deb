"""`otp reload` and `otp scale`: applies a new tree to the running one.

The changes are made one by one. After each, the declared tree matches the running one. If one
fails, the reload ends there: earlier changes stay, and the child runs with its old spec. `otp diff`
then shows the rest, and the next reload continues with it.

Only the trials of many independent programs overlap: see `overlap.py`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from msgspec.structs import replace

from otp.core.protocol.frames import Failure
from otp.core.tree import is_forgotten
from otp.releases.table import Release
from otp.spec.diff import (
    Add,
    AnyChange,
    Path,
    Remove,
    Replace,
    apply,
    changes_placement,
    is_job,
    is_restarted,
    merged,
    plan,
    scaled,
    spec_at,
)
from otp.spec.replicas import expanded
from otp.supervisor import events as e
from otp.supervisor.running import RunningSupervisor
from otp.updates.checks import require_checks, restarted_by
from otp.updates.drain import serves
from otp.updates.groups import GroupKeeper
from otp.updates.independence import SHARE, Program, program_of
from otp.updates.overlap import OverlappingTrials
from otp.updates.policy import options_of
from otp.updates.replace import ProcessReplacer, error_word, start_error
from otp.updates.shard_guard import replaced_by
from otp.updates.singletons import claiming
from otp.updates.steps import Interrupted, Steps, UpdateAborted, aborting
from otp.updates.update import Update

REMOVE_ATTEMPTS_MAX = 3
"""How often a removed child is stopped, if it keeps restarting with its siblings."""

Holding = Callable[[Path, Steps[None]], Steps[None]]
"""Holds the messages for a child while the steps replace it."""


class Reloader:
    """Adds, removes and replaces children, and changes their specs.

    Without `can_cancel`, `apply` neither pauses nor ends early, as an undo requires.
    """

    def __init__(
        self,
        update: Update,
        replacer: ProcessReplacer,
        *,
        holding: Holding | None = None,
        can_cancel: bool = True,
    ) -> None:
        self._update = update
        self._progress = update.progress
        self._supervisors = update.supervisors
        self._replacer = replacer
        self._holding = holding or replacer.drainer.holding_worker
        self._can_cancel = can_cancel
        self._groups = GroupKeeper(update, replacer)

    def reload(
        self,
        planned: Callable[[], Sequence[AnyChange]],
        *,
        apply_change: Callable[[AnyChange], Steps[None]] | None = None,
        release: Release | None = None,
    ) -> Steps[None]:
        """Plans the changes, now that earlier updates have ended, and applies each one.

        `release` is the code that `apply_change` gives to the changed children.
        """
        declared = expanded(self._supervisors.tree)
        changes = planned()
        # The plan starts from the folders that processes run in. If the reload fails, the
        # remaining children must still follow their link.
        self._supervisors.declare(
            merged(declared, self._supervisors.tree, lambda was, now: replace(now, cwd=was.cwd))
        )
        self._progress.set(changes=len(changes))
        yield from self._replacer.guard.check(replaced_by(changes), self._update.check_interrupted)
        restarting = restarted_by(self._supervisors.tree, changes)
        yield from require_checks(self._update, restarting, changes=changes, release=release)

        # New code is on trial for one change at a time.
        width = 1
        if apply_change is None:
            width = sum(self._program_of(change) is not None for change in changes) // SHARE
        has_tried_one = False
        pending = deque(changes)
        while pending:
            self._update.check_cancelled()
            if has_tried_one and (programs := self._take_programs(pending)):
                trials = OverlappingTrials(self._update, self._replacer, self.declare, width)
                yield from self._update.between_children()
                yield from trials.run(programs)
                continue

            change = pending.popleft()
            # One program goes first and alone, since a mistake in the tree often breaks them all.
            if width > 1 and self._program_of(change) is not None:
                has_tried_one = True
            yield from (apply_change or self.apply)(change)
            self._progress.set(done=self._progress.info.done + 1)

    def _take_programs(self, pending: deque[AnyChange]) -> list[Program]:
        """Removes the next changes, as long as their trials may overlap."""
        programs = []
        while pending and (program := self._program_of(pending[0])) is not None:
            programs.append(program)
            pending.popleft()
        return programs

    def _program_of(self, change: AnyChange) -> Program | None:
        program = program_of(self._supervisors.tree, change)
        if program is None:
            return None
        child = self._supervisors.child(program.path)
        if child.process is None or not serves(child.process):
            return None
        # A `pause` asks for one program after the other.
        if self._update.pause_after(options_of(program.change.spec, child.parent).pause or 0.0):
            return None
        return program

    def apply(self, change: AnyChange) -> Steps[None]:
        """Makes one change, to both the processes and the declared tree."""
        here = change.supervisor
        before = self._supervisors.tree
        supervisor = self._supervisors.supervisor_at(here)
        # No process starts or stops: the supervisor is not running, or only settings change.
        if supervisor is None or not isinstance(change, Add | Replace | Remove):
            yield from self.declare(change)
            return
        if isinstance(change, Remove):
            yield from self._remove(supervisor, change)
            return
        spec = change.spec
        path = (*here, spec.id)
        child = supervisor.child(spec.id)
        is_kept = child.is_kept_stopped
        restarts = isinstance(change, Add) or is_restarted(
            before,
            change,
            runs=child.is_active,
            finished=child.has_finished,
            stays=is_kept or child.is_queued,
        )
        # A changed child that its supervisor knows, and that needs a new process now.
        if isinstance(change, Replace) and child.spec is not None and restarts:
            if self._update.kind == "reload":
                yield from self._groups.make_way("/".join(path))
            if self._can_cancel:
                yield from self._update.between_children()
            old = spec_at(before, path)
            # In a cluster, the child becomes a singleton or stops being one.
            if self._supervisors.singletons is not None and changes_placement(old, spec):
                steps = self._change_placement(change, undo=Replace(here, old))
            else:
                steps = self._replacer.restart(path, spec, mode="trial", then=self.declare(change))
            held = self._holding(path, steps)
            interrupt = partial(self._update.check_interrupted, can_cancel=self._can_cancel)
            yield from self._replacer.guard.replacing({path: spec}, held, interrupt)
        elif isinstance(change, Replace) and not restarts:
            # The new spec is for its next start. A temporary child that has ended
            # gets no new entry.
            fresh = "" if is_forgotten(spec.restart, spec.autostart) else spec.id
            yield from self.declare(change, fresh)
        else:  # it is new, or its supervisor has forgotten it
            if child.spec is not None:  # a program has added a child with this id
                yield from self._replacer.stop(path)
            child.forget()
            yield from self.declare(change, fresh=spec.id)
            # A stop with `--keep` also holds for a child that is added again.
            if spec.autostart and not is_kept:
                is_new = isinstance(change, Add)
                undo = Remove(here, spec.id) if is_new else Replace(here, spec_at(before, path))
                yield from self._start_added(path, undo)

    def _remove(self, supervisor: RunningSupervisor, change: Remove) -> Steps[None]:
        """Stops a child and drops its spec. In between, a group restart may start it again."""
        for attempts_left in reversed(range(REMOVE_ATTEMPTS_MAX)):
            yield from self._replacer.stop((*change.supervisor, change.id))
            try:
                with aborting():
                    yield from self.declare(change)
                    break
            except UpdateAborted as error:
                is_back = supervisor.child(change.id).is_active
                # Try again only if the supervisor has refused because the child is running again.
                if not (is_back and attempts_left and error.state == "failed"):
                    raise
        supervisor.child(change.id).forget()

    def _change_placement(self, change: Replace, undo: Replace) -> Steps[None]:
        """Turns `singleton` on or off. Rolls back if the child then fails to start.

        The node claims singletons by its declared tree, so that must change between the two
        processes.
        """
        spec = change.spec
        path = (*change.supervisor, spec.id)
        starts = spec.autostart or not is_job(spec)
        yield from self._replacer.stop(path, returns=True)
        yield from self.declare(change, fresh=spec.id)
        if not starts:
            return
        answer = yield from self._start(path, if_failed="stay")
        if isinstance(answer, Failure):
            yield from self.declare(undo, fresh=spec.id)
            problem = f"{self._supervisors.display_path(path)} did not start: {start_error(answer)}"
            outcome = "it has its previous spec again"
            # As above, a job that people or a schedule start must not run because of a reload.
            if undo.spec.autostart or not is_job(undo.spec):
                again = yield from self._start(path, if_failed="resume")
                if isinstance(again, Failure):
                    outcome += f", which did not start either: {start_error(again)}"
            raise UpdateAborted(problem, outcome=outcome)

    def _start(self, path: Path, *, if_failed: e.IfFailed) -> Steps[Any]:
        """Starts a declared child that has no process. Returns the child, or the `Failure`."""
        self._update.work_on(path, "starting")
        start = self._replacer.start(path, e.ReplaceChild(path[-1], if_failed=if_failed))
        answer = yield from claiming(self._supervisors, path, start)
        return (yield from self._replacer.check_replicas(path, answer))

    def _start_added(self, path: Path, undo: AnyChange) -> Steps[None]:
        try:
            with aborting():
                answer = yield from self._start(path, if_failed="stay")
        except Interrupted as error:
            yield from self._replacer.stop(path)  # it may have started
            answer = Failure("supervisor", str(error))
        except UpdateAborted as error:
            if error.state == "failed":  # a tree that starts again must not have it
                self._supervisors.declare(apply(self._supervisors.tree, undo))
            raise
        if isinstance(answer, Failure):
            yield from self.declare(undo)
            problem = f"{self._supervisors.display_path(path)} did not start: {start_error(answer)}"
            raise UpdateAborted(problem, outcome="it was removed")

    def declare(self, change: AnyChange, fresh: str = "") -> Steps[None]:
        """Changes the declared tree, and gives the new specs to the supervisor and all above it.

        `fresh` is the id of a child that is started next, which needs an entry (see `Amend`).
        """
        path = change.supervisor
        supervisors = self._supervisors
        before = supervisors.tree
        after = apply(before, change)
        supervisors.declare(after)  # before any wait, since another update may scale another child
        for length in range(len(path), -1, -1):
            here = path[:length]
            spec = spec_at(supervisors.tree, here)
            # Only the child's own supervisor gets the entry, and not those above it.
            request = e.Amend(spec, (fresh,) if fresh and here == path else ())
            answer = yield from self._update.ask((*here, ""), request)
            # An inner supervisor that is down gets the spec from its parent, at its next start.
            is_down = isinstance(answer, Failure) and error_word(answer) == "noproc"
            gets_spec_later = is_down and here != ()
            if isinstance(answer, Failure) and not gets_spec_later:
                if supervisors.tree is after:  # no other update has changed the tree meanwhile
                    supervisors.declare(before)
                self._update.check_may_start(here)
                if error_word(answer) in ("noproc", "disconnected"):
                    raise UpdateAborted(
                        "the tree was stopped or restarted in the meantime; try again"
                    )
                raise UpdateAborted(
                    f"{self._supervisors.display_path(here)} rejected its new spec: {answer.text}"
                )
            if (supervisor := self._supervisors.supervisor_at(here)) is not None:
                supervisor.amended(spec)

    def scale(self, path: Path, count: int | str) -> Steps[None]:
        """Changes the number of replicas. "+2" counts from what earlier updates have left."""
        return self.reload(lambda: self._plan_scale(path, count))

    def _plan_scale(self, path: Path, count: int | str) -> list[AnyChange]:
        tree = expanded(self._supervisors.tree)
        self._supervisors.declare(tree)
        try:
            new = scaled(tree, path, count)
        except (LookupError, ValueError) as error:
            raise UpdateAborted(f"{self._supervisors.display_path(path)}: {error}") from None
        self._progress.set(
            scaled=(len(spec_at(tree, path).children), len(spec_at(new, path).children))
        )
        return plan(tree, new)
