"""Finds out whether an address without a process is about to get one. Handles then wait for it."""

from __future__ import annotations

import time
from collections.abc import Iterator

from otp.core.tree import WireChild, WireSupervisor
from otp.spec.replicas import expanded
from otp.supervisor.supervisor import RunningSupervisor, SupervisorRunner


def will_run(supervisors: SupervisorRunner, address: str) -> bool:
    """Whether a server or pool with this path or name runs, or is going to be started."""
    root = supervisors.find("/")
    if root is None or root.machine.stopping:
        return False
    if _will_run(root, address.split("/")):
        return True
    return "/" not in address and any(
        _will_run(root, [*filter(None, supervisor.address.split("/")), *path])
        for supervisor in supervisors.all([root])
        for spec in supervisor.machine.specs
        for path in _paths_of(address, spec)
    )


def _will_run(supervisor: RunningSupervisor, path: list[str]) -> bool:
    id, *below = path
    if time.monotonic() < supervisor.returns_by.get(id, 0.0):
        return any(spec.id == id and _declares(spec, below) for spec in supervisor.machine.specs)
    slot = supervisor.machine.upcoming(id)
    if slot is None or (id in supervisor.paused and slot.resume_pause is None and not slot.running):
        return False
    inner = supervisor.supervisors.get(slot.key)
    if below and inner is not None and not inner.machine.stopping:
        return _will_run(inner, below)
    return _declares(slot.child, below)


def _declares(spec: WireChild | WireSupervisor, path: list[str]) -> bool:
    """Whether a new start of this child starts a server or pool at a path below it."""
    if isinstance(spec, WireChild):
        return not path and spec.kind == "server"
    if not path:
        return spec.pool is not None
    children = expanded(spec).children if spec.strategy != "simple_one_for_one" else ()
    return any(one.id == path[0] and one.autostart and _declares(one, path[1:]) for one in children)


def _paths_of(name: str, spec: WireChild | WireSupervisor) -> Iterator[list[str]]:
    if spec.name == name:
        yield [spec.id]
    for child in spec.children if isinstance(spec, WireSupervisor) else ():
        yield from ([spec.id, *path] for path in _paths_of(name, child))
