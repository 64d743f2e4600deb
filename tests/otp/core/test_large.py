"""Files of large messages."""

from __future__ import annotations

import ctypes
import fcntl
import os
import socket
from random import Random

import pytest

from otp.core import codec, large
from otp.core.large import LargeFrame, MemoryFile
from otp.core.messages import LARGE_BYTES_MIN
from otp.core.network import transport
from otp.core.network.transport import FrameSocket, ProtocolError
from otp.core.protocol.frames import CAST, PICKLE, Envelope
from otp.core.system.linux import create_memory_file

SIZES = [LARGE_BYTES_MIN, large.MAPPED_BYTES_MIN + 1]


def pair() -> tuple[FrameSocket, FrameSocket]:
    here, there = socket.socketpair()
    return FrameSocket(here, large=True), FrameSocket(there, large=True)


def frame_of(value: object) -> bytes:
    encoding, body = codec.dump(value)
    return codec.encode_frame(Envelope(CAST, "a", "b", codec=encoding, body=body))


def received(sock: FrameSocket) -> list[object]:
    envelopes = map(codec.decode_frame, sock.receive())
    return [codec.Decoder(object)(envelope.codec, envelope.body) for envelope in envelopes]


@pytest.mark.long
@pytest.mark.parametrize("size", SIZES)
def test_large_and_small_messages_arrive_in_order(size: int) -> None:
    here, there = pair()
    values = [1, bytes(size), [2], [bytearray(size), "x" * size], 3]
    for value in values:
        here.send(frame_of(value))
    here.flush()
    assert here.large_waiting().bytes > size
    arrived: list[object] = []
    while len(arrived) < len(values):
        arrived += received(there)
    assert arrived == values
    assert here.large_waiting().bytes == 0 == len(there.fds)
    here.close()
    there.close()


@pytest.mark.long
def test_each_file_arrives_with_its_frame_however_the_stream_is_cut() -> None:
    """A read without room for a descriptor loses it."""
    here, there = pair()
    files = [MemoryFile.write([bytes([n]) * LARGE_BYTES_MIN]) for n in range(3)]
    random = Random(1)
    sent: list[tuple[bytes, int | None]] = []
    for _ in range(3000):
        frame = bytes(random.choice((1, 2, 30, 500, 32_757, 32_760, 32_764, 70_000)))
        file = random.choice((None, None, *range(3))) if len(frame) < 1000 else None
        here.send(frame if file is None else LargeFrame(frame, files[file]))
        sent.append((frame, file))
    arrived: list[tuple[bytes, int | None]] = []
    while len(arrived) < len(sent):
        here.flush()
        for frame in there.receive():
            file = os.pread(frame.file.fd, 1, 0)[0] if isinstance(frame, LargeFrame) else None
            arrived.append((bytes(frame), file))
    assert arrived == sent
    here.close()
    there.close()


def test_a_message_that_nobody_reads_is_freed() -> None:
    before = len(os.listdir("/proc/self/fd")), MemoryFile.open_bytes
    here, there = pair()
    frame = frame_of(bytes(LARGE_BYTES_MIN))
    here.send(frame)
    assert MemoryFile.open_bytes > before[1]
    del frame
    here.close()
    there.close()
    assert (len(os.listdir("/proc/self/fd")), MemoryFile.open_bytes) == before


def test_a_file_cannot_be_changed() -> None:
    file = MemoryFile.write([bytes(LARGE_BYTES_MIN)])
    for change in (lambda: os.ftruncate(file.fd, 0), lambda: os.pwrite(file.fd, b"x", 0)):
        with pytest.raises(PermissionError):
            change()
    view = file.read()
    view[0] = 1
    assert file.read()[0] == 0


@pytest.mark.parametrize("kind", ["not sealed", "too short", "no memory file", "no file at all"])
def test_other_descriptors_are_refused(kind: str) -> None:
    """The sender could shorten the file, and the kernel would kill the reader."""
    here, there = pair()
    if kind == "no memory file":
        fd = os.open("/dev/null", os.O_RDONLY)
    else:
        fd = create_memory_file("test")
        os.truncate(fd, 1 if kind == "too short" else LARGE_BYTES_MIN)
        if kind == "too short":
            fcntl.fcntl(fd, large.F_ADD_SEALS, large.SEALS)
    length = transport._pack(~5)
    here.sock.send(length[:-1])
    socket.send_fds(here.sock, [length[-1:]], [fd])
    socket.send_fds(here.sock, [b"frame"], [] if kind == "no file at all" else [fd])
    with pytest.raises(ProtocolError):
        assert there.receive() == []
        there.receive()
    os.close(fd)
    here.close()
    there.close()


def test_without_descriptors_the_body_is_in_the_frame(monkeypatch: pytest.MonkeyPatch) -> None:
    data = bytes(LARGE_BYTES_MIN)
    envelope = codec.decode_frame(codec.in_one_piece(frame_of(data)))
    assert codec.Decoder(object)(envelope.codec, envelope.body) == data
    monkeypatch.setattr(codec, "BODY_BYTES_MAX", 100)
    with pytest.raises(ValueError, match=r"the limit without shared memory .* is 100"):
        codec.in_one_piece(frame_of(data))
    # The receiver refuses pickles from the network, so their content does not matter.
    envelope = codec.decode_frame(codec.in_one_piece(frame_of([data])))
    assert (envelope.codec, envelope.body) == (PICKLE, b"")


@pytest.mark.long
@pytest.mark.parametrize("more", [(2 << 20) - 1, 2 << 20, (4 << 20) + 1, (16 << 20) + 1])
def test_a_file_with_huge_pages_has_exactly_its_contents(more):
    data = Random(0).randbytes(large.SMALL_PAGES_BYTES + more)
    file = MemoryFile.join([data[:5], data[5:]])
    file.read()[-2] ^= 1
    assert file.size == len(data)
    assert bytes(file.read()) == data


@pytest.mark.parametrize(("size", "start"), [(999, large.SMALL_PAGES_BYTES), (1000, 0)])
def test_only_a_very_large_file_begins_with_huge_pages(monkeypatch, size, start):
    asked = []
    monkeypatch.setattr(large, "ALL_HUGE_BYTES_MIN", 1000)
    monkeypatch.setattr(large, "allocate_huge_pages", lambda fd, *part: asked.append(part))
    MemoryFile.write([bytes(5), bytes(size - 5)])
    assert asked == [(start, size)]


def test_an_aligned_mapping_is_private_and_whole(monkeypatch):
    monkeypatch.setattr(large, "MAPPED_BYTES_MIN", 0)
    monkeypatch.setattr(large, "ALL_HUGE_BYTES_MIN", 0)
    data = bytes(range(251)) * 9000
    file = MemoryFile.write([data])
    view = file.read()
    assert ctypes.addressof(view.obj) % 2**21 == 0
    assert bytes(view) == data
    view[0] = view[-1] = 7
    assert bytes(file.read()) == data
