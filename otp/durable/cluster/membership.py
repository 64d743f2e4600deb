"""Decides whether a node may join a group of several nodes, and where its shards belong. Pure.

The first node gives the group a random id. Each folder saves it, so that an empty record store, or
that of another group, is never mistaken for this group's.

Each name belongs to one folder. A new folder first claims the name, and gets it only if no running
node objects. The list of nodes has "OWNER" or "OWNER CLAIMANT" in place of an address, which the
`peers` of a node have.
"""

from __future__ import annotations

from hashlib import sha256
from typing import NamedTuple

from msgspec.structs import replace

from otp.copies.copy_requests import Changes, ClusterNodes
from otp.copies.directory import NodeList


class Group(NamedTuple):
    """The id of a group, and the settings on which all its nodes must agree."""

    id: str
    shards: int
    copies: int

    def __str__(self) -> str:
        return f"{self.id} {self.shards} {self.copies}"


class Mismatch(NamedTuple):
    """The reason why a node must not use a record store."""

    problem: str
    remedy: str


_EXPORT = "export the folders of all nodes with `otp durable --export`, and import them"
_NEW_GROUP = (
    "For a new group, choose another `prefix` for etcd, or another `records_file`, or another name "
    "for `kubernetes`"
)
_LOST = (
    f"specify the correct store. If it has been lost, {_EXPORT} with new folders and a new store"
)


def group_of(nodes: ClusterNodes | None) -> Group | None:
    """Returns the group of these nodes, or None before the first one. Raises ValueError."""
    if nodes is None:
        return None
    id, shards, copies = min(nodes.ids.values(), default="").split()
    return Group(id, int(shards), int(copies))


def mismatch(own: Group, has_data: bool, stored: Changes) -> Mismatch | None:
    """Compares the folder and the settings of a node with all that a record store has.

    `has_data`: the group of the folder has had records, so some node may have its logs.
    """
    try:
        group = group_of(stored.members)
    except ValueError:
        return Mismatch("the record store belongs to another program", "choose another one")
    if has_data and (group is None or group.id != own.id):
        cause = "is empty" if group is None else "belongs to another group"
        return Mismatch(f"its group has data, but the record store {cause}", _LOST)
    for name in ("shards", "copies"):
        wanted, used = getattr(own, name), getattr(group or own, name)
        if wanted != used:
            problem = f"the group in the record store has {used} {name}, not {wanted}"
            return Mismatch(problem, f"set `{name}: {used}`. {_NEW_GROUP}")
    # No copy starts before all records exist.
    is_used = has_data or any(record.incarnations for _, record in stored.records)
    if is_used and len(stored.records) < own.shards:
        return Mismatch("the record store has lost records", _LOST)
    return None


def unconfirmed(nodes: ClusterNodes) -> str:
    """Says why a node with a new folder waits for the members of a group."""
    return (
        f"the record store has a group with the nodes {', '.join(sorted(nodes.addresses))}, and "
        "none of them has confirmed this new folder; start one of the nodes that has the group's "
        f"data, and check `name` and `peers`. {_NEW_GROUP}"
    )


def holders_of(nodes: ClusterNodes | None, node: str) -> tuple[str, str]:
    """Returns the ids of the folders that own a name, and that claim it. Each may be empty."""
    owner, _, claimant = (nodes.addresses.get(node, "") if nodes else "").partition(" ")
    return owner, claimant


def joined(nodes: ClusterNodes | None, node: str, group: Group, *folders: str) -> ClusterNodes:
    """Returns the nodes with this one, whose name has this owner, and perhaps a claimant."""
    known = nodes or ClusterNodes(0, {})
    addresses, ids = {**known.addresses, node: " ".join(folders)}, {**known.ids, node: str(group)}
    if addresses == known.addresses:
        return known
    return replace(known, version=known.version + 1, addresses=addresses, ids=ids)


def place(copies: int, child: str, available: NodeList, key: str) -> tuple[str, ...]:
    """Returns the nodes for a shard of a child, the writer first.

    A new node moves only the copies that it gets. Shards on the same nodes take turns in which of
    them writes.
    """
    ranked = sorted(available.nodes, key=lambda node: _hash(f"{child} {key} {node}"))
    nodes = sorted(ranked[:copies])
    first = (_hash(child) + int(key.partition("-")[0])) % len(nodes)
    return (*nodes[first:], *nodes[:first])


def _hash(text: str) -> int:
    return int.from_bytes(sha256(text.encode()).digest()[:8])
