"""Moves running processes to a new release, and back again if the release fails."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import groupby
from typing import Any

from msgspec.structs import replace

from otp.core.imports import import_limit
from otp.core.messages import Reason
from otp.core.protocol.frames import Failure
from otp.core.protocol.paths import is_in_any
from otp.core.requests import DeployInfo
from otp.core.status.states import is_down, is_in_crash_loop
from otp.core.text import shell_word
from otp.core.tree import WireChild, WireSupervisor, walk
from otp.releases.table import Release, Reuse
from otp.spec.diff import AnyChange, Replace
from otp.spec.groups import Outdated
from otp.supervisor import events as e
from otp.supervisor.calls import Respond
from otp.supervisor.releases.manager import ReleaseManager
from otp.supervisor.running import RunningSupervisor
from otp.supervisor.spawner import ChildProcess
from otp.supervisor.states import rows
from otp.updates.deploy_plan import (
    address_of,
    is_dynamic,
    leaves,
    path_of,
    runs_once,
    stable_seconds,
    with_fixed_variables,
)
from otp.updates.drain import serves
from otp.updates.folder_checks import FolderChecks
from otp.updates.groups import GroupKeeper
from otp.updates.input_checks import InputChecks
from otp.updates.members import Member, members
from otp.updates.next_step import NextStep
from otp.updates.outgoing import OutgoingCode
from otp.updates.policy import STABLE_SECONDS, Mode, options_of
from otp.updates.progress import DeploySummary
from otp.updates.recovery import Recovery
from otp.updates.replace import (
    TURN_SECONDS_MAX,
    ProcessReplacer,
    SwapOptions,
    SwapResult,
    start_problem,
)
from otp.updates.rollout import Rollout
from otp.updates.singletons import LEASE_ENDED, lease_has_ended
from otp.updates.steps import Steps, SupervisorGone, UpdateAborted, aborting
from otp.updates.untested import waiting_children
from otp.updates.update import POLL_SECONDS, Update

LOAD_SECONDS_MAX = 600.0
"""How long an update waits until a release is saved, or until a durable child is checked.
Imports have a shorter limit of their own."""
PASSES_MAX = 5
"""How often an update checks for processes that have started with the wrong code meanwhile."""
UNCHANGED = "nothing was changed"


class _Undone(UpdateAborted):
    """Ends an update whose undo has met no problem.

    `CodeChange.run` adds what is running, after the last wait: until then, a child may still crash.
    """


class CodeChange:
    """Loads a release, replaces processes, watches them for a trial period, and undoes that.

    Only one runs at a time, since each may restore all pins of the release table.
    """

    def __init__(self, update: Update, releases: ReleaseManager, info: DeployInfo) -> None:
        update.loads_code = True
        update.is_dry_run = info.dry_run
        self._update = update
        self._trial = update.trial
        self._supervisors = update.supervisors
        self.replacer = ProcessReplacer(update)
        self.releases = releases
        self.summary = DeploySummary(update.progress, info)
        self.inputs = InputChecks(update, releases, self.summary)
        self.folders = FolderChecks(update, releases, self.summary)
        self.groups = GroupKeeper(update, self.replacer, self.summary)
        self.recovery = Recovery(update)
        self.next_step = NextStep(update, releases)
        self._mode: Mode = "deploy" if update.is_deploy_or_rollback else "swap"
        self.outgoing = OutgoingCode(update, releases)
        # Only a deploy or rollback steps into crash loops and gives advice, but not in a dry run.
        self._switches_release = update.is_deploy_or_rollback and not update.is_dry_run
        self._interrupted: set[str] = set()  # the addresses whose supervisor exited in their turn
        self._down: set[str] = set()  # the addresses that the plan lists as not running
        self.has_begun_loading = False  # until then, a failure is a refusal
        self.is_unchanged = False  # a deploy or rollback has found its code and tree running
        self._older: set[int] = set()  # the serials of the processes from before the trial
        self._rebuilding = ""  # the address of the child that `introduce` is replacing

    def run(self, steps: Steps[None]) -> Steps[None]:
        """Takes the steps of the update. No release is deleted meanwhile: an undo may need it."""
        with self.releases.holding(), ExitStack() as stack:
            if self._switches_release:
                stack.enter_context(self.outgoing.excused())
            self.summary.report(previous=self.releases.table.current.name)
            try:
                with aborting():
                    yield from self.groups.run(steps)
            except UpdateAborted as error:
                if self._trial.is_undoing:
                    yield from self.inputs.after_undo()
                    yield from self.next_step.await_probe()
                self._report(has_failed=error.state == "failed" and not self._trial.is_committed)
                if isinstance(error, _Undone):
                    raise UpdateAborted(error, error.state, outcome=self._outcome()) from None
                raise
            # After a real switch, the children that the old code has held up may start at last.
            if self._switches_release and not self.is_unchanged:
                yield from self.next_step.await_starts()
            self._report(has_failed=False)
            self.summary.report(step="")

    def _report(self, *, has_failed: bool) -> None:
        self.inputs.report()
        if self._switches_release:
            self.summary.report(next_step=self.next_step.text(has_failed=has_failed))

    # ------------------------------------------------------------ loading

    def save(
        self,
        tree: WireSupervisor,
        folder: str = "",
        preload: tuple[str, ...] | None = None,
        setup: str | None = None,
        *,
        reuse: Reuse = "any",
    ) -> Steps[Release]:
        """Saves the code on disk, for this tree and for the children that requests have added."""
        self.has_begun_loading = True
        self.summary.report(step="saving")
        declared = {spec.modules for spec in leaves(self._supervisors.tree)}
        specs = leaves(tree)
        for supervisor in self._supervisors.all(filter(None, [self._supervisors.root])):
            for child in supervisor.specs:
                lasting = (spec for spec in leaves(child) if spec.restart != "temporary")
                specs += [spec for spec in lasting if spec.modules not in declared]
        modules = self.releases.modules_of(specs)
        saved: Release | str = yield from self.await_result(
            lambda then: self.releases.save(
                folder, modules, then, preload=preload, setup=setup, tree=tree, reuse=reuse
            )
        )
        if isinstance(saved, str):
            raise UpdateAborted(saved, outcome=UNCHANGED)
        self.inputs.after_save(saved)
        return saved

    def import_release(self, release: Release, tree: WireSupervisor) -> Steps[None]:
        """Imports a release in its fork server, to find errors before any process stops."""
        self.has_begun_loading = True
        self.summary.report(step="importing", release=release.name)
        if problem := (yield from self.folders.check_imports(release)):
            raise UpdateAborted(problem, outcome=UNCHANGED)
        if not self._update.is_dry_run:
            self.releases.mark_deploy(release)
        extension = max(release.import_extension, import_limit.extension_for(tree))
        problem = yield from self.await_result(
            lambda then: self.releases.prepare(release, then, tree), extension=extension
        )
        if problem:
            raise UpdateAborted(f"cannot load release {release.name}: {problem}", outcome=UNCHANGED)
        # This comes before the plan, which only has the children of running supervisors.
        if self._switches_release:
            table = self.releases.table
            yield from self.outgoing.revive(lambda address: table.at(address) is not release)

    def await_result(
        self, begin: Callable[[Respond], None], *, extension: float = 0.0
    ) -> Steps[Any]:
        """Returns the result of work outside the event loop. A cancellation does not wait."""
        seconds = LOAD_SECONDS_MAX + extension
        results = yield from self._update.results_of(begin, seconds, can_cancel=True)
        if self._update.cancelled_by:
            raise UpdateAborted(
                f"cancelled by {self._update.cancelled_by}", outcome=UNCHANGED, state="cancelled"
            )
        if not results:
            problem = f"{self.summary.info.step} the release took more than {seconds:g} s"
            raise UpdateAborted(problem, outcome=UNCHANGED)
        return results[0]

    # ------------------------------------------------------------ the trial

    @contextmanager
    def watching(self, rollout: Rollout) -> Iterator[None]:
        """Within the block, a crash of the new code reverts the rollout, and does not count."""

        def fail(process: ChildProcess, problem: str) -> None:
            if not self._trial.has_passed:
                self._trial.fail(process.path, problem)
                rollout.revert()

        def exited(above: RunningSupervisor, _: int, process: ChildProcess, reason: Reason) -> None:
            self._update.wake_soon()
            if lease_has_ended(self._supervisors, process.address):
                if self.is_on_trial(rollout, process):  # so its new code is untested
                    fail(process, LEASE_ENDED)
                return
            # An ordered stop is no crash, and neither is an `__init__` that raises `Ignore`.
            if process.stopping or process.ignored:
                return
            has_failed = reason.kind not in ("normal", "shutdown")
            if not self.is_on_trial(rollout, process):
                if has_failed:
                    self.recovery.crashed(process)
                else:
                    self.recovery.finished(process)
                return
            is_job = runs_once(process.declared, above.spec)
            may_finish = is_job or above.child(process.spec.id).is_recurring
            may_finish |= getattr(process.spec, "recycle", None) is True
            # A rebuilt child is starting. Even a normal exit fails, unless it is meant to finish.
            if self._rebuilding and is_in_any(process.address, [self._rebuilding]):
                if has_failed or not may_finish:  # the old spec starts next, with the old code
                    rollout.withdraw(self._rebuilding)
                    has_failed = True
            elif is_job:
                # Otherwise, the result of a job is no part of the trial.
                return
            if not has_failed:
                return
            process.exit_counts = False
            if is_dynamic(above.spec) and not process.has_started:
                return  # its caller gets the error, and may have passed a bad key or argument
            if not process.has_started and self.replacer.will_retry(process):
                return
            if process.has_hooks and process.has_started and self._switches_release:
                self.summary.warn(f"{process.path} lost its state: it crashed with the new code")
            what = "exited during the trial" if process.has_started else "did not start"
            fail(process, f"{what}: {reason.text or reason}")

        self._older = {*self._update.spawner.processes}
        # The children that are down without being in a crash loop, so they get no turn for now.
        self._down = {
            member.address
            for member in self._swappable(rollout)
            if member.process is None and not member.is_failing
        }
        self.outgoing.watch(rollout, self._older, fail)
        self.recovery.begin()
        self.next_step.begin()
        self._remember_variables(rollout)
        rollout.begin()
        try:
            with self._update.on_exit(exited):
                yield
        finally:
            rollout.end()
            self._older = set()

    def _remember_variables(self, rollout: Rollout) -> None:
        """Makes the old code start with the values that it had: an env file may be what is broken.

        The rollout keeps them, since a supervisor may restart a child before the undo reaches it.
        """
        for member in members(self._supervisors.root):
            # An undo restarts neither jobs nor children that had no process.
            if member.process is None or member.runs_once:
                continue
            env_file = member.process.spec.env_file
            # It reads no env file, or this update does not touch it.
            if env_file is None or not is_in_any(member.address, rollout.scope):
                continue
            rollout.remember(
                member.spec_address, with_fixed_variables(member.spec, env_file.values)
            )

    def is_on_trial(self, rollout: Rollout, process: ChildProcess) -> bool:
        """Whether this process got new code or a new spec from the rollout, and may be undone."""
        # The process is from before the rollout, or it is too late for an undo.
        if process.serial in self._older or self._trial.has_passed:
            return False
        return rollout.has_given(process.address, process.release, process.declared)

    def shared_trial(self, rollout: Rollout, tree: WireSupervisor) -> Steps[None]:
        """Watches all new processes for the longest `stable_for` among them.

        Then checks that they run from the new release's folder.
        """
        yield from self.groups.catch_up(partial(_follows_now, rollout))
        yield from self._await_starts(rollout)
        untested = waiting_children(self._supervisors, rollout, self.releases.includes)
        seconds = max(
            (
                stable_seconds(tree, member.address, member.process.declared, STABLE_SECONDS)
                for member in members(self._supervisors.root)
                if member.process
                and not member.runs_once
                and self.is_on_trial(rollout, member.process)
            ),
            default=0.0,
        )
        self.summary.report(step="trial")
        self._update.work_on((), "on trial", seconds, waits=True)
        yield from self._update.until(
            lambda: bool(self._trial.crash or self._update.cancelled_by), seconds
        )
        self._update.check_trial()
        # An added program may be on trial without being in the release. It may run anywhere.
        on_trial = [
            member
            for member in members(self._supervisors.root)
            if member.process and member.process.release is rollout.new
            if self.is_on_trial(rollout, member.process)
        ]
        problem = yield from self.folders.check_processes(
            rollout.new, on_trial, trial_seconds=seconds
        )
        self._update.check_trial()
        if problem:
            raise UpdateAborted(problem)
        for member in members(self._supervisors.root):
            # The child has passed, so its earlier crashes were those of other code.
            if member.process and self.is_on_trial(rollout, member.process):
                self._supervisors.child(member.address).forget_crashes()
        # `--new-code` needs no such note: an ordinary restart of these children follows.
        if untested and self._mode == "deploy":
            self.inputs.note(
                f"not tested, since they were still waiting to start: {', '.join(untested)}; "
                "they get the new code without a full trial, so check `otp status`"
            )
        if self._update.kind == "deploy":
            self._note_liveness(rollout)

    def _note_liveness(self, rollout: Rollout) -> None:
        """Adds a note for each child whose trial was too short for its `liveness` probe."""
        doubts: dict[str, str] = {}  # one for all replicas or keys of a child
        for member in members(self._supervisors.root):
            process = member.process
            # Only a `liveness` probe that is failing, or has no result, needs a note.
            if not (process and process.health and process.health.liveness_doubt):
                continue
            if not member.runs_once and self.is_on_trial(rollout, process):
                doubts[member.display_path] = process.health.liveness_doubt
        advice = "make `update.stable_for` longer than the probe's `interval` times its `failures`"
        for path, doubt in doubts.items():
            problem = f"the trial of {path} has ended, but its `liveness` probe {doubt}"
            self.inputs.note(f"{problem}; to undo a release that fails it, {advice}")

    def _await_starts(self, rollout: Rollout) -> Steps[None]:
        """Waits for new processes that supervisors have started by themselves."""
        deadline = self._update.reactor.now() + TURN_SECONDS_MAX
        for member in list(self._swappable(rollout)):
            if (process := member.process) is None or not self.is_on_trial(rollout, process):
                continue
            # A process that exits during its start loses its place, which also ends the wait.
            while process.starting and self._supervisors.place_of(process):
                self._update.check_trial()
                if self._update.reactor.now() > deadline:
                    raise UpdateAborted(f"{process.path} is not ready after {TURN_SECONDS_MAX:g} s")
                yield from self._update.sleep(POLL_SECONDS)

    # ------------------------------------------------------------ replacing

    def stale(self, rollout: Rollout) -> list[Member]:
        """The children that need a new process."""
        return [member for member in self._swappable(rollout) if _is_stale(rollout, member)]

    def _swappable(self, rollout: Rollout) -> Iterator[Member]:
        for member in members(self._supervisors.root):
            # A new process would undo a stop: that of a request, or that of its supervisor.
            if not member.child.is_enabled or member.supervisor.is_stopping:
                continue
            # A job would repeat its work, and a child outside the release has no new code.
            if member.runs_once or not self.releases.includes(member.spec):
                continue
            if rollout.covers(member.address):
                yield member

    def replace_all(self, rollout: Rollout, early_jobs: Collection[str] = ()) -> Steps[None]:
        """Replaces processes until none in the scope has the old code.

        `early_jobs` has the addresses of the jobs that have been given the new code already.
        """
        self.summary.report(step="replacing")
        for _ in range(PASSES_MAX):
            was_down = False
            if self._switches_release:
                was_down = yield from self.outgoing.revive(rollout.changes)
            stale = self.stale(rollout)
            self.summary.expect(member.display_path for member in stale)
            for batch in _batches(stale):
                yield from self.groups.make_way(batch[0].address, partial(_follows_now, rollout))
                yield from self._update.between_children()
                self._update.check_trial()
                yield from self._take_turn(rollout, batch)
            self._update.check_trial()
            # The work of a job cannot be undone, so jobs get the new code only after the trial.
            rollout.advance_all(but=[at for at in self._jobs() if at not in early_jobs])
            # This pass found no old process, and no restarting supervisor that could bring one.
            if not (stale or was_down):
                return
        if stale := self.stale(rollout):
            raise UpdateAborted(
                f"{stale[0].display_path} keeps restarting",
                advice=f"see `otp logs {shell_word(stale[0].display_path)}`",
            )

    def _jobs(self) -> Iterator[str]:
        for address, spec, above in walk(self._supervisors.tree):
            # Dynamic jobs share a template, which has the address of their supervisor.
            if isinstance(spec, WireChild) and runs_once(spec, above):
                yield address.rpartition("/")[0] if is_dynamic(above) else address

    def _take_turn(self, rollout: Rollout, batch: Sequence[Member]) -> Steps[None]:
        """Replaces a batch. If its supervisor restarts meanwhile, the next pass tries again."""
        first = batch[0]
        if not is_dynamic(first.supervisor.spec):  # in a crash loop, it has another process by now
            first = replace(first, process=first.child.process)
            if not _is_stale(rollout, first):
                return
            batch = [first]
        if first.address in self._down:  # it was waiting for a sibling, and has started since
            self._down.remove(first.address)
            self.summary.unplan(first.display_path, "leave")
        try:
            yield from self._replace_batch(rollout, batch)
        except SupervisorGone:
            # Only a deploy or rollback that is still wanted waits for the supervisor to return.
            if not self._switches_release or self._update.cancelled_by:
                raise
            if first.address in self._interrupted:
                # It may never stay up for a whole turn, so the shared trial has to do.
                rollout.advance(first.address)
            self._interrupted.add(first.address)
            yield from self.outgoing.await_stops()
            self._update.check_trial()
            if not self.outgoing.comes_back(first.supervisor):
                raise

    def _replace_batch(self, rollout: Rollout, batch: Sequence[Member]) -> Steps[None]:
        first = batch[0]

        def new_spec(old: ChildProcess) -> WireChild | None:
            switch = rollout.switch_at(old.address)
            return switch.new if switch else None

        def count(swapped: SwapResult) -> None:
            self.summary.warn(swapped.warning)
            self._update.check_trial()
            if swapped.new is not None:
                self.summary.count(first.display_path, "replace", handed_over=swapped.handed_over)
                if swapped.new.key is not None:  # the swap has announced all others
                    self._update.child_updated(
                        path_of(swapped.new.address), "started", swapped.new.os_pid
                    )

        if first.is_failing:
            yield from self._start_failing(rollout, first)
            return
        if first.process is None:
            return  # it has started since, and the next pass finds its process
        options = SwapOptions(
            switch=lambda old: rollout.advance(old.address),
            revert=lambda old: rollout.retreat(old.address),
            mode=self._mode,
            spec=new_spec,
            can_cancel=True,
        )
        yield from self._swap_batch(batch, options, count)
        self._update.next_pause = options_of(first.spec, first.supervisor).pause or 0.0

    def _swap_batch(
        self, batch: Sequence[Member], options: SwapOptions, each: Callable[[SwapResult], None]
    ) -> Steps[None]:
        processes = [member.process for member in batch if member.process is not None]
        if batch[0].supervisor.spec.per_key:
            yield from self.replacer.swap_all(processes, options, each)
        else:
            result = yield from self.replacer.swap(processes[0], options)
            each(result)

    def _start_failing(self, rollout: Rollout, member: Member) -> Steps[None]:
        """Starts a child in a crash loop at once, since the new code is probably its fix."""
        path = path_of(member.address)
        switch = rollout.switch_at(member.address)
        rollout.advance(member.address)
        self._update.work_on(path, "starting")
        request = e.ReplaceChild(path[-1], run=switch.new if switch else None, if_failed="resume")
        answer = yield from self.replacer.start(path, request)
        if isinstance(answer, Failure):
            display_path = self._supervisors.display_path(path)
            raise UpdateAborted(
                f"{display_path} did not start: {start_problem(answer)}",
                outcome="it was not running before either",
                advice=f"use `otp stop {shell_word(display_path)}` to leave it out",
            )
        self.summary.count(member.display_path, "replace")

    def introduce(self, rollout: Rollout, change: AnyChange, steps: Steps[None]) -> Steps[None]:
        """Takes the steps of a reload for one change, with the new code."""
        address = address_of(change)
        rollout.introduce(address)
        self._rebuilding = address if isinstance(change, Replace) else ""
        try:
            yield from steps
        finally:
            self._rebuilding = ""

    # ------------------------------------------------------------ the undo

    def swap_back(self, rollout: Rollout) -> Steps[list[str]]:
        """Gives the old code to all that have the new code. Returns the problems with that."""
        rollout.revert()  # first, so that a crash during the undo also starts the old code
        self._trial.is_undoing = True
        self.summary.report(step="undoing")
        problems: list[str] = []

        def remaining() -> list[Member]:
            return [
                member
                for member in self._swappable(rollout)
                if member.process and self.is_on_trial(rollout, member.process)
            ]

        def was_replaced(address: str) -> bool:
            process = self._supervisors.child(address).process
            # The child is down, still has its process from before the trial, or is in no release.
            if process is None or process.serial in self._older or process.release is None:
                return False
            return rollout.covers(address) and rollout.changes(address)

        def is_due(pair: Outdated) -> bool:
            # The undo goes backwards, so a later member gets its old code before its sibling does,
            # and must restart once more. Members that were not reached may work as they are, and
            # could lose their state.
            were_both_replaced = was_replaced(pair.address) and was_replaced(pair.sibling)
            is_out_of_order = were_both_replaced and not pair.is_earlier
            return _follows_now(rollout, pair) or is_out_of_order

        for _ in range(PASSES_MAX):
            problems += yield from self._restart_each(remaining()[::-1])
        yield from self.groups.restore(is_due)
        return problems + [
            f"{member.display_path} still runs {rollout.new.name}" for member in remaining()
        ]

    def _restart_each(self, chosen: Sequence[Member]) -> Steps[list[str]]:
        """Gives these members new processes, even if some fail. Returns the problems."""
        options = SwapOptions(mode=self._mode)
        problems: list[str] = []

        def warn(result: SwapResult) -> None:
            self.summary.warn(result.warning)

        for batch in _batches(chosen):
            path = path_of(batch[0].address)
            try:
                with aborting():
                    if batch[0].is_failing:
                        request = e.ReplaceChild(path[-1], if_failed="resume")
                        yield from self.replacer.start(path, request)
                    else:
                        yield from self._swap_batch(batch, options, warn)
            except UpdateAborted as error:
                if error.state == "failed":
                    problems.append(str(error))
        return problems

    def error_after_undo(self, cause: UpdateAborted, problems: Sequence[str]) -> UpdateAborted:
        """Returns the error that ends the update. `problems` are those of the undo."""
        root = self._supervisors.root
        if root is None or root.is_stopping:  # no child is expected to run
            return _Undone(cause, cause.state)
        problems = [*problems[:1]]
        if down := list(dict.fromkeys(self._still_down())):
            problems.append(f"{', '.join(down)} {'is' if len(down) == 1 else 'are'} not running")
        if problems:
            outcome = f"going back failed too: {'; '.join(problems)}"
            return UpdateAborted(cause, cause.state, outcome=outcome, advice="see `otp status`")
        return _Undone(cause, cause.state)

    def _outcome(self) -> str:
        """Describes the node after an undo that has met no problem."""
        table = self.releases.table
        if not self._everything_runs():
            return f"the release is still {table.current.name}"
        if table.is_mixed:
            return "everything runs its previous code again"
        return f"everything runs {table.current.name} again"

    def _everything_runs(self) -> bool:
        root = self._supervisors.root
        if root is None or root.is_stopping:
            return False
        # These are the rules of `otp status`. A child in a crash loop may be up for a moment.
        now = time.time()
        if any(is_down(row) or is_in_crash_loop(row, now) for row in rows(root)):
            return False
        if self.next_step.had_crash_loop:  # a trial that it has passed since has reset its count
            return False
        # Nor may this line contradict the advice that follows it, which has rules of its own.
        return not self.next_step.text(has_failed=True)

    def _still_down(self) -> Iterator[str]:
        for address in self.recovery.down():
            yield self._supervisors.display_path(path_of(address))
        for path in self.replacer.not_restored:  # these include keys and dynamic children
            process = self._supervisors.process_at(path)
            # Its supervisor has kept trying, and may have succeeded by now.
            if process is None or not serves(process):
                yield self._supervisors.display_path(path)


def _follows_now(rollout: Rollout, pair: Outdated) -> bool:
    """A child that is removed or rebuilt after the commit may be unable to start again."""
    return pair.follows and not rollout.is_leaving(pair.address)


def _is_stale(rollout: Rollout, member: Member) -> bool:
    if (process := member.process) is None:
        # Without a process, only a child in a crash loop gets a turn, and only one.
        return member.is_failing and rollout.is_pending(member.address)
    # It has imported files from the disk that differ from its release.
    if process.has_unsaved_code:
        return True
    return not rollout.is_new(member.address, process.release, process.declared)


def _batches(stale: Sequence[Member]) -> Iterator[list[Member]]:
    """The keys of a child are replaced together, and all other processes one at a time."""
    for supervisor, group in groupby(stale, lambda member: member.supervisor):
        if supervisor.spec.per_key:
            yield list(group)
        else:
            yield from ([member] for member in group)
