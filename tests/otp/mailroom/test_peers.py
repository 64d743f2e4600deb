"""Connections between nodes, over real sockets in one event loop."""

from __future__ import annotations

import os
import socket
import threading
import time
from collections.abc import Callable, Iterator
from unittest import mock

import pytest

from otp.core.codec import decode_envelope, encode
from otp.core.loop.reactor import Reactor
from otp.core.network import tcp
from otp.core.network.transport import FrameSocket
from otp.core.protocol.frames import CALL, HELLO, MSGPACK, Envelope, MailroomConfig
from otp.mailroom.network import peers
from otp.mailroom.network.handshake import (
    HANDSHAKE_SECONDS_MAX,
    REJECTED,
    TIMED_OUT,
    AuthenticationError,
    ConnectionHandshake,
    check_other_user,
)
from otp.mailroom.network.peers import Peer, hello
from tests.support.addresses import REFUSING, SILENT, resolve_to, silent_listener
from tests.support.ports import free_ports

KEY = b"the cluster's key"
SECONDS_MAX = 30.0
OTHER_USER = 65_534


def call(ref: int = 1) -> tuple[Envelope, bytes]:
    envelope = Envelope(CALL, "counter@b", "<c.c1@a>", ref, 0, 0, MSGPACK, "", b"\xc0")
    return envelope, encode(envelope)


class Clocked(Reactor):
    """A reactor with a clock that only the test advances."""

    def __init__(self) -> None:
        super().__init__()
        self.time = 100.0

    def now(self) -> float:
        return self.time


class World:
    """A peer of node a, and the node `name` that it connects to."""

    def __init__(self) -> None:
        self.reactor = Clocked()
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.listener.setblocking(False)
        self.name = "b"
        self.accepted: list[FrameSocket] = []
        self.problems: list[str] = []
        self.connected: list[Peer] = []
        self.lost: list[tuple[str, list[int]]] = []
        self.reactor.read(self.listener, self._accept)

    @property
    def address(self) -> str:
        host, port = self.listener.getsockname()
        return f"{host}:{port}"

    def _accept(self) -> None:
        sock = self.listener.accept()[0]
        handshake = ConnectionHandshake(
            self.reactor, sock, authkey=KEY, tls=None, accepting=True, done=self._done
        )
        self.accepted.append(handshake.channel)
        handshake.start()

    def _done(self, handshake: ConnectionHandshake, problem: str) -> None:
        self.problems.append(problem)
        if not problem:
            handshake.channel.send(hello(self.name, ""))
            handshake.channel.flush()

    def peer(self, key: bytes = KEY, address: str = "") -> Peer:
        def disconnected(peer: Peer, text: str, waiting: list[Envelope]) -> None:
            self.lost.append((text, [envelope.ref for envelope in waiting]))

        return Peer(
            self.reactor, "b", address or self.address,
            config=MailroomConfig("a", "", key, {}, {}, "here:1"), tls=None,
            connected=self.connected.append, disconnected=disconnected,
        )  # fmt: skip

    def until(self, condition: Callable[[], object]) -> None:
        """Run rounds until it holds; a deadline says that it never will."""
        late = time.monotonic() + SECONDS_MAX
        wake = self.reactor.after(SECONDS_MAX, lambda: None)  # no round waits longer than that
        while not condition():
            assert time.monotonic() < late, "timeout"
            self.reactor.run_once()
        wake.cancel()

    def close(self) -> None:
        for channel in self.accepted:
            channel.close()
        self.listener.close()
        self.reactor.close()


@pytest.fixture
def world() -> Iterator[World]:
    made = World()
    yield made
    made.close()


def test_the_first_message_connects_and_queued_ones_are_sent(world: World) -> None:
    peer = world.peer()
    assert peer.queue(*call(1)) == "" and peer.queue(*call(2)) == ""
    assert peer.endpoint is None
    world.until(lambda: world.connected)
    assert world.connected == [peer] and world.problems == [""] and peer.endpoint is not None
    assert (peer.endpoint.kind, peer.endpoint.remote, peer.endpoint.node) == ("node", True, "b")
    peer.endpoint.channel.flush()
    got: list[bytes] = []
    (theirs,) = world.accepted
    world.reactor.read(theirs, lambda: got.extend(theirs.receive()))
    world.until(lambda: len(got) == 3)
    first, *rest = map(decode_envelope, got)
    assert (first.kind, first.frm, first.to, first.body) == (HELLO, "a", "b", b"here:1")
    assert rest == [call(1)[0], call(2)[0]]
    world.reactor.forget(theirs)
    assert peer.disconnect("the end") and not peer.disconnect("again")
    assert world.lost == [("the end", [])] and peer.endpoint is None


def test_with_another_authkey_both_sides_refuse(world: World) -> None:
    peer = world.peer(key=b"another")
    peer.queue(*call(1))
    world.until(lambda: world.lost and world.problems)
    assert world.problems == ["wrong authkey"] and world.connected == []
    assert [refs for _, refs in world.lost] == [[1]], "the waiting call is returned"
    assert peer.queue(*call(2)) == "down"


@pytest.mark.skipif(os.getuid() != 0, reason="only root can give a socket to another user")
@pytest.mark.parametrize("accepting", [True, False])
def test_another_user_on_loopback_is_refused_even_with_the_authkey(
    world: World, accepting: bool
) -> None:
    with (
        socket.create_connection(world.listener.getsockname()) as client,
        world.listener.accept()[0] as accepted,
    ):
        ours, theirs = (accepted, client) if accepting else (client, accepted)
        problems: list[str] = []
        for sock, side, result in ((theirs, not accepting, []), (ours, accepting, problems)):
            ConnectionHandshake(
                world.reactor, sock, authkey=KEY, tls=None, accepting=side,
                done=lambda _, problem, result=result: result.append(problem),  # type: ignore[misc]
            ).start()  # fmt: skip
        os.fchown(theirs.fileno(), OTHER_USER, -1)
        world.until(lambda: problems)
    assert problems[0].startswith(f"user {OTHER_USER} is at the other end")


def test_a_loopback_connection_that_was_not_accepted_has_no_user() -> None:
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname()) as client,
    ):
        with pytest.raises(AuthenticationError, match="cannot identify the user"):
            check_other_user(client)
        with listener.accept()[0]:
            check_other_user(client)


def test_a_node_with_another_name_is_refused(world: World) -> None:
    world.name = "c"
    world.peer().queue(*call(1))
    world.until(lambda: world.lost)
    assert world.lost == [(f"at {world.address} is c", [1])] and world.connected == []


@pytest.mark.parametrize("address", ["", "nonsense", "127.0.0.1:x", "127.0.0.1:99999", ":"])
def test_an_invalid_address_is_down(world: World, address: str) -> None:
    assert world.peer(address=address or "no port").queue(*call()) == "down"
    assert world.lost == []


def test_a_dns_lookup_does_not_block_and_has_a_timeout(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    port = world.listener.getsockname()[1]
    peer = world.peer(address=f"localhost:{port}")
    assert peer.queue(*call(1)) == ""
    world.until(lambda: world.connected)
    resolving, never = threading.Event(), threading.Event()

    def slow(*_: object, **__: object) -> list[object]:
        resolving.set()
        never.wait(SECONDS_MAX)
        raise socket.gaierror

    monkeypatch.setattr(socket, "getaddrinfo", slow)
    other = world.peer(address=f"slow.example:{port}")
    other.queue(*call(2))
    assert resolving.wait(SECONDS_MAX)
    world.reactor.time += HANDSHAKE_SECONDS_MAX
    world.until(lambda: world.lost)
    never.set()
    for thread in threading.enumerate():
        if thread.name == peers.__name__:
            thread.join(SECONDS_MAX)
    assert world.lost == [(f"the host name of slow.example:{port} cannot be resolved", [2])]
    assert peer.disconnect("the end")


def test_a_host_name_with_both_kinds_of_addresses_is_reached_over_ipv4(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Many machines have both for localhost, with ::1 first. `listen: localhost:7000` is IPv4."""
    both = [
        (socket.AF_INET6, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", ("::1", 0, 0, 0)),
        (socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", ("127.0.0.1", 0)),
    ]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: both)
    peer = world.peer(address=f"localhost:{world.listener.getsockname()[1]}")
    assert peer.queue(*call()) == ""
    world.until(lambda: world.connected or world.lost)
    assert world.connected == [peer] and world.lost == []
    assert peer.disconnect("the end")


@pytest.mark.parametrize("first", [REFUSING, SILENT, "127.0.0.4"])
def test_a_node_is_reached_at_the_second_address_of_its_host(
    world: World, monkeypatch: pytest.MonkeyPatch, first: str
) -> None:
    """127.0.0.4 accepts the connection, but is no node."""
    port = world.listener.getsockname()[1]
    monkeypatch.setattr(tcp, "HEAD_START_SECONDS", 0 if first == SILENT else SECONDS_MAX)
    resolve_to(monkeypatch, first, "127.0.0.1")
    with silent_listener(port), socket.create_server(("127.0.0.4", port)) as stranger:

        def hang_up() -> None:
            stranger.accept()[0].close()

        world.reactor.read(stranger, hang_up)
        peer = world.peer(address=f"b.test:{port}")
        peer.queue(*call())
        world.until(lambda: world.connected or world.lost)
        world.reactor.forget(stranger)
    assert world.lost == []
    assert peer.disconnect("the end")


def test_a_node_on_ipv6_is_reached_by_a_name_with_both_kinds_of_addresses(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    try:
        listener = socket.create_server(("::1", free_ports(1)[0]), family=socket.AF_INET6)
    except OSError:
        pytest.skip("this machine has no IPv6 on loopback")
    world.reactor.forget(world.listener)
    world.listener.close()
    world.listener = listener
    world.reactor.read(listener, world._accept)
    resolve_to(monkeypatch, "::1", REFUSING)
    peer = world.peer(address=f"b.test:{listener.getsockname()[1]}")
    peer.queue(*call())
    world.until(lambda: world.connected or world.lost)
    assert world.lost == []
    assert peer.disconnect("the end")


def test_the_problem_of_a_host_is_that_of_the_address_that_answered(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    world.name = "c"
    resolve_to(monkeypatch, "127.0.0.1", REFUSING)
    address = world.address.replace("127.0.0.1", "b.test")
    world.peer(address=address).queue(*call(1))
    world.until(lambda: world.lost)
    assert world.lost == [(f"at {address} is c", [1])]


def test_a_failed_connection_is_tried_again_after_a_growing_pause(world: World) -> None:
    address = f"127.0.0.1:{free_ports(1)[0]}"
    peer = world.peer(address=address)
    pause = peers.REFUSE_SECONDS_FIRST
    for attempt in range(1, 9):
        assert peer.queue(*call()) == "", attempt
        world.until(lambda: len(world.lost) == attempt)  # noqa: B023
        world.reactor.time += pause * 0.99
        assert peer.queue(*call()) == "down"
        world.reactor.time += pause * 0.02
        pause = min(2 * pause, peers.REFUSE_SECONDS_MAX)
    assert peer.queue(*call()) == ""
    world.until(lambda: len(world.lost) == 9)
    peer.reset_backoff()
    peer.address = world.address
    assert peer.queue(*call()) == "", "the other node has just connected to us"
    world.until(lambda: world.connected)
    assert peer.disconnect("the end")


def lose_connection(world: World, peer: Peer, *, after: float) -> None:
    world.until(lambda: peer.endpoint)
    world.reactor.time += after
    assert peer.disconnect("closed by the other side")


@pytest.mark.parametrize("lasts", [0.0, 3 * HANDSHAKE_SECONDS_MAX], ids=["refused", "dropped"])
def test_only_a_connection_that_has_lasted_resets_the_pause_before_a_reconnect(
    world: World, monkeypatch: pytest.MonkeyPatch, lasts: float
) -> None:
    """The other node closes each connection, once it has failed to connect back."""
    monkeypatch.setattr(peers, "JITTER", 0)
    peer = world.peer()
    pauses = []
    peer.connect()
    for seconds in [*[lasts] * 7, peers.STABLE_SECONDS + 1]:
        peer.reset_backoff()  # its hello proves nothing either
        world.until(lambda: peer.endpoint)
        with mock.patch.object(world.reactor, "after", wraps=world.reactor.after) as after:
            lose_connection(world, peer, after=seconds)
        pauses.append(after.call_args.args[0])
        world.reactor.time += pauses[-1] + 0.001

    assert pauses == [0.1, 0.2, 0.4, 0.8, 1.6, 2.0, 2.0, 0.1]


def test_messages_do_not_cut_short_the_pause_after_connections_that_did_not_last(
    world: World,
) -> None:
    peer = world.peer()
    for _ in range(8):
        world.reactor.time += peers.RECONNECT_SECONDS_MAX
        assert peer.queue(*call()) == ""
        lose_connection(world, peer, after=0)

    world.reactor.time += 0.99 * peers.RECONNECT_SECONDS_MAX
    assert peer.queue(*call()) == "down"

    world.reactor.time += 0.02 * peers.RECONNECT_SECONDS_MAX
    assert peer.queue(*call()) == ""
    lose_connection(world, peer, after=peers.STABLE_SECONDS + 1)
    world.reactor.time += 1.01 * peers.REFUSE_SECONDS_FIRST
    assert peer.queue(*call()) == ""
    lose_connection(world, peer, after=0)


def test_a_node_that_restarts_often_can_be_called_as_soon_as_it_is_back(world: World) -> None:
    peer = world.peer()
    for _ in range(8):
        world.reactor.time += 1.01 * peers.REFUSE_SECONDS_FIRST
        assert peer.queue(*call()) == ""
        peer.reset_backoff()  # it calls back
        lose_connection(world, peer, after=0)


def test_the_queue_of_a_connecting_node_is_limited(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(peers, "BACKLOG_BYTES_MAX", 100)
    peer = world.peer()
    envelope, _ = call(1)
    assert peer.queue(envelope, bytes(1000)) == "", "an empty queue accepts a frame of any length"
    assert peer.queue(envelope, b"x") == "full"
    assert peer.disconnect("enough")


def test_a_node_that_does_not_reply_is_a_timeout(world: World) -> None:
    world.reactor.forget(world.listener)
    world.peer().queue(*call(1))
    world.reactor.time += HANDSHAKE_SECONDS_MAX
    world.until(lambda: world.lost)
    assert world.lost == [(TIMED_OUT, [1])]


# ---------------------------------------------------------------- handshakes


@pytest.fixture
def client(world: World) -> Iterator[FrameSocket]:
    """A client that has received the challenge of the handshake."""
    with socket.create_connection(world.listener.getsockname()) as sock:
        channel = FrameSocket(sock)
        got: list[bytes] = []
        world.reactor.read(channel, lambda: got.extend(channel.receive(1)))
        world.until(lambda: got)
        world.reactor.forget(channel)
        assert got[0].startswith(b"#CHALLENGE#")
        yield channel


def test_a_silent_client_is_closed_after_the_timeout(world: World, client: FrameSocket) -> None:
    assert world.problems == []
    world.reactor.time += HANDSHAKE_SECONDS_MAX
    world.until(lambda: world.problems)
    assert world.problems == [TIMED_OUT] and world.accepted[0].fileno() == -1


def test_a_client_with_a_wrong_authkey_is_rejected(world: World, client: FrameSocket) -> None:
    client.send(b"{sha256}" + bytes(32))
    client.flush()
    world.until(lambda: world.problems)
    client.sock.settimeout(SECONDS_MAX)
    assert world.problems == ["wrong authkey"] and client.receive() == [REJECTED]
    with pytest.raises(EOFError):
        client.receive()


def test_a_long_frame_is_refused_during_the_handshake(world: World, client: FrameSocket) -> None:
    client.send(bytes(1000))
    client.flush()
    world.until(lambda: world.problems)
    assert "the limit is 256" in world.problems[0]


def test_a_client_that_disconnects_during_the_handshake(world: World, client: FrameSocket) -> None:
    client.close()
    world.until(lambda: world.problems)
    assert world.problems == ["closed by the other side"]


@pytest.fixture
def dns(monkeypatch: pytest.MonkeyPatch) -> dict[str, str]:
    known: dict[str, str] = {}

    def look_up(host: str, *_: object, **__: object) -> list[object]:
        if host not in known:
            raise socket.gaierror
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (known[host], 0))]

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    return known


@pytest.mark.parametrize("cached", [{}, {"b.test": "127.0.0.2"}])
@pytest.mark.parametrize("by_source", [True, False])
def test_a_node_whose_host_name_fails_is_reached_where_it_was_seen(
    world: World, dns: dict[str, str], cached: dict[str, str], by_source: bool
) -> None:
    dns |= cached
    peer = world.peer(address=world.address.replace("127.0.0.1", "b.test"))
    peer.queue(*call())
    if by_source:
        peer.fallbacks = peers.fallbacks_for(peer.address, "127.0.0.1", peer.address)
    else:
        peer.fallbacks = peers.fallbacks_for(peer.address, "127.0.0.3", world.address)
    world.until(lambda: world.connected or world.lost)
    assert world.connected == [peer] and world.lost == []
    assert peer.detour == world.address  # lanes go there too
    assert peer.disconnect("the end") and not peer.detour


def test_a_node_must_prove_its_name_where_it_was_seen_and_is_tried_there_once(
    world: World, dns: dict[str, str]
) -> None:
    world.name = "c"
    peer = world.peer(address=world.address.replace("127.0.0.1", "b.test"))
    peer.fallbacks = peers.fallbacks_for(peer.address, "127.0.0.1", world.address)
    for attempt in (1, 2):
        peer.reset_backoff()
        peer.queue(*call(attempt))
        world.until(lambda: len(world.lost) == attempt)  # noqa: B023
    problem = f"the host name of {peer.address} cannot be resolved"
    assert world.lost == [(problem, [1]), (problem, [2])]
    assert len(world.accepted) == 1 and not world.connected


def test_a_configured_ip_address_is_never_replaced(world: World) -> None:
    peer = world.peer(address=world.address.replace("127.0.0.1", "127.0.0.2"))
    peer.fallbacks = peers.fallbacks_for(peer.address, "127.0.0.1", world.address)
    peer.queue(*call())
    world.until(lambda: world.connected or world.lost)
    assert world.lost and not world.accepted
