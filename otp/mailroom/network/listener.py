"""Accepts connections of clients and other nodes, and rejects those that fail the handshake."""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterator, Sized
from typing import TYPE_CHECKING, Any

from otp.core.loop.reactor import Reactor
from otp.core.network.certificate_names import NodeNames
from otp.core.network.transport import FrameSocket, accept_connections, is_same_user
from otp.mailroom.network.handshake import ConnectionHandshake
from otp.mailroom.network.peers import set_tcp_options

if TYPE_CHECKING:  # `ssl` is loaded only by nodes with certificates
    from otp.core.network.node_tls import Tls

HANDSHAKES_MAX = 64
"""Handshakes at a time. One more closes the connection whose handshake started first."""
CLIENTS_MAX = 4_096
"""Connections of clients and other nodes at a time. Further ones are closed at once."""
TOO_MANY = "too many connections"


class Listener:
    """Accepts connections, and passes them on after their handshake.

    `clients` are those that are connected now. `accepted` gets a connection, its host ("" on this
    machine), and the names in its certificate. `rejected` gets a host and the problem.
    """

    def __init__(
        self,
        reactor: Reactor,
        *,
        authkey: bytes,
        tls: Tls | None,
        clients: Sized,
        accepted: Callable[[FrameSocket, str, NodeNames | None], None],
        rejected: Callable[[str, str], None],
    ) -> None:
        self._reactor, self._authkey, self._tls = reactor, authkey, tls
        self._clients, self._accepted, self._rejected = clients, accepted, rejected
        self._handshakes: dict[ConnectionHandshake, str] = {}

    def listen(self, local: socket.socket, network: socket.socket | None) -> None:
        """Accepts connections on a Unix socket, and on a TCP socket if there is one."""
        accept_connections(self._reactor, local, self._accept_local)
        if network is not None:
            accept_connections(self._reactor, network, self._accept_remote)

    def _is_full(self) -> bool:
        return len(self._clients) + len(self._handshakes) >= CLIENTS_MAX

    def _accept_local(self, sock: socket.socket, address: Any) -> None:
        """Accepts a client on this machine, without a handshake: its user id authenticates it."""
        if is_same_user(sock) and not self._is_full():
            self._accepted(FrameSocket(sock, large=True), "", None)
        else:
            sock.close()

    def _accept_remote(self, sock: socket.socket, address: Any) -> None:
        host = str(address[0])
        if self._is_full():
            sock.close()
            self._rejected(host, TOO_MANY)
            return
        if len(self._handshakes) >= HANDSHAKES_MAX:
            next(iter(self._handshakes)).finish(TOO_MANY)
        set_tcp_options(sock)
        handshake = ConnectionHandshake(
            self._reactor,
            sock,
            authkey=self._authkey,
            tls=self._tls,
            accepting=True,
            done=self._handshake_done,
        )
        self._handshakes[handshake] = host
        handshake.start()

    def _handshake_done(self, handshake: ConnectionHandshake, problem: str) -> None:
        host = self._handshakes.pop(handshake)
        if problem:
            self._rejected(host, problem)
        else:
            self._accepted(handshake.channel, host, handshake.certificate_names)


REPORT_SECONDS = 60.0
"""Rejected connections of one host are reported once in this time."""
HOSTS_MAX = 64
"""Hosts with reports of their own. Connections from further hosts are reported as `others`."""
OTHERS = "others"
TEXT_CHARS_MAX = 200
"""Length of the problem in a report."""

RejectionReport = tuple[str, int, str]
"""Host, number of connections since its last report, and the problem of the last one."""


class Rejections:
    """Limits the reports about rejected connections. Callers pass the time in."""

    def __init__(self) -> None:
        self._unreported: dict[str, tuple[int, str]] = {}
        self._reported_at: dict[str, float] = {}

    def add(self, host: str, problem: str, now: float) -> RejectionReport | None:
        """Counts a rejected connection. Returns a report if the host had none recently."""
        if host not in self._reported_at and len(self._reported_at) >= HOSTS_MAX:
            host = OTHERS
        problem = problem[:TEXT_CHARS_MAX]
        if host not in self._reported_at:
            self._reported_at[host] = now
            return host, 1, problem
        count, _ = self._unreported.get(host, (0, ""))
        self._unreported[host] = (count + 1, problem)
        return None

    def due(self, now: float) -> Iterator[RejectionReport]:
        """Yields the reports that were held back, and forgets hosts without new connections."""
        for host in [h for h, at in self._reported_at.items() if now - at >= REPORT_SECONDS]:
            count, problem = self._unreported.pop(host, (0, ""))
            if count:
                self._reported_at[host] = now
                yield host, count, problem
            else:
                del self._reported_at[host]
