"""The base of all updates that load code: import, replacement, the shared trial, and the undo."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from itertools import groupby
from typing import Any

import msgspec
from msgspec.structs import replace

from otp.core.frames import Failure
from otp.core.messages import Reason
from otp.core.requests import DeployAction, DeployedChild, DeployInfo, WhyLeft
from otp.core.tree import WireChild, WireSupervisor, walk
from otp.releases.table import Release
from otp.spec.diff import AnyChange, Replace
from otp.supervisor import events as e
from otp.supervisor.release_manager import Releases
from otp.supervisor.spawner import ChildProcess
from otp.supervisor.supervisor import Respond, RunningSupervisor
from otp.updates.deploy_plan import (
    address_of,
    is_dynamic,
    is_one_child,
    is_within,
    leaves,
    path_of,
    runs_once,
    stable_seconds,
)
from otp.updates.replace import NewCode, Swapped, SwapUpdate, start_problem
from otp.updates.rollout import Rollout
from otp.updates.update import (
    LOOK_SECONDS,
    STABLE_SECONDS,
    TURN_SECONDS_MAX,
    Ended,
    Steps,
    options_of,
)

LOAD_SECONDS_MAX = 600.0
"""How long an update waits until a release is saved, or until a durable child is checked.
Imports have a shorter limit of their own."""
PASSES_MAX = 5
"""How often an update looks again for processes that have started with the wrong code meanwhile."""
WARNINGS_MAX = 20
"""The limit of warnings in the result of a deploy, since each key may cause one."""
UNCHANGED = "nothing was changed"


class Member(msgspec.Struct, frozen=True):
    """A worker or program of the running tree. `shown` is the path of its row in the result."""

    supervisor: RunningSupervisor
    entry: e.ChildEntry
    spec: WireChild
    process: ChildProcess | None
    address: str
    shown: str

    @property
    def runs_once(self) -> bool:
        return runs_once(self.spec, self.supervisor.spec)

    @property
    def is_failing(self) -> bool:
        """Whether it now waits for its next attempt, or is a program that is not ready.

        Either may last for ever, and neither has work or state that an update must wait for.
        """
        machine = self.supervisor.machine
        entry = machine.entry(self.entry.id)
        if entry is None or machine.must_wait(entry.id):
            return False
        if (process := self.supervisor.processes.get(entry.key)) is None:
            return entry.state == "restarting"
        return process.starting and self.spec.kind == "program"


def members(supervisor: RunningSupervisor | None, shown: str = "") -> Iterator[Member]:
    """Yields all workers and programs below a supervisor, in start order."""
    if supervisor is None:
        return
    machine = supervisor.machine
    if not shown and is_one_child(supervisor.spec):
        shown = supervisor.path
    for entry in machine.entries():
        spec = machine.spec.children[0] if is_dynamic(machine.spec) else machine.spec_of(entry.id)
        if isinstance(spec, WireChild):
            path, address = supervisor.child(entry.id)
            process = supervisor.processes.get(entry.key)
            yield Member(supervisor, entry, spec, process, address, shown or path)
        else:
            yield from members(supervisor.supervisors.get(entry.key), shown)


class CodeUpdate(SwapUpdate):
    """Only one of these runs at a time, since each may restore all pins of the release table."""

    def set_up(self, releases: Releases, info: DeployInfo, steps: Steps[None]) -> None:
        """Sets the `course`. No release is collected while it runs."""

        def course() -> Steps[None]:
            with releases.holding():
                self._report(previous=releases.table.current.name)
                yield from steps
                self._report(step="")

        self._releases = releases
        self._deploy = info
        self._rows: dict[tuple[str, DeployAction], DeployedChild] = {}
        self._crash = ""  # the first failure of the new code
        self._crashed_path = ""
        self._has_passed = False  # the trial is over, so a crash is an ordinary one
        self._older: set[int] = set()  # the serials of the processes from before the trial
        self._rebuilding = ""  # the address of the child that `_introduce` is replacing
        self.info = replace(self.info, deploy=info)
        self.course = course()

    # ------------------------------------------------------------ loading

    def _save(
        self,
        tree: WireSupervisor,
        folder: str = "",
        preload: tuple[str, ...] | None = None,
        setup: str | None = None,
    ) -> Steps[Release]:
        """Saves the code on disk, for this tree and for the children that requests have added."""
        self._report(step="saving")
        declared = {spec.modules for spec in leaves(self._supervisors.tree)}
        specs = leaves(tree)
        for supervisor in self._supervisors.all(filter(None, [self._find(())])):
            for child in supervisor.machine.specs:
                lasting = (spec for spec in leaves(child) if spec.restart != "temporary")
                specs += [spec for spec in lasting if spec.modules not in declared]
        modules = self._releases.modules_of(specs)
        saved: Release | str = yield from self._load(
            lambda then: self._releases.save(folder, modules, then, preload=preload, setup=setup)
        )
        if isinstance(saved, str):
            raise Ended(f"{saved}; {UNCHANGED}")
        return saved

    def _import(self, release: Release, tree: WireSupervisor) -> Steps[None]:
        self._report(step="importing", release=release.name)
        problem = yield from self._load(lambda then: self._releases.prepare(release, then, tree))
        if problem:
            raise Ended(f"cannot load release {release.name}: {problem}; {UNCHANGED}")

    def _load(self, begin: Callable[[Respond], None]) -> Steps[Any]:
        """Returns the result of work outside the event loop. A cancellation does not wait."""
        results: list[Any] = []

        def done(result: Any) -> None:
            results.append(result)
            self._wake_soon()

        begin(done)
        yield from self._until(lambda: bool(results or self._cancelled), LOAD_SECONDS_MAX)
        if self._cancelled:
            raise Ended(f"cancelled by {self._cancelled}; {UNCHANGED}", "cancelled")
        if not results:
            problem = f"{self._deploy.step} the release took more than {LOAD_SECONDS_MAX:g} s"
            raise Ended(f"{problem}; {UNCHANGED}")
        return results[0]

    # ------------------------------------------------------------ the trial

    @contextmanager
    def _watching(self, rollout: Rollout) -> Iterator[None]:
        """Within the block, a crash of the new code reverts the rollout, and does not count."""

        def exited(above: RunningSupervisor, _: int, process: ChildProcess, reason: Reason) -> None:
            self._wake_soon()
            if process.stopping or process.ignored or not self._is_on_trial(rollout, process):
                return
            has_failed = reason.kind not in ("normal", "shutdown")
            is_job = runs_once(process.declared, above.spec)
            may_finish = is_job or process.spec.id in above.recurring
            if is_within(process.address, filter(None, [self._rebuilding])):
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
            if not self._crash:
                self._crash = f"{process.path} {what}: {reason.text or reason}"
                self._crashed_path = process.path
            rollout.revert()

        self._older = {*self._spawner.processes}
        rollout.begin()
        self._supervisors.exit_listeners.append(exited)
        try:
            yield
        finally:
            self._supervisors.exit_listeners.remove(exited)
            rollout.end()
            self._older = set()

    def _is_on_trial(self, rollout: Rollout, process: ChildProcess) -> bool:
        address = process.address
        if process.serial in self._older or self._has_passed:
            return False
        if rollout.is_introduced(address):
            return True
        is_new = rollout.is_new(address, process.release, process.declared)
        return is_new and rollout.covers(address) and rollout.changes(address)

    def _check_trial(self) -> None:
        self._check_cancelled()
        self._check_wanted(())
        if self._find(()) is None:
            raise Ended("the tree was stopped or restarted in the meantime")
        if self._crash:
            self._set(child=self._crashed_path)  # by now, it may be another child's turn
            raise Ended(self._crash)

    def _shared_trial(self, rollout: Rollout, tree: WireSupervisor) -> Steps[None]:
        """Watches all new processes for the longest `stable_for` among them."""
        yield from self._await_starts(rollout)
        seconds = max(
            (
                stable_seconds(tree, one.address, one.process.declared, STABLE_SECONDS)
                for one in members(self._find(()))
                if one.process and not one.runs_once and self._is_on_trial(rollout, one.process)
            ),
            default=0.0,
        )
        self._report(step="trial")
        self._enter((), "on trial", seconds, waits=True)
        yield from self._until(lambda: bool(self._crash or self._cancelled), seconds)
        self._check_trial()

    def _await_starts(self, rollout: Rollout) -> Steps[None]:
        """Supervisors may have started new code by themselves. It too has to become ready."""
        deadline = self._reactor.now() + TURN_SECONDS_MAX
        for one in list(self._swappable(rollout)):
            if (process := one.process) is None or not self._is_on_trial(rollout, process):
                continue
            while process.starting and self._supervisors.place_of(process):
                self._check_trial()
                if self._reactor.now() > deadline:
                    raise Ended(f"{process.path} is not ready after {TURN_SECONDS_MAX:g} s")
                yield from self._sleep(LOOK_SECONDS)

    # ------------------------------------------------------------ forwards

    def _stale(self, rollout: Rollout) -> list[Member]:
        """The children that need a new process."""
        return [one for one in self._swappable(rollout) if _is_stale(rollout, one)]

    def _swappable(self, rollout: Rollout) -> Iterator[Member]:
        for one in members(self._find(())):
            is_wanted = one.entry.id not in one.supervisor.paused
            is_wanted &= not one.supervisor.machine.stopping and rollout.covers(one.address)
            if is_wanted and not one.runs_once and self._releases.includes(one.spec):
                yield one

    def _replace_all(self, rollout: Rollout) -> Steps[None]:
        """Replaces processes until none in the scope has the old code."""
        self._report(step="replacing")
        for _ in range(PASSES_MAX):
            stale = self._stale(rollout)
            self._expect(stale)
            for batch in _batches(stale):
                yield from self._between_children()
                self._check_trial()
                yield from self._replace_batch(rollout, batch)
            self._check_trial()
            # The work of a job cannot be undone, so jobs get the new code only after the trial.
            rollout.advance_all(but=self._jobs())
            if not stale:
                return
        if stale := self._stale(rollout):
            raise Ended(f"{stale[0].shown} keeps restarting; see `otp logs {stale[0].shown}`")

    def _jobs(self) -> Iterator[str]:
        for address, spec, above in walk(self._supervisors.tree):
            if isinstance(spec, WireChild) and runs_once(spec, above):
                yield address.rpartition("/")[0] if is_dynamic(above) else address

    def _replace_batch(self, rollout: Rollout, batch: Sequence[Member]) -> Steps[None]:
        first = batch[0]

        def new_spec(old: ChildProcess) -> WireChild | None:
            switch = rollout.switch_at(old.address)
            return switch.new if switch else None

        def count(swapped: Swapped) -> None:
            self._warn(swapped.warning)
            self._check_trial()
            if swapped.new is not None:
                self._count(first.shown, "replace", handed_over=swapped.handed_over)
                if swapped.new.key is not None:  # the swap has announced all others
                    self._tell(path_of(swapped.new.address), "started", swapped.new.os_pid)

        if first.is_failing:
            yield from self._start_failing(rollout, first)
            return
        if first.process is None:
            return  # it has started since, and the next pass finds its process
        code = NewCode(
            switch=lambda old: rollout.advance(old.address),
            revert=lambda old: rollout.retreat(old.address),
            hands_over=self._hands_over,
            spec=new_spec,
            can_cancel=True,
        )
        yield from self._swap_batch(batch, code, count)
        self._pause_due = options_of(first.spec, first.supervisor).pause or 0.0

    def _swap_batch(
        self, batch: Sequence[Member], code: NewCode, each: Callable[[Swapped], None]
    ) -> Steps[None]:
        processes = [one.process for one in batch if one.process is not None]
        if batch[0].supervisor.spec.per_key:
            yield from self._swap_all(processes, code, each)
        else:
            each((yield from self._swap(processes[0], code)))

    def _start_failing(self, rollout: Rollout, member: Member) -> Steps[None]:
        """The new code is probably the fix for a child in a crash loop, so it is tried at once."""
        path = path_of(member.address)
        switch = rollout.switch_at(member.address)
        rollout.advance(member.address)
        self._enter(path, "starting")
        request = e.ReplaceChild(path[-1], run=switch.new if switch else None, if_failed="resume")
        answer = yield from self._try(path, request)
        if isinstance(answer, Failure):
            shown = self._shown(path)
            hint = f"it was not running before either; use `otp stop {shown}` to leave it out"
            raise Ended(f"{shown} did not start: {start_problem(answer)}; {hint}")
        self._count(member.shown, "replace")

    def _introduce(self, rollout: Rollout, change: AnyChange, steps: Steps[None]) -> Steps[None]:
        """Takes the steps of a reload for one change, with the new code."""
        address = address_of(change)
        rollout.introduce(address)
        self._rebuilding = address if isinstance(change, Replace) else ""
        try:
            yield from steps
        finally:
            self._rebuilding = ""

    @property
    def _hands_over(self) -> bool:
        return self._deploy.kind in ("deploy", "rollback")

    # ------------------------------------------------------------ backwards

    def _swap_back(self, rollout: Rollout) -> Steps[list[str]]:
        """Gives the old code to all that have the new code. Returns the problems with that."""
        rollout.revert()
        self._report(step="undoing")
        code = NewCode(hands_over=self._hands_over)
        problems: list[str] = []

        def remaining() -> list[Member]:
            running = ((one, one.process) for one in self._swappable(rollout) if one.process)
            return [one for one, process in running if self._is_on_trial(rollout, process)]

        for _ in range(PASSES_MAX):
            for batch in _batches(remaining()[::-1]):
                path = path_of(batch[0].address)
                try:
                    if batch[0].is_failing:
                        yield from self._try(path, e.ReplaceChild(path[-1], if_failed="resume"))
                    else:
                        yield from self._swap_batch(batch, code, lambda it: self._warn(it.warning))
                except Ended as ended:
                    if ended.state == "failed":
                        problems.append(str(ended))
        return problems + [f"{one.shown} still runs {rollout.new.name}" for one in remaining()]

    def _outcome(self, problems: Sequence[str]) -> str:
        """Describes the node after an undo."""
        root = self._find(())
        table = self._releases.table
        if root is None or root.machine.stopping:
            return f"the release is still {table.current.name}"
        if problems:
            return f"going back failed too: {problems[0]}; see `otp status`"
        if table.is_mixed:
            return "everything runs its previous code again"
        return f"everything runs {table.current.name} again"

    # ------------------------------------------------------------ progress

    def _report(self, **fields: Any) -> None:
        rows = tuple(row for row in self._rows.values() if row.total)
        self._deploy = replace(self._deploy, children=rows, **fields)
        self._set(deploy=self._deploy)
        if work := [row for row in rows if row.action != "leave"]:
            self._set(changes=sum(row.total for row in work), done=sum(row.done for row in work))

    def _list(self, shown: str, action: DeployAction, why: WhyLeft = "") -> None:
        """Adds one process to the plan. The next report shows it."""
        row = self._rows.get((shown, action), DeployedChild(shown, action, total=0, why=why))
        self._rows[shown, action] = replace(row, total=row.total + 1)

    def _expect(self, stale: Sequence[Member]) -> None:
        """Corrects the totals, since keys and dynamic children come and go."""
        for key, row in self._rows.items():
            if row.action == "replace":
                self._rows[key] = replace(row, total=row.done)
        for one in stale:
            self._list(one.shown, "replace")
        self._report()

    def _count(self, shown: str, action: DeployAction, *, handed_over: bool = False) -> None:
        row = self._rows.get((shown, action), DeployedChild(shown, action))
        done = row.done + 1
        self._rows[shown, action] = replace(
            row, done=done, total=max(row.total, done), handed_over=row.handed_over + handed_over
        )
        self._report()

    def _warn(self, warning: str) -> None:
        if warning and len(self._deploy.warnings) < WARNINGS_MAX:
            self._report(warnings=(*self._deploy.warnings, warning))


def _is_stale(rollout: Rollout, member: Member) -> bool:
    if (process := member.process) is None:
        return member.is_failing and rollout.is_pending(member.address)
    return not rollout.is_new(member.address, process.release, process.declared)


def _batches(stale: Sequence[Member]) -> Iterator[list[Member]]:
    """The keys of a child are replaced together, and all other processes one at a time."""
    for supervisor, group in groupby(stale, lambda one: one.supervisor):
        if supervisor.spec.per_key:
            yield list(group)
        else:
            yield from ([one] for one in group)
