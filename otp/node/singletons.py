"""Tells the mailroom and new workers about singletons, and finds holders for links and lanes."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping

import msgspec

from otp.core.codec import encode_frame
from otp.core.messages import NODE, parse_via
from otp.core.protocol.frames import (
    ConnectToAll,
    Control,
    Envelope,
    NodeConfig,
    Owners,
    PeersFound,
    Post,
)
from otp.core.protocol.singleton_addresses import (
    Holders,
    SingletonAddresses,
    decode_masks,
    encode_masks,
    holder_of,
)
from otp.core.requests import Whereis, WillRun
from otp.core.tree import WireChild, WireSupervisor, walk
from otp.spec.replicas import expanded
from otp.supervisor.spawner import Spawner

Spec = WireChild | WireSupervisor


class SingletonDirectory:
    """The node's side of `otp.mailroom.singletons`. Without `cluster`, it knows no singleton.

    `send` sends a message to the mailroom. `found` gets the nodes that `discover` has found.
    """

    def __init__(
        self,
        config: NodeConfig,
        spawner: Spawner,
        send: Callable[[Control], bool],
        found: Callable[[Iterable[str]], None],
    ) -> None:
        self._node = config.name
        self._spawner = spawner
        self._send = send
        self._found = found
        self.found_peers: dict[str, str] = {}
        self._owners: Owners | None = None
        self._holders: Holders = {}
        self.peer_boards: dict[str, str] = {}
        """See `HoldersChanged`."""
        self.connected: set[str] = set()
        """The nodes to which the mailroom has a connection."""
        self.may_start_key: Callable[[str, str], bool] = lambda address, key: False
        """Gets the path of a child with `per_key` in a singleton, and a key."""
        if config.cluster is not None:  # messages must wait even before the first board
            specs = {path: spec for path, spec, _ in walk(expanded(config.root)) if spec.singleton}
            self.update(specs, session="", members={}, held={})

    def update(
        self,
        specs: Mapping[str, Spec],
        *,
        session: str,
        members: Mapping[str, str],
        held: Mapping[str, int],
        board_id: str = "",
    ) -> None:
        """Takes the singletons by path, the node of each session, and the slots of this node."""
        owners = Owners(
            addresses_of(specs),
            servers=frozenset(to for path, spec in specs.items() for to in _servers(path, spec)),
            session=session,
            board_id=board_id,
            members=dict(members),
            held=encode_masks({path: held.get(path, 0) for path in specs}),
        )
        if owners != self._owners:
            self._owners = owners
            self._spawner.singleton_addresses = owners.addresses
            self._send(owners)

    def discover(self, found: dict[str, str]) -> None:
        """Takes the addresses of the other nodes on the board."""
        self._found(found)
        if found != self.found_peers:
            self.found_peers = found
            self._send(PeersFound(found))

    def mailroom_started(self) -> None:
        """Configures a new mailroom."""
        if self._owners is not None:
            self._send(self._owners)
            self._send(ConnectToAll())
        if self.found_peers:
            self._send(PeersFound(self.found_peers))

    @property
    def has_members(self) -> bool:
        """Whether the record store has named the members of the cluster yet."""
        return self._owners is not None and bool(self._owners.members)

    def holders_changed(self, masks: Mapping[str, Mapping[str, bytes]]) -> None:
        """Takes the mailroom's view, so that a link leads to the same process as a call."""
        self._holders = {node: decode_masks(held) for node, held in masks.items()}

    def other_holder(self, address: str) -> str:
        """Returns the node that holds the singleton or key at an address, unless it is this one."""
        if self._owners is None:
            return ""
        node = holder_of(self._owners.addresses.place_of(address), self._holders)
        return "" if node == self._node else node

    def refuses_key(self, path: str, key: str) -> bool:
        """Whether a key must not start, because this node does not hold its slot."""
        return self._has_keys(path) and not self.may_start_key(path, key)

    def _has_keys(self, path: str) -> bool:
        """Whether this is a child with `per_key` that is a singleton, or part of one."""
        return self._owners is not None and path in self._owners.addresses.with_keys

    def will_run(self, address: str) -> bool:
        """Whether the mailroom keeps a call to this address until some node serves it."""
        if (via := parse_via(address)) is not None:
            return self._has_keys(via.group)
        return self._owners is not None and address in self._owners.servers

    def forwards(self, call: Envelope) -> bool:
        """Passes a question about a singleton on to its holder. Returns False for other calls."""
        if self._owners is None or call.to != NODE:
            return False
        try:
            request = msgspec.msgpack.decode(call.body, type=Whereis | WillRun)
        except ValueError, RecursionError:
            return False
        if isinstance(request, WillRun) and self.will_run(request.address):
            return False
        if node := self.other_holder(request.address):
            call.to = f"{NODE}@{node}"
            self._send(Post(encode_frame(call)))
        return bool(node)


def addresses_of(specs: Mapping[str, Spec]) -> SingletonAddresses:
    """Collects the paths, names and keys of these singletons."""
    names = {}
    with_keys = set()
    for singleton, top in specs.items():
        below = walk(top, f"{singleton}/") if isinstance(top, WireSupervisor) else ()
        for path, spec in [(singleton, top), *((path, spec) for path, spec, _ in below)]:
            if spec.name:
                names[spec.name] = singleton
            if isinstance(spec, WireSupervisor) and spec.per_key:
                with_keys.add(path)
    return SingletonAddresses(frozenset(specs), names, frozenset(with_keys))


def _servers(path: str, spec: Spec) -> Iterator[str]:
    """Yields the addresses that take calls once the holder has started this child."""
    if not spec.autostart or (isinstance(spec, WireChild) and spec.kind != "server"):
        return
    yield path
    if spec.name:
        yield spec.name
    if isinstance(spec, WireSupervisor) and spec.strategy != "simple_one_for_one":
        for child in spec.children:
            yield from _servers(f"{path}/{child.id}", child)
