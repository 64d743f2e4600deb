"""Process groups across nodes (pure).

Each node sends its own members to the other nodes: all of them after connecting, then each change.
When a connection is lost, the members on that node are removed here. So connected nodes agree as
soon as all updates have arrived, and an exited process is never a member.
"""

from __future__ import annotations

from collections import Counter

import msgspec

from otp.core.messages import GroupChanged

Membership = tuple[str, str]
"""(Group, pid)."""
MEMBERSHIPS_MAX = 100_000
"""The limit for one node. All memberships must fit into one message to another node."""


class GroupUpdate(msgspec.Struct, frozen=True):
    """Tells another node about changed group members, or about all of them if `whole` is set."""

    joined: list[tuple[str, str]] = []
    left: list[tuple[str, str]] = []
    whole: bool = False


Effect = tuple[str, GroupUpdate | GroupChanged]
"""A node and its update, or a process of this node that monitors a group, and its message."""


class _Members:
    """The members on one node, by group, in the order of joining."""

    def __init__(self) -> None:
        self.groups: dict[str, list[str]] = {}
        self.size = 0

    def add(self, group: str, pid: str) -> None:
        self.groups.setdefault(group, []).append(pid)
        self.size += 1

    def remove(self, group: str, pid: str) -> bool:
        members = self.groups.get(group, [])
        if pid not in members:
            return False
        members.remove(pid)
        self.size -= 1
        if not members:
            del self.groups[group]
        return True

    def all(self) -> list[Membership]:
        return [(group, pid) for group, members in self.groups.items() for pid in members]


class GroupTable:
    """All groups with their members on this node and on the connected nodes.

    A process can be a member several times.
    """

    def __init__(self, node: str) -> None:
        self._node = node
        self._ours = _Members()
        self._by_node: dict[str, _Members] = {node: self._ours}
        self._groups_of: dict[str, list[str]] = {}  # pid -> groups
        self._connected: dict[str, None] = {}
        self._monitors: dict[tuple[str, int], str] = {}  # (pid, reference) -> group

    # ------------------------------------------------------------ our own members

    def join(self, group: str, pid: str) -> list[Effect]:
        """A process of this node joins. Raises ValueError if the node has too many memberships."""
        if self._ours.size >= MEMBERSHIPS_MAX:
            raise ValueError(
                f"this node has reached the limit of {MEMBERSHIPS_MAX} group memberships"
            )
        self._ours.add(group, pid)
        self._groups_of.setdefault(pid, []).append(group)
        return self._changed_here([(group, pid)], [])

    def leave(self, group: str, pid: str) -> list[Effect] | None:
        """A process of this node leaves once. None if it is not a member."""
        if not self._ours.remove(group, pid):
            return None
        self._groups_of[pid].remove(group)
        return self._changed_here([], [(group, pid)])

    def process_exited(self, pid: str) -> list[Effect]:
        """Remove all memberships and monitors of a process of this node."""
        for monitor in [m for m in self._monitors if m[0] == pid]:
            del self._monitors[monitor]
        left = [(group, pid) for group in self._groups_of.pop(pid, ())]
        for membership in left:
            self._ours.remove(*membership)
        return self._changed_here([], left) if left else []

    def _changed_here(self, joined: list[Membership], left: list[Membership]) -> list[Effect]:
        update = GroupUpdate(joined, left)
        updates: list[Effect] = [(node, update) for node in self._connected]
        return updates + self._notices(joined, left)

    # ------------------------------------------------------------ other nodes

    def node_connected(self, node: str) -> list[Effect]:
        """Send all own members to a node that has just connected."""
        self._connected[node] = None
        if not self._ours.size:
            return []
        return [(node, GroupUpdate(self._ours.all(), whole=True))]

    def node_disconnected(self, node: str) -> list[Effect]:
        """Remove all members on a node whose connection is lost."""
        self._connected.pop(node, None)
        members_there = self._by_node.pop(node, None) if node != self._node else None
        return self._notices([], members_there.all()) if members_there is not None else []

    def updated(self, node: str, update: GroupUpdate) -> list[Effect]:
        """Apply the update from another node."""
        if node == self._node:
            return []
        members_there = self._by_node.setdefault(node, _Members())
        joined = update.joined
        left = update.left
        if update.whole:  # compare with the known members
            before = Counter(members_there.all())
            now = Counter(update.joined)
            joined = list((now - before).elements())
            left = list((before - now).elements())
        left = [membership for membership in left if members_there.remove(*membership)]
        for membership in joined:
            members_there.add(*membership)
        if not members_there.size:
            del self._by_node[node]
        return self._notices(joined, left)

    # ------------------------------------------------------------ queries and monitors

    def members(self, group: str, *, local: bool = False) -> list[str]:
        """All members of a group, those of this node first."""
        nodes = [self._ours] if local else list(self._by_node.values())
        return [pid for members in nodes for pid in members.groups.get(group, ())]

    def groups_of(self, pid: str) -> list[str]:
        """The groups of a process of this node."""
        return list(self._groups_of.get(pid, ()))

    def groups(self) -> list[str]:
        """All groups with a member."""
        names = (group for members in self._by_node.values() for group in members.groups)
        return list(dict.fromkeys(names))

    def monitor(self, pid: str, ref: int, group: str) -> None:
        """Send changes to this process. An empty `group` means all groups."""
        self._monitors[pid, ref] = group

    def demonitor(self, pid: str, ref: int) -> None:
        """Remove a monitor."""
        self._monitors.pop((pid, ref), None)

    def _notices(self, joined: list[Membership], left: list[Membership]) -> list[Effect]:
        notices: list[Effect] = []
        if not self._monitors:
            return notices

        # One exit can change 100,000 groups, so neither list is scanned once for each group.
        joined_pids = _by_group(joined)
        left_pids = _by_group(left)
        changed = joined_pids | left_pids
        watchers: dict[str, list[tuple[str, int]]] = {group: [] for group in changed}
        for monitor, wanted in self._monitors.items():
            if not wanted:
                for monitors in watchers.values():
                    monitors.append(monitor)
            elif wanted in watchers:
                watchers[wanted].append(monitor)

        for group, monitors in watchers.items():
            came = tuple(joined_pids.get(group, ()))
            went = tuple(left_pids.get(group, ()))
            notices += [(to, GroupChanged(ref, group, came, went)) for to, ref in monitors]
        return notices


def _by_group(memberships: list[Membership]) -> dict[str, list[str]]:
    pids: dict[str, list[str]] = {}
    for group, pid in memberships:
        pids.setdefault(group, []).append(pid)
    return pids
