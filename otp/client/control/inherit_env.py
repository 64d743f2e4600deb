"""Handles `inherit_env` in a reload, a deploy or an upgrade.

A node of 0.9.0 does not know the field, and passes all its variables to every child. The commands
treat it as if each child had `inherit_env: true`, so a file can state that before the upgrade.

A running program may import this module with the structs of its own version, hence `getattr`.
"""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from otp.core.paths import is_within
from otp.core.requests import Declared
from otp.core.tree import WireChild, WireSupervisor, walk
from otp.spec.tree import Supervisor
from otp.spec.withheld import undecided_children, withheld_warning


def knows_field(declared: Declared) -> bool:
    """Whether the node can withhold variables."""
    return bool(getattr(declared, "has_inherit_env", False))


def stating(tree: WireSupervisor, value: bool) -> list[str]:
    """Returns the paths of the children whose `inherit_env` has this value."""
    return [path for path, spec, _ in walk(tree) if getattr(spec, "inherit_env", None) is value]


def as_known(declared: Declared, new: WireSupervisor, *values: bool) -> WireSupervisor:
    """Returns the tree without these values of the field, if the node does not know the field."""
    if knows_field(declared):
        return new

    def without(spec: WireChild | WireSupervisor) -> WireChild | WireSupervisor:
        if isinstance(spec, WireSupervisor):
            return as_known(declared, spec, *values)
        is_dropped = getattr(spec, "inherit_env", None) in values
        return replace(spec, inherit_env=UNSET) if is_dropped else spec

    new = replace(new, children=tuple(map(without, new.children)))
    member = getattr(new, "member", None)  # of a group without replicas
    return replace(new, member=without(member)) if isinstance(member, WireChild) else new


def withheld_notes(declared: Declared, tree: Supervisor) -> list[str]:
    """Returns a note for each child from which this tree begins to withhold variables unasked."""
    if not knows_field(declared):
        return []
    from otp.core.system.inheritance import withholds  # it needs today's structs

    children = walk(declared.tree)
    known = [path for path, spec, _ in children if isinstance(spec, WireChild) and withholds(spec)]
    return [
        str(withheld_warning(tree, path))
        for path in undecided_children(tree)
        if not any(is_within(one, path) for one in known)
    ]
