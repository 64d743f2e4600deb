"""Bytes and the ends of connections, between real sockets."""

from __future__ import annotations

import os
import random
import socket
import struct
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, suppress

import pytest

from otp.cli.on_demand import tunnel
from otp.core.loop.reactor import Reactor
from tests.otp.programs import SECONDS_MAX


class Ends:
    """A client and a server with a tunnel between them. `ended` has the argument of `on_end`."""

    def __init__(self, stack: ExitStack, is_tcp: bool, pipes: list[tunnel.Pipe]) -> None:
        self.reactor = stack.enter_context(closing(Reactor()))
        self.client, self._accepted = _pair(is_tcp)
        connected, self.server = _pair(is_tcp)
        for sock in (self.client, self._accepted, connected, self.server):
            stack.enter_context(sock).setblocking(False)
        self.ended: list[bool] = []
        tunnel.Tunnel(self.reactor, self._accepted, connected, pipes, self._on_end)

    def _on_end(self, is_unused: bool) -> None:
        self.ended.append(is_unused)
        self._accepted.close()

    def turn(self) -> None:
        self.reactor.after(0, lambda: None)
        self.reactor.run_once()

    def run_until(self, is_done: Callable[[], object]) -> None:
        deadline = self.reactor.now() + SECONDS_MAX
        while not is_done():
            assert self.reactor.now() < deadline
            self.turn()

    def read_all(self, sock: socket.socket) -> bytes:
        pieces: list[bytes] = []

        def has_ended() -> bool:
            with suppress(BlockingIOError):
                pieces.append(sock.recv(100_000))
            return pieces[-1:] == [b""]

        self.run_until(has_ended)
        return b"".join(pieces)


def _pair(is_tcp: bool) -> tuple[socket.socket, socket.socket]:
    if not is_tcp:
        return socket.socketpair()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return socket.create_connection(listener.getsockname()), listener.accept()[0]


@pytest.fixture(params=["splice", "peek"])
def pipes(request: pytest.FixtureRequest) -> Iterator[list[tunnel.Pipe]]:
    pipe = tunnel.Pipe(*os.pipe2(os.O_NONBLOCK))
    yield [pipe] if request.param == "splice" else []
    for fd in pipe:
        os.close(fd)


@pytest.fixture(params=["tcp", "unix"])
def ends(request: pytest.FixtureRequest, pipes: list[tunnel.Pipe]) -> Iterator[Ends]:
    with ExitStack() as stack:
        yield Ends(stack, request.param == "tcp", pipes)


def test_a_reply_follows_a_half_close(ends: Ends) -> None:
    ends.client.send(b"question")
    ends.client.shutdown(socket.SHUT_WR)
    assert ends.read_all(ends.server) == b"question"

    ends.server.send(b"answer")
    ends.server.close()
    assert ends.read_all(ends.client) == b"answer"
    assert ends.ended == [False]


def test_a_slow_reader_holds_up_the_sender_and_misses_nothing(ends: Ends) -> None:
    block = random.Random(1).randbytes(100_003)
    sent = bytearray()

    def flood() -> None:
        for _ in range(1000):
            sent.extend(block[: ends.server.send(block)])
            ends.turn()

    with pytest.raises(BlockingIOError):
        flood()
    ends.server.close()

    assert ends.read_all(ends.client) == sent


@pytest.mark.parametrize("ends", ["tcp"], indirect=True)
def test_a_reset_does_not_look_like_the_end_of_a_reply(ends: Ends) -> None:
    ends.server.send(b"half")
    ends.server.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    ends.server.close()

    with pytest.raises(ConnectionResetError):
        ends.read_all(ends.client)


@pytest.mark.parametrize("pipes", ["splice"], indirect=True)
def test_no_bytes_stay_behind_for_the_next_client(ends: Ends, pipes: list[tunnel.Pipe]) -> None:
    def holds_the_pipe() -> bool:
        with suppress(BlockingIOError):
            ends.server.send(bytes(100_000))
        return not pipes

    ends.run_until(holds_the_pipe)
    ends.client.close()
    ends.run_until(lambda: ends.ended)

    with pytest.raises(BlockingIOError):
        os.read(pipes[0].outlet, 1)


def test_a_stream_ends_when_its_client_has_left(ends: Ends) -> None:
    ends.client.close()

    def stream() -> bool:
        with suppress(OSError):
            ends.server.send(b"token")
        return bool(ends.ended)

    ends.run_until(stream)
    assert ends.ended == [False]


def test_a_silent_stream_ends_only_when_its_client_has_gone(
    ends: Ends, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tunnel, "CHECK_SECONDS", 0)
    ends.client.shutdown(socket.SHUT_WR)
    assert ends.read_all(ends.server) == b""
    for _ in range(5):
        ends.turn()
    assert not ends.ended

    abort(ends.client)
    ends.run_until(lambda: ends.ended)


@pytest.mark.parametrize("ends", ["tcp"], indirect=True)
def test_a_client_can_leave_a_server_that_does_not_read(
    ends: Ends, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tunnel, "CHECK_SECONDS", 0)
    for _ in range(300):  # far more than all buffers hold
        with suppress(BlockingIOError):
            ends.client.send(bytes(1_000_000))
        ends.turn()
    assert not ends.ended

    abort(ends.client)
    ends.run_until(lambda: ends.ended)
    with pytest.raises(ConnectionResetError):
        ends.read_all(ends.server)


def abort(sock: socket.socket) -> None:
    """Sends the reset that a keepalive probe gets for a closed connection."""
    tunnel.reset_on_close(sock)
    sock.close()


def test_a_client_cannot_hold_what_the_server_has_closed(
    ends: Ends, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tunnel, "LINGER_SECONDS", 0.001)
    ends.server.send(b"bye")
    ends.server.close()

    ends.run_until(lambda: ends.ended)
    assert ends.read_all(ends.client) == b"bye"


def test_a_client_without_any_bytes_can_go_to_the_next_process(ends: Ends) -> None:
    ends.server.close()

    ends.run_until(lambda: ends.ended)
    assert ends.ended == [True]
