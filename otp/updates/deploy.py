"""`otp deploy` and `otp rollback`: all children of a release get its code and specs, or none does.

The node carries out a deploy, so it continues if the command is killed. `Deployer` takes over at
step 3.

1. The command sends the new tree to the node (`otp.client.control.deploy`).
2. The deploy waits for earlier updates (`queue.py`).
3. Sort the changes to the tree into those before and after the commit (`deploy_plan.py`).
4. Save the code as a release (`otp.releases.save`), and import it
   (`otp.supervisor.releases.fork_servers`).
5. Check the code against durable data (`durable.py`). Check that shards can fail over
   (`shard_guard.py`), and that workers can hand over their state (`hand_overs.py`). Run the
   `check` of each child that will be replaced (`checks.py`).
6. Run the release's migrations (`ready: exit`), then start added children.
7. Replace the release's processes (`replace.py`). Each finishes its calls, while the mailroom holds
   its messages (`otp.node.replacements`).
8. Watch them all for the longest `stable_for` (`code_change.py`), and check that none runs from
   another release (`otp.releases.wrong_release`).
9. Sync the folder, save the way back (`otp.releases.remembered`), move the link
   (`otp.releases.current_link`), and make the release the current one (`otp.releases.table`). This
   is the commit.
10. Replace the durable children with a higher `version`, then reload the rest of the tree
    (`reload.py`).

A failure or cancellation before the commit leads to `Deployer._undo`. First, it gives the old code,
specs and variables to every later start (`rollout.py`), because supervisors keep restarting
children meanwhile. Then it repeats step 7 in reverse order, restores the order of starts within
each group, and removes the added children. Finally, it waits for restarts, and names the children
that are down (`recovery.py`). Migrations are not undone, so the old release's own are
skipped from then on (`migrations.py`).

`Deployer.rollback` deploys the previous release, without saving or migrations. Unlike an undo, it
reads each `env_file` again, so that it cannot bring back a revoked password. If the node has
restarted since the deploy, only the folder is known, so the rollback saves its code and keeps the
current tree.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Sequence
from functools import partial, reduce

from msgspec.structs import replace

from otp.core.protocol.frames import Failure
from otp.core.protocol.release import NO_LINK
from otp.core.requests import Deploy, RestartChild
from otp.core.text import shell_word
from otp.core.tree import WireChild, WireSupervisor
from otp.releases.current_link import link_problem, move_link
from otp.releases.remembered import Unusable
from otp.releases.table import Release
from otp.spec.diff import (
    Add,
    AnyChange,
    Path,
    Remove,
    Replace,
    Template,
    apply,
    is_awaited,
    notes_on_removed_singletons,
    plan,
    spec_at,
)
from otp.spec.groups import GROUP_STRATEGIES
from otp.spec.replicas import expanded
from otp.spec.scaling import group_sizes, unedited, with_scaling
from otp.supervisor import events as e
from otp.supervisor.releases.memory import Migrations, deploy_command
from otp.updates.checks import require_checks, restarted_by
from otp.updates.code_change import UNCHANGED, CodeChange
from otp.updates.deploy_plan import (
    DeployPlan,
    TreeHistory,
    address_of,
    is_one_child,
    leaves,
    path_of,
    plan_deploy,
)
from otp.updates.deploy_report import DeployReport
from otp.updates.durable import DurableSteps
from otp.updates.hand_overs import RESTARTS_WHOLE, require_hand_overs, with_state
from otp.updates.migrations import (
    MigrationWatch,
    await_holding_runs,
    await_run,
    end_waits,
    holding_migrations,
)
from otp.updates.reload import Reloader
from otp.updates.replace import TURN_SECONDS_MAX, error_word, start_problem
from otp.updates.rollout import Rollout
from otp.updates.shard_guard import replaced_by
from otp.updates.singletons import without_keys
from otp.updates.steps import Steps, UpdateAborted, aborting
from otp.updates.update import Update

REMEMBER_SECONDS_MAX = 10.0
"""How long an update waits for the file of the remembered releases. It then goes on with a note."""


class Deployer:
    """Carries out a deploy or a rollback, in the steps listed above.

    No other update runs at the same time, so only this one changes the declared tree.
    """

    def __init__(
        self, update: Update, code: CodeChange, durable: DurableSteps, migrations: MigrationWatch
    ) -> None:
        self._update = update
        self._trial = update.trial
        self._supervisors = update.supervisors
        self._code = code
        self._releases = code.releases
        self._replacer = code.replacer
        self._summary = code.summary
        self._note = code.inputs.note
        self._report = DeployReport(update, code)
        self._durable = durable
        self._memory = code.releases.memory
        self._migrations = migrations
        self._wanted: Migrations = "as usual" if update.kind == "deploy" else "none"
        self._reloader = Reloader(update, code.replacer, holding=self._holding)
        # An undo, and the steps after the commit, must not be left half done.
        self._final_reloader = Reloader(
            update, code.replacer, holding=self._holding, can_cancel=False
        )

    def deploy(self, request: Deploy, history: TreeHistory) -> Steps[None]:
        """Saves the code on disk as a release, and switches to it."""
        table = self._releases.table
        folder = request.folder and os.path.realpath(request.folder)
        self._code.next_step.folder = folder
        self._replacer.discards_state = request.discard_state
        # The request names another folder, but this node has no release link to move there.
        if folder not in ("", table.current.code.folder) and not self._releases.link:
            raise UpdateAborted(NO_LINK, outcome=UNCHANGED)
        before = expanded(self._supervisors.tree)
        tree = before
        file_sizes = self._supervisors.file_sizes
        if request.tree is not None:
            file_sizes = unedited(file_sizes, request.tree)
            tree = with_scaling(expanded(request.tree), before, file_sizes)
        if request.no_migrate:
            self._wanted = "none"
            changes = self._plan_without_migrations(before, tree)
        else:
            changes = self._plan(before, tree, migrate=request.migrate)
        force = request.force or self._code.inputs.has_outdated_variables()
        new = yield from self._code.save(
            tree,
            request.folder,
            request.preload,
            request.setup,
            reuse="none" if force else "newest",
        )
        if request.migrate:
            # For another release, this would also let the outgoing migrations run.
            if self._memory.is_current(new):
                self._wanted = "all"
        elif self._memory.is_current(new) and self._memory.is_skipping:
            changes = replace(changes, migrations={})  # they are still older than the data
        elif new is table.current:  # the code is unchanged, so only changed migrations run
            changed = {address for address, switch in changes.specs.items() if switch.needs_restart}
            migrations = {at: spec for at, spec in changes.migrations.items() if at in changed}
            changes = replace(changes, migrations=migrations)

        def record() -> None:
            self._supervisors.file_sizes = file_sizes
            # Code and tree are the same, so there is no step to roll back. Only the pins go.
            if new is table.current and not plan(before, tree):
                table.pins = {}
            else:
                if new is not table.current:
                    self._code.inputs.record_variables(new, tree)
                table.commit(new)
                history.deployed(before, tree, length=len(table.history))

        yield from self._switch(new, tree, changes, record)
        self._report.note_scaling(tree, file_sizes)

    def rollback(self, history: TreeHistory) -> Steps[None]:
        """Switches to the previous release or, after `--new-code`, back to the current one."""
        try:
            with aborting():
                yield from self._roll_back(history)
        except UpdateAborted as error:
            # A rollback never skips a release, so repeating it would fail in the same way.
            has_tried = self._code.has_begun_loading and not self._releases.table.has_new_code
            has_failed = error.state == "failed" and not self._trial.is_committed
            if has_tried and has_failed and (advice := self._memory.further_back()):
                self._note(advice)
                error.advice += (advice,)
            raise

    def _roll_back(self, history: TreeHistory) -> Steps[None]:
        table = self._releases.table
        now = expanded(self._supervisors.tree)
        is_partial = table.has_new_code
        # No release is in memory to go back to, but an earlier run of the node may have had one.
        if not (is_partial or table.history):
            return (yield from self._roll_back_to_remembered(now, history))
        new = table.current if is_partial else table.history[-1]
        tree = history.of_current(now) if is_partial else history.previous(now)
        self._report.note_additions(tree)
        yield from self._code.inputs.before_rollback(new, tree)
        if self._supervisors.singletons is not None:  # the command does not know the earlier tree
            for note in notes_on_removed_singletons(now, tree):
                self._note(note)

        def record() -> None:
            if is_partial:
                table.pins = {}
            else:
                table.commit(new, back=True)
            history.rolled_back(length=len(table.history))
            # A size that the rollback changes is no longer that of `otp scale`.
            for address, _ in group_sizes(now).items() - group_sizes(tree).items():
                self._supervisors.file_sizes.pop(address, None)

        # Unlike an undo, this reads the env files: it must not bring back a revoked password.
        yield from self._switch(new, tree, self._plan_without_migrations(now, tree), record)

    def _roll_back_to_remembered(self, now: WireSupervisor, history: TreeHistory) -> Steps[None]:
        """Switches to a folder that ran before the node's start. Its tree is not known."""
        try:
            folder = self._memory.previous()
        except Unusable as error:
            raise UpdateAborted(str(error), outcome=UNCHANGED) from None
        self._note(
            f"the node remembers only the folder {folder}, so the rollback keeps the current tree; "
            "if that release needs another tree, put it in the tree file, and use "
            f"`{deploy_command(folder)}`"
        )
        tree = history.of_current(now)  # that folder lacks the classes that reloads have added
        self._report.note_additions(tree)
        new = yield from self._code.save(tree, folder, reuse="none")

        def record() -> None:
            self._code.inputs.record_variables(new, tree)
            self._releases.table.commit(new, back=True)
            history.rolled_back(length=0)

        yield from self._switch(new, tree, self._plan_without_migrations(now, tree), record)

    def _switch(
        self, new: Release, tree: WireSupervisor, changes: DeployPlan, record: Callable[[], None]
    ) -> Steps[None]:
        """Takes all steps after saving. `record` makes the release the current one."""
        if self._update.is_dry_run:
            return (yield from self._take_steps(new, tree, changes, record))
        aborted = None
        with self._migrations.deploying(self._wanted):
            try:
                with aborting():
                    yield from self._take_steps(new, tree, changes, record)
            except UpdateAborted as error:
                aborted = error
            finally:
                self._memory.abandon()

        yield from self._remember()
        if note := self._migrations.note():
            self._note(note)
        if aborted is not None:
            raise aborted

    def _take_steps(
        self, new: Release, tree: WireSupervisor, changes: DeployPlan, record: Callable[[], None]
    ) -> Steps[None]:
        releases = self._releases
        yield from self._code.import_release(new, tree)
        upgrading = yield from self._durable.check(new, tree)
        changes = changes.postponing(upgrading)
        # Find out now whether the link can move, and not after all processes are replaced.
        if releases.link and (problem := link_problem(releases.link, new.code.folder)):
            raise UpdateAborted(problem, outcome=UNCHANGED)
        before = expanded(self._supervisors.tree)
        rollout = Rollout(
            releases.table, new, scope=("",), specs=changes.specs, leaving=changes.leaving
        )
        self._code.groups.expect(tree)
        self._report.list_all(rollout, changes)
        self._durable.announce_upgrades(upgrading)
        is_same_code = new is releases.table.current and not releases.table.is_mixed
        # Even with the same code and tree, a process may have imported other files.
        self._code.is_unchanged = is_same_code and not (
            plan(before, tree) or self._code.stale(rollout)
        )
        self._summary.report(is_unchanged=self._code.is_unchanged)
        yield from self._check_shards(rollout, changes, upgrading)
        if not self._replacer.discards_state:
            yield from require_hand_overs(self._update, self._code, rollout, changes)
        if self._update.kind == "deploy":
            planned = plan(before, tree)
            stale = [member.address for member in self._code.stale(rollout)]
            restarting = {*stale, *upgrading, *restarted_by(before, planned)}
            yield from require_checks(self._update, restarting, changes=planned, release=new)
        idle = without_keys(self._supervisors)  # now, since the deploy itself may stop keys
        if self._update.is_dry_run:
            self._report.note_programs(changes)
            self._report.note_untested(idle)
            for change in changes.later:
                self._report.note_migration(change, "would run")
            return
        self._supervisors.declare(before)
        with self._code.watching(rollout):
            try:
                with aborting():
                    yield from self._try_out(rollout, changes, tree)
                    warning = yield from self._move_link(new)
            except UpdateAborted as error:
                self._trial.has_passed = False  # it is set before the link moves, which may fail
                problems = yield from self._undo(rollout, before)
                raise self._code.error_after_undo(error, problems) from None
            # The link has moved, so the outcome must say so even if the next report fails.
            self._trial.is_committed = True
            self._summary.info = replace(self._summary.info, committed=True)
            self._summary.report(step="reloading")
            self._summary.warn(warning)
            # No wait until the pins are set again: `record` clears them, and a child that
            # restarted in between would get code that no longer knows it.
            record()
            self._memory.commit()
            rollout.hold_back()
            self._durable.commit_upgrades(upgrading, new)
            self._report.note_programs(changes)
            switched = [switch.change for switch in changes.specs.values()]
            yield from self._adopt(reduce(apply, switched, self._supervisors.tree), switched)
        try:
            with aborting():
                yield from self._durable.upgrade(upgrading)
                self._summary.report(step="reloading")
                yield from self._reload_rest(tree, new)
        except UpdateAborted as error:
            self._report.note_unapplied(tree)
            rest = f"{new.name} is deployed, but the rest of the tree is not"
            raise UpdateAborted(error, error.state, outcome=rest, advice="see `otp diff`") from None
        self._report.note_untested(idle)
        if self._update.kind == "deploy" and self._wanted == "none":
            yield from self._get_past_migrations(new)
        else:
            yield from end_waits(self._update, also_stopped=False)

    def _get_past_migrations(self, new: Release) -> Steps[None]:
        """Ends `--no-migrate`, which has failed if children still wait for a migration."""
        self._update.is_migrating = True
        self._summary.report(step="migrating")
        was_held_up = bool(holding_migrations(self._supervisors))
        yield from await_holding_runs(self._update)
        self._update.is_migrating = False
        self._summary.report(step="reloading")
        yield from end_waits(self._update, also_stopped=True)
        if was_held_up or holding_migrations(self._supervisors):
            yield from self._code.next_step.await_starts()
        if holding := holding_migrations(self._supervisors):
            raise UpdateAborted(
                f"{new.name} is deployed, but {holding[0].display_path} was not skipped"
            )

    def _remember(self) -> Steps[None]:
        """Saves the node's memory. A full or slow disk must not prevent a rollback."""
        if self._memory.is_saved:
            return
        save = partial(self._releases.in_thread, self._memory.save)
        problems = yield from self._update.results_of(save, REMEMBER_SECONDS_MAX)
        problem = problems[0] if problems else f"the disk took more than {REMEMBER_SECONDS_MAX:g} s"
        if problem:
            effect = "until `otp deploy` can save the earlier releases, a restart may forget them"
            self._note(f"{effect}: {problem}")

    def _plan_without_migrations(self, before: WireSupervisor, tree: WireSupervisor) -> DeployPlan:
        # With `migrate`, changed migrations get their specs at the commit. A reload would run them.
        return replace(self._plan(before, tree, migrate=True), migrations={})

    def _plan(
        self, before: WireSupervisor, tree: WireSupervisor, *, migrate: bool = False
    ) -> DeployPlan:
        try:
            changes = plan_deploy(before, tree, self._releases.includes, migrate=migrate)
        except ValueError as error:
            raise UpdateAborted(str(error), outcome=UNCHANGED) from None
        for change in changes.later:
            # A dynamic supervisor gets a template to which its running children cannot be swapped.
            if isinstance(change, Template) and address_of(change) in changes.leaving:
                above = self._supervisors.supervisor_at(change.supervisor)
                if above is not None and above.entries():
                    problem = f"the children of {above.path} cannot switch to their new template"
                    raise UpdateAborted(
                        f"{problem} while they run; stop them first", outcome=UNCHANGED
                    )
        return changes

    # ------------------------------------------------------------ before the commit

    def _check_shards(
        self, rollout: Rollout, changes: DeployPlan, upgrading: Sequence[str]
    ) -> Steps[None]:
        swapped = [*self._code.stale(rollout), *self._durable.shards_in(upgrading)]
        paths = dict.fromkeys(path_of(member.address) for member in swapped)
        rebuilt = replaced_by([*changes.rebuilt, *changes.later])
        self._replacer.guard.expect_upgrades(upgrading)
        return self._replacer.guard.check({**paths, **rebuilt}, self._update.check_interrupted)

    def _try_out(self, rollout: Rollout, changes: DeployPlan, tree: WireSupervisor) -> Steps[None]:
        """Takes steps 6 to 8, which run the new code before the commit."""
        postponed = []
        for address, spec in changes.migrations.items():
            self._update.check_trial()
            self._require_turn(address)
            # The migration cannot run now, since a supervisor above it has yet to get its turn.
            if self._releases.includes(spec) and self._has_waiting_supervisor(address):
                yield from self._postpone_migration(rollout, address)
                postponed.append(address)
            elif self._supervisors.child(address).is_enabled:
                self._update.is_migrating = True
                self._summary.report(step="migrating")
                self._memory.migration_begins(address, rollout.new)
                yield from self._remember()  # the node may be killed while the migration runs
                yield from self._migrate(path_of(address), spec, rollout.new)
                self._memory.migration_passed(address, rollout.new)
                yield from self._code.inputs.after_migration(rollout.new)
            elif (child := self._supervisors.child(address)).parent and not child.is_kept_stopped:
                # A plain `otp stop` may have been forgotten. One with `--keep` needs no reminder.
                path = self._report.row(path_of(address))
                self._note(
                    f"{path} is stopped, and did not run; use `otp start {shell_word(path)}`"
                )
        self._update.is_migrating = False
        for added in changes.added:
            self._summary.report(step="adding")
            yield from self._start_new(rollout, added)
        yield from self._code.replace_all(rollout, early_jobs=postponed)
        for rebuilt in changes.rebuilt:
            yield from self._start_new(rollout, rebuilt)
        yield from self._code.shared_trial(rollout, tree)

    def _require_turn(self, address: str) -> None:
        """A migration may need the siblings before it, such as a database."""
        child = self._supervisors.child(address)
        if child.is_enabled and child.waits_for_sibling:
            row = self._report.row(path_of(address))
            raise UpdateAborted(
                f"{row} waits for a sibling that has not started",
                advice="if this release repairs it, use `otp deploy --no-migrate`, then "
                "`otp deploy --migrate`",
            )

    def _has_waiting_supervisor(self, address: str) -> bool:
        path = path_of(address)
        above = (self._supervisors.child(path[:length]) for length in range(1, len(path)))
        return any(child.waits_for_sibling and not child.is_standby for child in above)

    def _postpone_migration(self, rollout: Rollout, address: str) -> Steps[None]:
        """Its supervisor may start at any moment, and would otherwise run the old migration."""
        self._memory.migration_begins(address, rollout.new)
        yield from self._remember()
        rollout.advance(address)
        row = self._report.row(path_of(address))
        self._note(
            f"{row} could not run first, since its supervisor was waiting "
            "for a sibling; it runs when that supervisor starts, so check `otp status`"
        )

    def _migrate(self, path: Path, spec: WireChild, new: Release) -> Steps[None]:
        """Runs a migration once. Nothing repeats it, and a cancellation waits for its end."""
        id = path[-1]
        display_path = self._supervisors.display_path(path)
        yield from await_run(self._update, path, TURN_SECONDS_MAX)
        self._update.check_trial()
        child = self._supervisors.child(path)
        # After the wait, its supervisor is gone, it still runs, or a sibling now holds it up.
        if child.parent is None or child.process or child.waits_for_sibling:
            raise UpdateAborted(
                f"{display_path} has not finished its previous run", advice="see `otp status`"
            )
        if child.spec is None:  # it is temporary, and so was forgotten
            yield from self._update.ask(path, e.Amend(child.parent.spec, (id,)))
        had_finished = child.has_finished
        run = replace(spec)  # a copy, since the override recognizes the spec by its identity
        self._update.work_on(path, "starting")
        address = "/".join(path)
        # An old run may have passed during the wait, which says nothing about the data from now on.
        self._memory.migration_begins(address, new)
        launcher = self._supervisors.launcher
        with self._releases.override_release(run, new), launcher.requested([address]):
            request = e.ReplaceChild(id, run=run, if_failed="stay", may_finish=True)
            answer = yield from self._update.ask(path, request)
        if not isinstance(answer, Failure):
            self._update.child_updated(path, "finished")
            self._summary.count(self._report.row(path), "migrate")
            return
        self._update.check_may_start(path)
        if error_word(answer) != "start_failed":
            # Its siblings must not wait for this update.
            yield from self._update.ask(path, e.StartAfter(first="", ids=(id,)))
            raise UpdateAborted(f"{display_path} was interrupted", advice="see `otp events`")
        if had_finished:  # which is still true of the release that stays
            child.forget()
            child.mark_finished()
        error = UpdateAborted(
            f"{display_path} failed: {start_problem(answer)}",
            advice=f"see `otp logs {shell_word(display_path)}`",
        )
        # Only the user knows whether it is older: some alternate between two folders.
        if new.code.folder in self._memory.earlier():
            advice = f"to go back to an older release, use `{deploy_command(new.code.folder)}`"
            raise UpdateAborted(error, advice=advice)
        raise error

    def _start_new(self, rollout: Rollout, change: Add | Replace) -> Steps[None]:
        self._update.check_trial()
        if self._wanted == "none":
            steps = self._apply_without_migration(self._reloader, change)
        else:
            steps = self._reloader.apply(change)
            # A migration in an added or rebuilt child runs when that child starts.
            own = filter(self._releases.includes, leaves(change.spec))
            if any(is_awaited(spec) and spec.autostart for spec in own):
                self._memory.migration_begins(address_of(change), rollout.new)
                yield from self._remember()

        before = self._supervisors.tree
        try:
            with aborting():
                yield from self._code.introduce(rollout, change, steps)
        except UpdateAborted:
            # The rebuild has failed before its spec was declared, so the old child stays.
            if isinstance(change, Replace) and self._supervisors.tree == before:
                rollout.withdraw(address_of(change))  # the undo only sees changes of the tree
            raise
        self._report.count_change(change)

    def _holding(self, path: Path, steps: Steps[None]) -> Steps[None]:
        """Holds a rebuilt child's messages. Unlike a reload, a deploy must not fail its calls."""
        if not self._trial.is_undoing:  # an undo only ends what this deploy has started
            for row in {one.display_path: None for one in with_state(self._update, "/".join(path))}:
                self._summary.warn(f"{row} lost its state: {RESTARTS_WHOLE}")
        group = self._supervisors.supervisor_at(path)
        # Replicas, keys and shards share an address, so the hold is for their whole group.
        if group is not None and is_one_child(group.spec):
            return self._replacer.drainer.holding_group(group, steps)
        return self._replacer.drainer.holding_worker(path, steps, mode="deploy")

    def _apply_without_migration(self, reloader: Reloader, change: AnyChange) -> Steps[None]:
        """Applies a change but runs no migration, since going back restores code, not data."""
        # Only a migration that is added or replaced needs care: it is declared, but not started.
        if not (isinstance(change, Add | Replace) and is_awaited(change.spec)):
            return (yield from reloader.apply(change))
        if self._supervisors.process_at(path := path_of(address_of(change))) is not None:
            yield from self._replacer.stop(path)
        yield from reloader.declare(change, fresh=change.spec.id)
        self._supervisors.child(path).mark_finished()

    def _move_link(self, new: Release) -> Steps[str]:
        """Commits the deploy, so a new node would start the new release. Returns any warning."""
        problem = yield from self._code.folders.sync(new)
        self._update.check_trial()
        if problem:
            raise UpdateAborted(problem)
        self._memory.prepare(new, back=self._update.kind == "rollback")
        yield from self._remember()
        self._update.check_trial()

        link = self._releases.link
        warnings: list[str] = []

        def move() -> str:
            try:
                warnings.append(move_link(link, new.code.folder))
            except OSError as error:
                return f"cannot move the link {link} to {new.code.folder}: {error.strerror}"
            return ""

        # Only the disk decides from here on: a crash or a cancellation is too late.
        self._trial.has_passed = True
        # The link moves in a thread, since the disk may be slow. A deploy in place has no link.
        if link and (problem := (yield lambda resume: self._releases.in_thread(move, resume))):
            raise UpdateAborted(problem)
        return "".join(warnings)

    # ------------------------------------------------------------ the undo

    def _undo(self, rollout: Rollout, before: WireSupervisor) -> Steps[list[str]]:
        """Undoes a deploy before its commit. Returns the problems with that."""
        failed = self._update.current_child
        rollout.revert()
        self._trial.is_undoing = True
        self._update.is_migrating = False
        if self._wanted == "all":  # that request has ended
            self._memory.wanted = "as usual"
        self._summary.report(step="undoing")
        changes = plan(self._supervisors.tree, before)
        # New workers may need an added child, so it normally goes last. In a group restart,
        # however, one that fails to start would keep all later siblings waiting.
        first = [change for change in changes if self._restarts_in_group(change.supervisor)]
        problems = yield from self._take_back(rollout, first)
        problems += yield from self._code.swap_back(rollout)
        problems += yield from self._take_back(rollout, plan(self._supervisors.tree, before))
        rollout.withdraw_all()
        yield from self._adopt(before, changes)
        yield from self._code.recovery.wait()
        self._report.note_lasting_migrations(rollout.new)
        self._update.blame(failed)
        return problems

    def _restarts_in_group(self, path: Path) -> bool:
        above = (spec_at(self._supervisors.tree, path[:n]) for n in range(len(path) + 1))
        return any(spec.strategy in GROUP_STRATEGIES for spec in above)

    def _take_back(self, rollout: Rollout, changes: Sequence[AnyChange]) -> Steps[list[str]]:
        """Removes added children, and restores rebuilt ones. Returns the problems."""
        problems: list[str] = []
        for change in changes:
            if not isinstance(change, Remove):  # a removed child may restart until it is stopped
                rollout.withdraw(address_of(change))
            try:
                with aborting():
                    yield from self._apply_without_migration(self._final_reloader, change)
            except UpdateAborted as error:
                problems.append(str(error))
        for above in filter(
            None, map(self._supervisors.supervisor_at, {change.supervisor for change in changes})
        ):
            # The next attempt of a removed child would have started its siblings too.
            for spec in above.specs:
                child = above.child(spec.id)
                # Its supervisor starts it anyway, or no sibling has held it up.
                if child.is_queued or not child.waits_for_sibling:
                    continue
                display_path, address = above.path_of(spec.id), above.address_of(spec.id)
                request: RestartChild | e.StartAfter = RestartChild(spec.id)
                if is_awaited(spec):  # a start by name would run a migration that is to be skipped
                    request = e.StartAfter(first="", ids=(spec.id,))
                answer = yield from self._update.ask(path_of(address), request)
                # Other refusals, such as that it runs by now, are no problem of the undo.
                if isinstance(answer, Failure) and error_word(answer) == "start_failed":
                    problems.append(f"{display_path} did not start: {start_problem(answer)}")
        return problems

    # ------------------------------------------------------------ after the commit

    def _adopt(self, tree: WireSupervisor, changes: Iterable[AnyChange]) -> Steps[None]:
        """Declares a tree in one step. Unlike a reload, this holds even if supervisors restart.

        Parents come first, so a supervisor that misses its new spec gets it at its next start.
        """
        self._supervisors.declare(tree)
        paths = {
            change.supervisor[:n] for change in changes for n in range(len(change.supervisor) + 1)
        }
        for path in sorted(paths, key=len):
            spec = spec_at(tree, path)
            answer = yield from self._update.ask((*path, ""), e.Amend(spec))
            # A supervisor that has refused the spec, or has exited meanwhile, does not have it.
            if (
                not isinstance(answer, Failure)
                and (supervisor := self._supervisors.supervisor_at(path)) is not None
            ):
                supervisor.amended(spec)

    def _reload_rest(self, tree: WireSupervisor, new: Release) -> Steps[None]:
        for change in plan(self._supervisors.tree, tree):
            yield from self._final_reloader.apply(change)
            if isinstance(change, Remove | Replace | Template):
                self._releases.table.pin(address_of(change), new)  # its old code is gone
            self._report.count_change(change)
            self._report.note_migration(change, "ran")
