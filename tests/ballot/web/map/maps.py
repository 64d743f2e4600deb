"""States of the live map for tests."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Literal

from ballot.cluster.topology import embedded_members
from ballot.web.map.map_state import MapNode, MapState

MEMBERS = ("MI-A-1", "MI-B-1", "CA-A-1", "NY-A-1", "TX-A-1")


def state(
    *, nodes: int = 8, killed: Iterable[str] = (), away: Iterable[str] = (), **given: Any
) -> MapState:
    """A state in which MI-A-1 writes 4,118 ballots, unless other things are given."""
    ballots = given.setdefault("ballots", 4_118)
    members = given.setdefault("members", MEMBERS)

    def node(name: str) -> MapNode:
        how: Literal["up", "away", "killed"] = "up"
        if name in killed or name in away:
            how = "killed" if name in killed else "away"
        return MapNode(name, how, ballots if name in members and how == "up" else None)

    defaults: dict[str, Any] = {"at": 0, "key": "lake/site", "title": "Choose a site"}
    given = {**defaults, "status": "open", "writer": "MI-A-1"} | given
    return MapState(nodes=tuple(map(node, embedded_members(nodes).nodes)), **given)
