"""Decides on which nodes each log belongs, and plans the moves that get it there.

The manager of each node has a directory of all records and nodes. It decides only for logs
whose writer is on its own node. A directory may be late: this affects speed, never safety, since
each change of a log is a compare-and-swap of its record.
"""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from otp.copies.copy_requests import Changes, ClusterNodes, MoveWriter, ReplaceCopies
from otp.replication.messages import Record, holders

QUIET_SECONDS = 10.0
"""A log moves only when the nodes have not changed for so long."""
REPLACE_SECONDS = 300.0
"""Copies on a node that is unreachable this long are replaced. People decide if it comes back."""
MOVES_MAX = 4
"""Logs that one node moves at the same time."""
MOVE_SECONDS = 30.0
"""After this time a step that is not done is requested again: its writer may have been replaced."""

Step = ReplaceCopies | MoveWriter


class NodeList(msgspec.Struct, frozen=True):
    """Nodes in any order, and the version of the cluster's list that they come from."""

    nodes: tuple[str, ...]
    version: int


Placement = Callable[[NodeList, str], tuple[str, ...]]
"""Returns the nodes for the copies of a key, the writer first. It must be a pure function, so that
all nodes agree."""


def writer_first(members: tuple[str, ...], drained: frozenset[str]) -> tuple[str, ...]:
    """Returns these nodes in another order, so that the first one is not drained."""
    writer = next((node for node in members if node not in drained), members[0])
    return (writer, *(node for node in members if node != writer))


def next_step(
    key: str,
    record: Record,
    available: NodeList,
    place: Placement,
    drained: frozenset[str] = frozenset(),
) -> Step | None:
    """Returns the next step to bring a log to its place among the available nodes.

    Its current writer serves until the one on the right node has the log and takes over. A list of
    nodes that is older than the one of the record decides nothing: else two nodes with different
    lists could move a log to and fro. A single copy stays where it is, since a hand-over needs a
    follower.
    """
    if record.status == "pending" or available.version < record.ring_version:
        return None
    wanted = writer_first(place(available, key), drained)
    copies = min(len(wanted), 3) if len(record.members) == 1 else len(wanted)  # R9
    followers = [node for node in wanted if node != record.writer][: copies - 1]
    members = (record.writer, *followers)
    if {*members} != {*record.members}:
        return ReplaceCopies(members, available.version)
    return MoveWriter(wanted[0]) if wanted[0] in followers and wanted[0] not in drained else None


def _is_done(step: Step, record: Record) -> bool:
    if record.asleep is not None:
        return True
    if isinstance(step, MoveWriter):
        return record.writer == step.node
    return record.status == "active" and {*record.members} == {*step.members}


class Directory:
    """One node's cached view of all records and nodes. Times come from a monotonic clock.

    `place` returns `copies` nodes for each log.
    """

    def __init__(
        self,
        node: str,
        *,
        place: Placement,
        copies: int,
        quiet: float = QUIET_SECONDS,
        replace_after: float = REPLACE_SECONDS,
    ) -> None:
        self.records: dict[str, Record] = {}
        self.version = 0
        """The last change that this directory contains."""
        self.members = NodeList((), 0)
        self._nodes: ClusterNodes | None = None  # with all that people have decided about them
        self._node, self._quiet, self._replace_after = node, quiet, replace_after
        self._place, self._copies = place, copies
        self._addresses: dict[str, str] = {}  # also those of removed nodes
        self._older = frozenset[str]()  # nodes whose version cannot write logs of this one
        self._unreachable: dict[str, float] = {}  # unreachable node -> since when
        self._holders = (-1, frozenset[str]())  # a version, and the nodes with copies in it
        self._changed_at = 0.0  # the last change of the nodes
        self._moving: dict[str, tuple[float, Step]] = {}  # log -> its step, and since when

    # --- what the node learns --------------------------------------------------------------------

    def update(self, changes: Changes, now: float) -> None:
        """Adds changes. Older ones than those known change nothing."""
        if changes.version >= self.version:
            self.records.update(changes.records)
            self.version = changes.version
        if changes.members is not None and changes.members.version > self.members.version:
            nodes = tuple(sorted(changes.members.addresses))
            self.members, self._changed_at = NodeList(nodes, changes.members.version), now
            self._addresses.update(changes.members.addresses)
            self._nodes = changes.members

    def known(self) -> Changes:
        """Returns all records and nodes."""
        return Changes(self.version, sorted(self.records.items()), self._nodes)

    def node_up(self, node: str, now: float) -> None:
        """Another node can be reached, perhaps with another version."""
        self._older -= {node}
        if self._unreachable.pop(node, None) is not None:
            self._changed_at = now

    def node_lost(self, node: str, now: float) -> None:
        """Another node cannot be reached any more."""
        self._unreachable.setdefault(node, now)
        self._changed_at = now

    def node_is_older(self, node: str) -> None:
        """The version of a node may not know all events of a log. It gets no writers."""
        self._older |= {node}
        refused = MoveWriter(node)
        self._moving = {key: step for key, step in self._moving.items() if step[1] != refused}

    def compare(self, connected: list[str], now: float) -> None:
        """Finds nodes that were off when this one started, and so were never lost."""
        for node in self.members.nodes:
            if node not in (self._node, *self._unreachable, *connected):
                self.node_lost(node, now)

    def peers(self) -> dict[str, str]:
        """The addresses of all nodes, and of removed ones until their copies have moved."""
        wanted = {self._node, *self.members.nodes}
        if self._addresses.keys() - wanted:
            if self._holders[0] != self.version:
                nodes = frozenset[str]().union(*map(holders, self.records.values()))
                self._holders = self.version, nodes
            wanted |= self._holders[1]
        return {node: address for node, address in self._addresses.items() if node in wanted}

    # --- decisions -------------------------------------------------------------------------------

    @property
    def _drained(self) -> frozenset[str]:
        """The nodes that get no writers."""
        return self._older.union(self._nodes.drained if self._nodes is not None else ())

    @property
    def moves(self) -> bool:
        """Whether logs of this node are on their way: as one arrives, the next can start."""
        return bool(self._moving)

    def is_unreachable(self, node: str) -> bool:
        """Returns whether a node cannot be reached now."""
        return node in self._unreachable

    def is_up(self, node: str) -> bool:
        """Returns whether a node can be reached. One that was removed long ago has no address."""
        return node in self._addresses and node not in self._unreachable

    def is_quiet(self, now: float) -> bool:
        """Returns whether the nodes have not changed for `QUIET_SECONDS`."""
        return now - self._changed_at >= self._quiet

    def unreachable_copies(self) -> int:
        """Returns how many copies cannot be reached, of the logs that this node writes."""
        if not self._unreachable:
            return 0
        own = (record for record in self.records.values() if record.writer == self._node)
        return sum(node in self._unreachable for record in own for node in record.members)

    def place_new(self, key: str) -> tuple[str, ...]:
        """Returns the nodes for a new log, the writer first. Prefers nodes that are up.

        Raises what the placement raises if there are too few nodes.
        """
        return writer_first(
            self._place(self._without(frozenset(self._unreachable)), key), self._drained
        )

    def steps(self, now: float) -> list[tuple[str, Step]]:
        """Returns the steps to request now, with the keys of their logs."""
        if not self.is_quiet(now):
            return []
        available = self._available(now)
        if len(available.nodes) < self._copies:
            return []
        self._moving = {
            key: (at, step)
            for key, (at, step) in self._moving.items()
            if now - at < MOVE_SECONDS and not _is_done(step, self.records[key])
        }
        steps: list[tuple[str, Step]] = []
        for key, record in self.records.items():
            if record.asleep is not None or record.writer != self._node or key in self._moving:
                continue
            if len(self._moving) >= MOVES_MAX:
                break
            step = next_step(key, record, available, self._place, self._drained)
            if isinstance(step, MoveWriter) and self.is_unreachable(step.node):
                continue  # the writer would wait for it in vain
            if step is not None:
                self._moving[key] = now, step
                steps.append((key, step))
        return steps

    def is_misplaced(self, key: str, now: float) -> bool:
        """Returns whether the copies of a log belong on other nodes, and these can be reached."""
        record, available = self.records[key], self._available(now)
        if len(available.nodes) < self._copies or available.version < record.ring_version:
            return False
        new = {*self._place(available, key)} - {*record.members}
        return bool(new) and new.isdisjoint(self._unreachable)

    def view(self, now: float) -> object:
        """Returns a value that changes whenever `is_misplaced` may change for the same record."""
        return self._available(now), frozenset(self._unreachable)

    def _available(self, now: float) -> NodeList:
        gone = frozenset(
            n for n, at in self._unreachable.items() if now - at >= self._replace_after
        )
        return self._without(gone)

    def _without(self, nodes: frozenset[str]) -> NodeList:
        """The members without some nodes. With too few others, nothing is replaced."""
        others = tuple(node for node in self.members.nodes if node not in nodes)
        return (
            NodeList(others, self.members.version) if len(others) >= self._copies else self.members
        )
