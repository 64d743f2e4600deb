"""The steps for durable children in an update that loads code.

Their data is checked before anything changes. A child whose `version` rises is left out of the
trial: its first call saves a state that the old code cannot read, so there is no way back.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import closing
from functools import partial

from otp.core.release import Verdict, moved
from otp.core.tree import DurableConfig, WireChild, WireSupervisor, walk
from otp.releases.table import Release
from otp.spec.diff import overlap
from otp.updates.code_change import UNCHANGED, CodeUpdate, Member, members
from otp.updates.data_check import DataChecker, receivers_in, shards_of
from otp.updates.deploy_plan import is_within, path_of
from otp.updates.replace import NewCode
from otp.updates.update import Ended, Steps

OVERRIDE = "--skip-data-check overrides this"


class DurableUpdate(CodeUpdate):
    """The base of deploys, rollbacks, and restarts and reloads with new code."""

    skips_data_check = False

    def _prepare(self, new: Release, tree: WireSupervisor) -> Steps[list[str]]:
        """Imports and checks a release. Returns the addresses whose version rises."""
        yield from self._import(new, tree)
        if not self.skips_data_check:
            yield from self._check_calls(new, tree)
        rising: list[str] = []
        for address, child in list(self._durable_children(new, tree)):
            if (yield from self._check_child(address, child, new)):
                below = ["/".join(path) for path in self.paths]
                is_whole = is_within(address, below)
                rising += [address] if is_whole else [a for a in below if is_within(a, [address])]
        return rising

    def _check_calls(self, new: Release, tree: WireSupervisor) -> Steps[None]:
        """Checks the saved calls to the children that are replaced or removed."""
        with closing(DataChecker(self._spawner, self._supervisors)) as checker:
            senders = checker.senders()
            specs = {address: spec for address, spec, _ in walk(tree)}
            for address, _, _ in walk(self._supervisors.tree):
                spec = specs.get(address)
                if senders.pop(address, None) and isinstance(spec, WireSupervisor) and spec.durable:
                    senders[address] = spec
            if not (senders and (receivers := self._changed_receivers(new, tree))):
                return
            self._report(step="checking")
            start = partial(checker.start_for_calls, senders, receivers, new)
            verdict: Verdict | str = yield from self._load(start)
        if isinstance(verdict, str):
            text = f"the check of saved calls failed: {verdict}"
            protect = any(one.durable and one.durable.protect for one in senders.values())
            verdict = Verdict(problem=text) if protect else Verdict(warnings=[text])
        for warning in verdict.warnings:
            self._warn(warning)
        if verdict.problem:
            raise Ended(f"{verdict.problem}; {UNCHANGED} ({OVERRIDE})")

    def _changed_receivers(self, new: Release, tree: WireSupervisor) -> dict[str, WireChild | None]:
        before = receivers_in(self._supervisors.tree)
        after = receivers_in(tree)
        changed: dict[str, WireChild | None] = {}
        for address, (at, spec) in (before | after).items():
            if not any(overlap(path_of(at), path) for path in self.paths):
                continue
            if address not in after:
                changed[address] = None
            elif spec is not None:
                has_new_code = self._releases.of(spec, at) not in (None, new)
                if has_new_code or before.get(address) != after[address]:
                    changed[address] = spec
        return changed

    def _durable_children(
        self, new: Release, tree: WireSupervisor
    ) -> Iterator[tuple[str, WireSupervisor]]:
        """Yields the existing children that get other code in this update, with their new specs."""
        declared = {address: spec for address, spec, _ in walk(self._supervisors.tree)}
        running = self._supervisors.all(filter(None, [self._find(())]))
        added = {one.address: one.spec for one in running if one.address not in declared}
        before = {**declared, **added}
        for address, child in {**added, **{at: spec for at, spec, _ in walk(tree)}}.items():
            if not (isinstance(child, WireSupervisor) and child.durable and address in before):
                continue
            shards = shards_of(child)
            releases = {self._releases.of(spec, f"{address}/{spec.id}") for spec in shards}
            changes = None not in releases and (releases != {new} or child != before[address])
            if changes and any(overlap(path_of(address), path) for path in self.paths):
                yield address, child

    def _check_child(self, address: str, child: WireSupervisor, new: Release) -> Steps[bool]:
        """Returns whether the version rises."""
        self._report(step="checking")
        shown = self._shown(path_of(address))
        running = self._find(path_of(address))
        old = running.spec.durable if running else None
        has_data = bool(
            old and child.durable and self._keeps_folder(shown, old, child.durable, new)
        )
        if running is None:
            self._warn(f"{shown} is not running, so its data was not checked")
        with closing(DataChecker(self._spawner, self._supervisors)) as checker:
            start = partial(
                checker.start,
                address,
                child,
                new,
                reads_data=has_data and not self.skips_data_check,
                overrides=has_data and self.skips_data_check,
                is_dry_run=self._deploy.dry_run,
            )
            verdict: Verdict | str = yield from self._load(start)
        if isinstance(verdict, str):
            raise Ended(f"the check of {shown} failed: {verdict}; {UNCHANGED}")
        if verdict.problem:
            raise Ended(f"{shown}: {verdict.problem}; {UNCHANGED} ({OVERRIDE})")
        for warning in verdict.warnings:
            self._warn(f"{shown}: {warning}")
        return verdict.version_rises

    def _keeps_folder(
        self, shown: str, old: DurableConfig, new: DurableConfig, release: Release
    ) -> bool:
        """Even an unchanged `dir` becomes another folder if it leads through the release link."""
        link = self._releases.link
        folder = release.code.folder
        before = os.path.realpath(old.dir)
        after = os.path.realpath(moved(new.dir, link, folder) if link else new.dir)
        if before == after:
            return True
        if link and after.startswith(f"{folder}/") and not self.skips_data_check:
            raise Ended(
                f"{shown} would leave its data behind in {before}; stop the node, and move `dir` "
                f"out of the release folder; {UNCHANGED} ({OVERRIDE})"
            )
        self._warn(f"{shown} changes its `dir` to {after}, and its data stays in {before}")
        return False

    def _shards_in(self, rising: Sequence[str]) -> list[Member]:
        found = (one for one in members(self._find(())) if is_within(one.address, rising))
        return [one for one in found if self._releases.includes(one.spec)]

    def _announce_upgrades(self, rising: Sequence[str]) -> None:
        for shard in self._shards_in(rising):
            self._list(shard.shown, "upgrade")
        self._report()

    def _commit_upgrades(self, rising: Sequence[str], new: Release) -> None:
        """From now on, even a crash starts the new code."""
        for address in rising:
            self._releases.table.pin(address, new)

    def _upgrade(self, rising: Sequence[str]) -> Steps[None]:
        """Replaces the shards after `_commit_upgrades`. It cannot be cancelled or undone."""
        for shard in self._shards_in(rising):
            self._report(step="upgrading")
            if shard.process is not None:
                try:
                    yield from self._swap(shard.process, NewCode(can_go_back=False))
                except Ended as ended:
                    text = "its version has risen, so it keeps the new code: deploy a fix"
                    raise Ended(f"{ended}; {text}", ended.state) from None
            self._count(shard.shown, "upgrade")
