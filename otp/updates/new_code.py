"""Gives new code to single children: `otp restart --new-code` and `otp reload --new-code`.

Only some children get the code on disk, so the current release stays, and they are pinned to the
new one. No state is handed over, because a restart must clear bad state.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from otp.core.protocol.paths import is_in_any
from otp.core.tree import FRONT, RECORDS, WireSupervisor
from otp.releases.table import Release
from otp.spec.diff import Add, AnyChange, Path, Replace, Template
from otp.spec.replicas import expanded
from otp.updates.code_change import UNCHANGED, CodeChange
from otp.updates.deploy_plan import TreeHistory, address_of, is_one_child, leaves
from otp.updates.durable import DurableSteps
from otp.updates.members import members
from otp.updates.reload import Reloader
from otp.updates.restart import Restarter
from otp.updates.rollout import Rollout
from otp.updates.steps import Steps, UpdateAborted, aborting
from otp.updates.update import Update


class CodeRestarter:
    """Replaces the processes whose code has changed, and restarts the other children as usual."""

    def __init__(self, update: Update, code: CodeChange, durable: DurableSteps) -> None:
        self._update = update
        self._progress = update.progress
        self._supervisors = update.supervisors
        self._code = code
        self._releases = code.releases
        self._replacer = code.replacer
        self._summary = code.summary
        self._durable = durable
        self._restarter = Restarter(update, code.replacer)

    def restart(self, groups: Sequence[Sequence[Path]], *, rolling: bool) -> Steps[None]:
        """Saves the code on disk, and gives it to all of these children or to none."""
        tree = expanded(self._supervisors.tree)
        table = self._releases.table
        scope = ["/".join(path) for path in self._update.paths]
        # A second import of the same code for only some processes would count as mixed releases.
        covers_all = self._covers_all(scope)
        new = yield from self._code.save(tree, reuse="none" if covers_all else "any")
        # These children have this very release already, so their modules are not run again.
        if new.modules and all(table.at(address) is new for address in scope):
            self._summary.warn(
                f"the code is still {new.name}, so it was not imported again; to load other files "
                "that your modules read, use `otp deploy --force`"
            )
        yield from self._code.import_release(new, tree)
        upgrading = yield from self._durable.check(new, tree)
        self._durable.announce_upgrades(upgrading)
        self._replacer.guard.expect_upgrades(upgrading)
        yield from self._replacer.guard.check(
            dict.fromkeys(self._update.paths), self._update.check_interrupted
        )
        yield from self._restarter.require_checks(rolling=rolling, release=new)
        rollout = Rollout(table, new, scope=scope, specs={}, leaving=upgrading)
        with self._code.watching(rollout):
            try:
                with aborting():
                    yield from self._code.replace_all(rollout)
                    yield from self._code.shared_trial(rollout, tree)
            except UpdateAborted as error:
                failed = self._update.current_child
                problems = yield from self._code.swap_back(rollout)
                yield from self._code.recovery.wait()
                self._update.blame(failed)
                raise self._code.error_after_undo(error, problems) from None
            rest = [group for group in groups if not self._is_replaced(rollout, group, upgrading)]
            rollout.advance_all()
        self._durable.commit_upgrades(upgrading, new)
        self._pin_whole_groups(new)
        # All processes have a fresh import of unchanged code, which replaces the earlier import.
        if covers_all and new.repeats:
            table.supersede(table.known[new.repeats], new)
        self._update.trial.is_committed = True
        self._summary.report(committed=True)
        yield from self._durable.upgrade(upgrading)
        self._progress.set(changes=self._progress.info.done + sum(map(len, rest)))
        yield from self._restarter.restart(rest, rolling=rolling)

    def _covers_all(self, scope: Sequence[str]) -> bool:
        """Whether no process keeps its release after this restart. Jobs end anyway."""
        return all(
            is_in_any(member.address, scope)
            for member in members(self._supervisors.root)
            if member.process and member.process.release and not member.runs_once
        )

    def _is_replaced(self, rollout: Rollout, group: Sequence[Path], upgrading: list[str]) -> bool:
        """Whether these children have only new processes, so that they need no further restart."""
        for path in group:
            # The child is not running, so the ordinary restart has to start it.
            if (
                self._supervisors.supervisor_at(path) is None
                and self._supervisors.process_at(path) is None
            ):
                return False
        scope = ["/".join(path) for path in group]
        # Upgraded shards get their processes later, and a durable child's helpers need none.
        return all(
            member.process is not None and self._code.is_on_trial(rollout, member.process)
            for member in members(self._supervisors.root)
            if is_in_any(member.address, scope)
            and not is_in_any(member.address, upgrading)
            and not (member.supervisor.spec.durable and member.spec.id in (FRONT, RECORDS))
        )

    def _pin_whole_groups(self, new: Release) -> None:
        """Once all replicas or keys have the new code, those that start later need it too."""
        table = self._releases.table
        for above in filter(
            None, map(self._supervisors.supervisor_at, {path[:-1] for path in self._update.paths})
        ):
            own = (member for member in members(above) if self._releases.includes(member.spec))
            # The request has named replicas or keys, and now none of their group has other code.
            if is_one_child(above.spec) and all(table.at(member.address) is new for member in own):
                table.pin(above.address, new)


class CodeReloader:
    """A reload in which each added or changed child gets the new code with its new spec."""

    def __init__(self, update: Update, code: CodeChange, durable: DurableSteps) -> None:
        self._supervisors = update.supervisors
        self._code = code
        self._releases = code.releases
        self._replacer = code.replacer
        self._summary = code.summary
        self._durable = durable
        self._reloader = Reloader(update, code.replacer)

    def reload(
        self, tree: WireSupervisor, planned: Callable[[], Sequence[AnyChange]], history: TreeHistory
    ) -> Steps[None]:
        """Saves the code on disk, and applies the planned changes with it."""
        new = yield from self._code.save(tree)
        yield from self._code.import_release(new, tree)
        upgrading = yield from self._durable.check(new, tree)
        self._replacer.guard.expect_upgrades(upgrading)
        apply_change = partial(self._apply_with_code, new, upgrading)
        yield from self._reload(planned, history, apply_change, release=new)

    def reload_adding(
        self,
        added: set[str],
        tree: WireSupervisor,
        planned: Callable[[], Sequence[AnyChange]],
        history: TreeHistory,
    ) -> Steps[None]:
        """Applies the planned changes. Only the children at `added` get the code on disk."""
        try:
            with aborting():
                new = yield from self._code.save(tree)
                yield from self._code.import_release(new, tree)
        except UpdateAborted as error:
            if error.state != "failed":
                raise
            # Some projects cannot be imported twice. Their release may still run a new module.
            cause = str(error).removesuffix(f"; {UNCHANGED}")
            self._summary.warn(f"added children get the running release: {cause}")
            try:
                with aborting():
                    return (yield from self._reloader.reload(planned))
            except UpdateAborted as failure:
                raise UpdateAborted(f"{failure} ({cause})", state=failure.state) from None

        def apply_change(change: AnyChange) -> Steps[None]:
            # Every other change keeps the running release, as in a plain reload.
            if not (isinstance(change, Add) and address_of(change) in added):
                return (yield from self._reloader.apply(change))
            yield from self._apply_with_code(new, upgrading=(), change=change)
            self._releases.table.additions[address_of(change)] = new
            path = self._supervisors.display_path(tuple(address_of(change).split("/")))
            self._summary.warn(
                f"{path} has a new module or class, so the project was imported again: it shares "
                "no objects, such as a multiprocessing.Value, with the earlier workers; "
                "`otp deploy` gives all workers the same import"
            )

        yield from self._reload(planned, history, apply_change)

    def _reload(
        self,
        planned: Callable[[], Sequence[AnyChange]],
        history: TreeHistory,
        apply_change: Callable[[AnyChange], Steps[None]],
        release: Release | None = None,
    ) -> Steps[None]:
        self._summary.report(step="reloading")
        table = self._releases.table
        before = expanded(self._supervisors.tree)
        try:
            with aborting():
                yield from self._reloader.reload(
                    planned, apply_change=apply_change, release=release
                )
        except UpdateAborted as error:
            if error.state == "failed":  # the reloader has undone the last change
                yield from self._code.inputs.after_undo()
            raise
        finally:
            if table.is_mixed:
                history.reloaded(before, expanded(self._supervisors.tree))

    def _apply_with_code(
        self, new: Release, upgrading: Sequence[str], change: AnyChange
    ) -> Steps[None]:
        specs = leaves(change.spec) if isinstance(change, Add | Replace | Template) else []
        if not any(map(self._releases.includes, specs)):
            return (yield from self._reloader.apply(change))
        # The `version` of a durable child in this change rises, so there is no way back.
        if any(is_in_any(address, [address_of(change)]) for address in upgrading):
            self._durable.commit_upgrades([address_of(change)], new)
            return (yield from self._reloader.apply(change))
        before = self._supervisors.tree
        rollout = Rollout(self._releases.table, new, scope=(), specs={}, leaving=())
        with self._code.watching(rollout):
            try:
                yield from self._code.introduce(rollout, change, self._reloader.apply(change))
            finally:  # however the change has ended, the code must stay with its spec
                rollout.withdraw_all()
                # The new spec was declared, and has not been taken back.
                if self._supervisors.tree != before:
                    self._releases.table.pin(address_of(change), new)
