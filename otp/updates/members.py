"""Lists the workers and programs of a running tree, for updates that load code."""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from otp.core.tree import WireChild, WireSupervisor
from otp.supervisor import events as e
from otp.supervisor import states
from otp.supervisor.running import Child, RunningSupervisor
from otp.supervisor.spawner import ChildProcess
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
    def child(self) -> Child:
        """Its current state. The other fields are as they were when it was listed."""
        return self.supervisor.child(self.entry.id)

    @property
    def spec_address(self) -> str:
        """Dynamic children share one spec, which has the address of their supervisor."""
        return self.supervisor.address if is_dynamic(self.supervisor.spec) else self.address

    @property
    def runs_once(self) -> bool:
        return runs_once(self.spec, self.supervisor.spec)

    @property
    def is_failing(self) -> bool:
        """See `states.is_failing`. So is a worker that awaits its probe again, after a crash."""
        process = self.child.process
        is_unready = process and process.health and process.health.waits_for_ready
        if is_unready and self.child.crashes:
            return True
        return states.is_failing(self.child, is_program=self.spec.kind == "program")


def members(supervisor: RunningSupervisor | None, display_path: str = "") -> Iterator[Member]:
    """Yields all workers and programs below a supervisor, in start order."""
    if supervisor is None:
        return
    current = supervisor.current_spec
    # Replicas, keys and shards share the row of their outermost such supervisor.
    if not display_path and is_one_child(supervisor.spec):
        display_path = supervisor.path
    for entry in supervisor.entries():
        spec = current.children[0] if is_dynamic(current) else supervisor.child(entry.id).spec
        if isinstance(spec, WireChild):
            yield Member(
                supervisor,
                entry,
                spec,
                process=supervisor.process_of(entry),
                address=supervisor.address_of(entry.id),
                display_path=display_path or supervisor.path_of(entry.id),
            )
        else:
            yield from members(supervisor.supervisor_of(entry), display_path)


def inner_supervisors(root: RunningSupervisor | None) -> Iterator[tuple[Child, WireSupervisor]]:
    """Yields the children of all running supervisors that are supervisors too, running or not."""
    if root is None:
        return
    for above in list(root.with_descendants()):
        if is_dynamic(above.spec):
            continue
        for spec in above.specs:
            if isinstance(spec, WireSupervisor):
                yield above.child(spec.id), spec
