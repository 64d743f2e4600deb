"""Decides which children a benchmark kills, and which tree it runs. Pure.

Paths begin with the id of the root, as in reports.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec
from msgspec.structs import replace

from otp.core.tree import WireChild, WireSupervisor, walk
from otp.spec.diff import is_awaited
from otp.spec.paths import BENCH, Entry, entries_of, no_child, select, with_parents
from otp.spec.replicas import expanded

Spec = WireChild | WireSupervisor


class Place(msgspec.Struct, frozen=True):
    """A child or a supervisor below the root. `idle` says why it does not start with the tree."""

    spec: Spec
    parent: WireSupervisor
    idle: str = ""


class Plan(msgspec.Struct, frozen=True):
    """The tree that a benchmark runs, and the children in it.

    `places` has everything below the root, including each replica, in start order.

    `targets` are the children to kill, and `left_out` has the reason for each of the others.
    """

    tree: WireSupervisor
    places: dict[str, Place]
    targets: tuple[str, ...]
    left_out: dict[str, str]


def make_plan(
    tree: WireSupervisor, wanted: Sequence[str] = (), *, has_cluster: bool = False
) -> Plan:
    """Plans to kill the `wanted` children, or all. Raises ValueError if there is none to kill."""
    with_replicas = expanded(tree)
    places = _places(with_replicas, has_cluster)
    chosen = {path for word in wanted for path in _selected(word, entries_of(with_replicas))}
    targets, left_out = [], {}
    for path, place in places.items():
        if isinstance(place.spec, WireSupervisor):
            continue
        if wanted and not chosen.intersection(with_parents(path)):
            continue
        if reason := _why_not(place):
            left_out[path] = reason
        else:
            targets.append(path)
    if not targets:
        reasons = [f"{short(path)}: {reason}" for path, reason in left_out.items()]
        raise ValueError(
            f"there is no child to kill ({'; '.join(reasons[:3]) or 'none is declared'})"
        )
    return Plan(_for_itself(tree, has_cluster), places, tuple(targets), left_out)


def stable_for(plan: Plan, path: str) -> float:
    """Returns the `stable_for` that a child sets or inherits, or 0 if the tree sets none."""
    for ancestor in with_parents(path):
        update = (plan.places[ancestor].spec if ancestor in plan.places else plan.tree).update
        if update is not None and update.stable_for is not None:
            return update.stable_for
    return 0.0


def short(path: str) -> str:
    """Returns a path without the root, as people type it."""
    return path.partition("/")[2] or path


def parent_of(path: str) -> str:
    """Returns the path of the supervisor of a child."""
    return path.rpartition("/")[0]


def _places(tree: WireSupervisor, has_cluster: bool) -> dict[str, Place]:
    places: dict[str, Place] = {}
    for path, spec, parent in walk(tree, f"{tree.id}/"):
        above = places.get(path.removesuffix(f"/{spec.id}"))
        idle = _why_idle(spec, parent, above.idle if above else "", has_cluster)
        places[path] = Place(spec, parent, idle)
    return places


def _why_idle(spec: Spec, parent: WireSupervisor, above: str, has_cluster: bool) -> str:
    if isinstance(spec, WireChild) and spec.schedule:
        return "a scheduled job"
    if above:
        return above
    if parent.strategy == "simple_one_for_one":
        return "it only starts on demand"
    if why := _why_shared(spec, has_cluster):
        return f"not started, since {why}"
    return "" if spec.autostart else "autostart: false"


def _why_not(place: Place) -> str:
    if place.idle:
        return place.idle
    if is_awaited(place.spec):
        return "a job"
    if place.spec.restart in ("never", "temporary"):
        return f"restart: {place.spec.restart}"
    if not place.parent.max_restarts:
        return "max_restarts: 0, so its supervisor would give up"
    return ""


def _selected(word: str, entries: Sequence[Entry]) -> list[str]:
    if not (found := select(word, entries, BENCH)):
        raise ValueError(no_child(word, entries))
    return [entry.path for entry in found]


def _why_shared(spec: Spec, has_cluster: bool) -> str:
    """Returns why starting this child would disturb other nodes, or ""."""
    if isinstance(spec, WireSupervisor) and spec.durable is not None and spec.durable.copies > 1:
        return "it shares its data with other nodes"
    return "this singleton may be running on another node" if has_cluster and spec.singleton else ""


def _for_itself(tree: WireSupervisor, has_cluster: bool) -> WireSupervisor:
    """Returns the tree without schedules, log files of its own, and what other nodes share."""
    shared = {spec.id for spec in tree.children if _why_shared(spec, has_cluster)}
    children: list[Spec] = []
    for spec in tree.children:
        if spec.id in shared:
            continue
        needed = tuple(id for id in spec.depends_on if id not in shared)
        if isinstance(spec, WireChild):
            children.append(replace(spec, depends_on=needed, schedule="", logs=None))
        else:
            children.append(replace(_for_itself(spec, has_cluster), depends_on=needed))
    return replace(tree, children=tuple(children))
