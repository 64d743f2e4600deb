"""Frames over sockets: any splits, hostile lengths and descriptors."""

from __future__ import annotations

import gc
import os
import socket
import struct
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from otp.core.network import transport
from otp.core.network.transport import FrameSocket, ProtocolError, peer_uid

Pair = tuple[FrameSocket, FrameSocket]


@pytest.fixture
def pair() -> Iterator[Pair]:
    """Two ends that carry descriptors."""
    one, other = (FrameSocket(sock, fds=True) for sock in socket.socketpair())
    yield one, other
    one.close()
    other.close()


def open_fds() -> set[str]:
    """The numbers of the descriptors of this process (and of the one that lists them)."""
    return {path.name for path in Path("/proc/self/fd").iterdir()}


def settled_fds() -> set[str]:
    """The same, after the garbage of earlier tests has closed its descriptors."""
    gc.collect()
    return open_fds()


def drain(channel: FrameSocket) -> list[bytes]:
    """Every frame that has arrived."""
    frames = channel.receive()
    while not channel.drained:
        frames += channel.receive()
    return frames


# ---------------------------------------------------------------- frames


@pytest.mark.long
@given(
    st.lists(st.binary(max_size=40), max_size=8),
    st.lists(st.integers(1, 30), max_size=12),
    st.sampled_from([None, 1, 2]),
)
def test_frames_arrive_complete_however_the_bytes_are_split(
    frames: list[bytes], cuts: list[int], most: int | None
) -> None:
    stream = b"".join(struct.pack("!i", len(frame)) + frame for frame in frames)
    raw, end = socket.socketpair()
    got: list[bytes] = []
    with raw, end:
        channel = FrameSocket(end)
        for size in [*cuts, len(stream)]:
            raw.sendall(stream[:size])
            stream = stream[size:]
            got += channel.receive(most)
            assert most is None or len(got) <= len(frames)
        while channel.buffered:
            got += channel.receive(most)
    assert got == frames


@pytest.mark.parametrize("length", [-1, -(2**31), 65, 2**31 - 1])
def test_a_frame_that_is_too_long_is_refused_before_it_arrives(length: int) -> None:
    raw, end = socket.socketpair()
    with raw, end:
        raw.sendall(struct.pack("!i", length))
        with pytest.raises(ProtocolError, match=f"a frame of {length} bytes, the limit is 64"):
            FrameSocket(end, frame_bytes_max=64).receive()


def test_the_longest_frame_is_sent_and_a_longer_one_is_not() -> None:
    one, other = (FrameSocket(sock, frame_bytes_max=64) for sock in socket.socketpair())
    with pytest.raises(ValueError, match="a frame of 65 bytes, the limit is 64"):
        one.send(bytes(65))
    assert one.waiting == 0
    one.send(bytes(64))
    assert one.flush() and other.receive() == [bytes(64)]
    one.close()
    other.close()


def test_frames_sent_before_the_close_are_received_first(pair: Pair) -> None:
    one, other = pair
    one.send(b"last words")
    assert one.flush()
    one.close()
    assert other.receive() == [b"last words"]
    with pytest.raises(EOFError, match="closed by the other side"):
        other.receive()
    other.send(b"anyone?")
    with pytest.raises(EOFError):
        other.flush()


def test_an_incomplete_frame_before_the_close_is_ignored() -> None:
    raw, end = socket.socketpair()
    with raw, end:
        channel = FrameSocket(end)
        raw.sendall(struct.pack("!i", 10) + b"half")
        assert channel.receive() == [] and channel.buffered
        raw.close()
        with pytest.raises(EOFError):
            channel.receive()


def test_an_empty_socket_is_drained(pair: Pair) -> None:
    one, other = pair
    assert other.receive() == [] and other.drained
    one.send(b"")
    one.flush()
    assert other.receive() == [b""] and not other.drained


def test_a_full_socket_is_written_in_parts(pair: Pair) -> None:
    one, other = pair
    frames = [bytes([number]) * 100_000 for number in range(30)]
    for frame in frames:
        one.send(frame)
    assert one.waiting == sum(len(frame) + 4 for frame in frames)
    rounds, got = 0, list[bytes]()
    while not one.flush():
        rounds += 1
        assert one.waiting > 0
        got += drain(other)
    got += drain(other)
    assert rounds > 1 and got == frames and one.waiting == 0


# ---------------------------------------------------------------- descriptors


def test_descriptors_arrive_in_order_and_the_sender_keeps_its_own(pair: Pair) -> None:
    one, other = pair
    ends = [os.pipe() for _ in range(3)]
    for number, (_, write_end) in enumerate(ends):
        one.send(b"frame %d" % number, [write_end])
        os.close(write_end)  # the queue has its own duplicate
    assert one.flush()
    assert drain(other) == [b"frame 0", b"frame 1", b"frame 2"]
    for number, (read_end, _) in enumerate(ends):
        received = other.fds.popleft()
        assert not os.get_inheritable(received), "a program must not inherit it"
        os.write(received, bytes([number]))
        os.close(received)
        assert os.read(read_end, 10) == bytes([number])
        assert os.read(read_end, 10) == b"", "no other copy of the write end is left"
        os.close(read_end)


def test_no_descriptor_leaks_sent_or_unsent_received_or_not() -> None:
    before = settled_fds()
    one, other = (FrameSocket(sock, fds=True) for sock in socket.socketpair())
    read_end, write_end = os.pipe()
    one.send(b"arrives and is not taken", [read_end, write_end])
    assert one.flush()
    assert other.receive() and len(other.fds) == 2
    one.send(b"arrives and is not read", [read_end])
    assert one.flush()
    one.send(b"is never sent", [write_end])
    os.close(read_end)
    os.close(write_end)
    one.close()
    other.close()
    assert open_fds() == before
    assert one.waiting == 0


def test_an_unexpected_descriptor_is_closed() -> None:
    one, other = socket.socketpair()
    before = settled_fds()
    sender, plain = FrameSocket(one, fds=True), FrameSocket(other)
    sender.send(b"take this", [0])
    assert sender.flush() and plain.receive() == [b"take this"]
    assert not plain.fds and open_fds() == before
    sender.close()
    plain.close()


def test_more_descriptors_than_a_frame_may_carry_end_the_connection(pair: Pair) -> None:
    one, other = pair
    before = settled_fds()
    socket.send_fds(one.sock, [b"\0\0\0\0"], [0] * (transport.FDS_MAX + 20))
    with pytest.raises(EOFError, match="descriptors were lost"):
        other.receive()
    other.close()
    assert len(open_fds()) == len(before) - 1, "what did arrive is closed with the socket"


def test_the_user_at_the_other_end(pair: Pair) -> None:
    assert peer_uid(pair[0].sock) == os.getuid()
