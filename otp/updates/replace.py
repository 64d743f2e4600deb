"""Replaces one process with a new one, and restores the old version if the new one fails.

`policy.py` decides how. The supervisor's state machine does the stop, the start and the trial
period (`ReplaceChild`). Every attempt goes through `start`, and every undo through `_restore`.

`restart` works on any child, even a stopped one or a whole supervisor. `swap` needs a running
process, and loses none of its messages:

    stop_first:   hold, drain, take the state, stop the old process, start the new one, release
    start_first:  start the new one, hold, drain calls, release, drain streams, stop the old one

This module knows nothing about releases: the caller chooses the code of the next start.
"""

from __future__ import annotations

import contextlib
import math
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any

import msgspec
from msgspec.structs import replace

from otp.core import phrases
from otp.core.loop.reactor import Timer
from otp.core.messages import Reason
from otp.core.protocol.frames import CALLS_DONE, STREAMS_DONE, Failure, Shutdown
from otp.core.requests import (
    ChildInfo,
    StopChild,
)
from otp.core.text import shell_word
from otp.core.tree import WireChild
from otp.spec.diff import Path, is_awaited
from otp.spec.replicas import is_replica_group
from otp.supervisor import events as e
from otp.supervisor.replacement import NO_HOOKS, OTHER_USER, Replacement, may_read_state
from otp.supervisor.running import RunningSupervisor
from otp.supervisor.spawner import ChildProcess
from otp.supervisor.started_with import previous_version, what_changed
from otp.supervisor.states import held_up_by, keeps_failing, planned_state
from otp.updates.drain import Drainer, has_dynamic_children, has_messages, process_path, serves
from otp.updates.policy import (
    BRIEF_SECONDS,
    ROLLBACK_TRIAL_SECONDS_MAX,
    WAIT_SECONDS_MAX,
    ChildState,
    Mode,
    ReplacePolicy,
    drain_seconds,
    grace_seconds,
    options_of,
    replace_policy,
    runs_to_completion,
)
from otp.updates.shard_guard import ShardGuard
from otp.updates.singletons import LEASE_ENDED, lease_has_ended
from otp.updates.steps import RolledBack, Steps, SupervisorGone, UpdateAborted, aborting
from otp.updates.update import POLL_SECONDS, Update

TRIALS_MAX = 3
"""How often a trial begins again because the child has restarted with its siblings."""
TURN_SECONDS_MAX = 600.0
"""How long it then waits until the siblings before the child are ready."""
PARALLEL_MAX = 8
"""How many keys are replaced at a time. With more, each key's callers would wait longer."""
STATE_SECONDS_MIN = 5.0
"""The least time for `on_hand_over` in a deploy, however short `shutdown` is."""
_EXITED_EARLY = "it exited before on_hand_over had finished"
_DISCARD = "to deploy without that state, use `--discard-state`"
_NOR_PREVIOUS = f"its previous version {phrases.DID_NOT_START} either"


def _nothing(old: ChildProcess) -> None:
    return None


class SwapOptions(msgspec.Struct, frozen=True):
    """Lets the caller of a swap choose the new code. Each function gets the old process."""

    switch: Callable[[ChildProcess], None] = _nothing
    """Makes the next start of this child use the new code."""
    revert: Callable[[ChildProcess], None] = _nothing
    """Undoes `switch`, because the new process has not started."""
    mode: Mode = "swap"
    spec: Callable[[ChildProcess], WireChild | None] = _nothing
    """Returns the spec for the new process, unless it is the child's current one."""
    can_cancel: bool = False
    """Cancelling the update interrupts the drain or the start. An undo must not set this."""
    can_go_back: bool = True
    """Otherwise, the supervisor keeps trying the new code after a failed start."""


class SwapResult(msgspec.Struct, frozen=True):
    """The result of a swap. `new` is None if the child has ended, or needs no process."""

    old: ChildProcess
    new: ChildProcess | None = None
    handed_over: bool = False
    warning: str = ""


class _Swap(msgspec.Struct, frozen=True):
    """A swap in progress, as its steps pass it on."""

    replacement: Replacement
    request: e.ReplaceChild
    policy: ReplacePolicy
    options: SwapOptions


class ProcessReplacer:
    """Stops, starts and restores processes for one update. Its callers choose the order."""

    def __init__(self, update: Update) -> None:
        self._update = update
        self._progress = update.progress
        self._supervisors = update.supervisors
        self.drainer = Drainer(update)
        self.guard = ShardGuard(update)
        self.not_restored: list[Path] = []
        """The children whose previous version did not start either."""
        self.discards_state = update.kind == "rollback"
        """Whether the update goes on without a state that cannot be handed over."""
        self._first_tries: list[Replacement] = []

    # ------------------------------------------------------------ restarting a child

    def restart(
        self,
        path: Path,
        spec: e.ChildTree | None = None,
        *,
        mode: Mode = "restart",
        why: str = "",
        then: Steps[None] | None = None,
        run: WireChild | None = None,
        stopped: bool = False,
        old: ChildProcess | None = None,
        on_failure: Callable[[], None] = lambda: None,
    ) -> Steps[None]:
        """Gives a child a new process, perhaps with a new `spec`. Rolls back if that fails.

        The steps `then` follow the trial period. `run` is the spec for this one start. `stopped`
        means that this update has stopped the child already, and `old` was its process.
        `on_failure` is called as soon as the new process has failed, before the rollback.
        """
        id = path[-1]
        current = self._update.spec_at(path)
        supervisor = self._supervisors.supervisor_at(path[:-1])
        assert supervisor is not None, "it has the spec"
        options = options_of(spec or current, supervisor)
        ran = supervisor.child(id).is_active
        old = old or self._supervisors.process_at(path)
        child = ChildState(
            spec=current,
            parent=supervisor.spec,
            is_active=ran,
            is_serving=old is not None and serves(old),
            is_recurring=_is_recurring(supervisor, id),
        )
        policy = replace_policy(mode, child, spec or current, options)
        if_failed: e.IfFailed
        if spec is not None:  # after a failed reload, whatever ran must run again
            if_failed = "again" if ran else "stay"
        elif run is None and self._differs(old, current):
            # Its variables or folder have changed, so there is a previous version to go back to.
            if_failed = "again"
        else:  # going back would only repeat the start that has failed
            if_failed = "fail"
        request = replace(_request(id, policy), spec=spec, run=run, if_failed=if_failed)

        def begin() -> None:
            seconds = policy.stable_for
            self._update.work_on(path, "on trial" if seconds else "starting", seconds, waits=True)

        def has_stopped(answer: Any) -> None:
            # Only show a stop that has happened: the child may have been down already.
            if ran and not isinstance(answer, Failure):
                self._progress.emit(path, "stopped")
            begin()

        self._update.check_may_start(path)
        # There is nothing to stop now: the old process goes after the trial, or is gone already.
        if policy.start_first or stopped:
            begin()
        else:  # without waiting for the answer, so that no other request comes between the two
            self._update.work_on(path, "stopping", _shutdown_seconds(current))
            self._note_stop(path)
            self._supervisors.request(supervisor.pid, StopChild(id, returns=True), has_stopped)
        answer = yield from self.start(path, request, why)
        # A reload has replaced a running child. A replica group may start although a replica fails.
        if spec is not None and ran and not isinstance(answer, Failure):
            answer = yield from self.check_replicas(path, answer)
            if isinstance(answer, Failure):  # the machine has taken the new spec already
                problem = f"{phrases.DID_NOT_START}: {start_error(answer)}"
                yield from self.roll_back(path, old, problem, spec=current)
        if isinstance(answer, Failure):
            on_failure()
            yield from self._abort_restart(path, request, old, answer)
        # The new spec has passed its trial, so the record of the old one no longer applies.
        if spec is not None and answer.process:
            supervisor.child(id).forget_recurring()
            supervisor.child(id).forget_crashes()
        if then is not None:
            yield from then
        # A singleton has lost its lease during the restart, which must not look like a success.
        if ran and lease_has_ended(self._supervisors, "/".join(path)) and not answer.process:
            untested = "" if spec is None else "; it keeps its new spec, which is not tested"
            raise UpdateAborted(f"{self._supervisors.display_path(path)} {LEASE_ENDED}{untested}")
        if policy.start_first:
            self._update.work_on(path, "stopping the old one", _shutdown_seconds(current))
            yield from self._update.ask(path, e.AwaitStop(id))
        self._update.check_stopped(path)
        self._update.next_pause = options.pause or 0.0

    def _differs(self, old: ChildProcess | None, spec: e.ChildTree) -> bool:
        """Whether a new process would get other variables or folders than the old one had."""
        # Only a single process has a version to go back to, and a job must not run a second time.
        if old is None or not isinstance(spec, WireChild) or runs_to_completion(spec):
            return False
        new = self._supervisors.launcher.next_spec(spec, old.address)
        return old.has_started and bool(what_changed(old, new))

    def _abort_restart(
        self, path: Path, tried: e.ReplaceChild, old: ChildProcess | None, failure: Failure
    ) -> Steps[None]:
        """Aborts the update after a failed start, rolling back first if that can help."""
        display_path = self._supervisors.display_path(path)
        problem = f"{phrases.DID_NOT_START}: {start_error(failure)}"
        cause = f"{display_path} {problem}"
        # The new process has failed beside the old one, so nothing needs to be restored.
        if tried.start_first and self._supervisors.process_at(path) is not None:
            raise RolledBack(cause, outcome="its previous version is still running")
        if tried.if_failed == "fail":
            raise self._progress.failure_of(path, problem)
        if tried.if_failed == "stay":
            raise UpdateAborted(cause, outcome="it stays stopped, with its old spec")
        yield from self.roll_back(path, old, problem)

    def roll_back(
        self, path: Path, old: ChildProcess | None, problem: str, spec: e.ChildTree | None = None
    ) -> Steps[None]:
        """Restores the previous version, with a trial period of its own, and aborts the update."""
        id = path[-1]
        display_path = self._supervisors.display_path(path)
        previous = spec or self._update.spec_at(path)
        supervisor = self._supervisors.supervisor_at(path[:-1])
        seconds = 0.0
        if isinstance(previous, WireChild):
            stable_for = options_of(previous, supervisor).stable_for or 0.0
            seconds = min(stable_for, ROLLBACK_TRIAL_SECONDS_MAX)
        may_finish = previous.restart != "permanent"
        # Even a `permanent` child may exit normally, if it is known to do so after each run.
        if supervisor is not None and _is_recurring(supervisor, id):
            may_finish = True
        self._update.work_on(path, "rolling back", seconds, waits=True)
        run = None if old is None else previous_version(old)
        request = e.ReplaceChild(id, spec, run=run, stable_for=seconds, may_finish=may_finish)
        failure = yield from self._restore(path, request)
        if failure is not None:
            text = f"{_NOR_PREVIOUS}, and will keep being retried: {start_error(failure)}"
            raise UpdateAborted(f"{display_path} {problem}", outcome=text)
        raise RolledBack(
            f"{display_path} {problem}", outcome="its previous version is running again"
        )

    # ------------------------------------------------------------ swapping a running process

    def swap(self, old: ChildProcess, options: SwapOptions) -> Steps[SwapResult]:
        """Replaces a running process. If the new one fails, restores the old code and aborts."""
        interrupt = partial(
            self._update.check_interrupted, process_path(old), can_cancel=options.can_cancel
        )
        return self.guard.replacing(
            {process_path(old): None}, self._swap_now(old, options), interrupt
        )

    def swap_all(
        self,
        processes: Sequence[ChildProcess],
        options: SwapOptions,
        each: Callable[[SwapResult], None],
    ) -> Steps[None]:
        """Replaces keys in parallel. After a failure, only the swaps that have begun go on."""
        pending = deque(processes)

        def one_by_one() -> Steps[None]:
            try:
                with aborting():
                    while pending:
                        result = yield from self.swap(pending.popleft(), options)
                        each(result)
            except UpdateAborted:
                pending.clear()
                raise

        return self._update.driver.gather([one_by_one() for _ in range(PARALLEL_MAX)])

    def _swap_now(self, old: ChildProcess, options: SwapOptions) -> Steps[SwapResult]:
        if (place := self._supervisors.place_of(old)) is None:
            return SwapResult(old)
        supervisor, key = place
        with self.drainer.tracking(old) as replacement:
            yield from self.drainer.await_start(replacement, can_cancel=options.can_cancel)
            if replacement.has_exited:
                return SwapResult(old)
            self._update.check_may_start(process_path(old))
            run = options.spec(old)
            policy = _swap_policy(options.mode, old, supervisor, run)
            request = replace(_request(process_path(old)[-1], policy), run=run)
            if has_dynamic_children(supervisor):
                request = replace(request, key=key)
            swap = _Swap(replacement, request, policy, options)
            try:
                if not has_messages(old, supervisor):
                    yield from self._start_successor(swap)
                    in_time = True
                elif request.start_first:
                    in_time = yield from self._start_first(swap)
                else:
                    in_time = yield from self._stop_first(swap)
            finally:
                # In this order, so that no message goes to a process that is stopping.
                self._update.switchover.release(replacement)
                self._update.spawner.stop_deferred(old)
            if request.start_first:
                yield from self._update.ask(process_path(old), e.AwaitStop(request.id))
            loss = _state_loss(replacement, policy)
            if loss and replacement.is_state_asked:  # too late to keep it, but that is no success
                raise UpdateAborted(f"{old.path} {loss}")
            is_taken = replacement.new is not None and replacement.taken_by is replacement.new
            return SwapResult(
                old,
                replacement.new,
                handed_over=is_taken,
                warning=_warning(replacement, policy, in_time=in_time),
            )

    def _stop_first(self, swap: _Swap) -> Steps[bool]:
        """Drains and stops the old process, then starts the new. False if the drain was late."""
        replacement = swap.replacement
        options = swap.options
        old = replacement.old
        path = process_path(old)
        seconds = drain_seconds(swap.options.mode, old.spec)
        deadline = self._update.reactor.now() + seconds
        self._update.work_on(path, "stopping", seconds)
        self._update.switchover.hold(replacement)
        in_time = yield from self.drainer.drain(
            replacement, STREAMS_DONE, seconds, can_cancel=options.can_cancel
        )
        if options.can_cancel:
            self._update.check_cancelled()
        in_time = yield from self.drainer.finish(
            replacement, STREAMS_DONE, deadline, in_time=in_time
        )
        self._update.check_may_start(path)
        if not serves(old):  # it has crashed, or somebody else is stopping it
            yield from self._update.until(lambda: replacement.has_exited, WAIT_SECONDS_MAX)
            if not self._comes_back(old, swap.request):
                return True
        elif self._must_keep_state(swap):
            yield from self._take_state(swap)
        old.last_order = Shutdown(hands_over=swap.policy.hands_over, is_overdue=not in_time)
        yield from self._start_successor(swap)
        return in_time

    def _must_keep_state(self, swap: _Swap) -> bool:
        """An undo only reports a loss: the broken code must go in any case."""
        has_state = swap.policy.hands_over and swap.replacement.old.has_hooks
        return has_state and not (self.discards_state or self._update.trial.is_undoing)

    def _take_state(self, swap: _Swap) -> Steps[None]:
        """Gets the state while the old process can still go on. Aborts if there is none."""
        replacement = swap.replacement
        old = replacement.old
        path = process_path(old)

        def is_over() -> bool:
            if replacement.has_state or replacement.state_problem or replacement.has_exited:
                return True
            is_cancelled = swap.options.can_cancel and bool(self._update.cancelled_by)
            return is_cancelled or self._update.is_stopped(path)

        seconds = max(grace_seconds(old.spec), STATE_SECONDS_MIN)
        self._update.switchover.ask_for_state(replacement)
        yield from self._update.until(is_over, seconds)

        if swap.options.can_cancel:
            self._update.check_cancelled()
        self._update.check_may_start(path)
        if replacement.has_state:
            return
        if not serves(old):
            raise UpdateAborted(f"{old.path} lost its state: {_EXITED_EARLY}", advice=_DISCARD)
        late = f"it is busy, and on_hand_over has not finished within {seconds:g} s"
        raise would_lose_state(old.path, replacement.state_problem or late)

    def _start_first(self, swap: _Swap) -> Steps[bool]:
        """Starts the new process, then drains the old. False if the drain was late."""
        replacement = swap.replacement
        old = replacement.old
        old.defers_stop = True  # the supervisor would stop it before it has drained
        with self._obeying_early_stop(old):
            yield from self._start_successor(swap)
        seconds = drain_seconds(swap.options.mode, old.spec)
        deadline = self._update.reactor.now() + seconds
        self._update.work_on(process_path(old), "stopping the old one", seconds)
        self._update.switchover.hold(replacement)
        in_time = yield from self.drainer.drain(replacement, CALLS_DONE, seconds)
        yield from self.drainer.finish(replacement, CALLS_DONE, deadline, in_time=in_time)
        self._update.switchover.release(replacement)
        rest = max(deadline - self._update.reactor.now(), BRIEF_SECONDS)
        return (yield from self.drainer.drain(replacement, STREAMS_DONE, rest))

    @contextlib.contextmanager
    def _obeying_early_stop(self, old: ChildProcess) -> Iterator[None]:
        """Lets the supervisor stop the old process while its successor is not ready yet.

        In a group restart or a shutdown, the supervisor answers no request until that process has
        exited. Deferring the stop until the answer would be a deadlock.
        """
        timer: Timer

        def poll() -> None:
            nonlocal timer
            if old.is_stop_due:
                self._update.spawner.stop_deferred(old)
                old.defers_stop = True  # `Drainer.tracking` still needs it to find the successor
            else:
                timer = self._update.reactor.after(POLL_SECONDS, poll)

        timer = self._update.reactor.after(POLL_SECONDS, poll)
        try:
            yield
        finally:
            timer.cancel()

    def _comes_back(self, old: ChildProcess, request: e.ReplaceChild) -> bool:
        """Whether the supervisor restarts a child whose process has exited by itself."""
        supervisor = self._supervisors.supervisor_at(process_path(old)[:-1])
        # A key only starts with its next message, and a supervisor that is ending starts nothing.
        if old.key is not None or supervisor is None or supervisor.is_stopping:
            return False
        return planned_state(supervisor.child(request.id)) is not None

    def _start_successor(self, swap: _Swap) -> Steps[None]:
        """Switches to the new code and starts it. After a failure, switches back and aborts."""
        replacement = swap.replacement
        request = swap.request
        options = swap.options
        old = replacement.old
        path = process_path(old)
        seconds = request.stable_for
        self._update.work_on(path, "on trial" if seconds else "starting", seconds, waits=True)
        if old.key is not None:
            yield from self._update.ask(path, StopChild(old.pid))
        options.switch(old)
        try:
            with aborting():
                failure = yield from self._start_with_state(swap)
        except UpdateAborted as error:
            options.revert(old)
            # The old process has handed over its state, and no successor is there to take it.
            if replacement.has_state and self._supervisors.process_at(path) is None:
                # The error must keep its class, since callers look for `SupervisorGone`.
                error.args = (f"{error}; {old.path} lost its state",)
            if request.key and not self._comes_back(old, request):
                return  # dynamic children come and go, which is no fault of the new code
            raise
        problem: str | UpdateAborted
        if failure is not None:
            whose = "" if old.key is None else f" the key {self._supervisors.key_at(old.path)!r}"
            problem = f"{old.path} {phrases.DID_NOT_START}{whose}: {start_problem(failure)}"
        elif replacement.is_state_asked and (cause := _why_not_taken(replacement)):
            # The check before the deploy has missed it, as a key that has started since.
            problem = would_lose_state(old.path, cause)
            if replacement.new is not None and old.key is not None:
                yield from self._update.ask(path, StopChild(replacement.new.pid))
        else:
            return
        options.revert(old)
        outcome = ""
        if not options.can_go_back:
            yield from self._start_tracked(replacement, replace(request, if_failed="resume"))
        elif not request.start_first:
            # The old process is gone. With `start_first`, it would still be serving.
            self._update.work_on(path, "rolling back")
            # `revert` has chosen the code and the spec of this start.
            failure = yield from self._restore(path, replace(request, run=None), replacement)
            if failure is not None:
                outcome = f"{_NOR_PREVIOUS}: {start_problem(failure)}"
            else:
                outcome = _warning(replacement, swap.policy, in_time=True)
        if options.can_cancel:
            self._update.check_cancelled()
        raise UpdateAborted(problem, outcome=outcome)

    def will_retry(self, process: ChildProcess) -> bool:
        """Whether a failed start of this process is followed by one without the old state."""
        return any(one.taken_by is process for one in self._first_tries)

    def _start_with_state(self, swap: _Swap) -> Steps[Failure | None]:
        """Starts the successor. If the update may discard the state, tries without it too."""
        replacement = swap.replacement
        start = partial(
            self._start_tracked, replacement, swap.request, can_cancel=swap.options.can_cancel
        )
        if not self.discards_state or self._update.trial.is_undoing:
            return (yield from start())

        self._first_tries.append(replacement)
        try:
            failure = yield from start()
        finally:
            self._first_tries.remove(replacement)
        if failure is None or replacement.taken_by is None:
            return failure
        if swap.options.can_cancel and self._update.cancelled_by:
            return failure
        replacement.has_state = False
        try:
            second_failure = yield from start()
        finally:
            replacement.has_state = True  # the old code may need it back
        if second_failure is None:
            replacement.has_state = False
            replacement.state_problem = f"the new code did not take it: {start_problem(failure)}"
        return second_failure

    def _start_tracked(
        self, replacement: Replacement, request: e.ReplaceChild, *, can_cancel: bool = False
    ) -> Steps[Failure | None]:
        """Starts one successor, and ends its start if it hangs or is no longer wanted."""
        path = process_path(replacement.old)
        key = replacement.old.key

        def interrupt() -> None:
            new = replacement.new
            # A cancellation does not wait for a successor that is not ready yet.
            if can_cancel and self._update.cancelled_by and new and new.starting:
                self._update.spawner.stop_for(new, Reason("killed", "the update was cancelled"))

        def time_out() -> None:
            new = replacement.new
            health = new.spec.health if new else None
            has_own_limit = health and (health.ready or health.start_timeout)
            if new and new.starting and not has_own_limit:  # nothing else would end this start
                text = f"it was still starting after {WAIT_SECONDS_MAX:g} s"
                self._update.spawner.kill_late(new, Reason("killed", text))

        timer = self._update.reactor.after(
            grace_seconds(replacement.old.spec) + WAIT_SECONDS_MAX, time_out
        )
        try:
            with self._update.on_wake(interrupt):
                if key is None:
                    answer = yield from self.start(path, request)
                else:
                    self._update.check_may_start(path)
                    child = "/".join(path[:-1])
                    answer = yield lambda then: self._supervisors.start_key(
                        child, key, then, path[-1]
                    )
                    self._update.check_may_start(path)
        finally:
            timer.cancel()
        has_failed = isinstance(answer, Failure) and error_word(answer) == "start_failed"
        return answer if has_failed else None

    # ------------------------------------------------------------ the undo

    def _restore(
        self, path: Path, request: e.ReplaceChild, replacement: Replacement | None = None
    ) -> Steps[Failure | None]:
        """Starts the previous version, with any state that it had handed over.

        Returns the failure if that version does not start. Its supervisor then keeps trying.
        """
        if replacement is not None:
            if replacement.has_state:
                failure = yield from self._start_tracked(replacement, request)
                if failure is None:
                    return None
                replacement.has_state = False  # running without it is better than not running
                problem = start_problem(failure)
                replacement.state_problem = f"the old code did not take it back: {problem}"
            elif replacement.old.key is not None:
                return None  # its next message starts it
        request = replace(request, if_failed="resume")
        if replacement is None:
            answer = yield from self.start(path, request)
        else:
            answer = yield from self._start_tracked(replacement, request)
        if not isinstance(answer, Failure):
            return None
        self.not_restored.append(path)
        return answer

    # ------------------------------------------------------------ requests to the supervisor

    def start(self, path: Path, request: e.ReplaceChild, why: str = "") -> Steps[Any]:
        """Starts a process. Returns the child after its trial period, or the `Failure`."""
        supervisor = self._supervisors.supervisor_at(path[:-1])
        answer = yield from self._ask_in_turn(path, request)
        self._update.to_return.pop(path, None)
        if isinstance(answer, ChildInfo):
            self._update.child_updated(
                path, "started" if answer.process else "finished", answer.pid, why
            )
        # The start was tried. Every other answer means that it had no proper trial.
        if isinstance(answer, ChildInfo) or error_word(answer) == "start_failed":
            return answer
        self._update.check_may_start(path)
        child = self._supervisors.display_path(path)
        if error_word(answer) in ("interrupted", "waiting"):
            # Leave the start to the supervisor, or the later siblings would wait forever.
            yield from self._update.ask(path, e.StartAfter(first="", ids=path[-1:]))
            self._update.check_cancelled()
            if self._update.is_undo_due:  # report the crash, and not the wait that it has caused
                self._update.check_trial()
        if error_word(answer) == "waiting" and (step := self._failed_step_before(path)):
            raise UpdateAborted(
                f"{child} waits for {step}, which has failed",
                advice=f"see `otp logs {shell_word(step)}`",
            )
        aborted = UpdateAborted
        # A deploy treats this case apart, since the supervisor may come back.
        if supervisor is None or supervisor.is_stopping:
            aborted = SupervisorGone
        if error_word(answer) == "cancelled":
            cause = "by a request or because a supervisor above it has given up (see `otp events`)"
            raise aborted(f"cancelled: {child} was stopped, {cause}", state="cancelled")
        texts = {
            "interrupted": (
                f"{child} keeps being restarted along with its siblings; see `otp events`"
            ),
            "waiting": f"{child} is waiting for an earlier child and will start without a trial",
            "not_found": f"{child} no longer exists",
            "disconnected": "the tree was stopped or restarted in the meantime; try again",
            "noproc": (
                f"the supervisor of {child} was stopped or restarted in the meantime; try again"
            ),
        }
        raise aborted(texts.get(error_word(answer)) or f"{child}: {answer.text}")

    def _ask_in_turn(self, path: Path, request: e.ReplaceChild) -> Steps[Any]:
        """Repeats the request while the child restarts with its siblings. Returns the answer."""
        is_waiting = False
        interruptions = 0
        deadline = math.inf
        while True:
            self._update.check_may_start(path)
            answer = yield from self._update.ask(path, request)
            word = error_word(answer) if isinstance(answer, Failure) else ""
            if word == "interrupted":  # a restart of its group has cut the trial short
                interruptions += 1
                if interruptions > TRIALS_MAX:
                    return answer
            elif word == "waiting":  # a sibling before it is not ready
                is_late = self._update.reactor.now() > deadline
                if is_late or self._update.cancelled_by or self._undoes_behind_failure(path):
                    return answer
                if self._failed_step_before(path):
                    return answer
            else:
                return answer

            if not is_waiting:
                is_waiting = True
                restore_phase = self._phase_restorer(path)
                # Each wait gets the full time. But each retry of a sibling begins another wait,
                # which must not put off an undo forever.
                is_first_wait = deadline == math.inf
                if is_first_wait or not self._update.is_undo_due:
                    deadline = self._update.reactor.now() + TURN_SECONDS_MAX
                self._update.begin_wait(path)
            yield from self._update.sleep(POLL_SECONDS)
            if not self._supervisors.child(path).waits_for_sibling:
                is_waiting = False
                restore_phase()

    def _phase_restorer(self, path: Path) -> Callable[[], None]:
        """Returns a function that ends a wait, and shows the present phase again."""
        shown = self._progress.info
        waits = shown.phase == "on trial"
        return partial(self._update.work_on, path, shown.phase, shown.seconds, waits=waits)

    def _failed_step_before(self, path: Path) -> str:
        """Returns the failed `ready: exit` child for which this child waits, or ""."""
        waiting = self._supervisors.display_path(path)
        for above in self._supervisors.all():
            for step in (above.child(spec.id) for spec in above.specs if is_awaited(spec)):
                is_cause = keeps_failing(step) and waiting in held_up_by(step)
                if is_cause and not self._supervisors.launcher.would_skip(step):
                    return above.path_of(step.id)
        return ""

    def _undoes_behind_failure(self, path: Path) -> bool:
        """Whether an undo waits for a child whose sibling has failed to start.

        An undo needs no trial, and its wait would keep the operator from going back.
        """
        above = self._supervisors.supervisor_at(path[:-1])
        return bool(self._update.trial.is_undoing and above and above.start_failures())

    def check_replicas(self, path: Path, answer: Any) -> Steps[Any]:
        """Returns the answer to a start, or a `Failure` if a replica did not start.

        With `give_up: wait`, their supervisor counts as started, and retries. It is stopped here.
        """
        # The start has failed anyway, or the child is no running supervisor and has no replicas.
        if isinstance(answer, Failure) or (inner := self._supervisors.supervisor_at(path)) is None:
            return answer
        reasons = inner.start_failures()
        # No start below it has failed, or it is an ordinary supervisor, which may go on retrying.
        if not (reasons and is_replica_group(inner.spec)):
            return answer
        yield from self.stop(path, returns=True)
        return Failure("supervisor", f"start_failed: {reasons[0]}")

    def _note_stop(self, path: Path) -> None:
        if self._supervisors.child(path).is_active:
            self._update.to_return[path] = None

    def stop(self, path: Path, *, returns: bool = False) -> Steps[None]:
        """Stops a child. `returns` means that this update will start it again."""
        spec = self._supervisors.child(path).spec
        self._update.work_on(path, "stopping", _shutdown_seconds(spec) if spec else 0.0)
        self._note_stop(path)
        answer = yield from self._update.ask(path, StopChild(path[-1], returns=returns))
        if not isinstance(answer, Failure):
            self._progress.emit(path, "stopped")
        elif error_word(answer) not in ("not_found", "noproc"):
            # Those two mean that the child or its supervisor is gone, which is as good as a stop.
            raise UpdateAborted(
                f"cannot stop {self._supervisors.display_path(path)}: {answer.text}"
            )


def _request(id: str, policy: ReplacePolicy) -> e.ReplaceChild:
    return e.ReplaceChild(
        id,
        start_first=policy.start_first,
        stable_for=policy.stable_for,
        if_failed="again",
        may_finish=policy.may_finish,
    )


def _swap_policy(
    mode: Mode, old: ChildProcess, supervisor: RunningSupervisor, run: WireChild | None
) -> ReplacePolicy:
    running = supervisor.child(process_path(old)[-1])
    child = ChildState(
        spec=running.spec or old.spec,
        parent=supervisor.spec,
        is_recurring=running.is_recurring,
        has_hooks=old.has_hooks,
    )
    new = run or child.spec
    return replace_policy(mode, child, new, options_of(new, supervisor))


def _is_recurring(supervisor: RunningSupervisor, id: str) -> bool:
    """Whether a child is known to exit when its work is done, and to be started again."""
    if is_replica_group(supervisor.spec):  # this replica may still be busy with its first run
        return supervisor.has_recurring_child
    return supervisor.child(id).is_recurring


def _shutdown_seconds(spec: e.ChildTree) -> float:
    return 0.0 if isinstance(spec.shutdown, str) else float(spec.shutdown)


def error_word(failure: Failure) -> str:
    """OTP's word for the error."""
    return failure.text.partition(":")[0] if failure.kind == "supervisor" else failure.kind


def start_error(failure: Failure) -> str:
    return failure.text.removeprefix("start_failed: ")


def start_problem(failure: Failure) -> str:
    return start_error(failure).removeprefix("crash: ")


def _warning(replacement: Replacement, policy: ReplacePolicy, *, in_time: bool) -> str:
    old = replacement.old
    problems = []
    if not in_time:
        seconds = grace_seconds(old.spec)
        problems.append(f"was still busy after {seconds:g} s (shutdown), so it was told to stop")
    if loss := _state_loss(replacement, policy):
        problems.append(loss)
    return f"{old.path} {', and '.join(problems)}" if problems else ""


def _state_loss(replacement: Replacement, policy: ReplacePolicy) -> str:
    """Says what has become of a state that the successor should have, or returns ""."""
    # `new` is None again once a successor has exited, even one that had taken the state.
    if not (policy.hands_over and replacement.old.has_hooks) or replacement.new is None:
        return ""
    if not replacement.has_state:
        return f"lost its state: {replacement.state_problem or _EXITED_EARLY}"
    if cause := _why_not_taken(replacement):
        return f"lost its state: {cause}"
    if replacement.state_problem:
        return f"lost the last changes to its state: {replacement.state_problem}"
    return ""


def _why_not_taken(replacement: Replacement) -> str:
    """Returns why a running successor has not got the state that was there for it, or ""."""
    new = replacement.new
    if new is None or replacement.taken_by is new:
        return ""
    return NO_HOOKS if may_read_state(replacement.old.spec, new.spec) else OTHER_USER


def would_lose_state(path: str, cause: str, *, outcome: str = "") -> UpdateAborted:
    """Returns the error of a deploy that ends in order to keep the state of a worker."""
    return UpdateAborted(f"{path} would lose its state: {cause}", outcome=outcome, advice=_DISCARD)
