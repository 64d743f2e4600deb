"""Connections to other nodes, with reconnect.

Two nodes have two connections, one for each direction. The sender connects when it has the first
message. So no conflict arises when both nodes connect at the same time, and messages keep their
order. After a lost connection the mailroom reconnects, with exponential backoff.

A node that restarts at a new address connects to its peers before their DNS caches expire. So if
its host name fails, a peer tries where it has just seen the node: see `fallbacks_for`.
"""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from otp.core.codec import decode_envelope, encode_frame
from otp.core.loop.reactor import Reactor, Timer
from otp.core.network.tcp import Connected, Connecting
from otp.core.network.transport import FrameSocket, ProtocolError
from otp.core.protocol import versions
from otp.core.protocol.frames import CALL, HELLO, Envelope, MailroomConfig
from otp.core.protocol.receipts import PACED_BYTES_MAX, is_paced
from otp.core.text import is_id, split_host_port
from otp.mailroom.endpoint import Endpoint
from otp.mailroom.network.handshake import HANDSHAKE_SECONDS_MAX, TIMED_OUT, ConnectionHandshake

if TYPE_CHECKING:  # `ssl` is loaded only by nodes with certificates
    from otp.core.network.node_tls import Tls

LOOKUPS_MAX = 32
"""DNS lookups at a time. Further ones fail at once."""
ADDRESSES_MAX = 8
"""The addresses of each family that are tried for the host name of a node."""
_LOOKUP_BYTES_MAX = 4096


def is_ip_address(host: str) -> bool:
    """Returns whether a host needs no DNS lookup."""
    for family in (socket.AF_INET, socket.AF_INET6):
        with contextlib.suppress(OSError, ValueError):
            socket.inet_pton(family, host)
            return True
    return False


def join_host_port(ip_address: str, port: int | str) -> str:
    """Returns the address of a port, with brackets for IPv6."""
    return f"[{ip_address}]:{port}" if ":" in ip_address else f"{ip_address}:{port}"


def fallbacks_for(address: str, source: str, listen: str) -> list[str]:
    """Returns where else to look for a node that has just proved its name from the IP `source`.

    `listen` is from its hello. Only a host name can be out of date, so an IP address has none.
    """
    found = []
    with contextlib.suppress(ValueError):  # `listen` is empty if the node does not listen
        host, port = split_host_port(address)
        if not is_ip_address(host):
            if is_ip_address(split_host_port(listen)[0]):
                found.append(listen)
            if source:
                found.append(join_host_port(source, port))
    return found


class DnsLookup:
    """Looks up one host name in a thread, since `getaddrinfo` blocks.

    `done(ip_addresses)` is called once, in the event loop; the list is empty if the lookup failed.
    """

    def __init__(self, reactor: Reactor, host: str, done: Callable[[list[str]], None]) -> None:
        self._reactor, self._done = reactor, done
        self._result, result = socket.socketpair()
        reactor.read(self._result, self._read)
        import threading  # the zygote imports this module, and `threading` slows down each fork

        if sum(thread.name == __name__ for thread in threading.enumerate()) >= LOOKUPS_MAX:
            result.close()
            return
        try:
            threading.Thread(
                target=_look_up, args=(host, result), name=__name__, daemon=True
            ).start()
        except RuntimeError:  # no more threads: this lookup fails, and the mailroom carries on
            result.close()

    def _read(self) -> None:
        ip_addresses = self._result.recv(_LOOKUP_BYTES_MAX).decode().split()
        self.cancel()
        self._done(ip_addresses)

    def cancel(self) -> None:
        """Ignores the result. The thread runs until `getaddrinfo` returns."""
        if self._result.fileno() >= 0:
            self._reactor.forget(self._result)
            self._result.close()


def _look_up(host: str, result: socket.socket) -> None:
    with result, contextlib.suppress(OSError, UnicodeError):  # unknown host, or cancelled
        found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
        addresses = dict.fromkeys(str(address[0]) for *_, address in found)
        ipv4 = [address for address in addresses if ":" not in address]
        ipv6 = [address for address in addresses if ":" in address]
        # IPv4 first: a node that listens on a host name, such as localhost, listens on IPv4.
        result.send(" ".join(ipv4[:ADDRESSES_MAX] + ipv6[:ADDRESSES_MAX]).encode())


def hello(frm: str, to: str, listen: str = "") -> bytes:
    """Returns the first message after a handshake.

    It contains the name or pid of each side, and the sender's version and listening address.
    """
    version = versions.to_number(versions.OTP_VERSION)
    return encode_frame(Envelope(HELLO, to, frm, version, body=listen.encode()))


def _parse_hello(frame: bytes) -> tuple[str, str, str]:
    """Returns the other node's name, our pid there, and its version. Other frames have none."""
    try:
        envelope = decode_envelope(frame)
    except ValueError, RecursionError:
        return "", "", ""
    if envelope.kind != HELLO or not is_id(envelope.frm):
        return "", "", ""
    return envelope.frm, envelope.to, versions.from_number(envelope.ttl)


KEEPALIVE_IDLE_SECONDS = 5
KEEPALIVE_INTERVAL_SECONDS = 2
KEEPALIVE_PROBES = 3
"""TCP keepalive: the first probe after 5 s, then every 2 s; 3 lost probes close the connection."""
UNACKNOWLEDGED_MS_MAX = 10_000
"""TCP closes a connection when sent data is not acknowledged in this time."""


def set_tcp_options(sock: socket.socket) -> None:
    """Sends small messages without delay, and detects lost connections."""
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, KEEPALIVE_IDLE_SECONDS)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, KEEPALIVE_INTERVAL_SECONDS)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, KEEPALIVE_PROBES)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, UNACKNOWLEDGED_MS_MAX)


def start_connecting(ip_address: str, port: int) -> socket.socket:
    """Returns a TCP socket that is still connecting. Raises OSError, OverflowError."""
    family = socket.AF_INET6 if ":" in ip_address else socket.AF_INET
    sock = socket.socket(family, socket.SOCK_STREAM)
    try:
        set_tcp_options(sock)
        sock.setblocking(False)
        sock.connect((ip_address, port))
    except BlockingIOError:
        pass
    except BaseException:
        sock.close()
        raise
    return sock


class OutgoingConnection:
    """A new connection to the mailroom of another node: DNS lookup, connect, handshake, hello.

    At the end `done(problem)` is called once. If `problem` is empty, `channel` is ready for
    messages, and `pid` is the name of this connection on the other node. `own_name` is this node.

    Of several addresses of a host, it takes the first that accepts a connection. If the node is not
    there, it goes on with the others.
    """

    channel: FrameSocket
    pid: str
    dialled = ""
    """The IP address and port, once they are known."""
    _remaining: Sequence[tuple[str, int]] = ()
    """The addresses of the host that have not accepted a connection yet."""
    _connecting: Connecting | None = None
    _first_problem = ""

    def __init__(
        self,
        reactor: Reactor,
        node: str,
        address: str,
        *,
        authkey: bytes,
        tls: Tls | None,
        done: Callable[[str], None],
        own_name: str = "",
    ) -> None:
        self._own_name = own_name
        self._reactor, self._node, self._address, self._done = reactor, node, address, done
        self._authkey, self._tls = authkey, tls
        self._timeout: Timer | None = None
        self._handshake: ConnectionHandshake | None = None
        self._lookup: DnsLookup | None = None
        self._finished = False
        host, port = split_host_port(address)
        if is_ip_address(host):
            self._connect(host, port)
        else:
            self._timeout = reactor.after(HANDSHAKE_SECONDS_MAX, lambda: self._looked_up([], port))
            self._lookup = DnsLookup(reactor, host, lambda ips: self._looked_up(ips, port))

    def _looked_up(self, ip_addresses: list[str], port: int) -> None:
        """DNS has replied. The list is empty if the host is unknown, or after a timeout."""
        if self._timeout is not None:
            self._timeout.cancel()
        if not ip_addresses:
            self._finish(f"the host name of {self._address} cannot be resolved")
            return
        if len(ip_addresses) > 1:
            self.dialled = join_host_port(ip_addresses[0], port)
            self._remaining = [(ip_address, port) for ip_address in ip_addresses]
            self._try_remaining()
            return
        try:
            self._connect(ip_addresses[0], port)
        except (OSError, OverflowError) as error:
            self._finish(f"cannot connect to {self._address}: {error}")
        else:
            self.start()

    def _try_remaining(self) -> None:
        try:
            self._connecting = Connecting(
                self._reactor, self._remaining, HANDSHAKE_SECONDS_MAX, self._accepted
            )
        except OSError as error:  # out of file descriptors
            self._accepted(error)

    def _accepted(self, result: Connected | OSError) -> None:
        if isinstance(result, OSError):
            self._remaining = ()
            self._finish(result.strerror or TIMED_OUT)
            return

        self._remaining = [address for address in self._remaining if address != result.address]
        self.dialled = join_host_port(*result.address)
        set_tcp_options(result.sock)
        self._prepare_handshake(result.sock)
        self.start()

    def _connect(self, ip_address: str, port: int) -> None:
        self.dialled = join_host_port(ip_address, port)
        self._prepare_handshake(start_connecting(ip_address, port))

    def _prepare_handshake(self, sock: socket.socket) -> None:
        self._handshake = ConnectionHandshake(
            self._reactor,
            sock,
            authkey=self._authkey,
            tls=self._tls,
            accepting=False,
            done=self._handshake_done,
        )
        self.channel = self._handshake.channel

    def start(self) -> None:
        """Starts the handshake. `done` may be called before this returns."""
        if self._handshake is not None:
            self._handshake.start()

    def cancel(self) -> None:
        """Closes the connection without a call of `done`."""
        if not self._finished:
            self._finished = True
            if self._handshake is not None:
                self._handshake.finish("cancelled")
            self._close()

    def _handshake_done(self, handshake: ConnectionHandshake, problem: str) -> None:
        self.channel = handshake.channel
        if self._finished:
            return
        names = handshake.certificate_names
        if not problem and names is not None and not names.covers(self._node):
            advice = names.pattern_advice(self._node)
            problem = f"the certificate at {self._address} is for {names}{advice}"
        if problem:
            self._finish(problem)
            return
        text = f"no hello from {self._address} within {HANDSHAKE_SECONDS_MAX:g} s"
        self._timeout = self._reactor.after(HANDSHAKE_SECONDS_MAX, lambda: self._finish(text))
        self._reactor.read(self.channel, self._read_hello)
        self._read_hello()

    def _read_hello(self) -> None:
        try:
            frames = self.channel.receive(1)
        except (EOFError, ProtocolError) as error:
            self._finish(str(error))
            return
        if not frames:
            return
        node, self.pid, version = _parse_hello(frames[0])
        if node != self._node:
            self._finish(f"at {self._address} is {node or 'no otp node'}")
            return

        refusal = versions.peer_refusal(node, version, versions.OTP_VERSION)
        if refusal:  # the other node needs our hello, to report the refusal too
            with contextlib.suppress(EOFError):
                self.channel.send(hello(self._own_name, node))
                self.channel.flush()
        self._finish(refusal)

    def _finish(self, problem: str) -> None:
        if self._finished:
            return
        if problem and self._remaining:
            self._first_problem = self._first_problem or problem
            self._close()
            self._try_remaining()
            return

        self._finished = True
        if problem:
            problem = self._first_problem or problem
            self._close()
        else:
            if self._timeout is not None:
                self._timeout.cancel()
            self._reactor.forget(self.channel)
        self._done(problem)

    def _close(self) -> None:
        if self._timeout is not None:
            self._timeout.cancel()
        if self._lookup is not None:
            self._lookup.cancel()
        if self._connecting is not None:
            self._connecting.cancel()
        if self._handshake is not None and self.channel.fileno() >= 0:
            self._reactor.forget(self.channel)
            self.channel.close()


BACKLOG_BYTES_MAX = 8 * 1024 * 1024
"""Messages that may wait until a node is connected."""
REFUSE_SECONDS_FIRST, REFUSE_SECONDS_MAX = 0.02, 0.5
"""After a failure, messages to the node fail at once for this time, which doubles each time."""
RECONNECT_SECONDS_FIRST, RECONNECT_SECONDS_MAX = 0.1, 2.0
"""Backoff before a reconnect. It doubles after each failure."""
STABLE_SECONDS = 10.0
"""A connection that is lost sooner does not reset the backoff.

A node that cannot connect back closes our connection: at once if it is refused, but only after its
timeouts if a firewall drops its packets.
"""
RECONNECTS_MAX = 60
"""Reconnects to a node that is not configured in `peers`. That node can still connect to us."""
JITTER = 0.5
"""Random part of the backoff, so that many nodes do not reconnect at the same moment."""


def _doubled(seconds: float, times: int) -> float:
    return min(seconds * 2.0 ** min(times, 16), RECONNECT_SECONDS_MAX)


class Peer:
    """Another node, and the connection on which this node sends to it.

    The other node is disconnected, connecting or connected. `endpoint` is set only when connected.
    After a connection is lost or fails, `disconnected(self, problem, unsent)` is called. `unsent`
    are the messages that waited for the connection.
    """

    refusal = ""
    """Names both versions, if they were the reason why the last connection failed."""

    def __init__(
        self,
        reactor: Reactor,
        name: str,
        address: str,
        *,
        config: MailroomConfig,
        tls: Tls | None,
        connected: Callable[[Peer], None],
        disconnected: Callable[[Peer, str, list[Envelope]], None],
    ) -> None:
        self.name = name
        self.address = address
        self.fallbacks: list[str] = []
        """Tried once if `address` fails, which comes first since nothing else works behind NAT.

        The node must prove its name there too."""
        self.detour = ""
        """The fallback that is in use, if any."""
        self.configured = False
        """Whether to reconnect for ever, or only RECONNECTS_MAX times."""
        self.silent = False
        """Whether its machine fell silent. Calls then do not wait for the next connection."""
        self.endpoint: Endpoint | None = None
        self._reactor, self._config, self._tls = reactor, config, tls
        self._connected, self._disconnected = connected, disconnected
        self._outgoing: OutgoingConnection | None = None
        self._first_problem = ""
        self._backlog: list[tuple[Envelope, bytes]] = []
        self._backlog_bytes = 0
        self._paced_bytes = 0  # paced casts in the backlog have a limit of their own
        self._refuse_until = 0.0
        self._refuse_seconds = REFUSE_SECONDS_FIRST
        self._reconnects = 0
        self._connected_at = 0.0
        self._has_called = False  # since the last loss of a connection
        self._losses = 0  # of connections, since one has lasted
        self._reconnect = False
        self._reconnect_timer: Timer | None = None

    def queue(self, envelope: Envelope, frame: bytes) -> str:
        """Queues a message until the node is connected.

        Returns "" if that worked, "full" if the queue is full, or "down" after a recent failure.
        """
        if not self.connect() or (self.silent and envelope.kind == CALL):
            return "down"
        if is_paced(envelope) and self._paced_bytes + len(frame) <= PACED_BYTES_MAX:
            self._paced_bytes += len(frame)
        elif self._backlog and self._backlog_bytes + len(frame) > BACKLOG_BYTES_MAX:
            return "full"
        else:
            self._backlog_bytes += len(frame)
        self._backlog.append((envelope, frame))
        return ""

    def connect(self) -> bool:
        """Connects, unless it is connected or connecting. Returns False after a recent failure."""
        if self.endpoint is not None or self._outgoing is not None:
            return True
        if self._reactor.now() < self._refuse_until:
            return False
        if not self._dial(self.address):
            self._back_off()
            return False
        return self._outgoing is not None

    def _dial(self, address: str) -> bool:
        try:
            self._outgoing = OutgoingConnection(
                self._reactor,
                self.name,
                address,
                authkey=self._config.authkey,
                tls=self._tls,
                done=self._outgoing_done,
                own_name=self._config.node,
            )
        except OSError, ValueError, OverflowError:
            return False
        self._outgoing.start()
        return True

    def _try_fallback(self, failed: str) -> bool:
        """Keeps the queued messages, and the other node's connection, which a failure closes."""
        while others := [address for address in self.fallbacks if address != failed]:
            failed, *self.fallbacks = others
            self.detour = failed
            if self._dial(failed):
                return True
        return False

    def keep_connected(self) -> None:
        """Connects now, and reconnects whenever the connection is lost."""
        self._reconnect = True
        if not self.connect():
            self._schedule_reconnect()

    def stop_reconnecting(self) -> None:
        """Opens no further connections, unless it gets a message for this node."""
        self._reconnect = False
        if self._reconnect_timer is not None:
            self._reconnect_timer.cancel()
            self._reconnect_timer = None

    def reset_backoff(self) -> None:
        """Allows a connection at once: the other node has just connected to us, so it runs.

        That does not prove that we can reach it, so the pauses after a failure stay as long.
        """
        self._refuse_until = 0.0
        self._has_called = True
        self.silent = False

    def _outgoing_done(self, problem: str) -> None:
        assert self._outgoing is not None
        if problem:
            self._first_problem = self._first_problem or problem  # that of the configured address
            if not self._try_fallback(self._outgoing.dialled):
                self.disconnect(self._first_problem)
            return
        self.fallbacks, self._first_problem = [], ""
        channel, self._outgoing = self._outgoing.channel, None
        self._connected_at = self._reactor.now()
        self.refusal = ""
        self._reconnect = True
        self.silent = False
        channel.send(hello(self._config.node, self.name, self._config.listen))
        process = f"mailroom@{self.name}"
        self.endpoint = Endpoint(channel, process, "node", remote=True, node=self.name)
        for envelope, frame in self._backlog:
            if is_paced(envelope):
                self.endpoint.send(envelope, frame)  # which keeps room for replies behind them
            else:
                channel.send(frame)
        self._clear_backlog()
        self._connected(self)

    def _clear_backlog(self) -> None:
        self._backlog = []
        self._backlog_bytes = self._paced_bytes = 0

    def disconnect(self, problem: str) -> bool:
        """Closes the connection, or stops connecting, and calls `disconnected`.

        Returns False if the node was already disconnected.
        """
        outgoing, endpoint = self._outgoing, self.endpoint
        if outgoing is None and endpoint is None:
            return False
        self._outgoing = self.endpoint = None
        self.refusal = problem if versions.is_peer_refusal(problem) else ""
        self.fallbacks, self.detour, self._first_problem = [], "", ""
        if outgoing is not None:
            outgoing.cancel()
        if endpoint is not None:
            self._reactor.forget(endpoint.channel)
            endpoint.close()
            self._count_loss()
        unsent = [envelope for envelope, _ in self._backlog]
        self._clear_backlog()
        self._back_off()
        self._disconnected(self, problem, unsent)
        return True

    def _count_loss(self) -> None:
        """Starts the pauses again, twice as long for each connection in a row that did not last."""
        if self._reactor.now() - self._connected_at >= STABLE_SECONDS:
            self._losses = 0
        self._reconnects = self._losses
        # Each connection logs two lines, so messages may cause no more than reconnects do. But a
        # node that has called back works, however often it restarts.
        times = 0 if self._has_called else self._losses
        self._refuse_seconds = _doubled(REFUSE_SECONDS_FIRST, times)
        self._has_called = False
        self._losses += 1

    def _back_off(self) -> None:
        self._refuse_until = self._reactor.now() + self._refuse_seconds
        self._refuse_seconds = min(self._refuse_seconds * 2, REFUSE_SECONDS_MAX)
        if self._reconnect:
            self._schedule_reconnect()

    def _schedule_reconnect(self) -> None:
        import random  # the zygote imports this module, and `random` slows down each fork

        given_up = not self.configured and self._reconnects >= RECONNECTS_MAX
        if self._reconnect_timer is not None or given_up:
            return
        backoff = _doubled(RECONNECT_SECONDS_FIRST, self._reconnects)
        self._reconnects += 1
        self._reconnect_timer = self._reactor.after(
            backoff * (1 + JITTER * random.random()), self._reconnect_now
        )

    def _reconnect_now(self) -> None:
        self._reconnect_timer = None
        if not self.connect():
            self._schedule_reconnect()
