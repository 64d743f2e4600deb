"""Moves running processes to a new release, and back again if the release fails."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import groupby
from typing import Any

from msgspec.structs import replace

from otp.core import import_limit
from otp.core.frames import Failure
from otp.core.messages import Reason
from otp.core.paths import is_in_any
from otp.core.requests import DeployInfo
from otp.core.tree import WireChild, WireSupervisor, walk
from otp.releases.table import Release, Reuse
from otp.spec.diff import AnyChange, Replace
from otp.spec.groups import Outdated
from otp.supervisor import events as e
from otp.supervisor.calls import Respond
from otp.supervisor.releases.manager import ReleaseManager
from otp.supervisor.running import RunningSupervisor
from otp.supervisor.spawner import ChildProcess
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


class CodeChange:
    """Loads a release, replaces processes, watches them for a trial period, and undoes that.

    Only one runs at a time, since each may restore all pins of the release table.
    """

    def __init__(self, update: Update, releases: ReleaseManager, info: DeployInfo) -> None:
        self._update = update
        self._progress = update.progress
        self._supervisors = update.supervisors
        self.replacer = ProcessReplacer(update)
        self.releases = releases
        self.summary = DeploySummary(update.progress, info)
        self.inputs = InputChecks(update, releases, self.summary)
        self.folders = FolderChecks(update, releases, self.summary)
        self.groups = GroupKeeper(update, self.replacer, self.summary)
        self.recovery = Recovery(update)
        self.next_step = NextStep(update, releases)
        self._mode: Mode = "deploy" if update.kind in ("deploy", "rollback") else "swap"
        self._outgoing = OutgoingCode(update, releases)
        self._ends_loops = self._mode == "deploy" and not info.dry_run
        self._interrupted: set[str] = set()  # the addresses whose supervisor exited in their turn
        self._down: set[str] = set()  # the addresses that the plan lists as not running
        self._crash = ""  # the first failure of the new code
        self._crashed_path = ""
        self.has_passed = False  # the trial is over, so a crash is an ordinary one
        self._older: set[int] = set()  # the serials of the processes from before the trial
        self._rebuilding = ""  # the address of the child that `introduce` is replacing

    def run(self, steps: Steps[None]) -> Steps[None]:
        """Takes the steps of the update. No release is deleted meanwhile: an undo may need it."""
        with self.releases.holding(), ExitStack() as stack:
            if self._ends_loops:
                stack.enter_context(self._outgoing.excused())
            self.summary.report(previous=self.releases.table.current.name)
            try:
                with aborting():
                    yield from self.groups.run(steps)
            except UpdateAborted as error:
                if self.summary.info.step == "undoing":
                    yield from self.inputs.after_undo()
                self._report(has_failed=error.state == "failed" and not self.summary.info.committed)
                raise
            if self._ends_loops and not self.summary.info.is_unchanged:
                self._outgoing.retry_migrations()
                yield from self.next_step.await_starts()
            self._report(has_failed=False)
            self.summary.report(step="")

    def _report(self, *, has_failed: bool) -> None:
        self.inputs.report()
        if self._ends_loops:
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
            raise UpdateAborted(f"{saved}; {UNCHANGED}")
        self.inputs.after_save(saved)
        return saved

    def import_release(self, release: Release, tree: WireSupervisor) -> Steps[None]:
        """Imports a release in its fork server, to find errors before any process stops."""
        self.summary.report(step="importing", release=release.name)
        if problem := (yield from self.folders.check_imports(release)):
            raise UpdateAborted(f"{problem}; {UNCHANGED}")
        if not self.summary.info.dry_run:
            self.releases.mark_deploy(release)
        extension = max(release.import_extension, import_limit.extension_for(tree))
        problem = yield from self.await_result(
            lambda then: self.releases.prepare(release, then, tree), extension=extension
        )
        if problem:
            raise UpdateAborted(f"cannot load release {release.name}: {problem}; {UNCHANGED}")
        if self._ends_loops:  # before the plan, which only has the children of running supervisors
            table = self.releases.table
            yield from self._outgoing.revive(lambda address: table.at(address) is not release)

    def await_result(
        self, begin: Callable[[Respond], None], *, extension: float = 0.0
    ) -> Steps[Any]:
        """Returns the result of work outside the event loop. A cancellation does not wait."""
        seconds = LOAD_SECONDS_MAX + extension
        results = yield from self._update.results_of(begin, seconds, can_cancel=True)
        if self._update.cancelled_by:
            raise UpdateAborted(
                f"cancelled by {self._update.cancelled_by}; {UNCHANGED}", state="cancelled"
            )
        if not results:
            problem = f"{self.summary.info.step} the release took more than {seconds:g} s"
            raise UpdateAborted(f"{problem}; {UNCHANGED}")
        return results[0]

    # ------------------------------------------------------------ the trial

    @contextmanager
    def watching(self, rollout: Rollout) -> Iterator[None]:
        """Within the block, a crash of the new code reverts the rollout, and does not count."""

        def fail(process: ChildProcess, problem: str) -> None:
            if self.has_passed:
                return
            if not self._crash:
                self._crash = f"{process.path} {problem}"
                self._crashed_path = process.path
            if self._ends_loops and not rollout.is_reverted:
                self.replacer.abort_deploy = self.check_trial
            rollout.revert()

        def exited(above: RunningSupervisor, _: int, process: ChildProcess, reason: Reason) -> None:
            self._update.wake_soon()
            if lease_has_ended(self._supervisors, process.address):
                if self.is_on_trial(rollout, process):  # so its new code is untested
                    fail(process, LEASE_ENDED)
                return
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
            if self._rebuilding and is_in_any(process.address, [self._rebuilding]):
                if has_failed or not may_finish:  # the old spec starts next, with the old code
                    rollout.withdraw(self._rebuilding)
                    has_failed = True
            elif is_job:
                return
            if not has_failed:
                return
            process.exit_counts = False
            if is_dynamic(above.spec) and not process.has_started:
                return  # its caller gets the error, and may have passed a bad key or argument
            what = "exited during the trial" if process.has_started else "did not start"
            fail(process, f"{what}: {reason.text or reason}")

        self._older = {*self._update.spawner.processes}
        self._down = {
            member.address
            for member in self._swappable(rollout)
            if member.process is None and not member.is_failing
        }
        self._outgoing.watch(rollout, self._older, fail)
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
            if member.process is None or member.runs_once:
                continue
            env_file = member.process.spec.env_file
            if env_file is None or not is_in_any(member.address, rollout.scope):
                continue
            rollout.remember(
                member.spec_address, with_fixed_variables(member.spec, env_file.values)
            )

    def is_on_trial(self, rollout: Rollout, process: ChildProcess) -> bool:
        """Whether this process got new code or a new spec from the rollout, and may be undone."""
        if process.serial in self._older or self.has_passed:
            return False
        return rollout.has_given(process.address, process.release, process.declared)

    def check_trial(self) -> None:
        """Aborts the update if the new code has crashed, or the update cannot go on."""
        self._update.check_cancelled()
        self._update.check_may_start(())
        if self._supervisors.root is None:
            raise UpdateAborted("the tree was stopped or restarted in the meantime")
        if self._crash:
            self._progress.set(child=self._crashed_path)  # by now, it may be another child's turn
            raise UpdateAborted(self._crash)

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
        self._progress.enter((), "on trial", seconds, waits=True)
        yield from self._update.until(
            lambda: bool(self._crash or self._update.cancelled_by), seconds
        )
        self.check_trial()
        on_trial = [
            member
            for member in members(self._supervisors.root)
            if member.process and member.process.release is rollout.new
            if self.is_on_trial(rollout, member.process)
        ]
        problem = yield from self.folders.check_processes(
            rollout.new, on_trial, trial_seconds=seconds
        )
        self.check_trial()
        if problem:
            raise UpdateAborted(problem)
        for member in members(self._supervisors.root):
            if member.process and self.is_on_trial(rollout, member.process):
                self._supervisors.child(member.address).forget_crashes()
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
            while process.starting and self._supervisors.place_of(process):
                self.check_trial()
                if self._update.reactor.now() > deadline:
                    raise UpdateAborted(f"{process.path} is not ready after {TURN_SECONDS_MAX:g} s")
                yield from self._update.sleep(POLL_SECONDS)

    # ------------------------------------------------------------ replacing

    def stale(self, rollout: Rollout) -> list[Member]:
        """The children that need a new process."""
        return [member for member in self._swappable(rollout) if _is_stale(rollout, member)]

    def _swappable(self, rollout: Rollout) -> Iterator[Member]:
        for member in members(self._supervisors.root):
            if not member.child.is_enabled or member.supervisor.is_stopping:
                continue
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
            if self._ends_loops:
                was_down = yield from self._outgoing.revive(rollout.changes)
            stale = self.stale(rollout)
            self.summary.expect(member.display_path for member in stale)
            for batch in _batches(stale):
                yield from self.groups.make_way(batch[0].address, partial(_follows_now, rollout))
                yield from self._update.between_children()
                self.check_trial()
                yield from self._take_turn(rollout, batch)
            self.check_trial()
            # The work of a job cannot be undone, so jobs get the new code only after the trial.
            rollout.advance_all(but=[at for at in self._jobs() if at not in early_jobs])
            if not (stale or was_down):
                return
        if stale := self.stale(rollout):
            raise UpdateAborted(
                f"{stale[0].display_path} keeps restarting; see `otp logs {stale[0].display_path}`"
            )

    def _jobs(self) -> Iterator[str]:
        for address, spec, above in walk(self._supervisors.tree):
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
            if not self._ends_loops or self._update.cancelled_by:
                raise
            if first.address in self._interrupted:
                # It may never stay up for a whole turn, so the shared trial has to do.
                rollout.advance(first.address)
            self._interrupted.add(first.address)
            yield from self._outgoing.await_stops()
            self.check_trial()
            if not self._outgoing.comes_back(first.supervisor):
                raise

    def _replace_batch(self, rollout: Rollout, batch: Sequence[Member]) -> Steps[None]:
        first = batch[0]

        def new_spec(old: ChildProcess) -> WireChild | None:
            switch = rollout.switch_at(old.address)
            return switch.new if switch else None

        def count(swapped: SwapResult) -> None:
            self.summary.warn(swapped.warning)
            self.check_trial()
            if swapped.new is not None:
                self.summary.count(first.display_path, "replace", handed_over=swapped.handed_over)
                if swapped.new.key is not None:  # the swap has announced all others
                    self._progress.emit(path_of(swapped.new.address), "started", swapped.new.os_pid)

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
        self._progress.enter(path, "starting")
        request = e.ReplaceChild(path[-1], run=switch.new if switch else None, if_failed="resume")
        answer = yield from self.replacer.start(path, request)
        if isinstance(answer, Failure):
            display_path = self._supervisors.display_path(path)
            raise UpdateAborted(
                f"{display_path} did not start: {start_problem(answer)}; it was not running before "
                f"either; use `otp stop {display_path}` to leave it out"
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
            if process is None or process.serial in self._older or process.release is None:
                return False
            return rollout.covers(address) and rollout.changes(address)

        def is_due(pair: Outdated) -> bool:
            # Members that were not reached may work as they are, and could lose their state.
            both = was_replaced(pair.address) and was_replaced(pair.sibling)
            return _follows_now(rollout, pair) or (both and not pair.is_earlier)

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

    def outcome(self, problems: Sequence[str]) -> str:
        """Describes the node after an undo."""
        root = self._supervisors.root
        table = self.releases.table
        if root is None or root.is_stopping:
            return f"the release is still {table.current.name}"
        problems = [*problems[:1]]
        if down := list(dict.fromkeys(self._still_down())):
            problems.append(f"{', '.join(down)} {'is' if len(down) == 1 else 'are'} not running")
        if problems:
            return f"going back failed too: {'; '.join(problems)}; see `otp status`"
        if self.next_step.text(has_failed=True):  # a child is down or still starting
            return f"the release is still {table.current.name}"
        if table.is_mixed:
            return "everything runs its previous code again"
        return f"everything runs {table.current.name} again"

    def _still_down(self) -> Iterator[str]:
        for address in self.recovery.down():
            yield self._supervisors.display_path(path_of(address))
        for path in self.replacer.not_restored:  # these include keys and dynamic children
            process = self._supervisors.process_at(path)
            if process is None or not serves(process):
                yield self._supervisors.display_path(path)


def _follows_now(rollout: Rollout, pair: Outdated) -> bool:
    """A child that is removed or rebuilt after the commit may be unable to start again."""
    return pair.follows and not rollout.is_leaving(pair.address)


def _is_stale(rollout: Rollout, member: Member) -> bool:
    if (process := member.process) is None:
        return member.is_failing and rollout.is_pending(member.address)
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
