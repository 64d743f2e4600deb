"""Decides which children a benchmark kills, and which tree it runs. Pure.

Paths begin with the id of the root, as in reports.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from fnmatch import fnmatchcase

import msgspec
from msgspec.structs import replace

from otp.core.text import did_you_mean
from otp.core.tree import WireChild, WireSupervisor
from otp.spec.diff import is_awaited
from otp.spec.replicas import expanded

Spec = WireChild | WireSupervisor


class Place(msgspec.Struct, frozen=True):
    """A child or a supervisor below the root. `idle` says why it does not start with the tree."""

    spec: Spec
    parent: WireSupervisor
    idle: str = ""


class Plan(msgspec.Struct, frozen=True):
    """`tree` is for the node. `places` has all below its root, with each replica, in start order.

    `targets` are the children to kill, and `left_out` has the reason for each of the others.
    """

    tree: WireSupervisor
    places: dict[str, Place]
    targets: tuple[str, ...]
    left_out: dict[str, str]


def make_plan(tree: WireSupervisor, wanted: Sequence[str] = ()) -> Plan:
    """Plans to kill the `wanted` children, or all. Raises ValueError if there is none to kill."""
    places = dict(_places(expanded(tree), tree.id, ""))
    chosen = {path for word in wanted for path in _matching(word, places)}
    targets, left_out = [], {}
    for path, place in places.items():
        if isinstance(place.spec, WireSupervisor):
            continue
        if wanted and not chosen.intersection(_with_parents(path)):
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
    return Plan(_for_itself(tree), places, tuple(targets), left_out)


def stable_for(plan: Plan, path: str) -> float:
    """Returns the `stable_for` that a child sets or inherits, or 0 if the tree sets none."""
    for one in _with_parents(path):
        update = (plan.places[one].spec if one in plan.places else plan.tree).update
        if update is not None and update.stable_for is not None:
            return update.stable_for
    return 0.0


def short(path: str) -> str:
    """Returns a path without the root, as people type it."""
    return path.partition("/")[2] or path


def parent_of(path: str) -> str:
    """Returns the path of the supervisor of a child."""
    return path.rpartition("/")[0]


def _with_parents(path: str) -> Iterator[str]:
    while path:
        yield path
        path = parent_of(path)


def _places(parent: WireSupervisor, path: str, idle: str) -> Iterator[tuple[str, Place]]:
    for spec in parent.children:
        place = Place(spec, parent, _why_idle(spec, parent, idle))
        yield f"{path}/{spec.id}", place
        if isinstance(spec, WireSupervisor):
            yield from _places(spec, f"{path}/{spec.id}", place.idle)


def _why_idle(spec: Spec, parent: WireSupervisor, above: str) -> str:
    if isinstance(spec, WireChild) and spec.schedule:
        return "a scheduled job"
    if above:
        return above
    if parent.strategy == "simple_one_for_one":
        return "it only starts on demand"
    if _is_shared(spec):
        return "not started, since it shares its data with other nodes"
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


def _matching(word: str, places: dict[str, Place]) -> list[str]:
    """Returns the paths that a path, a pattern or a registered name stands for."""
    parts = word.strip("/").split("/")

    def fits(path: str) -> bool:
        given = path.split("/")
        return given == parts or (len(given) == len(parts) and all(map(fnmatchcase, given, parts)))

    found = [path for path, place in places.items() if fits(short(path)) or place.spec.name == word]
    found = found or [one for path in places for one in (path, parent_of(path)) if fits(one)]
    if not found:
        guess = did_you_mean(word, map(short, places))
        raise ValueError(f"the tree has no child {word!r}{guess}")
    return found


def _is_shared(spec: Spec) -> bool:
    """Whether this is a durable child that would join other nodes through its record store."""
    return isinstance(spec, WireSupervisor) and spec.durable is not None and spec.durable.copies > 1


def _for_itself(tree: WireSupervisor) -> WireSupervisor:
    """Returns the tree without schedules, log files of its own, and copies on other nodes."""
    shared = {spec.id for spec in tree.children if _is_shared(spec)}
    children: list[Spec] = []
    for spec in tree.children:
        needed = tuple(id for id in spec.depends_on if id not in shared)
        if isinstance(spec, WireChild):
            children.append(replace(spec, depends_on=needed, schedule="", logs=None))
        elif spec.id not in shared:
            children.append(replace(_for_itself(spec), depends_on=needed))
    return replace(tree, children=tuple(children))
