"""Register, look up and dispatch to processes; process groups.

A registry maps keys to the processes that registered themselves (Elixir's `Registry`). A unique key
is also an address:

    import otp

    class Get(otp.Request[str], frozen=True):
        pass

    class Room(otp.GenServer):
        def __init__(self, name: str) -> None:
            self.name = name
            self.register("rooms", name)                       # unique: one process per key
            self.register("events", "all", name, unique=False)  # several processes per key

        def handle_call(self, request: Get, sender: otp.From[str]) -> str:
            return self.name

    tree = otp.Supervisor("root", children=[
        otp.ChildSpec("one", Room, args={"name": "lobby"}),
        otp.ChildSpec("two", Room, args={"name": "attic"}),
    ])

    if __name__ == "__main__":
        with otp.start(tree) as node:
            assert node.call(otp.Via("rooms", "attic"), Get()) == "attic"
            assert node.lookup("rooms", "attic") == [(node.whereis("two"), None)]
            assert [name for _, name in node.lookup("events", "all")] == ["lobby", "attic"]

The first entry creates a registry, and decides whether its keys are unique. A registry belongs to
one node. The node removes the entries of a process when it exits, and keeps them when the mailroom
restarts. Keys are text, values are small objects.

A process group is a set of processes on all connected nodes (OTP's `pg`):

    import otp

    class Members(otp.Request[int], frozen=True):
        pass

    class Worker(otp.GenServer):
        def __init__(self) -> None:
            self.pg.join("workers")

        def handle_call(self, request: Members, sender: otp.From[int]) -> int:
            return len(self.pg.members("workers"))

    tree = otp.Supervisor("root", children=[
        otp.ChildSpec("one", Worker), otp.ChildSpec("two", Worker),
    ])

    if __name__ == "__main__":
        with otp.start(tree) as node:
            assert node.call("one", Members()) == 2
            assert node.pg.members("workers") == [node.whereis("one"), node.whereis("two")]

A process leaves its groups when it exits. While the connection to its node is lost, other nodes do
not list it. Changes reach other nodes with a short delay, so two nodes may give different answers.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

import msgspec

from otp.core import pickling
from otp.core.messages import Pid
from otp.core.protocol.frames import PICKLE
from otp.core.requests import (
    DemonitorGroup,
    JoinGroup,
    KeysOf,
    LeaveGroup,
    Lookup,
    Members,
    MonitorGroup,
    RegistryEntry,
    WhichGroups,
)
from otp.worker.pacing import CAST_SECONDS, send_to_all

CallNode = Callable[[Any], Any]
"""Sends a request to the own node and returns the reply."""


class GroupView:
    """Process groups, as a program sees them: it can list members, but not join."""

    def __init__(self, call_node: CallNode) -> None:
        self._call_node = call_node

    def members(self, group: str) -> list[Pid]:
        """Returns all members, those of the own node first. A member that joined twice is listed
        twice."""
        return [Pid(pid) for pid in self._call_node(Members(group))]

    def local_members(self, group: str) -> list[Pid]:
        """Returns the members on the own node."""
        return [Pid(pid) for pid in self._call_node(Members(group, local=True))]

    def which_groups(self) -> list[str]:
        """Returns all groups that have members."""
        groups: list[str] = self._call_node(WhichGroups())
        return groups


class ProcessGroups(GroupView):
    """Process groups, as a server sees them."""

    def __init__(self, call_node: CallNode, refs: Iterator[int]) -> None:
        super().__init__(call_node)
        self._refs = refs

    def join(self, group: str) -> None:
        """Adds this server to a group. A server that joins twice must also leave twice."""
        self._call_node(JoinGroup(group))

    def leave(self, group: str) -> bool:
        """Removes this server from a group. Returns False if it was not a member."""
        was_member: bool = self._call_node(LeaveGroup(group))
        return was_member

    def monitor(self, group: str = "") -> tuple[int, list[Pid]]:
        """Monitors a group: `handle_info` gets an `otp.GroupChanged` when members join or leave.

        Returns the reference of these messages (`ref`) and the present members. Without a group, it
        monitors all groups and returns no members.
        """
        ref = next(self._refs)
        members = self._call_node(MonitorGroup(group, ref))
        return ref, [Pid(pid) for pid in members]

    def demonitor(self, ref: int) -> None:
        """Removes a monitor."""
        self._call_node(DemonitorGroup(ref))


_decode_any = msgspec.msgpack.Decoder().decode


def decode_entries(entries: list[RegistryEntry]) -> list[tuple[Pid, Any]]:
    """Returns the (pid, value) of each entry."""
    decoded = []
    for entry in entries:
        decode = pickling.loads if entry.value.codec == PICKLE else _decode_any
        decoded.append((Pid(entry.pid), decode(entry.value.body)))
    return decoded


class RegistryMixin:
    """Looks up registered processes, for servers and for programs with a node."""

    send: Callable[..., None]

    def _otp_call_node(self, request: Any) -> Any:
        raise NotImplementedError

    def lookup(self, registry: str, key: str) -> list[tuple[Pid, Any]]:
        """Returns (pid, value) of each process with this key, in the order of registration."""
        return decode_entries(self._otp_call_node(Lookup(registry, key)))

    def registered_keys(self, registry: str, pid: str) -> list[str]:
        """Returns the keys of a process in a registry."""
        keys: list[str] = self._otp_call_node(KeysOf(registry, pid))
        return keys

    def dispatch(
        self, registry: str, key: str, message: Any, *, timeout: float = CAST_SECONDS
    ) -> int:
        """Sends a message to each process with this key. Returns the number of processes.

        If it raises Overloaded for one, as `send` does, the others have still got the message.
        """
        pids = [entry.pid for entry in self._otp_call_node(Lookup(registry, key))]
        send_to_all(pids, lambda pid, seconds: self.send(pid, message, timeout=seconds), timeout)
        return len(pids)
