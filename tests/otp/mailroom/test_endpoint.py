"""The queue of an endpoint and its limits, and when it is written."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from typing import cast

import pytest

from otp.core.codec import encode
from otp.core.loop.reactor import Reactor
from otp.core.network.transport import FrameSocket, NodeConnection, ProtocolError
from otp.core.protocol.frames import CALL, CAST, DOWN, ERROR, HELLO, INFO, MOVED, REPLY, Envelope
from otp.mailroom import endpoint as endpoints
from otp.mailroom.endpoint import (
    CALL_SECONDS_MAX,
    HEADER_BYTES_MAX,
    Endpoint,
    Outbox,
    call_deadline,
)


def envelope(kind: int = CALL, *, ref: int = 1, ttl: int = 0, frm: str = "<c.9@a>") -> Envelope:
    return Envelope(kind, "counter", frm, ref, ttl, 0, 0, "", b"")


@pytest.fixture
def ends() -> Iterator[tuple[FrameSocket, FrameSocket]]:
    one, other = (FrameSocket(sock) for sock in socket.socketpair())
    yield one, other
    one.close()
    other.close()


@pytest.fixture
def endpoint(ends: tuple[FrameSocket, FrameSocket]) -> Endpoint:
    return Endpoint(ends[0], "<c.1@a>")


@pytest.fixture
def far(ends: tuple[FrameSocket, FrameSocket]) -> FrameSocket:
    """The other end of the endpoint's connection."""
    return ends[1]


def test_the_deadline_of_a_call() -> None:
    assert call_deadline(envelope(ttl=1500), 10.0) == 11.5
    assert call_deadline(envelope(), 10.0) == 10.0 + CALL_SECONDS_MAX


def test_messages_are_received_with_their_frames(endpoint: Endpoint, far: FrameSocket) -> None:
    frames = [encode(envelope(ref=ref)) for ref in range(3)]
    for frame in frames:
        far.send(frame)
    far.flush()
    endpoint.receive()
    assert [*endpoint.received] == [(envelope(ref=ref), frame) for ref, frame in enumerate(frames)]


LONG = encode(envelope(frm="x" * HEADER_BYTES_MAX))  # an error reply could be too long


@pytest.mark.parametrize("garbage", [LONG, b"", b"\xc1", b"\x90", encode("text"), b"\x91" * 5000])
def test_an_invalid_frame_is_a_protocol_error(
    endpoint: Endpoint, far: FrameSocket, garbage: bytes
) -> None:
    far.send(garbage)
    far.flush()
    with pytest.raises(ProtocolError, match="invalid frame: "):
        endpoint.receive()


def test_a_closed_connection_is_an_eof_error(endpoint: Endpoint, far: FrameSocket) -> None:
    far.close()
    with pytest.raises(EOFError):
        endpoint.receive()


# ---------------------------------------------------------------- limits


@pytest.fixture
def small_queue(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(endpoints, "QUEUE_BYTES_MAX", 100)
    monkeypatch.setattr(endpoints, "RESERVED_BYTES", 50)


@pytest.mark.usefixtures("small_queue")
def test_a_full_queue_accepts_only_replies_and_signals(endpoint: Endpoint) -> None:
    assert endpoint.send(envelope(CAST), bytes(90))
    for kind in (CALL, CAST, INFO):
        assert not endpoint.send(envelope(kind), bytes(10))
    assert endpoint.dropped == 3
    assert endpoint.send(envelope(REPLY), bytes(10))
    assert endpoint.send(envelope(DOWN), bytes(10))
    assert endpoint.channel.waiting == 90 + 10 + 10 + 3 * 4
    for kind in (REPLY, ERROR, DOWN, MOVED, HELLO):
        assert not endpoint.send(envelope(kind), bytes(50)), "the reserved room is limited, too"


@pytest.mark.usefixtures("small_queue")
def test_an_empty_queue_accepts_a_frame_of_any_length(endpoint: Endpoint) -> None:
    assert endpoint.send(envelope(CALL), bytes(1000))
    assert not endpoint.send(envelope(CALL), b"")
    endpoint.channel.flush()
    assert endpoint.send(envelope(CALL), bytes(1000))


def test_a_frame_that_is_written_now_does_not_overtake_queued_ones(
    endpoint: Endpoint, far: FrameSocket
) -> None:
    assert endpoint.send(envelope(CAST), b"first", now=True)
    assert far.receive() == [b"first"] and not endpoint.channel.waiting
    endpoint.send(envelope(CAST), b"second")
    assert endpoint.send(envelope(CAST), b"third", now=True)
    assert endpoint.channel.flush()
    assert far.receive() == [b"second", b"third"]


def test_a_lost_connection_is_reported_by_flush(endpoint: Endpoint, far: FrameSocket) -> None:
    far.close()
    assert endpoint.send(envelope(CALL), b"in vain", now=True)
    with pytest.raises(EOFError):
        endpoint.channel.flush()


def test_closing_keeps_the_pending_calls(endpoint: Endpoint) -> None:
    endpoint.pending_calls["<c.9@a>", 1] = 10.0
    endpoint.close()
    assert not endpoint.open and endpoint.channel.fileno() == -1 and endpoint.pending_calls


def test_the_outbox_writes_each_queue_at_the_end_of_a_round(
    endpoint: Endpoint, far: FrameSocket
) -> None:
    lost: list[Endpoint] = []
    reactor = Reactor()
    outbox = Outbox(reactor, cast(NodeConnection, None), lambda one, problem: lost.append(one))
    for frame in (b"one", b"two"):
        endpoint.send(envelope(CAST), frame)
        outbox.flush_later(endpoint)
    assert far.receive() == []
    reactor.run_once()
    assert far.receive() == [b"one", b"two"]
    far.close()
    endpoint.send(envelope(CAST), b"in vain")
    outbox.flush_later(endpoint)
    reactor.run_once()
    assert lost == [endpoint]
    reactor.close()
