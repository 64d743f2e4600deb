"""Protects the data of durable actors during an update that loads code.

Their data is checked before anything changes. A child whose `version` rises is left out of the
trial: its first call saves a state that the old code cannot read, so there is no way back.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import closing
from functools import partial

from otp.core.protocol.paths import is_in_any
from otp.core.protocol.release import Verdict, moved
from otp.core.text import shell_word
from otp.core.tree import DurableConfig, WireChild, WireSupervisor, walk
from otp.releases.table import Release
from otp.spec.diff import overlap
from otp.updates.code_change import UNCHANGED, CodeChange
from otp.updates.data_check import DataChecker, receivers_in, shards_of
from otp.updates.deploy_plan import path_of
from otp.updates.members import Member, members
from otp.updates.replace import SwapOptions
from otp.updates.steps import Steps, UpdateAborted, aborting
from otp.updates.update import Update

OVERRIDE = "--skip-data-check overrides this"


class DurableSteps:
    """Checks a release against stored data, and upgrades the shards whose `version` rises."""

    def __init__(self, update: Update, code: CodeChange, *, skip_data_check: bool) -> None:
        self._update = update
        self._supervisors = update.supervisors
        self._code = code
        self._releases = code.releases
        self._summary = code.summary
        self._skip_data_check = skip_data_check

    def check(self, new: Release, tree: WireSupervisor) -> Steps[list[str]]:
        """Checks an imported release. Returns the addresses whose version rises."""
        if not self._skip_data_check:
            yield from self._check_calls(new, tree)
        upgrading: list[str] = []
        for address, child in list(self._durable_children(new, tree)):
            if (yield from self._check_child(address, child, new)):
                scope = ["/".join(path) for path in self._update.paths]
                if is_in_any(address, scope):
                    upgrading.append(address)
                else:  # the update names single shards
                    upgrading += [shard for shard in scope if is_in_any(shard, [address])]
        return upgrading

    def _check_calls(self, new: Release, tree: WireSupervisor) -> Steps[None]:
        """Checks the saved calls to the children that are replaced or removed."""
        with closing(DataChecker(self._update.spawner, self._supervisors)) as checker:
            senders = checker.senders()
            specs = {address: spec for address, spec, _ in walk(tree)}
            for address, _, _ in walk(self._supervisors.tree):
                spec = specs.get(address)
                was_sender = senders.pop(address, None) is not None
                # A declared sender is checked with its new spec, and only if it stays durable.
                if was_sender and isinstance(spec, WireSupervisor) and spec.durable:
                    senders[address] = spec
            # Only durable children save calls, and only a changed receiver can break them.
            if not (senders and (receivers := self._changed_receivers(new, tree))):
                return
            self._summary.report(step="checking")
            start = partial(checker.start_for_calls, senders, receivers, new)
            verdict: Verdict | str = yield from self._code.await_result(start)
        if isinstance(verdict, str):
            verdict = Verdict(problem=f"the check of saved calls failed: {verdict}")
        for warning in verdict.warnings:
            self._summary.warn(warning)
        if verdict.problem:
            raise UpdateAborted(verdict.problem, outcome=f"{UNCHANGED} ({OVERRIDE})")

    def _changed_receivers(self, new: Release, tree: WireSupervisor) -> dict[str, WireChild | None]:
        before = receivers_in(self._supervisors.tree)
        after = receivers_in(tree)
        changed: dict[str, WireChild | None] = {}
        for address, (at, spec) in (before | after).items():
            if not any(overlap(path_of(at), path) for path in self._update.paths):
                continue
            if address not in after:
                changed[address] = None
            elif spec is not None:
                has_new_code = self._releases.release_for(spec, at) not in (None, new)
                # The receiver gets other code or another spec, or is new at this address.
                if has_new_code or before.get(address) != after[address]:
                    changed[address] = spec
        return changed

    def _durable_children(
        self, new: Release, tree: WireSupervisor
    ) -> Iterator[tuple[str, WireSupervisor]]:
        """Yields the existing children that get other code in this update, with their new specs."""
        declared = {address: spec for address, spec, _ in walk(self._supervisors.tree)}
        running = self._supervisors.all(filter(None, [self._supervisors.root]))
        added = {group.address: group.spec for group in running if group.address not in declared}
        before = {**declared, **added}
        for address, child in {**added, **{at: spec for at, spec, _ in walk(tree)}}.items():
            # Only a durable child that exists already can have data to check.
            if not (isinstance(child, WireSupervisor) and child.durable and address in before):
                continue
            shards = shards_of(child)
            releases = {self._releases.release_for(spec, f"{address}/{spec.id}") for spec in shards}
            if None in releases:  # its class is in no release, so the update gives it no other code
                continue
            gets_other_code = releases != {new}
            gets_other_spec = child != before[address]
            is_in_update = any(overlap(path_of(address), path) for path in self._update.paths)
            if is_in_update and (gets_other_code or gets_other_spec):
                yield address, child

    def _check_child(self, address: str, child: WireSupervisor, new: Release) -> Steps[bool]:
        """Checks the new class against the stored states. Returns whether its version rises."""
        self._summary.report(step="checking")
        display_path = self._supervisors.display_path(path_of(address))
        running = self._supervisors.supervisor_at(path_of(address))
        old = running.spec.durable if running else None
        has_data = bool(
            old and child.durable and self._keeps_folder(display_path, old, child.durable, new)
        )
        if running is None:
            self._summary.warn(f"{display_path} is not running, so its data was not checked")
        with closing(DataChecker(self._update.spawner, self._supervisors)) as checker:
            start = partial(
                checker.start,
                address,
                child,
                new,
                reads_data=has_data and not self._skip_data_check,
                overrides=has_data and self._skip_data_check,
                is_dry_run=self._update.is_dry_run,
            )
            verdict: Verdict | str = yield from self._code.await_result(start)
        if isinstance(verdict, str):
            raise UpdateAborted(f"the check of {display_path} failed: {verdict}", outcome=UNCHANGED)
        if verdict.problem:
            raise UpdateAborted(
                f"{display_path}: {verdict.problem}", outcome=f"{UNCHANGED} ({OVERRIDE})"
            )
        for warning in verdict.warnings:
            self._summary.warn(f"{display_path}: {warning}")
        return verdict.version_rises

    def _keeps_folder(
        self, display_path: str, old: DurableConfig, new: DurableConfig, release: Release
    ) -> bool:
        """Whether the data folder stays. An unchanged `dir` may lead through the release link."""
        link = self._releases.link
        folder = release.code.folder
        before = os.path.realpath(old.dir)
        after = os.path.realpath(moved(new.dir, link, folder) if link else new.dir)
        if before == after:
            return True
        # The data folder is inside the release folder, so each release would get an empty one.
        # Without a link, all deploys use the same folder, so data may live there.
        if link and after.startswith(f"{folder}/") and not self._skip_data_check:
            raise UpdateAborted(
                f"{display_path} would leave its data behind in {before}; stop the node, "
                f"and move `dir` out of the release folder",
                outcome=f"{UNCHANGED} ({OVERRIDE})",
            )
        self._summary.warn(
            f"{display_path} changes its `dir` to {after}, and its data stays in {before}; "
            "if it refuses calls, restore a backup or use "
            f"`otp durable {shell_word(display_path)} --init`"
        )
        return False

    def shards_in(self, upgrading: Sequence[str]) -> list[Member]:
        found = (
            member
            for member in members(self._supervisors.root)
            if is_in_any(member.address, upgrading)
        )
        return [member for member in found if self._releases.includes(member.spec)]

    def announce_upgrades(self, upgrading: Sequence[str]) -> None:
        for shard in self.shards_in(upgrading):
            self._summary.plan(shard.display_path, "upgrade")
        self._summary.report()

    def commit_upgrades(self, upgrading: Sequence[str], new: Release) -> None:
        """Pins these children to the new release, so that even a crash starts the new code."""
        for address in upgrading:
            self._releases.table.pin(address, new)

    def upgrade(self, upgrading: Sequence[str]) -> Steps[None]:
        """Replaces the shards after `commit_upgrades`. It cannot be cancelled or undone."""
        for shard in self.shards_in(upgrading):
            self._summary.report(step="upgrading")
            if shard.process is not None:
                try:
                    with aborting():
                        yield from self._code.replacer.swap(
                            shard.process, SwapOptions(can_go_back=False)
                        )
                except UpdateAborted as error:
                    text = "its version has risen, so it keeps the new code: deploy a fix"
                    raise UpdateAborted(error, error.state, outcome=text) from None
            self._summary.count(shard.display_path, "upgrade")
