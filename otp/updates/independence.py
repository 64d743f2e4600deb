"""Decides which programs a reload may have on trial at the same time. This module is pure.

The children of a `one_for_one` supervisor are independent, unless `depends_on` links them. They
still start in order, unless the supervisor is `parallel`. `overlap.py` carries out the decisions.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

import msgspec

from otp.core.tree import WireChild, WireSupervisor
from otp.spec.diff import AnyChange, Path, Replace, WireSpec, is_job, spec_at
from otp.spec.replicas import is_replica_group

SHARE = 10
"""At most one in so many of the changed programs is on trial at a time."""


class Program(msgspec.Struct, frozen=True):
    """A changed program whose trial may overlap with others."""

    path: Path
    change: Replace
    old: WireChild
    child: Path
    """Its own path or, for a replica, that of its group."""
    needs: frozenset[Path]
    """The children that it or its supervisors depend on, directly or not."""
    parallel: frozenset[Path]
    """The supervisors above it whose children start at the same time."""


def program_of(tree: WireSupervisor, change: AnyChange) -> Program | None:
    """Returns the program that a change replaces, or None if the change must be made alone."""
    if not isinstance(change, Replace):
        return None
    path = (*change.supervisor, change.spec.id)
    old = spec_at(tree, path)
    if not (_is_lasting_program(old) and _is_lasting_program(change.spec)):
        return None

    needs: set[Path] = set()
    parallel: set[Path] = set()
    for length, id in enumerate(path):
        here = path[:length]
        above: WireSupervisor = spec_at(tree, here)
        # In a group, the siblings restart with it. A singleton may lose its lease at any time.
        if above.strategy != "one_for_one" or above.singleton:
            return None
        if above.parallel:
            parallel.add(here)
        direct = [*spec_at(above, (id,)).depends_on]
        if here == change.supervisor:
            direct += change.spec.depends_on
        needs.update((*here, sibling) for sibling in _with_dependencies(above, direct))

    is_replica = is_replica_group(spec_at(tree, change.supervisor))
    child = change.supervisor if is_replica else path
    return Program(path, change, old, child, frozenset(needs), frozenset(parallel))


def _is_lasting_program(spec: WireSpec) -> bool:
    if not isinstance(spec, WireChild) or spec.kind != "program":
        return False
    return spec.autostart and not (is_job(spec) or spec.singleton)


def _with_dependencies(above: WireSupervisor, ids: Iterable[str]) -> set[str]:
    found: set[str] = set()
    pending = [*ids]
    while pending:
        id = pending.pop()
        if id not in found:
            found.add(id)
            pending += (one for spec in above.children if spec.id == id for one in spec.depends_on)
    return found


def are_independent(first: Program, second: Program) -> bool:
    """Whether both may be on trial at the same time."""
    if first.child == second.child:
        return False
    return not (_needs(first, second) or _needs(second, first))


def _needs(program: Program, other: Program) -> bool:
    return any(other.path[: len(needed)] == needed for needed in program.needs)


def next_program(
    pending: Iterable[Program], on_trial: Collection[Program], starting: Collection[Program]
) -> Program | None:
    """Returns the program that may begin now, if any. Those in `starting` are not ready yet.

    A program may overtake earlier ones that have to wait, if it is independent of them.
    """
    earlier = [*on_trial]
    for program in pending:
        if all(are_independent(program, other) for other in earlier):
            is_its_turn = all(_start_together(program, other) for other in starting)
            return program if is_its_turn else None
        earlier.append(program)
    return None


def _start_together(first: Program, second: Program) -> bool:
    shared = 0
    while first.path[shared] == second.path[shared]:
        shared += 1
    return first.path[:shared] in first.parallel
