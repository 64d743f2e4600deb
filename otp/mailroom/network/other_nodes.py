"""The other nodes: which are known, which may connect, and the connections in both directions.

TCP does not report a frozen process or an unplugged cable. So each mailroom sends a heartbeat on
each connection to another node, and closes a connection on which nothing arrives. With
`network_timeout` it notices an unplugged cable sooner: see `silence.py`.

The mailroom also checks its own node process, which reports exits. If the node does not reply, the
mailroom closes its connections to all other nodes.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING

from otp.core.codec import encode
from otp.core.loop.reactor import Reactor
from otp.core.messages import node_of
from otp.core.protocol.frames import (
    HEARTBEAT,
    Envelope,
    Failure,
    MailroomAlive,
    MailroomConfig,
    NodeConnected,
    NodeDisconnected,
)
from otp.core.text import is_id, is_token
from otp.mailroom.endpoint import Endpoint, Outbox
from otp.mailroom.network.peers import Peer, fallbacks_for, join_host_port
from otp.mailroom.network.silence import CHECKS, SilenceDetector, can_be_cut, traffic_of

if TYPE_CHECKING:  # `ssl` is loaded only by nodes with certificates
    from otp.core.network.node_tls import Tls

PEERS_MAX = 1_024
"""Known nodes. Further nodes can connect, but messages to them fail."""
REMOVED, NO_NODE = "it was removed from the peers", "only other nodes may send a hello"
"""Why a connection is closed without a report: this happens again and again, and is no attack."""
HEARTBEAT_SECONDS = 1.0
"""Interval of heartbeats, and of checks of the node process. 32 nodes have 992 connections."""
HEARTBEAT_TIMEOUT_SECONDS = 3.0
"""A connection on which nothing arrives for this time is lost. A busy machine needs a second."""
HEARTBEAT_ROUND_TRIPS = 6
"""So many round trips are added, at most doubling it: TCP may have to repeat a packet twice."""


def _is_overdue(endpoint: Endpoint, now: float) -> bool:
    """Returns whether a connection has been silent for longer than its distance explains."""
    late = now - endpoint.last_received_at - HEARTBEAT_TIMEOUT_SECONDS
    if late <= 0:
        return False
    round_trip = traffic_of(endpoint.channel.sock).round_trip_seconds
    return late > min(HEARTBEAT_ROUND_TRIPS * round_trip, HEARTBEAT_TIMEOUT_SECONDS)


class OtherNodes:
    """Connects to another node for the first message to it, and accepts the connections of others.

    `connected` gets each new connection to a node. `lost` gets the name of a node to which the
    connection was lost, or could not be opened, and the messages that waited for it.
    """

    def __init__(
        self,
        reactor: Reactor,
        config: MailroomConfig,
        tls: Tls | None,
        outbox: Outbox,
        *,
        connected: Callable[[Endpoint], None],
        lost: Callable[[str, list[Envelope]], None],
    ) -> None:
        self._reactor, self._config, self._tls, self._outbox = reactor, config, tls, outbox
        self._connected, self._lost = connected, lost
        self._configured: dict[str, str] = {}
        self._found: dict[str, str] = {}
        self._departed: set[str] = set()  # no longer found, but still connected
        self._connects_to_all = False
        self._is_name_taken = False
        self._peers: dict[str, Peer] = {}
        self._incoming: dict[str, Endpoint] = {}
        self.find = self._peers.get
        """Returns the `Peer` for messages to the node with this name, or None."""
        self._heartbeats_started = self._waits_for_node = False
        self._node_replied_at = 0.0
        self._silences: dict[Endpoint, SilenceDetector] = {}  # of connections to other machines
        self.node_timed_out = False
        """Whether the local node process has not replied for too long."""
        self.change(config.peers)

    def outgoing(self) -> list[Endpoint]:
        """Returns the connections that this node has opened."""
        return [peer.endpoint for peer in self._peers.values() if peer.endpoint is not None]

    def round_trip_to(self, process: str) -> float:
        """Returns the round trip to the node of a process, or 0 if that is local or unconnected."""
        peer = self._peers.get(node_of(process))
        if peer is None or peer.endpoint is None:
            return 0.0
        return traffic_of(peer.endpoint.channel.sock).round_trip_seconds

    def longest_round_trip(self) -> float:
        """Returns the round trip to the most distant connected node, in seconds."""
        sockets = [endpoint.channel.sock for endpoint in self.outgoing()]
        return max((traffic_of(sock).round_trip_seconds for sock in sockets), default=0.0)

    def address_of(self, process: str) -> str:
        """Returns where the node of a process listens, or "" if that is unknown."""
        peer = self._peers.get(node_of(process))
        return (peer.detour or peer.address) if peer is not None else ""

    def not_connected(self, node: str) -> Failure:
        """Returns the error for a message that was not sent to a node."""
        peer = self._peers.get(node)
        if peer is not None and peer.refusal:
            return Failure("nodedown", node, why=peer.refusal)
        return Failure("nodedown", node)

    # ------------------------------------------------------------ configured nodes

    def change(self, peers: dict[str, str]) -> None:
        """Replaces the configured nodes. One without an address is disconnected and refused."""
        self._configured = peers
        for name, address in peers.items():
            if address and name != self._config.node:
                self._configure(name, address)
            elif (peer := self._peers.get(name)) is not None:
                peer.stop_reconnecting()
                self.disconnect(name, REMOVED)
                del self._peers[name]
        if self._connects_to_all:
            self.connect_to_all()

    def connect_to_all(self) -> None:
        """Connects to all configured nodes, and reconnects when a connection is lost."""
        self._connects_to_all = True
        for name in (*self._configured, *self._found):
            if name in self._peers:
                self._peers[name].keep_connected()

    def discover(self, found: dict[str, str]) -> None:
        """Stays connected to the nodes in the record store. The configured addresses win.

        A node that is no longer there is forgotten once its connection is lost. Until then it may
        only have lost its lease, and still serve its durable copies.
        """
        before = self._found
        self._found = dict(islice(found.items(), PEERS_MAX))
        self._departed |= before.keys()
        self._departed -= {*self._found, *self._configured}
        for name in [*self._departed]:
            if (peer := self._peers.get(name)) is not None and peer.endpoint is None:
                self._forget(name)
        for name, address in self._found.items():
            # If the entry is the same, a hello may have brought a newer address.
            if name in self._configured or address == before.get(name):
                continue
            peer = self._configure(name, address)
            peer.reset_backoff()
            peer.keep_connected()

    def _configure(self, name: str, address: str) -> Peer:
        peer = self._peers.get(name) or self._add(name, address)
        peer.configured = True  # until now, it may have been known only by its hello
        if peer.address != address:
            peer.address = address
            peer.disconnect("its address has changed")
        return peer

    def _forget(self, name: str) -> None:
        self._departed.discard(name)
        peer = self._peers[name]
        peer.stop_reconnecting()
        peer.disconnect("it has left the cluster")
        del self._peers[name]

    def _make_room(self) -> bool:
        """Returns whether there is room for a peer that is not configured.

        With `discover`, a full table first drops one that is disconnected, since a node with a
        generated name never comes back under that name.
        """
        if self._config.discover and len(self._peers) >= PEERS_MAX:
            for name, peer in self._peers.items():
                if not peer.configured and peer.endpoint is None:
                    self._forget(name)
                    break
        return len(self._peers) < PEERS_MAX

    def set_name_taken(self, is_taken: bool) -> None:
        """Stops reconnecting while another node may have this one's name.

        Peers keep one connection per name, so the two would disconnect each other endlessly.
        """
        was_taken = self._is_name_taken
        self._is_name_taken = is_taken
        if was_taken and not is_taken:
            self.connect_to_all()

    def _add(self, name: str, address: str) -> Peer:
        self._peers[name] = self.make_peer(name, address)
        return self._peers[name]

    def make_peer(self, name: str, address: str) -> Peer:
        """Returns a node that is not connected yet."""
        return Peer(
            self._reactor,
            name,
            address,
            config=self._config,
            tls=self._tls,
            connected=self._peer_connected,
            disconnected=self.peer_disconnected,
        )

    # ------------------------------------------------------------ connections

    def problem_with(self, endpoint: Endpoint, name: str, listen: str) -> str:
        """Why a client may not be another node with this name. `listen` is its address."""
        names = endpoint.certificate_names
        if endpoint.kind != "client" or not endpoint.remote or name in ("", self._config.node):
            return NO_NODE
        if not is_id(name) or (listen and not is_token(listen, "/@<>")):
            return "its hello has an invalid name or address"
        if self._configured.get(name) == "":
            return REMOVED
        if names is not None and not names.covers(name):
            return f"its certificate is for {names}, not {name}{names.pattern_advice(name)}"
        return ""

    def accept(self, endpoint: Endpoint, name: str, listen: str) -> None:
        """A client has said that it is this other node.

        If the node is not configured in `peers`, replies go to the address `listen`.
        """
        host, _, port = listen.rpartition(":")
        source = endpoint.host.removeprefix("::ffff:")
        if host in ("0.0.0.0", "[::]") and source:  # dialling that would reach this machine
            listen = join_host_port(source, port)
        if name in self._incoming:
            self.disconnect(name, "the other node has reconnected")
        endpoint.kind, endpoint.node = "node", name
        self._incoming[name] = endpoint
        peer = self._peers.get(name)
        if peer is None and listen and self._make_room():
            peer = self._add(name, listen)
        if peer is not None:
            if listen and name not in self._configured:
                peer.address = listen
            if peer.endpoint is None:
                peer.fallbacks = fallbacks_for(peer.address, source, listen)
            peer.reset_backoff()
            peer.connect()

    def _peer_connected(self, peer: Peer) -> None:
        assert peer.endpoint is not None
        self._connected(peer.endpoint)
        self._outbox.report(NodeConnected(peer.name))
        timeout = self._config.network_timeout
        if timeout is not None and can_be_cut(peer.endpoint.channel.sock):
            if not self._silences:
                self._reactor.after(timeout / CHECKS, partial(self._check_silence, timeout))
            self._silences[peer.endpoint] = SilenceDetector(timeout)

    def disconnect(self, node: str, problem: str) -> None:
        """Closes the connections to and from a node."""
        peer = self._peers.get(node)
        if peer is None or not peer.disconnect(problem):
            self._close_incoming(node, problem)

    def peer_disconnected(self, peer: Peer, problem: str, unsent: list[Envelope]) -> None:
        """The connection to a node was lost, or could not be opened."""
        if self._is_name_taken:
            peer.stop_reconnecting()
        self._lost(peer.name, unsent)
        self._close_incoming(peer.name, problem)
        if peer.name in self._departed and peer.name not in self._configured:
            self._forget(peer.name)

    def _close_incoming(self, node: str, problem: str) -> None:
        """Closes the connection from a node, so that the node also notices the loss."""
        if (endpoint := self._incoming.pop(node, None)) is not None:
            self._outbox.close(endpoint, problem)
        self._outbox.report(NodeDisconnected(node, problem))

    def closed(self, endpoint: Endpoint) -> None:
        """Another node may have closed the connection that it had opened."""
        if self._incoming.get(endpoint.node) is endpoint:
            del self._incoming[endpoint.node]
            self.disconnect(endpoint.node, "the other node closed the connection")

    # ------------------------------------------------------------ heartbeats

    def start_heartbeats(self) -> None:
        """Sends heartbeats from now on, unless it does so already."""
        if not self._heartbeats_started:
            self._heartbeats_started = True
            self._node_replied_at = self._reactor.now()
            self._beat()

    def node_replied(self) -> None:
        """Notes a reply of the local node process."""
        self._node_replied_at = self._reactor.now()
        self._waits_for_node = self.node_timed_out = False

    def _beat(self) -> None:
        now = self._reactor.now()
        if not self._waits_for_node:
            self._waits_for_node = True
            # Only heartbeats arrive on an outgoing connection, so no message has delayed them.
            clocks = {endpoint.node: endpoint.clock_ahead for endpoint in self.outgoing()}
            self._outbox.report(MailroomAlive(clocks, tuple(self._incoming)))
        self.node_timed_out = now - self._node_replied_at > HEARTBEAT_TIMEOUT_SECONDS
        for endpoint in [*self.outgoing(), *self._incoming.values()]:
            if not endpoint.open:
                continue  # closed in this loop, together with the other direction
            if self.node_timed_out:
                text = f"the local node process did not reply for {HEARTBEAT_TIMEOUT_SECONDS:g} s"
                self.disconnect(endpoint.node, text)
            elif _is_overdue(endpoint, now):
                text = f"no heartbeat for {HEARTBEAT_TIMEOUT_SECONDS:g} s"
                self.disconnect(endpoint.node, text)
            else:
                self._send_heartbeat(endpoint)
        # All nodes of a machine beat together, so each wakes up for several heartbeats at once.
        self._reactor.after(HEARTBEAT_SECONDS - now % HEARTBEAT_SECONDS, self._beat)

    def _send_heartbeat(self, endpoint: Endpoint) -> None:
        if not endpoint.channel.waiting:  # queued messages do as well as a heartbeat
            heartbeat = Envelope(HEARTBEAT, "", self._config.node, ref=int(time.time() * 1000))
            endpoint.channel.send(encode(heartbeat))
            self._outbox.flush_later(endpoint)

    def _check_silence(self, timeout: float) -> None:
        """Disconnects the nodes whose machines are silent."""
        self._silences = {each: its for each, its in self._silences.items() if each.open}
        if self._silences:
            self._reactor.after(timeout / CHECKS, partial(self._check_silence, timeout))
        for outgoing, silence in [*self._silences.items()]:
            both = [e for e in (outgoing, self._incoming.get(outgoing.node)) if e and e.open]
            if outgoing not in both:
                continue  # closed in this loop
            found = silence.check([traffic_of(e.channel.sock) for e in both], self._reactor.now())
            if found == "lost":
                self._peers[outgoing.node].silent = True
                self.disconnect(outgoing.node, f"no packet from its machine for {timeout:g} s")
            elif found == "probe":
                for endpoint in both:
                    self._send_heartbeat(endpoint)
