"""Finds the children from which a reload or a deploy begins to withhold variables."""

from __future__ import annotations

from otp.client.control import previous_release
from otp.core.protocol.paths import is_within
from otp.core.requests import Declared
from otp.core.system.inheritance import withholds
from otp.core.tree import WireChild, walk
from otp.spec.tree import Supervisor
from otp.spec.withheld import undecided_children, withheld_warning


def withheld_notes(declared: Declared, tree: Supervisor) -> list[str]:
    """Returns a note for each child from which this tree begins to withhold variables unasked."""
    if not previous_release.can_withhold(declared):
        return []

    children = walk(declared.tree)
    known = [path for path, spec, _ in children if isinstance(spec, WireChild) and withholds(spec)]
    return [
        str(withheld_warning(tree, path))
        for path in undecided_children(tree)
        if not any(is_within(one, path) for one in known)
    ]
