"""Decides what a writer does when the versions of its class and its log differ. Pure.

Any copy may take over, and an older class cannot read a newer state. So a writer runs no method of
a new version until every copy has it, and the log says so. Until then, an older copy is the writer.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple


class Decision(NamedTuple):
    """The outcome of comparing the class versions of all copies.

    `agrees`: the log gets the writer's version. Otherwise, one of `successors` should write.
    """

    agrees: bool = False
    successors: tuple[str, ...] = ()


def decide(own: int, agreed: int, others: Mapping[str, int | None], *, is_empty: bool) -> Decision:
    """`others` has the version of each other copy, or None if it has not answered."""
    known = {node: version for node, version in others.items() if version is not None}
    # A new child has no state to upgrade, so it need not wait for a node that is down.
    has_all = len(known) == len(others) or is_empty
    if own > agreed:
        if has_all and all(version >= own for version in known.values()):
            return Decision(agrees=True)
        return Decision(successors=tuple(node for node in known if known[node] < own))
    newer = tuple(node for node in known if own < known[node] <= agreed)
    return Decision(agrees=has_all and set(known.values()) <= {own}, successors=newer)
