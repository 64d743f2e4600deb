"""The mailroom process, with a test as its node and its workers."""

from __future__ import annotations

import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from otp.core.codec import decode_envelope, encode
from otp.core.network.transport import FrameSocket, with_length
from otp.core.protocol.frames import (
    CALL,
    CAST,
    HELLO,
    LANE,
    Attach,
    Control,
    Envelope,
    FromMailroom,
    MailroomConfig,
    Ping,
    Pong,
    StartRouting,
)

ONE, TWO = "<c.1@a>", "<c.2@a>"
SERVE = """
import socket, sys
from otp.mailroom.mailroom import serve
serve(socket.socket(fileno=int(sys.argv[1])))
"""
_decode = msgspec.msgpack.Decoder(FromMailroom).decode


class Node:
    """The node's end of the control connection."""

    def __init__(self, sock: socket.socket) -> None:
        self.channel = FrameSocket(sock)
        sock.setblocking(True)
        sock.settimeout(30)

    def send(self, message: Control, *fds: int) -> None:
        self.channel.send(encode(message), fds)
        assert self.channel.flush()

    def complete_round(self, serial: int) -> None:
        """Returns after the mailroom has handled everything that it got before."""
        self.send(Ping(serial))
        while Pong(serial) not in map(_decode, self.channel.receive()):
            continue


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    ours, theirs = socket.socketpair()
    node, fd = Node(ours), theirs.fileno()
    process = subprocess.Popen([sys.executable, "-c", SERVE, str(fd)], pass_fds=[fd])
    theirs.close()
    with process, socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(tmp_path / "socket"))
        listener.listen()
        node.send(MailroomConfig("a", "c", b"key", {}, {}, ""), listener.fileno())
        yield node
        node.channel.close()


def attach(node: Node, pid: str, name: str) -> socket.socket:
    ours, theirs = socket.socketpair()
    with theirs:
        node.send(Attach(pid, (name,)), theirs.fileno())
    ours.settimeout(30)
    return ours


@pytest.mark.long
def test_a_new_mailroom_routes_only_when_it_knows_all_processes(node: Node) -> None:
    """Otherwise the first worker would get an error, because the second seems not to exist."""
    one = attach(node, ONE, "one")
    with one:
        frame = encode(Envelope(CALL, "two", ONE, 1))
        one.sendall(len(frame).to_bytes(4, "big") + frame)
        node.complete_round(1)
        node.complete_round(2)
        with attach(node, TWO, "two") as two:
            node.send(StartRouting())
            length = int.from_bytes(two.recv(4), "big")
            envelope = decode_envelope(two.recv(length))
            assert (envelope.kind, envelope.frm) == (CALL, ONE)


@pytest.mark.long
@pytest.mark.parametrize("kinds", [(LANE, LANE), (LANE, CAST), (LANE, HELLO), (HELLO, LANE)])
def test_after_a_request_for_a_lane_nothing_else_is_routed(
    node: Node, tmp_path: Path, kinds: tuple[int, ...]
) -> None:
    """The second request in one write crashed the mailroom: the connection was passed on."""
    with attach(node, ONE, "one"), socket.socket(socket.AF_UNIX) as client:
        node.send(StartRouting())
        client.settimeout(30)
        client.connect(str(tmp_path / "socket"))
        client.recv(1024)  # the hello
        client.sendall(b"".join(with_length(encode(Envelope(kind, "one", ""))) for kind in kinds))
        assert client.recv(1) == b"", "the client did not wait for its lane"
        node.complete_round(1)
