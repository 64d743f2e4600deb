"""`otp restart --new-code` and `otp reload --new-code`.

Only some children get the code on disk, so the current release stays, and they are pinned to the
new one. No state is handed over, because a restart must clear bad state.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from otp.core.tree import FRONT, RECORDS, WireSupervisor
from otp.releases.table import Release
from otp.spec.diff import Add, AnyChange, Path, Replace, Template
from otp.spec.replicas import expanded
from otp.updates.code_change import members
from otp.updates.deploy_plan import (
    TreeHistory,
    address_of,
    is_one_child,
    is_within,
    leaves,
)
from otp.updates.durable import DurableUpdate
from otp.updates.reload import ReloadUpdate
from otp.updates.restart import RestartUpdate
from otp.updates.rollout import Rollout
from otp.updates.update import Ended, Steps


class CodeRestartUpdate(DurableUpdate, RestartUpdate):
    """Replaces the processes whose code has changed, and restarts the other children as usual."""

    def restart(self, groups: Sequence[Sequence[Path]], *, rolling: bool) -> Steps[None]:
        """The steps of the restart."""
        tree = expanded(self._supervisors.tree)
        new = yield from self._save(tree)
        rising = yield from self._prepare(new, tree)
        self._announce_upgrades(rising)
        self._guard.expect_upgrades(rising)
        yield from self._guard.check(dict.fromkeys(self.paths), self._interrupt)
        scope = ["/".join(path) for path in self.paths]
        rollout = Rollout(self._releases.table, new, scope, {}, rising)
        with self._watching(rollout):
            try:
                yield from self._replace_all(rollout)
                yield from self._shared_trial(rollout, tree)
            except Ended as ended:
                failed = self.info.child
                problems = yield from self._swap_back(rollout)
                self._set(child=failed)  # the command shows its output
                raise Ended(f"{ended}; {self._outcome(problems)}", ended.state) from None
            rest = [group for group in groups if not self._is_replaced(rollout, group, rising)]
            rollout.advance_all()
        self._commit_upgrades(rising, new)
        self._pin_whole_groups(new)
        self._report(committed=True)
        yield from self._upgrade(rising)
        self._set(changes=self.info.done + sum(map(len, rest)))
        yield from self.steps(rest, rolling=rolling)

    def _is_replaced(self, rollout: Rollout, group: Sequence[Path], rising: list[str]) -> bool:
        """Whether these children have only new processes, so that they need no further restart."""
        for path in group:
            if self._find(path) is None and self._process(path) is None:
                return False
        scope = ["/".join(path) for path in group]
        return all(
            one.process is not None and self._is_on_trial(rollout, one.process)
            for one in members(self._find(()))
            if is_within(one.address, scope)
            and not is_within(one.address, rising)
            and not (one.supervisor.spec.durable and one.spec.id in (FRONT, RECORDS))
        )

    def _pin_whole_groups(self, new: Release) -> None:
        """Once all replicas or keys have the new code, those that start later need it too."""
        table = self._releases.table
        for above in filter(None, map(self._find, {path[:-1] for path in self.paths})):
            own = (one for one in members(above) if self._releases.includes(one.spec))
            if is_one_child(above.spec) and all(table.at(one.address) is new for one in own):
                table.pin(above.address, new)


class CodeReloadUpdate(DurableUpdate, ReloadUpdate):
    """A reload in which each added or changed child gets the new code with its new spec."""

    def reload(
        self, tree: WireSupervisor, planned: Callable[[], Sequence[AnyChange]], history: TreeHistory
    ) -> Steps[None]:
        """The steps of the reload."""
        self._new = yield from self._save(tree)
        self._rising = yield from self._prepare(self._new, tree)
        self._guard.expect_upgrades(self._rising)
        self._report(step="reloading")
        table = self._releases.table
        before = expanded(self._supervisors.tree)
        try:
            yield from self.steps(planned)
        finally:
            if table.is_mixed:
                history.reloaded(before, expanded(self._supervisors.tree))

    def _apply(self, change: AnyChange) -> Steps[None]:
        specs = leaves(change.spec) if isinstance(change, Add | Replace | Template) else []
        if not any(map(self._releases.includes, specs)):
            return (yield from super()._apply(change))
        if any(is_within(address, [address_of(change)]) for address in self._rising):
            self._commit_upgrades([address_of(change)], self._new)
            return (yield from super()._apply(change))
        before = self._supervisors.tree
        rollout = Rollout(self._releases.table, self._new, (), {}, ())
        with self._watching(rollout):
            try:
                yield from self._introduce(rollout, change, super()._apply(change))
            finally:  # however the change has ended, the code must stay with its spec
                rollout.withdraw_all()
                if self._supervisors.tree != before:
                    self._releases.table.pin(address_of(change), self._new)
