"""Tracks which migrations have passed, and gets the children past those that are skipped.

After a rollback, an undo or `--no-migrate`, the data may be newer than the running release.
`ReleaseMemory.skips` then says so, and the `Launcher` starts a no-op in the place of a migration.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from otp.core.loop.containment import Contained
from otp.core.messages import NORMAL, Reason
from otp.core.requests import Condition
from otp.core.tree import WireChild, walk
from otp.spec.diff import Path, is_awaited, is_migration
from otp.spec.replicas import expanded
from otp.supervisor import events as e
from otp.supervisor.launcher import SKIP
from otp.supervisor.releases.manager import ReleaseManager
from otp.supervisor.releases.memory import Migrations
from otp.supervisor.running import RunningSupervisor
from otp.supervisor.spawner import ChildProcess
from otp.supervisor.states import held_up_by, keeps_failing
from otp.supervisor.supervisor import SupervisorRunner
from otp.updates.deploy_plan import path_of
from otp.updates.held_up import stopped_blocker
from otp.updates.members import Member, members
from otp.updates.replace import TURN_SECONDS_MAX
from otp.updates.steps import Steps
from otp.updates.update import Update

FIRST_RUN_SECONDS_MAX = 5.0
"""How long `--no-migrate` waits for a migration that has not failed yet, and so may hang."""


class MigrationWatch:
    """Tells the node's memory of each migration that passes, whoever has started it."""

    def __init__(self, releases: ReleaseManager, supervisors: SupervisorRunner) -> None:
        self._releases = releases
        self._supervisors = supervisors
        self._is_deploying = False
        supervisors.exit_listeners.append(Contained(self._exited))

    @contextmanager
    def deploying(self, wanted: Migrations) -> Iterator[None]:
        """Within the block, it is still open which release stays, so no note begins or ends."""
        self._is_deploying = True
        self._releases.memory.wanted = wanted
        try:
            yield
        finally:
            self._is_deploying = False
            self._releases.memory.wanted = "as usual"
            self._settle()

    def _exited(self, _: RunningSupervisor, __: int, process: ChildProcess, reason: Reason) -> None:
        # Only a migration that has ended by itself has passed.
        if not is_awaited(process.spec) or process.stopping or reason != NORMAL:
            return
        if process.spec.command == SKIP:
            return  # it has not run, so the next start must skip it too
        if self._is_deploying and process.release is None:
            return  # a program in place, for which only the deploy knows the release
        releases = self._releases
        releases.memory.migration_passed(process.address, process.release or releases.table.current)
        if self._is_deploying:
            return
        self._settle()
        if not releases.memory.is_saved:  # after a failure, the next start only skips once more
            releases.in_thread(releases.memory.save, lambda problem: None)

    def _settle(self) -> None:
        if self._releases.memory.is_skipping:
            self._releases.memory.settle([*self._migrations()])

    def _migrations(self) -> dict[str, WireChild]:
        """With release folders, a step outside them is the same for all releases."""
        releases = self._releases
        return {
            address: spec
            for address, spec, above in walk(expanded(self._supervisors.tree))
            if isinstance(spec, WireChild) and is_migration(spec, above)
            if releases.includes(spec) or not releases.link
        }

    def note(self) -> str:
        """Returns the note for the status and for the end of an update, or ""."""
        releases = self._releases
        migrated = releases.memory.migrated
        # A deploy has yet to decide which release stays, or all migrations run as usual.
        if self._is_deploying or not releases.memory.is_skipping:
            return ""
        migrations = self._migrations()
        cause = f"release {migrated} may have changed the data"

        # Without release folders, a new node remembers nothing, and so skips nothing.
        if migrations and migrated and not releases.link:
            return (
                f"the next start of the node may fail: {cause}; restore the old files, and test "
                f"{self._supervisors.listed(migrations)} with `otp deploy --migrate`; if it fails, "
                "make it accept newer data, or reverse the newer migration"
            )

        skipped = [address for address, spec in migrations.items() if releases.includes(spec)]
        if not skipped:
            return ""
        state = (
            f"{self._supervisors.listed(skipped)} {'is' if len(skipped) == 1 else 'are'} skipped"
        )
        why = f", since {cause}" if migrated else ""
        return (
            f"{state} until you deploy another release{why}; only an emptied or restored "
            "database needs `otp deploy --migrate`"
        )

    def conditions(self) -> list[Condition]:
        """Returns the findings for `otp status`."""
        texts = {
            "untested_migration": self.note(),
            "held_up": stopped_blocker(self._supervisors.root, self._releases),
        }
        found = [Condition(kind, text) for kind, text in texts.items() if text]
        if self._releases.memory.is_skipping:  # these have no text, since only commands need them
            for member in migrations_of(self._supervisors):
                if self._supervisors.launcher.would_skip(member.child):
                    found.append(Condition("skipped_migration", "", member.display_path))
        return found


def await_holding_runs(update: Update) -> Steps[None]:
    """Waits for the runs that hold children up. No update interrupts a migration."""
    for member in holding_migrations(update.supervisors):
        seconds = TURN_SECONDS_MAX if member.child.has_failed_start else FIRST_RUN_SECONDS_MAX
        yield from await_run(update, path_of(member.address), seconds)


def end_waits(update: Update, *, also_stopped: bool) -> Steps[None]:
    """Starts the failed migrations that are now skipped, so that the children behind them start."""
    supervisors = update.supervisors
    for address in [member.address for member in migrations_of(supervisors)]:
        child = supervisors.child(address)  # only now, since its supervisor may have restarted
        if child.process or child.waits_for_sibling or not supervisors.launcher.would_skip(child):
            continue
        if supervisors.end_pause(child):
            continue

        # No supervisor retries a migration that a request has stopped, or a deploy has seen fail.
        if child.is_enabled:
            is_due = keeps_failing(child)
        else:
            is_due = also_stopped and bool(held_up_by(child))
        if is_due:
            request = e.ReplaceChild(child.id, if_failed="fail", may_finish=True)
            yield from update.ask(path_of(address), request)


def await_run(update: Update, path: Path, seconds: float) -> Steps[None]:
    """Waits until a migration has no process, for at most `seconds`."""

    def exited(_: RunningSupervisor, __: int, process: ChildProcess, reason: Reason) -> None:
        if path_of(process.address) == path:
            process.exit_counts = False  # causes a pause; the next attempt could begin at once

    update.begin_wait(path, seconds)
    with update.on_exit(exited):
        yield from update.poll(lambda: update.supervisors.process_at(path), seconds)
    update.check_cancelled()  # also if the stop has ended the run since the last look


def holding_migrations(supervisors: SupervisorRunner) -> list[Member]:
    """Returns the migrations that children are waiting for."""
    return [member for member in migrations_of(supervisors) if held_up_by(member.child)]


def migrations_of(supervisors: SupervisorRunner) -> Iterator[Member]:
    """Yields the migrations of all running supervisors."""
    for member in members(supervisors.root):
        if is_migration(member.spec, member.supervisor.spec):
            yield member
