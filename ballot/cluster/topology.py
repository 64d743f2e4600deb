"""Hash rings: which nodes have the copies of an election.

Placement is a pure function of the member list, so all nodes with the same list compute the same
placement. A ring of data centres selects the writer's data centre. The ring of that data centre
selects the writer, and the rings of the others select the followers.
"""

from __future__ import annotations

import re
from functools import lru_cache
from hashlib import blake2b
from typing import Final

import msgspec
from uhashring import HashRing

import otp
from ballot.requests import MANAGER
from otp.copies.directory import NodeList

COPIES: Final = 5  # one writer, four followers; two of the copies may be lost
DATA_CENTRES: Final = ("CA", "MI", "NY", "TX")
ZONES: Final = ("A", "B")
LOOPBACK: Final = frozenset({"localhost", "127.0.0.1", "::1"})  # the hosts of this machine
EMBEDDED_MIN: Final = len(DATA_CENTRES) * len(ZONES)  # one node in each zone
EMBEDDED_MAX: Final = 4 * EMBEDDED_MIN  # four nodes in each zone
POINTS: Final = 256  # of each name on its ring; shares differ by about 1/sqrt(256) = 6 %
LISTS_CACHED_MAX: Final = 8  # the current member list and a few old ones
RINGS_CACHED_MAX: Final = 32  # a new list shares most of its rings with the one before
PLACES_CACHED_MAX: Final = 4_096
NAMES_CACHED_MAX: Final = 1_024  # a site sorts the nodes by data centre for each request

_NAME: Final = re.compile(r"([A-Z][A-Z0-9]{1,7})-([A-Z])-([1-9][0-9]?)")


def _blake2b(text: str) -> int:
    return int.from_bytes(blake2b(text.encode(), digest_size=8).digest(), "big")


class TopologyError(ValueError):
    """Invalid node name, member list or number of nodes."""


class TooFewNodes(TopologyError):
    """Fewer than five nodes, but each copy needs a node of its own."""


class NodeName(msgspec.Struct, frozen=True):
    """The parts of `MI-A-1`: data centre, zone, and number in the zone (from 1)."""

    data_centre: str
    zone: str
    number: int

    def __str__(self) -> str:
        return f"{self.data_centre}-{self.zone}-{self.number}"


@lru_cache(maxsize=NAMES_CACHED_MAX)
def parse_node(text: str) -> NodeName:
    """Parses a node name. Raises `TopologyError`."""
    match = _NAME.fullmatch(text)
    if match is None:
        raise TopologyError(
            f"node name {text!r}: expected DATACENTRE-ZONE-NUMBER such as MI-A-1 (2 to 8 capital "
            "letters or digits, one capital letter, and a number from 1 to 99)"
        )
    return NodeName(match[1], match[2], int(match[3]))


class MemberList(NodeList, frozen=True):
    """The nodes of the cluster in any order, and the version of this list.

    Raises `TopologyError` for an invalid or duplicate name or a negative version.
    """

    def __post_init__(self) -> None:
        for node in self.nodes:
            parse_node(node)
        duplicates = sorted({node for node in self.nodes if self.nodes.count(node) > 1})
        if duplicates:
            raise TopologyError(f"member list: duplicate node {', '.join(duplicates)}")
        if self.version < 0:
            raise TopologyError(f"member list: version {self.version} is negative")


@lru_cache(maxsize=RINGS_CACHED_MAX)
def _ring(names: frozenset[str]) -> HashRing:
    # Sorted, because the last name wins when two points collide.
    return HashRing(sorted(names), hash_fn=_blake2b, vnodes=POINTS)


@lru_cache(maxsize=LISTS_CACHED_MAX)
def _rings(members: NodeList) -> tuple[HashRing, dict[str, HashRing]]:
    """Returns the ring of data centres, and that of the nodes in each of them."""
    by_data_centre: dict[str, set[str]] = {}
    for node in members.nodes:
        by_data_centre.setdefault(parse_node(node).data_centre, set()).add(node)
    nodes_of = {centre: _ring(frozenset(nodes)) for centre, nodes in by_data_centre.items()}
    return _ring(frozenset(by_data_centre)), nodes_of


def _in_order(ring: HashRing, key: str) -> list[str]:
    """Returns each name of a ring once, in ring order from the key on."""
    return [name for name in ring.iterate_nodes(key) if name is not None]


def _first(ring: HashRing, key: str) -> str:
    name: str | None = ring.get_node(key)
    assert name is not None, "each data centre in the ring has a node"
    return name


def _closeness(node: str, other: str) -> int:
    """Returns 2 for nodes in one zone, 1 for nodes in one data centre, else 0."""
    one = parse_node(node)
    two = parse_node(other)
    if one.data_centre != two.data_centre:
        return 0
    return 2 if one.zone == two.zone else 1


@lru_cache(maxsize=PLACES_CACHED_MAX)
def place(members: NodeList, key: str) -> tuple[str, ...]:
    """Returns the five different nodes for the copies of election `key`, the writer first.

    Each data centre gets one follower; the writer's data centre gets it in the other zone. Missing
    followers come from other data centres, then from the writer's data centre, its zone last.

    Raises `TooFewNodes` for fewer than five nodes.
    """
    if len(members.nodes) < COPIES:
        raise TooFewNodes(
            f"cannot place {key!r}: {COPIES} copies need {COPIES} nodes, but version "
            f"{members.version} of the member list has {len(members.nodes)}; start more nodes"
        )

    data_centres, nodes_of = _rings(members)
    centres = _in_order(data_centres, key)
    writer = _first(nodes_of[centres[0]], key)

    # One follower in another zone of the writer's data centre, and three in other data centres.
    near = _in_order(nodes_of[centres[0]], key)
    followers = [node for node in near if _closeness(node, writer) == 1][:1]
    followers += [_first(nodes_of[centre], key) for centre in centres[1 : COPIES - 1]]

    # With too few zones or data centres, the nodes farthest from the writer fill the gaps.
    if len(followers) < COPIES - 1:
        taken = {writer, *followers}
        everyone = _ring(frozenset(members.nodes))
        spare = [node for node in _in_order(everyone, key) if node not in taken]
        followers += sorted(spare, key=lambda node: _closeness(node, writer))
    return (writer, *followers[: COPIES - 1])


def place_alone(node: str, members: NodeList, key: str) -> tuple[str, ...]:
    """Returns the place of a single server's elections: its own node, whose copies are on a disk.

    Other nodes that have joined get none, since theirs may be in RAM.
    """
    return (node,)


def embedded_members(count: int = EMBEDDED_MIN) -> MemberList:
    """Returns the nodes of an embedded cluster: 8 to 32, spread evenly over the eight zones.

    Raises `TopologyError` for any other count.
    """
    if not EMBEDDED_MIN <= count <= EMBEDDED_MAX:
        raise TopologyError(
            f"an embedded cluster cannot have {count} nodes; choose {EMBEDDED_MIN} to "
            f"{EMBEDDED_MAX}"
        )

    slots = [(centre, zone) for zone in ZONES for centre in DATA_CENTRES]
    names = []
    for index in range(count):
        centre, zone = slots[index % len(slots)]
        names.append(str(NodeName(centre, zone, number=index // len(slots) + 1)))
    return MemberList(tuple(sorted(names)), 1)


class ElectionTopology:
    """Routes messages for an election to the local manager, which knows the records."""

    def locate(self, via: otp.Via) -> str:
        """Returns the address of the manager."""
        return MANAGER
