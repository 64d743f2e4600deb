"""Chooses the last line of a deploy or rollback that leaves a child down: the next command.

Whoever follows these lines must get somewhere, so a release that has just failed is never advised.
`tests/going_back/` follows them.
"""

from __future__ import annotations

import time

from otp.core.protocol.paths import is_within
from otp.core.status.states import LOOP_CRASHES
from otp.core.text import shell_word
from otp.core.tree import WireChild, walk
from otp.spec.diff import is_job
from otp.supervisor.releases.manager import ReleaseManager
from otp.supervisor.releases.memory import deploy_command
from otp.supervisor.running import Child, RunningSupervisor
from otp.supervisor.states import held_up_by
from otp.updates.deploy_plan import is_one_child, leaves
from otp.updates.drain import serves
from otp.updates.held_up import is_starting, lasting_children, stopped_blocker, way_past
from otp.updates.migrations import holding_migrations
from otp.updates.outgoing import START_SECONDS_MAX
from otp.updates.steps import Steps
from otp.updates.update import Update

RECOVERED_SECONDS = 10.0
"""A child in a crash loop has processes too, so one that is younger than this proves nothing."""
ANSWER_SECONDS = 1.0
"""How long the advice waits for the result of a `liveness` check that is due."""
PROBE_SECONDS_MAX = 3.0
"""Better advice is worth no longer delay, even if the probe has a long interval."""


class NextStep:
    """Compares the tree at the end of an update with the one at the time of `begin`."""

    def __init__(self, update: Update, releases: ReleaseManager) -> None:
        self._update = update
        self._supervisors = update.supervisors
        self._releases = releases
        self._in_loop: set[str] = set()  # the paths of the children that crashed before the trial
        self.folder = ""
        """The release folder of a deploy."""

    def begin(self) -> None:
        """Records the children that fail with the outgoing release."""
        recently = time.time() - RECOVERED_SECONDS
        # A child whose process has been up for a while has left its crash loop.
        self._in_loop = {
            above.path_of(child.id)
            for child, above in lasting_children(self._supervisors.root)
            if child.crashes >= LOOP_CRASHES
            if child.process is None or child.process.started_at > recently
        }

    @property
    def had_crash_loop(self) -> bool:
        """Whether a child kept crashing with the outgoing release, to which an undo returns."""
        return bool(self._in_loop)

    def await_starts(self) -> Steps[None]:
        """Gives waiting children a moment, so that the last line need not guess their fate."""
        yield from self._update.poll(
            lambda: is_starting(self._supervisors.root), START_SECONDS_MAX, can_cancel=False
        )

    def await_probe(self) -> Steps[None]:
        """After an undo, waits for one `liveness` check of the restored program, if that matters.

        Earlier results prove nothing: a cache may have hidden that the link has moved, or the
        process on trial may have answered at a shared socket.
        """
        address = self._link_suspect()
        spec = self._supervisors.child(address).spec if address else None
        if not (isinstance(spec, WireChild) and spec.health and spec.health.liveness):
            return
        yield from self._update.poll(
            lambda: _liveness_doubt(self._supervisors.child(address)),
            min(spec.health.liveness.interval + ANSWER_SECONDS, PROBE_SECONDS_MAX),
            can_cancel=False,
        )

    def text(self, *, has_failed: bool) -> str:
        """Returns "" if the tree serves. An update that `has_failed` has kept the old release."""
        root = self._supervisors.root
        if root is None or root.is_stopping:
            return ""
        return (
            ((self._past_link() or self._past_outage()) if has_failed else "")
            or stopped_blocker(root, self._releases)
            or self._past_migration()
            or self._past_release(has_failed=has_failed)
            or ("the tree is still starting; see `otp status`" if is_starting(root) else "")
            or _past_give_up(root)
        )

    def _link_suspect(self) -> str:
        """Returns the address of the program whose probe has kept the link from moving, if any."""
        table = self._releases.table
        if self._update.kind == "rollback":
            moves_link = not table.has_new_code
        else:
            moves_link = self.folder not in ("", table.current.code.folder)
        if not (self._releases.link and moves_link):
            return ""

        address = self._update.current_child.partition("/")[2]
        has_failed = _is_probe_failure(self._update.trial.crash, self._supervisors.child(address))
        return address if has_failed and address in self._stops() else ""

    def _past_link(self) -> str:
        """Names the release link if a program runs, but fails its probe with both releases.

        A server that reads its code through the link, as php-fpm may, answers with the outgoing
        release even during the trial. An outage looks the same, but the same steps get past it.
        """
        address = self._link_suspect()
        # A new release must never get past its trial by stopping a child that serves.
        if not (address and _fails_probe(self._supervisors.child(address))):
            return ""

        stop = self._stops()[address]
        return (
            f"{self._update.current_child} fails its probe with both releases; if a setting such "
            f"as nginx's `root` names {self._releases.link}, the trial has tested the running "
            "release, since that link moves last; in that case, or if the cause is elsewhere, use "
            f"`{self._stop_command(stop)}`, repeat the {self._update.kind}, and use "
            f"`otp start {shell_word(f'{self._supervisors.tree.id}/{stop}')}`"
        )

    def _past_outage(self) -> str:
        """Names the child that has ended the update, if the outgoing release fails there too."""
        path = self._update.current_child
        child = self._supervisors.child(path.partition("/")[2])
        # A new release must never get past its trial by stopping a child that serves.
        goes_back = self._further_back() is not None
        is_down_now = child.parent is None or _is_down(child)  # perhaps with its supervisor
        fails_too = is_down_now or (goes_back and path in self._in_loop)
        # Leaving the child out only helps if the release has other children to update.
        if fails_too and (command := self._without(path)):
            return (
                f"{path} is down with both releases; if the cause is elsewhere, leave it out with "
                f"`{command}`, and repeat the {self._update.kind}"
            )
        return ""

    def _without(self, path: str) -> str:
        """Returns the command that leaves a child out, or "" if the release has no other."""
        stops = self._stops()
        address = path.partition("/")[2]
        stop = stops.get(address, address)
        stops_some_code = any(is_within(at, stop) for at in stops)
        leaves_some_code = any(not is_within(at, stop) for at in stops)
        # The stop must take a child of the release out, and leave another one to update.
        if not (stops_some_code and leaves_some_code):
            return ""
        return self._stop_command(stop)

    def _stops(self) -> dict[str, str]:
        """Returns the address at which to stop each lasting child of the release."""
        return {
            at: at.rpartition("/")[0] if is_one_child(above) else at
            for at, spec, above in walk(self._supervisors.tree)
            if isinstance(spec, WireChild) and self._releases.includes(spec) and not is_job(spec)
        }

    def _stop_command(self, stop: str) -> str:
        tree = self._supervisors.tree
        # Anywhere else, it would return at the next restart of a sibling or of its supervisor.
        stays = tree.strategy == "one_for_one" and "/" not in stop
        return f"otp stop {shell_word(f'{tree.id}/{stop}')}{'' if stays else ' --keep'}"

    def _past_migration(self) -> str:
        for member in holding_migrations(self._supervisors):
            child = member.child
            state = f"{member.display_path} holds up {', '.join(held_up_by(child))}"
            has_waited = self._update.is_waiting  # in vain, for the end of this run
            # The run may hang: it has outlasted the update's wait, or has no failure before it.
            if child.process and (has_waited or not child.has_failed_start):
                return (
                    f"a run of {state}; if it hangs, use "
                    f"`otp stop {shell_word(member.display_path)}`"
                )

            command = way_past(child, self._releases)
            # Its supervisor is still retrying it. Otherwise, somebody has to start it.
            if child.process or child.is_restarting:
                return f"{state}; if it keeps failing, use `{command}`"
            return f"{state}; fix the cause and start the migration, or skip it with `{command}`"
        return ""

    def _past_release(self, *, has_failed: bool) -> str:
        further = self._further_back() if has_failed else None
        way_back = deploy_command(further[0]) if further else ""
        # No attempt to go back has just failed, and there is an earlier release to try.
        if further is None and (self._releases.memory.earlier() or self._releases.table.history):
            way_back = "otp rollback"

        # After a failed attempt to go back, a child from a crash loop counts as failing even if it
        # is up at this moment.
        in_loop = self._in_loop if further is not None else ()
        for child, above in lasting_children(self._supervisors.root):
            path = above.path_of(child.id)
            # It is normal for these to have no process: removed, stopped, or between two runs.
            if not (child.spec and child.is_enabled) or is_job(child.spec) or child.is_recurring:
                continue
            # This child gives no cause for advice.
            if not (path in in_loop or _is_down(child)):
                continue

            state = f"{path} keeps failing"
            # Going back only helps a child that gets its code from the release.
            if way_back and any(map(self._releases.includes, leaves(child.spec))):
                return f"{state}; if it stays so, use `{way_back}`"
            if command := self._without(path):
                return f"{state}; to go on without it, use `{command}`"
            return f"{state}; see `otp logs {shell_word(path)}`"
        return ""

    def _further_back(self) -> list[str] | None:
        """Returns the folders before the one that the update has tried, or None if that is new."""
        folders = self._releases.memory.earlier()
        if self._update.kind == "rollback":
            return folders[1:]
        return folders[folders.index(self.folder) + 1 :] if self.folder in folders else None


def _past_give_up(root: RunningSupervisor) -> str:
    """Names a supervisor that has given up for good, since an update does not start it."""
    paths = {one.path for one in root.conditions() if one.kind == "gave_up_for_good"}
    for child, above in lasting_children(root):
        path = above.path_of(child.id)
        # Since it gave up, nobody has removed it, stopped it on purpose, or started it again.
        if path in paths and child.spec and child.is_enabled and not child.is_active:
            return f"{path} has given up, and stays down until `otp start {shell_word(path)}`"
    return ""


def _is_probe_failure(reason: str, child: Child) -> bool:
    """Whether the reason of an exit names a probe that tests the answers of a program."""
    spec = child.spec
    if not (isinstance(spec, WireChild) and spec.kind == "program" and spec.health):
        return False
    probes = {"liveness probe failed": spec.health.liveness, "not ready after": spec.health.ready}
    return any(
        words in reason and probe is not None and probe.how in ("http", "exec")
        for words, probe in probes.items()
    )


def _liveness_doubt(child: Child) -> str:
    """Returns why the `liveness` probe does not vouch for its process, or "" without a process."""
    process = child.process
    return process.health.liveness_doubt if process and process.health else ""


def _fails_probe(child: Child) -> bool:
    """Whether it has failed its latest check, or was killed for that and has not passed since."""
    doubt = _liveness_doubt(child)
    if child.process and serves(child.process) and not doubt:
        return False
    has_crashed = child.crashes > 0 or child.has_failed_start
    was_killed = has_crashed and _is_probe_failure(child.last_exit, child)
    return was_killed or doubt.startswith("is failing")


def _is_down(child: Child) -> bool:
    """Whether a child has failed, and has not been ready since."""
    is_up = child.is_active and not child.is_restarting
    if isinstance(child.spec, WireChild):
        is_up = bool(child.process and serves(child.process))
    has_crashed = child.crashes > 0 or child.last_exit.startswith(("crash", "killed"))
    return not is_up and (has_crashed or child.is_restarting or child.has_failed_start)
