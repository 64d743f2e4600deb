"""Finds out whether the children that ran before an update are running again after its undo."""

from __future__ import annotations

from collections import Counter

from otp.supervisor.spawner import ChildProcess
from otp.supervisor.states import planned_state
from otp.updates.deploy_plan import is_dynamic, path_of, stable_seconds
from otp.updates.drain import serves
from otp.updates.members import Member, members
from otp.updates.policy import STABLE_SECONDS
from otp.updates.steps import Steps
from otp.updates.update import Update

RECOVERY_SECONDS_MAX = 30.0
"""How long an undo waits for children that their supervisors are restarting."""
WATCH_SECONDS_MAX = 1.0
"""How long an undo watches restored programs, which may count as ready before they crash."""
CRASH_LOOP = 2
"""After so many crashes of the old code, a child counts as down even while it has a process."""


class Recovery:
    """Compares the running children with those at the time of `begin`."""

    def __init__(self, update: Update) -> None:
        self._update = update
        self._supervisors = update.supervisors
        self._before: dict[str, ChildProcess] = {}  # by address
        self._crashes: Counter[str] = Counter()
        self._finished: set[str] = set()

    def begin(self) -> None:
        """Records the running children, except those that come and go."""
        self._crashes.clear()
        self._finished.clear()
        self._before = {
            member.address: member.process
            for member in self._members()
            if member.process and serves(member.process)
            if not (member.runs_once or is_dynamic(member.supervisor.spec))
        }

    def crashed(self, process: ChildProcess) -> None:
        """Counts a crash of the old code."""
        # Only a successor of a recorded process shows whether the old code can still start.
        if self._before.get(process.address, process) is not process:
            self._crashes[process.address] += 1

    def finished(self, process: ChildProcess) -> None:
        """Records a normal exit that nobody has asked for."""
        self._finished.add(process.address)

    def wait(self) -> Steps[None]:
        """Waits until each child is running, or has failed to start."""
        tree = self._supervisors.tree
        # The programs that ran before the update, and no longer have the same process.
        trials = [
            stable_seconds(tree, member.address, member.spec, STABLE_SECONDS)
            for member in self._members()
            if member.spec.kind == "program"
            and self._before.get(member.address, member.process) is not member.process
        ]
        yield from self._update.sleep(min(max(trials, default=0.0), WATCH_SECONDS_MAX))
        yield from self._update.poll(self._may_recover, RECOVERY_SECONDS_MAX, can_cancel=False)

    def down(self) -> list[str]:
        """Returns the addresses of the children that should be running, but are not."""
        now = {member.address: member for member in self._members()}
        # A child that was stopped, or is now a standby, should not run. One that is missing has
        # lost its supervisor, or was forgotten by it.
        return [
            address
            for address in self._before
            if not self._update.is_stopped(path_of(address))
            and not self._supervisors.is_standby(address)
            and (address not in now or self._is_down(now[address]))
        ]

    def _is_down(self, member: Member) -> bool:
        if crashes := self._crashes[member.address]:
            # After one crash, it is enough that the child serves again. In a loop, it is not.
            return crashes >= CRASH_LOOP or not (member.process and serves(member.process))
        if member.child.is_recurring:
            return planned_state(member.child) == "gave_up"  # or it is between two runs
        if member.process is None:
            has_finished = member.address in self._finished and member.spec.restart != "permanent"
            return member.child.is_enabled and not has_finished
        return not serves(member.process)

    def _may_recover(self) -> bool:
        root = self._supervisors.root
        # The wait is over if the tree is stopping, or all children are back.
        if root is None or root.is_stopping or not self.down():
            return False
        # Any child counts, since those that are down may be waiting for a sibling.
        return any(
            not serves(member.process) and self._crashes[member.address] < CRASH_LOOP
            for member in self._members()
            if member.process
        )

    def _members(self) -> list[Member]:
        return list(members(self._supervisors.root))
