"""Lists the workers and programs of a running tree, for updates that load code."""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from otp.core.tree import WireChild
from otp.supervisor import events as e
from otp.supervisor.spawner import ChildProcess
from otp.supervisor.supervisor import RunningSupervisor
from otp.updates.deploy_plan import is_dynamic, is_one_child, runs_once


class Member(msgspec.Struct, frozen=True):
    """A worker or program of the running tree. `display_path` names its row in the summary."""

    supervisor: RunningSupervisor
    entry: e.ChildEntry
    spec: WireChild
    process: ChildProcess | None
    address: str
    display_path: str

    @property
    def spec_address(self) -> str:
        """Dynamic children share one spec, which has the address of their supervisor."""
        return self.supervisor.address if is_dynamic(self.supervisor.spec) else self.address

    @property
    def runs_once(self) -> bool:
        return runs_once(self.spec, self.supervisor.spec)

    @property
    def is_failing(self) -> bool:
        """Whether it now waits for its next attempt, or is a program that is not ready.

        Either may last for ever, and neither has work or state that an update must wait for.
        """
        machine = self.supervisor.machine
        entry = machine.entry(self.entry.id)
        if entry is None or machine.must_wait(entry.id):
            return False
        if (process := self.supervisor.processes.get(entry.key)) is None:
            return entry.state == "restarting"
        return process.starting and self.spec.kind == "program"


def members(supervisor: RunningSupervisor | None, display_path: str = "") -> Iterator[Member]:
    """Yields all workers and programs below a supervisor, in start order."""
    if supervisor is None:
        return
    machine = supervisor.machine
    if not display_path and is_one_child(supervisor.spec):
        display_path = supervisor.path
    for entry in machine.entries():
        spec = machine.spec.children[0] if is_dynamic(machine.spec) else machine.spec_of(entry.id)
        if isinstance(spec, WireChild):
            path, address = supervisor.child(entry.id)
            process = supervisor.processes.get(entry.key)
            yield Member(supervisor, entry, spec, process, address, display_path or path)
        else:
            yield from members(supervisor.supervisors.get(entry.key), display_path)
