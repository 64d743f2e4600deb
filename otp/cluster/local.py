"""Reads the state of a node's singletons from its supervisors."""

from __future__ import annotations

import functools
from collections.abc import Iterator

from otp.cluster.placement import Local, State
from otp.core.slots import SLOTS, slot_of
from otp.core.tree import WireChild, WireSupervisor, walk
from otp.spec.diff import is_job
from otp.spec.replicas import expanded
from otp.supervisor.events import ChildTree
from otp.supervisor.supervisor import RunningSupervisor, SupervisorRunner

_slot_of = functools.lru_cache(4_096)(slot_of)  # each start of a key asks for all running keys


def has_keys(spec: ChildTree) -> bool:
    """Returns whether a child has `per_key`."""
    return isinstance(spec, WireSupervisor) and spec.per_key is not None


def is_scheduled(spec: ChildTree) -> bool:
    """Returns whether a child has a `schedule`, so that becoming its holder starts nothing."""
    return isinstance(spec, WireChild) and bool(spec.schedule)


def ordinary_jobs(tree: WireSupervisor, prefix: str = "") -> Iterator[str]:
    """Yields the addresses of the scheduled jobs that are not part of a singleton."""
    for child in tree.children:
        if child.singleton:
            continue
        if isinstance(child, WireSupervisor):
            yield from ordinary_jobs(child, f"{prefix}{child.id}/")
        elif child.schedule:
            yield prefix + child.id


class LocalSingletons:
    """The singletons of the tree as it is declared now, by their address."""

    def __init__(self, supervisors: SupervisorRunner) -> None:
        self._supervisors = supervisors
        self._tree: WireSupervisor | None = None
        self._specs: dict[str, ChildTree] = {}
        self._removed: dict[str, ChildTree] = {}

    @property
    def specs(self) -> dict[str, ChildTree]:
        """Includes those that a reload has removed, until their last process has exited."""
        if self._tree is not self._supervisors.tree:
            self._tree = self._supervisors.tree
            before = self._removed | self._specs
            children = walk(expanded(self._tree))
            self._specs = {address: spec for address, spec, _ in children if spec.singleton}
            self._removed = {address: before[address] for address in before.keys() - self._specs}
        self._removed = {
            address: spec for address, spec in self._removed.items() if self._busy(address)
        }
        return self._removed | self._specs

    def singleton_of(self, address: str) -> str | None:
        """Returns the singleton that this address is, or is part of."""
        specs = self.specs
        while address and address not in specs:
            address = address.rpartition("/")[0]
        return address or None

    def parent_of(self, address: str) -> tuple[RunningSupervisor | None, str]:
        """Returns the supervisor of a child, if it runs, and the child's id."""
        above, _, id = address.rpartition("/")
        return self._supervisors.at(above), id

    def read(self) -> dict[str, Local]:
        """Returns the state of each singleton."""
        return {
            address: Local(
                self._state(address, spec),
                busy=self._busy(address),
                slots=SLOTS if has_keys(spec) else 1,
            )
            for address, spec in self.specs.items()
        }

    def scheduled(self, address: str) -> dict[str, WireChild]:
        """Returns the scheduled jobs of a singleton that could start now."""
        parent, _ = self.parent_of(address)
        inner = self._supervisors.at(address)
        found = {}
        for supervisor in [parent] if inner is None else self._supervisors.all([inner]):
            if supervisor is None or not supervisor.has_started or supervisor.machine.stopping:
                continue
            for job in supervisor.scheduled():
                own = supervisor.child(job.id)[1]
                if inner is not None or own == address:
                    found[own] = job
        return found

    def _busy(self, address: str) -> int:
        if (inner := self._supervisors.at(address)) is None:
            parent, id = self.parent_of(address)
            processes = [] if parent is None else parent.processes_of(id)
            return int(any(process.spec.singleton for process in processes))
        if not inner.spec.singleton:  # an ordinary child has taken the address
            return 0
        if not inner.spec.per_key:
            return 1  # a supervisor exits after all its processes
        return sum(1 << slot for slot in {*map(_slot_of, inner.labels)})

    def _state(self, address: str, spec: ChildTree) -> State:
        *above, id = address.split("/")
        parent = self._supervisors.at("")
        if parent is None or parent.machine.stopping:
            return "node_stopped"
        for step in above:
            if (state := _planned_state(parent, step)) != "active":
                return state or "stopped"
            parent = self._supervisors.at(parent.child(step)[1])
            if parent is None or parent.machine.stopping:
                return "waiting"
        if not parent.has_started:
            return "waiting"
        if (state := _planned_state(parent, id)) is not None:
            return state
        machine = parent.machine
        if id in parent.paused or machine.spec_of(id) is None or has_keys(spec):
            return "stopped"
        if is_scheduled(spec):
            return "active"
        if is_job(spec):  # `autostart: false` has turned its schedule off
            return "stopped"
        if machine.is_standby(id):
            return "standby"
        if machine.has_failed_start(id):
            return "start_failed"
        return "finished" if spec.autostart else "stopped"


def _planned_state(supervisor: RunningSupervisor, id: str) -> State | None:
    """Returns the state of a child that its supervisor runs, or is going to start."""
    machine = supervisor.machine
    slot = machine.upcoming(id)
    if slot is None:
        return None
    if machine.is_stuck(slot):
        return "gave_up"
    entry = machine.entry(id)
    if machine.must_wait(id) or (entry is not None and entry.waits):
        return "waiting"
    return "active"
