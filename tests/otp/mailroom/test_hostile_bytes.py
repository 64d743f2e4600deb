"""Random bytes from the network: they cause no crash and no hang, and memory stays limited.

Each stream is cut into pieces at random places. The result may be frames, a ProtocolError or an
EOFError.
"""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterator

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from otp.core.codec import decode_envelope, encode
from otp.core.loop.reactor import Reactor
from otp.core.network.transport import READ_BYTES, FrameSocket, ProtocolError
from otp.core.protocol.frames import HELLO, Envelope
from otp.mailroom.endpoint import Endpoint
from otp.mailroom.network import handshake
from otp.mailroom.network.handshake import (
    HANDSHAKE_FRAME_BYTES_MAX,
    AuthenticationError,
    ConnectionHandshake,
    Handshake,
)
from otp.mailroom.network.peers import OutgoingConnection
from tests.otp.mailroom.router_room import Room


@pytest.fixture(scope="module", autouse=True)
def socket_pairs_have_no_other_user() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(handshake, "check_other_user", lambda sock: None)
        yield


KEY = b"the key"
lengths = st.one_of(
    st.integers(0, 40), st.sampled_from([255, 256, 257, 2**31 - 1, 2**31, 2**32 - 1])
)
frames = st.builds(
    lambda length, body: length.to_bytes(4, "big") + body, lengths, st.binary(max_size=60)
)
envelopes = st.builds(
    lambda *fields: encode(list(fields)),
    st.integers(-3, 20) | st.none(),
    st.sampled_from(
        ["counter", "", "via:", "via:x:", "@", "a@b", "<c.1@a>", "mailroom@a", ":node"]
    ),
    st.sampled_from(["", "b", "<c.1@b>", "a", "<", "@@"]),
    st.integers(-(2**63), 2**64 - 1),
    st.integers(-5, 5),
    st.integers(-5, 9),
    st.integers(-1, 3),
    st.sampled_from(["", "via:", "via:elections:7", "via:elections:bad", "x"]),
    st.binary(max_size=30),
)
whole = envelopes.map(lambda frame: len(frame).to_bytes(4, "big") + frame)
streams = st.lists(st.one_of(st.binary(max_size=80), frames, whole), max_size=8).map(b"".join)


def pieces(data: bytes, size: int) -> list[bytes]:
    return [data[i : i + size] for i in range(0, len(data), size)]


@given(streams, st.integers(1, 90))
def test_a_stream_is_frames_or_an_error(data: bytes, size: int) -> None:
    ours, theirs = socket.socketpair()
    with theirs:
        channel = FrameSocket(ours, frame_bytes_max=HANDSHAKE_FRAME_BYTES_MAX)
        got: list[bytes] = []
        try:
            for piece in pieces(data, size):
                theirs.sendall(piece)
                got += channel.receive()
                assert len(channel._in) <= HANDSHAKE_FRAME_BYTES_MAX + READ_BYTES + 4
        except ProtocolError:
            assert any(int.from_bytes(data[i : i + 4], "big") > 256 for i in range(len(data)))
        joined = b"".join(len(frame).to_bytes(4, "big") + frame for frame in got)
        assert data.startswith(joined), "frames arrive as they were sent"
        channel.close()


@given(st.lists(st.binary(max_size=300), max_size=6), st.booleans())
def test_random_frames_never_pass_the_handshake(said: list[bytes], accepting: bool) -> None:
    shake = Handshake(KEY, accepting=accepting, random=bytes(40))
    for frame in said:
        try:
            answers = shake.feed(frame)
        except AuthenticationError:
            break
        assert sum(map(len, answers)) < 2 * HANDSHAKE_FRAME_BYTES_MAX
    assert not shake.done


def talk(
    data: bytes, size: int, begin: Callable[[Reactor, socket.socket, list[str]], None]
) -> list[str]:
    """Sends the data to what `begin` sets up, disconnects, and runs the loop until it has ended."""
    reactor, ended = Reactor(), list[str]()
    ours, theirs = socket.socketpair()
    with theirs:
        begin(reactor, ours, ended)
        for piece in pieces(data, size):
            try:
                theirs.sendall(piece)
            except OSError:
                break  # closed already, as it should be
            reactor.at_end_of_round(lambda: None)
            reactor.run_once()
    wake = reactor.after(5, lambda: ended.append("it hangs"))
    while not ended:
        reactor.run_once()
    wake.cancel()
    reactor.close()
    return ended


@given(streams, st.integers(1, 90))
def test_a_connection_with_random_bytes_is_rejected(data: bytes, size: int) -> None:
    def begin(reactor: Reactor, sock: socket.socket, ended: list[str]) -> None:
        ConnectionHandshake(
            reactor, sock, authkey=KEY, tls=None, accepting=True,
            done=lambda _, problem: ended.append(problem),
        ).start()  # fmt: skip

    (problem,) = talk(data, size, begin)
    assert problem and problem != "it hangs"


class Connected(OutgoingConnection):
    """An outgoing connection to a hostile node, which has passed the handshake."""

    def __init__(self, reactor: Reactor, sock: socket.socket, ended: list[str]) -> None:
        self._reactor, self._node, self._address, self._done = reactor, "b", "b:1", ended.append
        self._timeout, self._lookup, self._finished = None, None, False
        self._handshake = ConnectionHandshake(
            reactor, sock, authkey=KEY, tls=None, accepting=False, done=self._handshake_done
        )
        self.channel = self._handshake.channel


@given(streams, st.integers(1, 90))
def test_random_bytes_after_the_handshake(data: bytes, size: int) -> None:
    made: list[Connected] = []

    def begin(reactor: Reactor, sock: socket.socket, ended: list[str]) -> None:
        made.append(Connected(reactor, sock, ended))
        handshake = made[0]._handshake
        assert handshake is not None
        handshake.finish("")

    assert talk(data, size, begin) != ["it hangs"]
    made[0].channel.close()  # the data may contain a valid hello


@given(st.lists(envelopes, max_size=12), st.booleans())
def test_random_messages_do_not_break_the_router(sent: list[bytes], link: bool) -> None:
    room = Room()
    room.worker("<c.1@a>", "counter", "manager")
    source = room.accept_node() if link else room.client()
    for frame in sent:
        try:
            envelope = decode_envelope(frame)
        except msgspec.DecodeError:
            continue
        if envelope.kind == HELLO:
            room.hello(source, envelope.frm, "h:1")
        else:
            room.router.route(envelope, frame, source)
    list(room.router.sweep())
    assert room.router.endpoint("<c.1@a>") is not None


@given(streams, st.integers(1, 90))
def test_an_endpoint_gives_envelopes_or_an_error(data: bytes, size: int) -> None:
    ours, theirs = socket.socketpair()
    with theirs:
        endpoint = Endpoint(FrameSocket(ours), "x", "client", remote=True)
        try:
            for piece in pieces(data, size):
                theirs.sendall(piece)
                endpoint.receive()
        except ProtocolError:
            pass
        assert all(isinstance(envelope, Envelope) for envelope, _ in endpoint.received)
        endpoint.close()
