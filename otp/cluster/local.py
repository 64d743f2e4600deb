"""Reads the state of a node's singletons from its supervisors."""

from __future__ import annotations

import functools
from collections.abc import Iterator

from otp.cluster.placement import Local, State
from otp.core.protocol.key_slots import SLOTS, slot_of
from otp.core.tree import WireChild, WireSupervisor, walk
from otp.spec.diff import is_job
from otp.spec.replicas import expanded
from otp.supervisor.events import ChildTree
from otp.supervisor.states import planned_state
from otp.supervisor.supervisor import SupervisorRunner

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
        parent = self._supervisors.child(address).parent
        inner = self._supervisors.at(address)
        found = {}
        for supervisor in [parent] if inner is None else self._supervisors.all([inner]):
            if supervisor is None or not supervisor.has_started or supervisor.is_stopping:
                continue
            for job in supervisor.scheduled():
                own = supervisor.address_of(job.id)
                if inner is not None or own == address:
                    found[own] = job
        return found

    def _busy(self, address: str) -> int:
        if (inner := self._supervisors.at(address)) is None:
            processes = self._supervisors.child(address).processes
            return int(any(process.spec.singleton for process in processes))
        if not inner.spec.singleton:  # an ordinary child has taken the address
            return 0
        if not inner.spec.per_key:
            return 1  # a supervisor exits after all its processes
        return sum(1 << slot for slot in {*map(_slot_of, inner.keys)})

    def _state(self, address: str, spec: ChildTree) -> State:
        *above, id = address.split("/")
        parent = self._supervisors.at("")
        if parent is None or parent.is_stopping:
            return "node_stopped"
        for step in above:
            if (state := planned_state(parent.child(step))) != "active":
                return state or "stopped"
            parent = self._supervisors.at(parent.address_of(step))
            if parent is None or parent.is_stopping:
                return "waiting"
        if not parent.has_started:
            return "waiting"
        child = parent.child(id)
        if (state := planned_state(child)) is not None:
            return state
        if not child.is_enabled or child.spec is None or has_keys(spec):
            return "stopped"
        if is_scheduled(spec):
            return "active"
        if is_job(spec):  # `autostart: false` has turned its schedule off
            return "stopped"
        if child.is_standby:
            return "standby"
        if child.has_failed_start:
            return "start_failed"
        return "finished" if spec.autostart else "stopped"
