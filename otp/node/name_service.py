"""Answers requests about names, keys and groups."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import msgspec

from otp.core import codec
from otp.core.codec import encode
from otp.core.messages import NODE, Message, Via, wire_address
from otp.core.protocol.frames import (
    GROUPS,
    PICKLE,
    Alias,
    ConnectToAll,
    Control,
    Envelope,
    Failure,
    Post,
)
from otp.core.requests import (
    OWN_REQUESTS,
    DemonitorGroup,
    GetCertificates,
    JoinGroup,
    KeysOf,
    LeaseSeconds,
    LeaveGroup,
    Lookup,
    Members,
    MonitorGroup,
    Nodes,
    PlacesOf,
    Register,
    RootId,
    SeeData,
    ServiceRequest,
    SetPeers,
    Unregister,
    Whereis,
    WhichGroups,
    WillRun,
)
from otp.node.connected_nodes import ConnectedNodes
from otp.node.groups import Effect, GroupTable, GroupUpdate
from otp.node.links import AddressTable
from otp.node.registry import KeyRegistry
from otp.node.successions import Entry, Successions
from otp.worker.rights import NODE_RIGHTS, refusal

WORD_BYTES_MAX = 512
"""The limit for names of registries, keys and groups: all memberships fit into one message."""
VALUE_BYTES_MAX = 64 * 1024
"""The limit for a value that is registered with a key. The node process has all values in
memory."""

_decode_request: Callable[[bytes], Any] = msgspec.msgpack.Decoder(ServiceRequest).decode
_decode_update = msgspec.msgpack.Decoder(GroupUpdate).decode


class NameService:
    """The registries and groups of one node. `addresses` is the table that the mailroom uses.

    `send` sends a message to the mailroom, `send_signal` one to a worker that must not miss it.
    `set_peers` replaces the other nodes. `has_worker` says whether a pid is that of a worker here.
    `whereis`, `will_run` and `places_of` answer those requests. `is_reserved` says whether the keys
    of a registry belong to a child, so that the worker with a given pid must not take them.
    """

    def __init__(
        self,
        node: str,
        topologies: tuple[str, ...],
        addresses: AddressTable,
        nodes: ConnectedNodes,
        *,
        root_id: str,
        lease: float,
        send: Callable[[Control], bool],
        send_signal: Callable[[str, Message], None],
        set_peers: Callable[[dict[str, str]], None],
        has_worker: Callable[[str], bool],
        whereis: Callable[[Whereis], str | None],
        will_run: Callable[[str], bool],
        places_of: Callable[[str], list[str]],
        is_reserved: Callable[[str, str], bool],
        see_data: Callable[[SeeData], int],
    ) -> None:
        self._node = node
        self._topologies = frozenset(topologies)
        self._addresses = addresses
        self._send = send
        self._send_signal = send_signal
        self._has_worker = has_worker
        self._is_reserved = is_reserved
        self._registries = KeyRegistry()
        self._groups = GroupTable(node)
        self.connects_to_all = False
        self.successions = Successions(
            self._entries_of, self._remove, lambda r, frm: self._table[type(r)](r, frm)
        )
        self._table: dict[type, Callable[[Any, str], Any]] = {
            Nodes: lambda *_: sorted(nodes.names),
            GetCertificates: lambda *_: nodes.certificates(),
            RootId: lambda *_: root_id,
            LeaseSeconds: lambda *_: lease,
            SeeData: lambda r, _: see_data(r),
            SetPeers: lambda r, _: set_peers(r.peers),
            Whereis: lambda r, _: whereis(r),
            WillRun: lambda r, _: will_run(r.address),
            PlacesOf: lambda r, _: places_of(r.address),
            Register: self._register,
            Unregister: self._unregister,
            Lookup: lambda r, _: self._registries.lookup(r.registry, r.key),
            KeysOf: lambda r, _: self._registries.keys(r.pid, r.registry),
            JoinGroup: self._join,
            LeaveGroup: self._leave,
            Members: lambda r, _: self._groups.members(r.group, local=r.local),
            WhichGroups: lambda r, _: self._groups.groups(),
            MonitorGroup: self._monitor,
            DemonitorGroup: lambda r, frm: self._groups.demonitor(frm, r.ref),
        }

    def answer(self, envelope: Envelope) -> Any:
        """The reply to a request, or a `Failure`. Only the node's user may register pickles."""
        try:
            request = _decode_request(envelope.body)
            self._check(request, envelope.frm)
            if envelope.origin and isinstance(request, Register) and request.value.codec == PICKLE:
                raise ValueError(codec.NO_PICKLE)
            # A durable child that runs as another user may speak for itself.
            owner = request.keeper if isinstance(request, SeeData) else ""
            if problem := refusal(NODE_RIGHTS, request, envelope, owner):
                raise ValueError(problem)
            return self.successions.answer(request, envelope.frm)
        except (ValueError, RecursionError) as error:
            if type(error) is ValueError:
                return codec.to_failure(error)
            return Failure("undecodable", f"invalid request to a node: {error}")

    def _check(self, request: Any, frm: str) -> None:
        if isinstance(request, OWN_REQUESTS) and not self._has_worker(frm):
            raise ValueError(f"only servers of node {self._node} can do this, not {frm}")
        for field in ("registry", "key", "group"):
            word = getattr(request, field, "")
            if len(word.encode()) > WORD_BYTES_MAX:
                raise ValueError(f"{field} is longer than {WORD_BYTES_MAX} bytes")
            if not word.isprintable():
                raise ValueError(f"{field} {word!r} contains control characters")

    # ------------------------------------------------------------ keys

    def _register(self, request: Register, frm: str) -> str:
        if request.registry in self._topologies or ":" in request.registry:
            why = "contains a colon" if ":" in request.registry else "is the name of a topology"
            raise ValueError(f"invalid registry name {request.registry!r}: it {why}")
        if request.unique and self._is_reserved(request.registry, frm):
            why = "it is reserved for the keys of a child; choose another name"
            raise ValueError(f"invalid registry name {request.registry!r}: {why}")
        if len(request.value.body) > VALUE_BYTES_MAX:
            size = len(request.value.body)
            raise ValueError(f"the value has {size} bytes; the limit is {VALUE_BYTES_MAX}")
        registry = request.registry
        key = request.key
        unique = request.unique
        holder = self._registries.register(frm, registry, key, request.value, unique=unique)
        if unique and not holder:
            address = wire_address(Via(registry, key))
            if self._addresses.register(frm, (address,)):
                self._send(Alias(frm, address))
        return holder

    def reclaim_keys(self, child: str) -> None:
        """Remove the reserved keys that workers registered before this child was added."""
        for registry in (child, f"{child}@{self._node}"):
            for pid, key in self._registries.unique_keys(registry):
                if self._is_reserved(registry, pid):
                    self._unregister(Unregister(registry, key), pid)
                    # A restarted mailroom also knows each address with the name of the node.
                    longer = wire_address(Via(registry, f"{key}@{self._node}"))
                    self._send(Alias(pid, longer, remove=True))

    def _unregister(self, request: Unregister, frm: str) -> None:
        address = wire_address(Via(request.registry, request.key))
        self._registries.unregister(frm, request.registry, request.key)
        if self._addresses.drop(frm, address):
            self._send(Alias(frm, address, remove=True))

    # ------------------------------------------------------------ groups

    def _join(self, request: JoinGroup, frm: str) -> None:
        self._perform(self._groups.join(request.group, frm))
        self._connect_to_all()

    def _leave(self, request: LeaveGroup, frm: str) -> bool:
        effects = self._groups.leave(request.group, frm)
        self._perform(effects or [])
        return effects is not None

    def _monitor(self, request: MonitorGroup, frm: str) -> list[str]:
        self._connect_to_all()
        self._groups.monitor(frm, request.ref, request.group)
        return self._groups.members(request.group) if request.group else []

    def _connect_to_all(self) -> None:
        """Groups need connections to all nodes, also to those that got no message yet."""
        if not self.connects_to_all:
            self.connects_to_all = True
            self._send(ConnectToAll())

    def from_node(self, envelope: Envelope) -> None:
        """Apply an update of another node's groups. Raises ValueError for an invalid one."""
        update = _decode_update(envelope.body)
        self._perform(self._groups.updated(envelope.frm, update))

    def _perform(self, effects: list[Effect]) -> None:
        for to, message in effects:
            if isinstance(message, GroupUpdate):
                frame = Envelope(GROUPS, f"{NODE}@{to}", self._node, body=encode(message))
                self._send(Post(encode(frame)))
            else:
                self._send_signal(to, message)

    # ------------------------------------------------------------ processes and nodes

    def process_exited(self, pid: str) -> None:
        """Remove the keys and memberships of this process."""
        self.successions.exited(pid)

    def _entries_of(self, pid: str) -> set[Entry]:
        groups = ((group,) for group in self._groups.groups_of(pid))
        return {*groups, *self._registries.entries_of(pid)}

    def _remove(self, pid: str) -> None:
        if self._has_worker(pid):  # it has been replaced, and still has its keys as addresses
            for registry, key in self._registries.entries_of(pid):
                self._unregister(Unregister(registry, key), pid)
        self._registries.process_exited(pid)
        self._perform(self._groups.process_exited(pid))

    def node_connected(self, node: str) -> None:
        """Exchange groups with a node."""
        self._perform(self._groups.node_connected(node))

    def node_disconnected(self, node: str) -> None:
        """Remove the group members on a node."""
        self._perform(self._groups.node_disconnected(node))
