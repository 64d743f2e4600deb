"""The connection to the mailroom, during restarts and overload."""

from __future__ import annotations

import select
import socket
import time
from collections.abc import Iterator
from threading import Thread

import pytest

from otp.core.errors import Overloaded
from otp.core.network.transport import FrameSocket
from otp.worker import mailbox as module
from otp.worker.mailbox import MailroomConnection, flush
from tests.otp.programs import SECONDS_MAX

ROUNDS_MAX = 1_000  # far fewer are needed


class Room:
    """A worker's connection, and the mailroom's ends of all sockets that it has used."""

    def __init__(self) -> None:
        self.poll = select.poll()
        self.ends: list[FrameSocket] = []
        self.connection = MailroomConnection(self.poll, self.channel())

    def channel(self) -> FrameSocket:
        one, other = socket.socketpair()
        self.ends.append(FrameSocket(other))
        return FrameSocket(one)

    def close(self) -> None:
        if self.connection.connected:
            self.connection.disconnect()
        for end in self.ends:
            end.close()


@pytest.fixture
def room() -> Iterator[Room]:
    made = Room()
    yield made
    made.close()


def test_frames_are_sent_and_received(room: Room) -> None:
    assert room.connection.connected and room.connection.fd >= 0
    room.connection.send(b"one", "a")
    room.connection.send(b"two", "b")
    assert room.ends[0].receive() == []
    room.connection.write()
    assert room.ends[0].receive() == [b"one", b"two"]
    room.ends[0].send(b"reply")
    room.ends[0].flush()
    assert room.poll.poll(1000) == [(room.connection.fd, select.POLLIN)]
    assert room.connection.receive() == [b"reply"] and not room.connection.drained
    assert room.connection.receive() == [] and room.connection.drained


def test_a_lost_connection_raises_eof_error_until_disconnect(room: Room) -> None:
    room.ends[0].close()
    with pytest.raises(EOFError):
        room.connection.receive()
    room.connection.disconnect()
    assert not room.connection.connected and room.connection.drained and room.connection.fd == -1
    assert room.connection.receive() == [] and room.poll.poll(0) == []
    room.connection.write()
    room.connection.flush()


def test_messages_wait_for_the_next_mailroom(room: Room) -> None:
    room.connection.send(b"lost with the first", "a")
    room.connection.disconnect()
    room.connection.send(b"waits", "a")
    room.connection.send(b"waits too", "a")
    room.connection.connect(room.channel())
    room.connection.send(b"and this", "a")
    room.connection.flush()
    assert room.ends[1].receive() == [b"waits", b"waits too", b"and this"]


def test_the_queue_of_unsent_messages_is_bounded_and_emptied(
    room: Room, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "UNSENT_BYTES_MAX", 10)
    for _ in range(2):
        room.connection.disconnect()
        room.connection.send(bytes(10), "counter")
        with pytest.raises(Overloaded, match="send to counter: queue full"):
            room.connection.send(b"x", "counter")
        room.connection.connect(room.channel())


def test_a_blocked_connection_is_polled_until_it_is_writable(room: Room) -> None:
    frame = bytes(module.WRITE_BUFFER_BYTES_MAX // 2)
    room.connection.send(frame, "a")
    room.connection.write()
    assert room.poll.poll(0) == [], "the socket is full"
    got, rounds = list[bytes](), 0
    while not got and rounds < ROUNDS_MAX:
        got = room.ends[0].receive()
        rounds += 1
        for _, events in room.poll.poll(0):
            assert events == select.POLLOUT
            room.connection.write()
    assert got == [frame]
    room.connection.write()
    assert room.poll.poll(0) == [], "everything is written: do not poll for writing"


def test_a_large_frame_is_written_in_parts(room: Room) -> None:
    frame = bytes(module.WRITE_BUFFER_BYTES_MAX + 1)
    got: list[bytes] = []
    reader = Thread(target=read_one, args=(room.ends[0], got), daemon=True)
    reader.start()
    room.connection.send(frame, "a")
    room.connection.flush()
    reader.join(SECONDS_MAX)
    assert got == [frame]


def read_one(end: FrameSocket, got: list[bytes]) -> None:
    """Reads until one whole frame has arrived."""
    readable = select.poll()
    readable.register(end.fileno(), select.POLLIN)
    while not got and readable.poll(5_000):
        got += end.receive()


def test_flush_raises_eof_error(room: Room) -> None:
    channel = room.channel()
    channel.send(b"x")
    room.ends[-1].close()
    with pytest.raises(EOFError):
        flush(channel)
    channel.close()


@pytest.mark.long
def test_sending_times_out_when_the_mailroom_does_not_read(
    room: Room, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "WRITE_BUFFER_BYTES_MAX", 1000)
    room.connection.send(bytes(1_000_000), "a")
    until = time.monotonic() + 0.05
    with pytest.raises(Overloaded, match="while the mailroom does not read"):
        room.connection.send(b"one more", "b", until)
    assert until <= time.monotonic() < until + module.SEND_SECONDS_MAX / 2
    monkeypatch.setattr(module, "SEND_SECONDS_MAX", 0.05)
    with pytest.raises(Overloaded):
        room.connection.send(b"one more", "b")
    room.connection.flush()
