"""Keeps the failures of the code that a deploy or rollback replaces from ending that update.

A crash loop is often the reason for the update. So no supervisor gives up because of the outgoing
code, and one that has done so already starts again: only then can its children have a trial.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager

from otp.core.loop.containment import Contained
from otp.core.tree import WireChild, WireSupervisor, walk
from otp.spec.diff import is_awaited, is_job
from otp.supervisor.events import Excuse
from otp.supervisor.releases.manager import ReleaseManager
from otp.supervisor.running import RunningSupervisor
from otp.supervisor.spawner import ChildProcess
from otp.supervisor.states import planned_state
from otp.updates.deploy_plan import leaves
from otp.updates.members import inner_supervisors, members
from otp.updates.replace import TURN_SECONDS_MAX
from otp.updates.rollout import Rollout
from otp.updates.steps import Steps
from otp.updates.update import Update

START_SECONDS_MAX = 5.0
"""How long an update waits for a supervisor that is restarting. Old code may never get ready."""

Fail = Callable[[ChildProcess, str], None]
"""Ends the trial, because of this process and with this problem."""


class OutgoingCode:
    """Judges exits for the supervisors, and brings back supervisors, during one update."""

    def __init__(self, update: Update, releases: ReleaseManager) -> None:
        self._update = update
        self._supervisors = update.supervisors
        self._releases = releases
        self._rollout: Rollout | None = None
        self._older: Collection[int] = ()
        self._fail: Fail = lambda process, problem: None
        self._troubled: set[str] = set()  # the addresses of supervisors with an excused child
        self._awaited: set[str] = set()  # the pids of supervisors that have had their time to start
        self._last_exits: dict[str, ChildProcess] = {}  # by the address of the supervisor

    # ------------------------------------------------------------ exits

    @contextmanager
    def excused(self) -> Iterator[None]:
        """Within the block, exits of the outgoing code count towards no restart limit."""
        self._supervisors.excuse = Contained(self._judge, self._update.fail)
        try:
            yield
        finally:
            self._supervisors.excuse = None

    def watch(self, rollout: Rollout, older: Collection[int], fail: Fail) -> None:
        """From now on, there is new code too. `older` has the serials of the running processes."""
        self._rollout = rollout
        self._older = older
        self._fail = fail

    def _judge(self, ended: ChildProcess | RunningSupervisor) -> Excuse:
        above = ended.address.rpartition("/")[0]
        if isinstance(ended, RunningSupervisor):
            self._last_exits.pop(above, None)
            # The update cannot repair the node's own services, or a subtree outside the release.
            if ended.internal or not any(map(self._releases.includes, leaves(ended.spec))):
                return ""
            self._blame(ended)
        else:
            self._last_exits[above] = ended
            # Only outgoing code is excused: not a child outside the release, and not the new code.
            if not self._releases.includes(ended.declared) or self._is_new(ended):
                return ""

        # Until the first trial, the restart of a group can only harm a migration in it.
        is_migrating = self._update.is_migrating
        is_outside_trial = self._rollout is None or is_migrating
        if is_outside_trial and not self._has_migration(above):
            return "with_siblings"

        # A single crash follows the strategy, unless that could cut a migration short.
        child = self._supervisors.child(ended.address)
        is_repeated = above in self._troubled or child.crashes > 0
        if is_repeated or is_migrating:
            return "alone"
        # This was the single crash, so the next one below this supervisor restarts alone. A failed
        # job is no sign of a crash loop.
        if child.spec is not None and not is_job(child.spec):
            self._troubled.add(above)
        return "with_siblings"

    def _has_migration(self, address: str) -> bool:
        supervisor = self._supervisors.at(address)
        return supervisor is not None and any(map(is_awaited, leaves(supervisor.spec)))

    def _is_new(self, process: ChildProcess) -> bool:
        rollout = self._rollout
        # No process has new code before the rollout begins.
        if rollout is None or process.serial in self._older:
            return False
        return rollout.has_given(process.address, process.release, process.declared)

    def _blame(self, supervisor: RunningSupervisor) -> None:
        """Ends the trial if a supervisor has given up on the new code, which may exit with 0."""
        process = self._last_exits.pop(supervisor.address, None)
        # The last exit below it, which has made it give up, was one of the new code.
        if process is not None and self._is_new(process):
            self._fail(process, f"exited so often during the trial that {supervisor.path} gave up")
            self._update.wake_soon()

    # ------------------------------------------------------------ supervisors that are down

    def revive(self, changes: Callable[[str], bool]) -> Steps[bool]:
        """Brings back the supervisors that have exited, and have a child that `changes`.

        Returns whether any was in its pause, or was still starting its children.
        """
        for member in list(members(self._supervisors.root)):
            if member.child.has_failed_start:
                self._supervisors.stop_waiting_for(member.supervisor)
        yield from self.await_stops()

        restarting = []
        for child, spec in list(inner_supervisors(self._supervisors.root)):
            assert child.parent is not None
            address = child.parent.address_of(child.id)
            # This supervisor has never exited, or the update changes nothing below it.
            if not (child.last_exit and any(map(changes, self._addresses(address, spec)))):
                continue
            # It was waiting for its next attempt, which now begins, or it is in
            # that attempt already.
            if self._supervisors.end_pause(child) or self._is_starting(address):
                restarting.append(address)

        yield from self._update.poll(
            lambda: any(map(self._is_starting, restarting)), START_SECONDS_MAX
        )
        for supervisor in filter(None, map(self._supervisors.at, restarting)):
            self._awaited.add(supervisor.pid)
        return bool(restarting)

    def _addresses(self, address: str, spec: WireSupervisor) -> Iterator[str]:
        """The addresses at which the release has code below a supervisor."""
        for below, child, _ in walk(spec, prefix=f"{address}/"):
            if isinstance(child, WireChild) and self._releases.includes(child):
                yield below

    def _is_starting(self, address: str) -> bool:
        supervisor = self._supervisors.at(address)
        # There is nothing to wait for: it is down, is ready, or has had its time once.
        if supervisor is None or supervisor.has_started or supervisor.pid in self._awaited:
            return False
        return not any(member.child.has_failed_start for member in members(supervisor))

    def await_stops(self) -> Steps[None]:
        """Waits for supervisors that are stopping their children, perhaps in order to restart."""

        def is_stopping() -> bool:
            for child, spec in inner_supervisors(self._supervisors.root):
                assert child.parent is not None
                inner = self._supervisors.at(child.parent.address_of(child.id))
                # A supervisor that a request has stopped does not come back, so
                # nobody waits for it.
                if inner is None or not (inner.is_stopping and child.is_enabled):
                    continue
                if any(map(self._releases.includes, leaves(spec))):
                    return True
            return False

        return self._update.poll(is_stopping, TURN_SECONDS_MAX)

    def comes_back(self, supervisor: RunningSupervisor) -> bool:
        """Whether a supervisor that has exited has a successor, or is going to get one."""
        address = supervisor.address
        while address:
            child = self._supervisors.child(address)
            if child.parent is not None:
                return planned_state(child) is not None
            address = address.rpartition("/")[0]
        return False
