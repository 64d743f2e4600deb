"""Composes the rows and notes that `otp deploy` and `otp rollback` print. It changes no child."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from otp.core.protocol.paths import is_in_any
from otp.core.requests import DeployAction, WhyLeft
from otp.core.tree import FRONT, RECORDS, WireChild, WireSupervisor, walk
from otp.releases.table import Release, is_task
from otp.spec.diff import (
    Add,
    AnyChange,
    Path,
    Remove,
    Replace,
    is_job,
    is_migration,
    plan,
)
from otp.spec.scaling import group_sizes
from otp.updates.code_change import CodeChange
from otp.updates.deploy_plan import (
    DeployPlan,
    address_of,
    is_one_child,
    leaves,
    path_of,
)
from otp.updates.members import Member, members
from otp.updates.rollout import Rollout
from otp.updates.singletons import standbys, without_keys
from otp.updates.update import Update

_ACTIONS: dict[type, DeployAction] = {Add: "add", Replace: "reload", Remove: "remove"}


class DeployReport:
    """Fills the summary of one deploy or rollback from its plan and the running tree."""

    def __init__(self, update: Update, code: CodeChange) -> None:
        self._update = update
        self._supervisors = update.supervisors
        self._code = code
        self._releases = code.releases
        self._summary = code.summary
        self._note = code.inputs.note

    # ------------------------------------------------------------ notes

    def note_migration(self, change: AnyChange, verb: str) -> None:
        """Says so if a change after the commit runs a migration, as it does in a reload."""
        if not (isinstance(change, Replace) and isinstance(change.spec, WireChild)):
            return
        child = self._supervisors.child(address_of(change))
        above = child.parent
        # The changed child is a migration, which runs unless it was stopped with `--keep`.
        if above and is_migration(change.spec, above.spec) and not child.is_kept_stopped:
            self._note(
                f"{self.rows([change])} {verb} after the switch to the new code, because its "
                "fields or variables have changed; with --migrate, it runs first"
            )

    def note_lasting_migrations(self, new: Release) -> None:
        """Names the migrations that ran before an undo."""
        for row in self._summary.info.children:
            if row.action == "migrate" and row.done:
                self._summary.warn(f"{row.path} has run for {new.name}, and its changes remain")

    def note_additions(self, tree: WireSupervisor) -> None:
        """Says what a rollback to this tree does to the children that reloads gave new classes."""
        staying = {address for address, _, _ in walk(tree)}
        for address in self._releases.table.added:
            origin = f"a reload has added {self._supervisors.listed([address])} since the deploy"
            if address in staying:
                self._note(f"{origin}; the old tree has it too, so it gets the old code")
            else:
                self._note(f"{origin}, so the rollback removes it; `otp reload` adds it again")

    def note_scaling(self, tree: WireSupervisor, file_sizes: Mapping[str, int]) -> None:
        """Names the groups that have another size in this tree than in the file."""
        for address, size in group_sizes(tree).items():
            if size != file_sizes.get(address, size):
                self._note(
                    f"{self._supervisors.listed([address])} stays at {size}, as `otp scale` has "
                    f"set it; `otp reload` returns to the file's {file_sizes[address]}"
                )

    def note_programs(self, changes: DeployPlan) -> None:
        """Names the programs that a rollback in place starts, since they get the newest files."""
        # With release folders, a rollback gives programs their old files too.
        if self._update.kind != "rollback" or self._releases.link:
            return
        # The changes that start a long-running program.
        started = [
            change
            for change in (*changes.added, *changes.rebuilt, *changes.later)
            if isinstance(change, Add | Replace)
            and any(spec.kind == "program" and not is_job(spec) for spec in leaves(change.spec))
        ]
        if started:
            self._note(
                "programs cannot be rolled back without release folders, so these start from the "
                f"files on disk: {self.rows(started)}; restore the files, then use `otp restart`"
            )

    def note_untested(self, idle: list[str]) -> None:
        """Names the singletons on standby, and those of `idle` that still have no running key."""
        if self._code.is_unchanged:
            return
        if addresses := [at for at in without_keys(self._supervisors) if at in idle]:
            paths = self._supervisors.listed(addresses)
            self._note(
                f"not tested, since no key is running on this node: {paths}; keys get the "
                "changes when they start here"
            )
        if addresses := standbys(self._supervisors):
            paths = self._supervisors.listed(addresses)
            self._note(
                f"not tested, since this node is a standby: {paths}; each gets its changes if it "
                "moves here, and `otp status --cluster` shows where it runs"
            )

    def note_unapplied(self, tree: WireSupervisor) -> None:
        """Names the changed children that a failure after the commit has left as they were."""
        remaining = plan(self._supervisors.tree, tree)
        if rows := self.rows(change for change in remaining if isinstance(change, Replace)):
            self._note(f"the changed fields or variables were not applied to {rows}")

    # ------------------------------------------------------------ the plan, as it is shown

    def list_all(self, rollout: Rollout, changes: DeployPlan) -> None:
        """Adds a row for each child that changes, and for those that one might expect to."""
        for address in changes.migrations:
            if self._supervisors.child(address).is_enabled:
                self._summary.plan(self.row(path_of(address)), "migrate")
        self._list_changes(changes.added)
        stale = self._code.stale(rollout)
        self._summary.expect(member.display_path for member in stale)
        rest = [*changes.rebuilt, *changes.later]
        self._list_changes(rest)
        for path in (path_of(address_of(change)) for change in changes.rebuilt):
            # A rebuilt child that is not running has nothing to hand over.
            if self._supervisors.supervisor_at(path) or self._supervisors.process_at(path):
                display_path = self._supervisors.display_path(path)
                self._summary.warn(
                    f"{display_path} changes too much for a hand-over: it restarts as a whole"
                )
        changed = [address_of(change) for change in rest if type(change) in _ACTIONS]
        replaced = {member.address for member in stale} | changes.migrations.keys()
        rebuilt = [address_of(change) for change in rest if isinstance(change, Replace)]
        replaced.update(self._code.groups.plan({*replaced, *rebuilt}, leaving=changed))
        for member in members(self._supervisors.root):
            is_left = member.address not in replaced and not is_in_any(member.address, changed)
            if is_left and (why := self._why_left(rollout, member)):
                self._summary.plan(member.display_path, "leave", why)
                # A migration that is a program outside the release runs only with `--migrate`.
                if why == "program" and is_migration(member.spec, member.supervisor.spec):
                    skipped = (*self._summary.info.not_migrated, member.display_path)
                    self._summary.report(not_migrated=tuple(dict.fromkeys(skipped)))

    def _why_left(self, rollout: Rollout, member: Member) -> WhyLeft:
        """Returns why a child keeps its process, or "" if that is not worth a mention."""
        spec = member.spec
        above = member.supervisor.spec
        if self._releases.includes(spec):
            # It has this code already, or it is a task, which nobody expects to be replaced.
            if not rollout.changes(member.address) or is_task(spec):
                return ""
            if member.runs_once:
                return "job" if member.process else ""
            return "" if member.process else "down"
        if spec.kind == "program":
            is_in_use = is_migration(spec, above) or (member.process and not spec.schedule)
            # Without release folders, a deploy skips programs, which the user may not expect.
            return "program" if is_in_use and not self._releases.link else ""
        # The helpers of a durable child run our own code. Other workers here come from a script.
        return "" if above.durable and spec.id in (FRONT, RECORDS) else "script"

    def _list_changes(self, changes: Sequence[AnyChange]) -> None:
        for change in changes:
            if action := _ACTIONS.get(type(change)):
                self._summary.plan(self.rows([change]), action)

    def count_change(self, change: AnyChange) -> None:
        """Counts a change as done, if it has a row."""
        if action := _ACTIONS.get(type(change)):
            self._summary.count(self.rows([change]), action)

    def rows(self, changes: Iterable[AnyChange]) -> str:
        """Returns the names of the rows of these changes, for a message."""
        rows = (self.row(path_of(address_of(change))) for change in changes)
        return ", ".join(dict.fromkeys(rows))

    def row(self, path: Path) -> str:
        """Returns the name of a child's row. Replicas, keys and shards share one."""
        above = self._supervisors.supervisor_at(path[:-1])
        return (
            above.path
            if above and is_one_child(above.spec)
            else self._supervisors.display_path(path)
        )
