"""The state that all parts of one update share: its kind, trial, cancellation and waits.

The parts decide from this state. They write to the display (`progress.py`), but never act on it.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Literal

import msgspec
from msgspec.structs import replace

from otp.core.loop import containment
from otp.core.loop.contained_reactor import contained_callbacks
from otp.core.loop.containment import Contained, contained
from otp.core.protocol.frames import Failure
from otp.core.requests import Phase, UpdateInfo
from otp.spec.diff import Path, overlap
from otp.supervisor import events as e
from otp.supervisor.calls import Respond
from otp.supervisor.replacement import Switchover
from otp.supervisor.spawner import Spawner
from otp.supervisor.supervisor import SupervisorRunner
from otp.updates.progress import Progress
from otp.updates.steps import Driver, Steps, UpdateAborted

Kind = Literal["restart", "reload", "scale", "deploy", "rollback"]

POLL_SECONDS = 0.05
"""How often an update checks a condition for which there is no event."""


class Trial(msgspec.Struct):
    """The fate of the new code of one update."""

    crash: str = ""
    """The first failure of the new code."""
    crashed_path: str = ""
    has_passed: bool = False
    """The trial of a deploy or rollback is over, so a crash is an ordinary one."""
    is_committed: bool = False
    """The new code stays, even if a later step fails."""
    is_undoing: bool = False
    """The undo has begun. This stays true until the update ends."""

    def fail(self, path: str, problem: str) -> None:
        """Records a failure of the new code, unless there has been one."""
        if not self.crash:
            self.crash = f"{path} {problem}"
            self.crashed_path = path


class Update:
    """One request to change the children at `paths`, from when it is queued until it ends.

    `pause` overrides the children's own. `changed` is called whenever there is progress.
    """

    def __init__(
        self,
        id: str,
        kind: Kind,
        paths: Sequence[Path],
        *,
        pause: float | None,
        spawner: Spawner,
        supervisors: SupervisorRunner,
        switchover: Switchover,
        changed: Callable[[Update], None],
    ) -> None:
        self.kind = kind
        self.is_deploy_or_rollback = kind in ("deploy", "rollback")
        self.loads_code = False
        """Whether it has a `CodeChange`, which sets this and `is_dry_run`."""
        self.is_dry_run = False
        self.paths = paths
        self.spawner = spawner
        self.supervisors = supervisors
        self.switchover = switchover
        self.reactor = contained_callbacks(supervisors.reactor, self.fail)
        self.driver = Driver()
        info = UpdateInfo(
            id, tuple(map(supervisors.display_path, paths)), state="waiting", changes=len(paths)
        )
        self.progress = Progress(info, supervisors.display_path, changed=lambda: changed(self))
        self.steps: Steps[None]
        """The work to do. The queue sets it, once it has built the parts that use this object."""
        self.followers: Sequence[Path] = ()
        """The children outside of `paths` that it may restart along with their group."""
        self.first_serial = 0
        """The processes that have started since it began have at least this serial."""
        self.trial = Trial()
        self.is_migrating = False
        """Whether a deploy is at the step that runs or skips migrations."""
        self.current_child = ""
        """The display path of the child whose turn it is, or that has made the update fail."""
        self.is_waiting = False
        """Whether the latest thing that it did with a child was to wait for it."""
        self.cancelled_by = ""
        self.next_pause = 0.0
        """The `pause` of the child that was replaced last."""
        self.to_return: dict[Path, None] = {}
        """The running children that it has stopped, in that order, and not tried to start since."""
        self._exceptions_before = containment.count
        self._pause = pause
        self._changed = changed
        self._mistake = ""  # the problem with one of its callbacks
        self._stopped: list[Path] = []  # by `otp stop`, so the update must start nothing there
        self._watchers: list[Callable[[], None]] = []
        self._is_sleeping = False
        self._has_updated_child = False

    @property
    def info(self) -> UpdateInfo:
        return self.progress.info

    def begin(self) -> None:
        """Starts the steps."""
        self.first_serial = self.supervisors.next_serial
        with contained(self._end_plainly):
            self.progress.set(state="running", began=time.time())
            self.driver.start(self.steps, self._finished)

    def _finished(self, error: UpdateAborted | None) -> None:
        if self._mistake:
            error = UpdateAborted(error or f"{self._mistake}; its changes stay")
        with contained(self._end_plainly):
            # The update has failed, and the node has contained an exception since it was queued.
            if error is not None and containment.count > self._exceptions_before:
                self._bring_back()
            if error is None:
                self.progress.set(state="done", child="", phase="")
            else:
                self.progress.set(
                    state=error.state,
                    problem=str(error),
                    cause=error.cause,
                    outcome=error.outcome,
                    remedies=error.advice,
                    phase="",
                )

    def _bring_back(self) -> None:
        """An exception may have come between a stop and its start, where no step expects one."""
        for path in reversed(self.to_return):
            child = self.supervisors.child(path)
            # The child still exists, and nobody has stopped it on purpose in the meantime.
            if child.parent and child.spec and not self.is_stopped(path):
                for request in (
                    e.ReplaceChild(child.id, if_failed="resume"),
                    e.StartAfter(first="", ids=(child.id,)),  # in case it must wait for a sibling
                ):
                    self.supervisors.request(child.parent.pid, request, lambda answer: None)

    def _end_plainly(self, problem: str) -> None:
        """An update that never ends would hold up all later ones."""
        if not self.info.has_ended:
            version = self.info.version + 1
            self.progress.info = replace(
                self.info, version=version, state="failed", problem=problem
            )
            self._changed(self)

    # ------------------------------------------------------------ the current child

    def work_on(
        self, path: Path, phase: Phase, seconds: float = 0.0, *, waits: bool = False
    ) -> None:
        """Makes this the current child. The other arguments are only for `Progress.enter`."""
        self.current_child = self.supervisors.display_path(path)
        self.is_waiting = False
        self.progress.enter(path, phase, seconds, waits=waits)

    def begin_wait(self, path: Path, seconds: float = 0.0) -> None:
        """Makes this the current child, for which the update can only wait."""
        self.work_on(path, "waiting", seconds)
        self.is_waiting = True

    def blame(self, display_path: str) -> None:
        """Returns to the child that has made the update fail. The command shows its output."""
        self.current_child = display_path
        self.progress.set(child=display_path)

    def child_updated(self, path: Path, state: str, pid: int | None = None, why: str = "") -> None:
        """Records that a child has started, has finished, or has been told to reload itself."""
        self._has_updated_child = True
        self.progress.emit(path, state, pid, why)

    # ------------------------------------------------------------ cancellation

    def cancel(self, by: str, stopped: Path | None = None) -> None:
        """Ends the update at its next check. `stopped` is the child that a request is stopping."""
        self.cancelled_by = self.cancelled_by or by
        if stopped is not None:
            self._stopped.append(stopped)
        if self.info.state == "waiting":
            self.progress.set(state="cancelled", problem=f"cancelled by {by}")
        elif self._is_sleeping:
            self._wake()  # now, so that the reply to the request already says "cancelled"
        self.wake_soon()

    def fail(self, problem: str) -> None:
        """A callback has raised, so the update may have missed a crash, and must not pass.

        It stops where a cancelled one does, since a supervisor may be working on its request.
        """
        if not self._mistake:
            self._mistake = problem
            self.cancel(f"an error: {problem}")

    def check_cancelled(self) -> None:
        """Aborts the update if it was cancelled."""
        if self._mistake:
            raise UpdateAborted(self._mistake)
        if self.cancelled_by:
            raise UpdateAborted(f"cancelled by {self.cancelled_by}", state="cancelled")

    def check_trial(self) -> None:
        """Aborts the update if the new code has crashed, or the update cannot go on."""
        self.check_cancelled()
        self.check_may_start(())
        if self.supervisors.root is None:
            raise UpdateAborted("the tree was stopped or restarted in the meantime")
        if self.trial.crash:
            self.blame(self.trial.crashed_path)  # by now, it may be another child's turn
            raise UpdateAborted(self.trial.crash)

    @property
    def is_undo_due(self) -> bool:
        """Whether the new code of a deploy or rollback has crashed, and the undo has not begun."""
        return self.is_deploy_or_rollback and bool(self.trial.crash) and not self.trial.is_undoing

    def is_stopped(self, path: Path) -> bool:
        """Whether a request has stopped this child, or a supervisor above it."""
        return any(path[: len(stopped)] == stopped for stopped in self._stopped)

    def check_stopped(self, path: Path) -> None:
        """Aborts the update if a request has stopped this child, or any part of it."""
        if any(overlap(path, stopped) for stopped in self._stopped):
            self.check_cancelled()

    def check_may_start(self, path: Path) -> None:
        """Aborts the update if a request has stopped this child, or the node is stopping."""
        if self.is_stopped(path):
            self.check_cancelled()
        if (root := self.supervisors.root) is not None and root.is_stopping:
            raise UpdateAborted("cancelled: the node is stopping", state="cancelled")

    def check_interrupted(self, path: Path = (), *, can_cancel: bool = True) -> None:
        """Aborts a long wait if the child is stopped, or if the update is cancelled and may end."""
        self.check_may_start(path)
        if can_cancel:
            self.check_cancelled()

    def spec_at(self, path: Path) -> e.ChildTree:
        """Returns the current spec of a child. Aborts the update if the child is gone."""
        running = self.supervisors.child(path)
        if running.spec is not None:
            return running.spec
        self.check_may_start(path)
        child = self.supervisors.display_path(path)
        if running.parent is None:
            raise UpdateAborted(
                f"the supervisor of {child} is not running", advice="start it first"
            )
        raise UpdateAborted(f"{child} no longer exists")

    # ------------------------------------------------------------ waiting

    def ask(self, child: Path, request: Any) -> Steps[Any]:
        """Sends a request to the child's supervisor, and returns the answer."""
        if (supervisor := self.supervisors.supervisor_at(child[:-1])) is None:
            return Failure("noproc", self.supervisors.display_path(child[:-1]))
        return (yield lambda resume: self.supervisors.request(supervisor.pid, request, resume))

    def until(self, is_over: Callable[[], object], seconds: float) -> Steps[None]:
        """Waits for a condition or a timeout. Whoever changes the condition calls `wake_soon`.

        The simulated node fails if a condition comes true without that call. See also `poll`.
        """

        def begin(resume: Respond) -> None:
            def end(error: UpdateAborted | None = None) -> None:
                timer.cancel()
                self._watchers.remove(check)
                resume(error)

            def check() -> None:
                # An exception in the condition ends the wait too, and aborts the update.
                condition = Contained(is_over, lambda problem: end(UpdateAborted(problem)))
                if condition():
                    end()

            timer = self.supervisors.reactor.after(seconds, end)  # it must never be skipped
            self._watchers.append(check)

        if not is_over():
            yield begin

    def results_of(
        self, begin: Callable[[Respond], object], seconds: float, *, can_cancel: bool = False
    ) -> Steps[list[Any]]:
        """Waits for work outside the event loop. Returns its result, or none if that is late."""
        results: list[Any] = []

        def done(result: Any) -> None:
            results.append(result)
            self.wake_soon()

        begin(done)
        yield from self.until(lambda: results or (can_cancel and self.cancelled_by), seconds)
        return results

    def sleep(self, seconds: float, unless: Callable[[], object] = lambda: False) -> Steps[None]:
        """Pauses the update. A cancellation that makes `unless` true ends the pause at once."""
        if seconds:
            self._is_sleeping = True
            yield from self.until(unless, seconds)
            self._is_sleeping = False

    def poll(
        self, goes_on: Callable[[], object], seconds: float, *, can_cancel: bool = True
    ) -> Steps[None]:
        """Waits while a condition holds whose end has no event.

        With `can_cancel`, a cancellation or a stop of the node aborts the update.
        """
        deadline = self.reactor.now() + seconds
        while goes_on() and self.reactor.now() < deadline:
            if can_cancel:
                self.check_interrupted()
            yield from self.sleep(POLL_SECONDS)

    def pause_after(self, own: float) -> float:
        """Returns the pause after a child with this `pause`, which the request may override."""
        return own if self._pause is None else self._pause

    def between_children(self) -> Steps[None]:
        """Pauses before the next child. This is where a cancelled update normally ends."""
        seconds = self.pause_after(self.next_pause)
        self.next_pause = 0.0
        if seconds and self._has_updated_child:  # there is no pause before the first child
            self.is_waiting = False
            self.progress.pause(seconds)
            yield from self.sleep(seconds, unless=lambda: self.cancelled_by)
        self.check_cancelled()

    @contextlib.contextmanager
    def on_wake(self, watcher: Callable[[], None]) -> Iterator[None]:
        """Calls `watcher` after each `wake_soon` during the block."""
        self._watchers.append(watcher)
        try:
            yield
        finally:
            self._watchers.remove(watcher)

    @contextlib.contextmanager
    def on_exit(self, listener: Callable[..., None]) -> Iterator[None]:
        """Calls `listener` for each exit during the block: see `exit_listeners`."""
        listeners = self.supervisors.exit_listeners
        listeners.append(added := Contained(listener, self.fail))
        try:
            yield
        finally:
            listeners.remove(added)

    def wake_soon(self) -> None:
        """Makes all waits check their conditions at the end of this round of the event loop."""
        # Not at once: the supervisor has yet to handle the start or the exit.
        self.reactor.at_end_of_round(self._wake)

    def _wake(self) -> None:
        for watcher in list(self._watchers):
            if watcher in self._watchers:
                with contained(self.fail):
                    watcher()
