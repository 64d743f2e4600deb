"""Sets up lanes (direct connections) between processes on different nodes.

A lane is a direct connection between two processes, so their messages do not pass the mailroom.
The mailroom opens a lane to another node, and then passes the socket to its process.

With TLS this is not possible, since the state of a TLS connection is in the mailroom's memory. Then
the process gets one end of a socket pair, and the mailroom copies the bytes.
"""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Callable
from typing import TYPE_CHECKING

from otp.core.codec import decode_envelope, decode_failure, encode, encode_frame
from otp.core.loop.reactor import Reactor, Timer
from otp.core.messages import node_of
from otp.core.network.transport import FrameSocket, ProtocolError
from otp.core.protocol.frames import (
    ERROR,
    HELLO,
    LANE,
    Control,
    Envelope,
    Failure,
    LaneDialled,
    LaneFailed,
    LaneReceived,
    MailroomConfig,
)
from otp.core.protocol.versions import is_peer_refusal
from otp.mailroom.network.peers import OutgoingConnection

if TYPE_CHECKING:  # `ssl` is loaded only by nodes with certificates
    from otp.core.network.node_tls import Tls

RELAY_BYTES_MAX = 256 * 1024
"""Bytes that wait for a slow reader. Beyond it the relay stops reading from the other side."""
READ_BYTES = 64 * 1024


class ByteRelay:
    """Copies bytes between two sockets, until one of them is closed.

    At the end it closes both and calls `closed(self)` once.
    """

    def __init__(
        self,
        reactor: Reactor,
        first: socket.socket,
        other: socket.socket,
        closed: Callable[[ByteRelay], None],
    ) -> None:
        self._reactor, self._closed = reactor, closed
        self._other = {first: other, other: first}
        self._unsent = {first: bytearray(), other: bytearray()}
        self._one_is_closed = False
        for sock in (first, other):
            sock.setblocking(False)

    def start(self) -> None:
        """Starts copying."""
        for sock in self._other:
            self._reactor.read(sock, lambda sock=sock: self._read(sock))  # type: ignore[misc]

    def _read(self, sock: socket.socket) -> None:
        if sock.fileno() < 0:
            return  # closed in this round of the event loop
        try:
            data = sock.recv(READ_BYTES)
        except BlockingIOError:
            return
        except OSError:
            data = b""
        other = self._other[sock]
        self._unsent[other] += data
        if not data:
            self._one_is_closed = True  # `_write` closes both when all bytes are sent
            self._reactor.pause(sock, True)
        self._write(other)
        if len(self._unsent[other]) > RELAY_BYTES_MAX:
            self._reactor.pause(sock, True)

    def _write(self, sock: socket.socket) -> None:
        unsent = self._unsent[sock]
        try:
            while unsent:
                del unsent[: sock.send(unsent)]
        except BlockingIOError:
            self._reactor.write(sock, lambda: self._write(sock))
            return
        except OSError:
            self.close()
            return
        if self._one_is_closed:
            self.close()
        elif sock.fileno() >= 0:
            self._reactor.write(sock, None)
            self._reactor.pause(self._other[sock], False)

    def close(self) -> None:
        """Closes both sockets."""
        socks = [sock for sock in self._other if sock.fileno() >= 0]
        for sock in socks:
            self._reactor.forget(sock)
            with contextlib.suppress(OSError):
                sock.close()
        if socks:
            self._closed(self)


LANE_SECONDS_MAX = 5.0
"""Timeout for the reply to the request for a lane. The handshake before it has its own."""
RELAYS_MAX = 1_024
"""Lanes that the mailroom copies bytes for. Further ones are closed at once."""

SendToNode = Callable[[Control, tuple[int, ...]], None]


class OutgoingLane:
    """A new connection that becomes a lane from the process `frm` to `to` on another node.

    At the end `done(result, pid)` is called once, maybe before the constructor returns. The result
    is the connection to the process `pid`, or the error.
    """

    def __init__(
        self,
        reactor: Reactor,
        config: MailroomConfig,
        tls: Tls | None,
        address: str,
        *,
        to: str,
        frm: str,
        done: Callable[[FrameSocket | Failure, str], None],
    ) -> None:
        self._reactor, self._to, self._frm, self._done = reactor, to, frm, done
        self._timeout: Timer | None = None
        self._outgoing: OutgoingConnection | None = None
        self._channel: FrameSocket | None = None
        self._finished = False
        try:
            self._outgoing = OutgoingConnection(
                reactor,
                node_of(to),
                address,
                authkey=config.authkey,
                tls=tls,
                done=self._connected,
                own_name=config.node,
            )
        except OSError, ValueError, OverflowError:
            self._node_down()
        else:
            self._outgoing.start()

    def _node_down(self) -> None:
        self._finish(Failure("nodedown", node_of(self._to)))

    def _connected(self, problem: str) -> None:
        assert self._outgoing is not None
        if is_peer_refusal(problem):
            self._finish(Failure("nodedown", node_of(self._to), why=problem))
            return
        if problem:
            self._node_down()
            return
        self._timeout = self._reactor.after(LANE_SECONDS_MAX, self._node_down)
        self._channel = channel = self._outgoing.channel
        channel.send(encode(Envelope(LANE, self._to, self._frm)))
        self._reactor.read(channel, lambda: self._attempt(lambda: self._read_reply(channel)))
        self._attempt(channel.flush)

    def _read_reply(self, channel: FrameSocket) -> None:
        for frame in channel.receive(1):
            reply = decode_envelope(frame)
            if reply.kind == HELLO and not channel.buffered:
                self._finish(channel, reply.frm)
            elif reply.kind == ERROR:
                self._finish(decode_failure(reply.body))
            else:
                self._node_down()

    def _attempt(self, step: Callable[[], object]) -> None:
        try:
            step()
        except EOFError, ProtocolError, ValueError, RecursionError:
            self._node_down()

    def _finish(self, result: FrameSocket | Failure, pid: str = "") -> None:
        if self._finished:
            return
        self._finished = True
        if self._timeout is not None:
            self._timeout.cancel()
        if self._channel is not None:
            self._reactor.forget(self._channel)
        if isinstance(result, Failure) and self._outgoing is not None:
            self._outgoing.cancel()
            if self._channel is not None:
                self._channel.close()
        self._done(result, pid)


class LanesBetweenNodes:
    """Opens and accepts lanes between this node and others."""

    def __init__(
        self, reactor: Reactor, config: MailroomConfig, tls: Tls | None, send_to_node: SendToNode
    ) -> None:
        self._reactor, self._config, self._tls = reactor, config, tls
        self._send_to_node = send_to_node
        self._relays: dict[ByteRelay, str] = {}  # with the node that each leads to

    def open(self, number: int, frm: str, to: str, address: str) -> None:
        """Opens a lane from a local worker to a process on another node."""

        def done(result: FrameSocket | Failure, pid: str) -> None:
            if isinstance(result, Failure):
                self._send_to_node(LaneFailed(number, result), ())
            else:
                self._pass_on(result, LaneDialled(number, pid), to, tls=self._tls is not None)

        OutgoingLane(self._reactor, self._config, self._tls, address, to=to, frm=frm, done=done)

    def accept(self, channel: FrameSocket, to: str, frm: str, *, remote: bool) -> None:
        """Passes an accepted connection to the local process `to`."""
        tls = remote and self._tls is not None
        self._pass_on(channel, LaneReceived(to, frm, remote), frm, tls=tls)

    def open_for_client(self, channel: FrameSocket, to: str, frm: str, address: str) -> None:
        """Opens a lane from a local client to a process on another node, and relays its bytes."""

        def done(result: FrameSocket | Failure, pid: str) -> None:
            reply = Envelope(HELLO, frm, pid)
            if isinstance(result, Failure):
                reply = Envelope(ERROR, frm, self._config.node, body=encode(result))
            channel.send(encode_frame(reply))
            with contextlib.suppress(EOFError):  # the relay closes a lost connection
                channel.flush()
            if isinstance(result, Failure):
                channel.close()
            else:
                self._relay(channel.sock, result.sock, to)

        OutgoingLane(self._reactor, self._config, self._tls, address, to=to, frm=frm, done=done)

    def close_relays(self, node: str) -> None:
        """Closes the lanes that this mailroom relays to a node, so that their calls fail."""
        for relay in [relay for relay, to in self._relays.items() if to == node]:
            relay.close()

    def _pass_on(self, channel: FrameSocket, message: Control, other: str, *, tls: bool) -> None:
        """Sends the socket of a lane with the process `other` to the node, which passes it on."""
        if not tls:
            self._send_to_node(message, (channel.fileno(),))
            channel.close()
            return
        ours, theirs = socket.socketpair()
        with theirs:
            self._send_to_node(message, (theirs.fileno(),))
        self._relay(channel.sock, ours, other)

    def _relay(self, first: socket.socket, other: socket.socket, process: str) -> None:
        relay = ByteRelay(self._reactor, first, other, self._relays.__delitem__)
        self._relays[relay] = node_of(process)
        if len(self._relays) > RELAYS_MAX:
            relay.close()
        else:
            relay.start()
