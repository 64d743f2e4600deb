"""Answers `PlacesOf`: on which nodes, and by which path, `ref_all` looks for a child."""

from __future__ import annotations

from collections.abc import Iterable

from otp.core.tree import WireSupervisor, walk
from otp.spec.replicas import expanded, is_replica_group
from otp.supervisor.supervisor import SupervisorRunner

EVERY_NODE = "*"


def places_of(
    address: str, supervisors: SupervisorRunner, nodes: Iterable[str] | None
) -> list[str]:
    """Returns the child's address on each node. Raises ValueError if it has no fixed members.

    A child that only other nodes declare gets the benefit of the doubt. `nodes` is None while
    this node has not discovered them.
    """
    path, at, node = address.partition("@")
    spec = supervisors.declared_at(path) if path.strip("/") else supervisors.tree
    if spec is None:  # the workers' addresses begin with the path, not with a name
        named = (child for child in walk(expanded(supervisors.tree)) if child[1].name == path)
        path, spec, _ = next(named, (path, None, None))

    if isinstance(spec, WireSupervisor):
        if spec.per_key or spec.durable:
            raise ValueError(f"{path} has one actor per key, so call each key by itself")
        if not (spec.pool or is_replica_group(spec)):
            raise ValueError(
                f"{path or '/'} is a supervisor; name a pool, replicas or an actor in it"
            )

    if node != EVERY_NODE:
        return [f"{path}{at}{node}"]
    if _is_singleton(path, supervisors):  # the other nodes only stand by
        return [path]
    if nodes is None:
        raise ValueError("this node has not learned the others from its store; see `otp status`")
    return [f"{path}@{name}" for name in sorted(set(nodes))]


def _is_singleton(path: str, supervisors: SupervisorRunner) -> bool:
    while path:
        if (spec := supervisors.declared_at(path)) is not None and spec.singleton:
            return True
        path = path.rpartition("/")[0]
    return False
