"""Notices when the data may be ahead of the running release, which only its next start would show.

Neither an undo nor a rollback runs the old release's migrations, but a start of the node does.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from msgspec.structs import replace

from otp.core.loop.containment import Contained
from otp.core.messages import NORMAL, Reason
from otp.core.protocol.frames import Failure
from otp.core.requests import Condition
from otp.core.tree import WireChild, walk
from otp.spec.diff import Path, is_awaited
from otp.spec.replicas import expanded
from otp.supervisor import events as e
from otp.supervisor.releases.manager import ReleaseManager
from otp.supervisor.releases.memory import MIGRATION_REMEDY
from otp.supervisor.running import Child, RunningSupervisor
from otp.supervisor.spawner import ChildProcess
from otp.supervisor.supervisor import SupervisorRunner
from otp.updates.deploy_plan import is_migration, path_of
from otp.updates.held_up import held_up_by, stopped_blocker
from otp.updates.members import Member, members
from otp.updates.recovery import WATCH_SECONDS_MAX
from otp.updates.replace import TURN_SECONDS_MAX
from otp.updates.steps import Steps
from otp.updates.update import Update

FIRST_RUN_SECONDS_MAX = 5.0
"""How long `--no-migrate` waits for a migration that has not failed yet, and so may hang."""
_SKIP = ("/bin/sh", "-c", "echo skipped by otp deploy --no-migrate")
"""Runs in the place of a migration, so that its supervisor goes on exactly as after a success."""


class MigrationWatch:
    """Tells the node's memory of each migration that passes, whoever has started it."""

    def __init__(self, releases: ReleaseManager, supervisors: SupervisorRunner) -> None:
        self._releases = releases
        self._supervisors = supervisors
        self._is_deploying = False
        supervisors.exit_listeners.append(Contained(self._exited))

    @contextmanager
    def deploying(self) -> Iterator[None]:
        """Within the block, it is still open which release stays, so no note begins or ends."""
        self._is_deploying = True
        try:
            yield
        finally:
            self._is_deploying = False
            self._settle()

    def _exited(self, _: RunningSupervisor, __: int, process: ChildProcess, reason: Reason) -> None:
        # Only a migration that has ended by itself has passed or failed.
        if not is_awaited(process.spec) or process.stopping:
            return
        if self._is_deploying and process.release is None:
            return  # a program in place, for which only the deploy knows the release
        releases = self._releases
        release = process.release or releases.table.current
        if reason != NORMAL:
            releases.memory.migration_failed(process.address, release)
            return
        releases.memory.migration_passed(process.address, release)
        if self._is_deploying:
            return
        self._settle()
        if not releases.memory.is_saved:  # after a failure, the next start settles it again
            releases.in_thread(releases.memory.save, lambda problem: None)

    def _settle(self) -> None:
        """Ends the note if all migrations of the current release have passed."""
        if self._releases.memory.migrated:
            self._releases.memory.settle(self._addresses())

    def _addresses(self) -> list[str]:
        """With release folders, a migration outside them is the same for all releases."""
        releases = self._releases
        return [
            address
            for address, spec, above in walk(expanded(self._supervisors.tree))
            if isinstance(spec, WireChild) and is_migration(spec, above)
            if releases.includes(spec) or not releases.link
        ]

    def note(self) -> str:
        """Returns the note for the status and for the end of an update, or ""."""
        memory = self._releases.memory
        # A deploy has yet to decide which release stays, or no migration has left a doubt.
        if self._is_deploying or not memory.migrated:
            return ""
        addresses = memory.untested(self._addresses())
        if not addresses:
            return ""
        failed = memory.failed(addresses)
        paths = self._supervisors.listed(failed or addresses)
        current = self._releases.table.current.name
        state = f"{paths} has not passed for {current} yet"
        if failed:
            state = f"{paths} has failed for {current}"
        remedy = MIGRATION_REMEDY
        if memory.is_migrated_by_other:
            state = f"release {memory.migrated} may have changed the data, and {state}"
        else:
            remedy = f"fix the cause (if the data is newer than the release, {remedy})"

        children = map(self._supervisors.child, addresses)
        # Children are held up now, which is more urgent than the next start of the node.
        if any(keeps_failing(child) or held_up_by(child) for child in children):
            condition = "" if failed else "if it fails or is stopped, "
            return (
                f"{state}; {condition}`otp deploy --no-migrate` starts the children that wait for "
                f"it; then {remedy}"
            )
        first = "" if self._releases.link else "restore the old files and "
        advice = f"{first}test it with `otp deploy --migrate`; if it fails, {remedy}"
        if failed:
            advice = f"{remedy}; after that, `otp deploy --migrate` ends this note"
        return f"the next start of the node may fail: {state}; {advice}"

    def conditions(self) -> list[Condition]:
        """Returns the findings for `otp status`."""
        texts = {
            "untested_migration": self.note(),
            "held_up": stopped_blocker(self._supervisors.root, self._releases.link),
        }
        return [Condition(kind, text) for kind, text in texts.items() if text]


def skip_failing(update: Update, releases: ReleaseManager) -> Steps[list[str]]:
    """Lets the children start that wait for a migration. Returns the skipped paths."""
    for member in holding_migrations(update.supervisors):
        if not member.child.has_failed_start:  # it may yet pass, and then nothing is skipped
            yield from await_run(update, path_of(member.address), FIRST_RUN_SECONDS_MAX)

    stopped = [
        one.address for one in holding_migrations(update.supervisors) if not one.child.is_enabled
    ]
    # A stopped migration counts only if children wait for it.
    unfinished = [
        member
        for member in migrations_of(update.supervisors)
        if member.address in stopped or (member.child.is_enabled and not member.child.has_finished)
    ]
    # Skip only below supervisors that are stuck at a stopped or failing migration.
    blocked = {
        member.supervisor.address
        for member in unfinished
        if member.address in stopped or keeps_failing(member.child)
    }
    unfinished = [member for member in unfinished if member.supervisor.address in blocked]

    # The later ones come first, or they would really run. Each then waits for the second request.
    later = unfinished[1:]
    skipped: list[str] = []
    try:
        for member in (*reversed(later), *unfinished):
            if member.display_path in skipped:
                continue
            if (yield from _skip(update, member, waits=bool(skipped))):
                releases.memory.migration_skipped(member.address)
                skipped.append(member.display_path)
    finally:
        for member in unfinished:  # no child may keep waiting for this update
            request = e.StartAfter(first="", ids=(member.entry.id,))
            update.supervisors.request(member.supervisor.pid, request, lambda answer: None)
    return skipped


def _skip(update: Update, member: Member, *, waits: bool) -> Steps[bool]:
    """Never interrupts a run. With `waits`, it first waits for the migration's turn."""
    path = path_of(member.address)

    def child() -> Child:  # looked up each time, since its supervisor may restart during a wait
        return update.supervisors.child(path)

    if waits:
        update.begin_wait(path)
        yield from update.poll(lambda: child().waits_for_sibling, TURN_SECONDS_MAX)
    yield from await_run(update, path, TURN_SECONDS_MAX)
    # The real migration is still running, or has passed in the meantime.
    if child().process or child().has_finished:
        return False

    run = replace(member.spec, kind="program", command=_SKIP, modules=())
    request = e.ReplaceChild(path[-1], run=run, if_failed="fail", may_finish=True)
    if isinstance((yield from update.ask(path, request)), Failure):
        return False
    if not child().is_enabled:  # it was stopped, and later deploys would leave it out
        child().forget()
        child().mark_finished()
    yield from update.sleep(WATCH_SECONDS_MAX)  # the next child has yet to start, and may crash
    return True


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


def keeps_failing(child: Child) -> bool:
    """Whether the last run of a migration has failed, and no earlier success still counts."""
    return child.has_failed_start and not child.has_finished
