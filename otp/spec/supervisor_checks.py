"""Checks supervisors, and how each child fits its parent and the rest of the tree."""

from __future__ import annotations

from collections.abc import Iterator

from otp.core.text import format_value
from otp.spec import rules, singletons
from otp.spec.field_checks import (
    LocatedProblem,
    Place,
    Where,
    backoff_problems,
    env_problems,
    field_problems,
)
from otp.spec.rules import LEVELS_MAX, is_list
from otp.spec.tree import ChildSpec, NodeOptions, ProductionRoot, Spec, Supervisor


def supervisor_problems(place: Place) -> Iterator[LocatedProblem]:
    """Checks the fields of a supervisor, and its list of children."""
    where, spec = place.where, place.spec
    yield from field_problems(spec, where)
    yield from backoff_problems(spec.backoff, (*where, "backoff"))
    yield from env_problems(spec, where)
    yield from parent_problems(place)
    if place.parent is not None and isinstance(spec, ProductionRoot):
        yield where, "a tree with `production: true` must be the root: use `include` to extend it"
    elif place.parent is not None and spec.node is not None:
        yield (
            (*where, "node"),
            "only the root can have `node`, which holds the options for the whole node",
        )
    if not is_list(spec.children):
        return
    if len(where) >= 2 * LEVELS_MAX and spec.children:
        yield (*where, "children"), f"supervisors are nested deeper than {LEVELS_MAX} levels"
    if spec.strategy == "simple_one_for_one" and len(spec.children) != 1:
        need = (
            "simple_one_for_one needs exactly one child, which is the template for every "
            "child it starts"
        )
        yield (*where, "children"), f"{need}; this supervisor has {len(spec.children)}"
    if spec.parallel is True:
        yield from _parallel(spec, where)
    yield from _dependencies(spec, where)
    first: dict[str, int] = {}
    for index, child in enumerate(spec.children):
        name = getattr(child, "id", None)
        if isinstance(name, str) and first.setdefault(name, index) != index:
            sibling = f"child {first[name] + 1} of {format_value(spec.id)}"
            text = f"{sibling} already has the id {format_value(name)}"
            yield (*where, "children", index, "id"), f"{text}: choose another"


def _parallel(spec: Supervisor, where: Where) -> Iterator[LocatedProblem]:
    """Checks that the order of the children has no meaning."""
    if spec.strategy != "one_for_one":
        text = f"the order of the children matters for {spec.strategy}: use one_for_one"
        yield (*where, "parallel"), text
    for index, child in enumerate(spec.children):
        if isinstance(child, Supervisor):
            text = "the children of a parallel supervisor must be workers or programs"
            yield (*where, "children", index), text


def _dependencies(spec: Supervisor, where: Where) -> Iterator[LocatedProblem]:
    """Checks that each child with `depends_on` can start one day."""
    needs = {
        child.id: child.depends_on if isinstance(child, ChildSpec) else ()
        for child in spec.children
        if isinstance(child, ChildSpec | Supervisor) and isinstance(child.id, str)
    }
    for index, child in enumerate(spec.children):
        place = (*where, "children", index, "depends_on")
        if not isinstance(child, ChildSpec) or not child.depends_on or rules.IDS(child.depends_on):
            continue
        if spec.parallel is not True:
            text = (
                "the children start in order: put it after its dependencies, or "
                "add `parallel: true`"
            )
            yield place, f"{text} to {format_value(spec.id)}"
        if unknown := [id for id in child.depends_on if id not in needs]:
            yield place, f"{format_value(spec.id)} has no child {format_value(unknown[0])}"
        needed, found = [*child.depends_on], set[str]()
        while needed:
            id = needed.pop()
            if id == child.id:
                yield place, f"{format_value(child.id)} would wait for itself"
                break
            if id in needs and id not in found and not rules.IDS(needs[id]):
                needed += needs[id]
            found.add(id)


def parent_problems(place: Place) -> Iterator[LocatedProblem]:
    """Checks the fields that depend on the supervisor above."""
    where = place.where
    spec = place.spec
    parent = place.parent
    if spec.significant is True and parent is None:
        yield (*where, "significant"), "`significant` has no effect on the root"
    elif spec.significant is True and parent is not None:
        if parent.auto_shutdown == "never":
            parent_id = format_value(parent.id)
            text = f"`significant` has no effect: `auto_shutdown` of {parent_id} is never"
            yield (*where, "significant"), f"{text}; use any_significant or all_significant there"
        if spec.restart == "permanent":
            text = "a permanent child cannot be significant, since it is always restarted"
            yield (*where, "significant"), f"{text}: use `restart: transient` or temporary"
    if spec.autostart is False and parent is None:
        yield (*where, "autostart"), "the root always starts: set `autostart` on its children"
    elif spec.autostart is False and parent and parent.strategy == "simple_one_for_one":
        text = "a template never starts automatically: remove `autostart`"
        yield (*where, "autostart"), text
    if spec.name is not None and parent and parent.strategy == "simple_one_for_one":
        text = "a template cannot have a name: all children started from it would share it"
        yield (*where, "name"), text


def name_problems(places: list[Place]) -> Iterator[LocatedProblem]:
    """Checks that names are unique. Otherwise, a message could reach the wrong process."""
    path_of: dict[str, Where] = {place.path: place.where for place in places if place.path}
    owner: dict[str, str] = {}
    for where, path, spec, _ in places:
        name = getattr(spec, "name", None)
        if not isinstance(name, str):
            continue
        if path_of.get(name, where) != where:
            text = f"the name {format_value(name)} is the path of another child"
            yield (*where, "name"), f"{text}: choose another"
        if owner.setdefault(name, path) != path:
            text = f"{owner[name] or 'the root'!r} already has the name {format_value(name)}"
            yield (*where, "name"), f"{text}: choose another"


def singleton_problems(places: list[Place], options: NodeOptions) -> Iterator[LocatedProblem]:
    """Checks each spec against those above it, if the tree has a singleton."""
    if not any(singletons.is_singleton(place.spec) for place in places):
        return
    specs = {place.where: place.spec for place in places}
    for where, path, spec, _ in places:
        if isinstance(spec, Spec):
            above = [specs[where[:length]] for length in range(0, len(where), 2)]
            for field, text in singletons.problems(spec, path, above, options):
                yield (*where, field), text
