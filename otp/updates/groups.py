"""Restarts the members of a group that an update has left behind, or says that it has not.

`otp.spec.groups` decides which members these are. Every update passes through `GroupKeeper.run`.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from itertools import groupby

from msgspec.structs import replace

from otp.core.protocol.paths import is_in_any
from otp.core.requests import Condition
from otp.core.tree import UpdateConfig, WireSupervisor, walk
from otp.spec.diff import Path, is_job
from otp.spec.groups import GROUP_STRATEGIES, Outdated, Running, followers, outdated
from otp.spec.replicas import is_replica_group
from otp.supervisor.running import RunningSupervisor
from otp.supervisor.spawner import ChildProcess
from otp.supervisor.supervisor import SupervisorRunner
from otp.updates.drain import process_path
from otp.updates.policy import Mode, options_of
from otp.updates.progress import WARNINGS_MAX, DeploySummary
from otp.updates.replace import ProcessReplacer, SwapOptions, SwapResult
from otp.updates.steps import Steps, SupervisorGone, UpdateAborted, aborting
from otp.updates.update import Update

PASSES_MAX = 5
"""How often an update looks for members whose siblings have restarted meanwhile."""

IsDue = Callable[[Outdated], bool]


def follows(pair: Outdated) -> bool:
    return pair.follows


class GroupKeeper:
    """Applies the strategies of groups to the restarts of one update."""

    def __init__(
        self, update: Update, replacer: ProcessReplacer, summary: DeploySummary | None = None
    ) -> None:
        self._update = update
        self._progress = update.progress
        self._supervisors = update.supervisors
        self._replacer = replacer
        self._is_deploy = update.is_deploy_or_rollback
        self._summary = summary
        self._coming: dict[str, UpdateConfig | None] = {}

    def expect(self, tree: WireSupervisor) -> None:
        """Obeys the `update.group` of a deploy's tree, which is only declared at the commit."""
        for address, spec, _ in [("", tree, tree), *walk(tree)]:
            self._coming[address] = spec.update

    def run(self, steps: Steps[None]) -> Steps[None]:
        """Takes the steps of an update. However they end, restarts or names those left behind."""
        try:
            with aborting():
                yield from steps
                yield from self._finish()
        except UpdateAborted as error:
            failed = self._update.current_child
            # A cancelled restart or reload ends after its current process, but a deploy is undone.
            if error.state == "failed" or self._is_deploy:
                yield from self.restore()
            self._update.blame(failed)
            raise
        finally:
            self._name_outdated()

    def _name_outdated(self) -> None:
        if (root := _snapshot_of(self._supervisors)) is not None:
            for _, text in _notes(self._supervisors, self._own_pairs(root)):
                self._warn(text)

    def _finish(self) -> Steps[None]:
        try:
            with aborting():
                yield from self.catch_up(can_cancel=not self._is_deploy)
        except UpdateAborted as error:
            if error.state != "failed":
                raise
            cause = "it was restarted along with its group, and the update itself stays"
            raise UpdateAborted(error, outcome=cause) from None

    def restore(self, is_due: IsDue = follows) -> Steps[None]:
        """Like `catch_up`, for an undo: a member that fails does not hold up the others."""
        failed: set[str] = set()
        for _ in range(PASSES_MAX):
            due = self._due(lambda pair: is_due(pair) and pair.address not in failed)
            if not due:
                return
            for batch in _batches(due):
                try:
                    with aborting():
                        yield from self._restart(batch, can_cancel=False)
                except UpdateAborted as error:
                    failed.update(process.address for process in batch)
                    if error.state == "failed":
                        self._warn(str(error))

    def catch_up(self, is_due: IsDue = follows, *, can_cancel: bool = True) -> Steps[None]:
        """Restarts the members that this update has left behind, in order."""
        for _ in range(PASSES_MAX):
            due = self._due(is_due)
            if not due:
                return
            yield from self._restart_all(due, can_cancel=can_cancel)

    def make_way(self, address: str, is_due: IsDue = follows) -> Steps[None]:
        """Restarts the members whose turn comes before that of a child which restarts next."""
        yield from self._restart_all(self._due(is_due, before=address), can_cancel=True)

    def plan(self, restarting: Collection[str], leaving: Collection[str]) -> list[str]:
        """Lists the processes that will restart with these children. Returns their addresses."""
        root = self._snapshot()
        # The tree has no group, or this kind of update shows no plan.
        if root is None or self._summary is None:
            return []
        planned = [at for at in followers(root, restarting) if not is_in_any(at, leaving)]
        for address in planned:
            self._summary.plan(_shown_as(self._supervisors, address), "replace")
        return planned

    def _snapshot(self) -> Running | None:
        root = _snapshot_of(self._supervisors)
        # The tree has no group, or no deploy brings a tree.
        if root is None or not self._coming:
            return root
        return _with_updates(root, self._coming)

    def _own_pairs(self, root: Running, restarting: Collection[str] = ()) -> Iterator[Outdated]:
        """Leaves out what earlier updates, or those that run beside this one, have caused."""
        began = {one.address: one.began for one in _walk(root)}
        scope = ["/".join(path) for path in (*self._update.paths, *self._update.followers)]
        for pair in outdated(root, restarting):
            is_new = began[pair.sibling] >= self._update.first_serial
            is_own = is_new and is_in_any(pair.sibling, scope)
            # This update has restarted the sibling, or is about to.
            if is_own or pair.sibling in restarting:
                yield pair

    def _due(self, is_due: IsDue, before: str = "") -> list[ChildProcess]:
        """Returns the processes to restart, and those which that would leave behind, in order."""
        root = self._snapshot()
        if root is None:
            return []
        restarting = {before} if before else set()
        # Each member that restarts may leave further members behind.
        while more := {pair.address for pair in self._own_pairs(root, restarting) if is_due(pair)}:
            restarting |= more

        due: list[ChildProcess] = []
        for running in _walk(root):
            if running.address == before:
                return due
            if running.address in restarting:
                due.append(self._update.spawner.processes[running.began])
        return [] if before else due  # the place of a child that is not running is unknown

    def _restart_all(self, due: Sequence[ChildProcess], *, can_cancel: bool) -> Steps[None]:
        for batch in _batches(due):
            if can_cancel:
                yield from self._update.between_children()
            yield from self._restart(batch, can_cancel=can_cancel)

    def _restart(self, batch: Sequence[ChildProcess], *, can_cancel: bool) -> Steps[None]:
        """Gives processes a successor with the same code. Only a deploy hands over their state."""
        first = batch[0]
        child = self._supervisors.child(first.address)
        # Since it was listed, its supervisor has exited or a request has stopped it.
        if child.parent is None or not child.is_enabled:
            return
        display_path = _shown_as(self._supervisors, first.address)
        mode: Mode = "deploy" if self._is_deploy else "swap"
        options = SwapOptions(mode=mode, can_cancel=can_cancel)

        def swapped(result: SwapResult) -> None:
            self._warn(result.warning)
            # The summary counts new processes on the way forward, and not those of an undo.
            if self._summary and result.new and not self._update.trial.is_undoing:
                self._summary.count(display_path, "replace", handed_over=result.handed_over)

        try:
            if first.key is None:
                result = yield from self._replacer.swap(first, options)
                swapped(result)
            else:
                yield from self._replacer.swap_all(batch, options, swapped)
        except SupervisorGone:  # its next start gives the member a new process anyway
            self._update.check_interrupted(process_path(first), can_cancel=can_cancel)
        self._update.next_pause = options_of(first.declared, child.parent).pause or 0.0

    def _warn(self, text: str) -> None:
        notes = self._progress.info.notes
        if self._summary is not None:
            self._summary.warn(text)
        elif text and len(notes) < WARNINGS_MAX:
            self._progress.set(notes=(*notes, text))


def _batches(processes: Sequence[ChildProcess]) -> Iterator[list[ChildProcess]]:
    """The keys of a child are replaced together, and all other processes one at a time."""
    for _, batch in groupby(processes, _batch_of):
        yield list(batch)


def _batch_of(process: ChildProcess) -> Path:
    path = process_path(process)
    return path if process.key is None else path[:-1]


# ---------------------------------------------------------------- the running tree


def _snapshot_of(supervisors: SupervisorRunner) -> Running | None:
    """Returns the running tree, or None if it has no group."""
    root = supervisors.root
    if root is None or root.is_stopping:
        return None
    if not any(one.spec.strategy in GROUP_STRATEGIES for one in root.with_descendants()):
        return None
    return Running(root.spec, "", children=_running_below(root))


def _running_below(supervisor: RunningSupervisor) -> tuple[Running, ...]:
    found = []
    for entry in supervisor.entries():
        child = supervisor.child(entry.id)
        address = supervisor.address_of(entry.id)
        inner = supervisor.supervisor_of(entry)
        process = supervisor.process_of(entry)
        # A child that is stopping is left out, since it cannot be left behind.
        if inner is not None and not inner.is_stopping:
            children = _running_below(inner)
            found.append(Running(inner.spec, address, inner.began, child.previous_run, children))
        elif process is not None and not process.stopping:
            spec = child.spec or process.declared
            found.append(Running(spec, address, process.serial, child.previous_run))
    return tuple(found)


def _with_updates(running: Running, updates: Mapping[str, UpdateConfig | None]) -> Running:
    spec = replace(running.spec, update=updates.get(running.address, running.spec.update))
    children = tuple(_with_updates(child, updates) for child in running.children)
    return replace(running, spec=spec, children=children)


def _walk(running: Running) -> Iterator[Running]:
    for child in running.children:
        yield child
        yield from _walk(child)


# ---------------------------------------------------------------- notes


def group_conditions(supervisors: SupervisorRunner, updating: Collection[str]) -> list[Condition]:
    """Returns a note for each outdated member, except where an update is still at work."""
    root = _snapshot_of(supervisors)
    if root is None:
        return []
    pairs = (pair for pair in outdated(root) if not is_in_any(pair.sibling, updating))
    return [
        Condition("outdated_member", text.removeprefix(f"{path} "), path)
        for path, text in _notes(supervisors, pairs)
    ]


def _notes(supervisors: SupervisorRunner, pairs: Iterable[Outdated]) -> Iterator[tuple[str, str]]:
    """Yields the full path and the note of each child. All its replicas or keys share one."""
    first_pairs: dict[str, Outdated] = {}
    for pair in pairs:
        first_pairs.setdefault(_shown_as(supervisors, pair.address), pair)

    for path, pair in first_pairs.items():
        sibling = supervisors.display_path(tuple(pair.sibling.split("/")))
        command = shlex.join(["otp", "restart", *_to_restart(supervisors, path, pair)])
        problem = f"{path} kept running while {sibling} restarted"
        yield path, f"{problem}; if it needs a fresh start too, use `{command}`"


def _to_restart(supervisors: SupervisorRunner, path: str, pair: Outdated) -> list[str]:
    """Returns the child, and the siblings that its own restart would leave behind."""
    child = supervisors.child(path.partition("/")[2])
    group = child.parent
    # The group is further up, so a restart of this child leaves no direct sibling behind.
    if group is None or group.spec.strategy not in GROUP_STRATEGIES:
        return [path]
    lasting = [one for one in _running_below(group) if not is_job(one.spec)]
    paths = [group.path_of(one.spec.id) for one in lasting]
    if path not in paths:
        return [path]
    return paths if pair.is_earlier else paths[paths.index(path) :]


def _shown_as(supervisors: SupervisorRunner, address: str) -> str:
    """Returns the full path of a process, or that of the child whose replica or key it is."""
    above = supervisors.child(address).parent
    assert above is not None, "the process is running"
    spec = above.spec
    # Dynamic children, keys, shards and replicas go by the name of their supervisor.
    if spec.strategy == "simple_one_for_one" or spec.durable or is_replica_group(spec):
        return above.path
    return supervisors.display_path(tuple(address.split("/")))
