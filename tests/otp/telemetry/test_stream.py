"""A stream without a reader does not block its writer."""

from __future__ import annotations

import os
import pty
import socket
import tempfile

import pytest

from otp.core.loop.reactor import Reactor
from otp.telemetry import stream
from otp.telemetry.stream import QUEUE_BYTES_MAX, NonBlockingStream, is_same_file

FLOOD = b"x" * 65536


def rounds(reactor: Reactor) -> None:
    """Runs the event loop for the events that are ready."""
    reactor.after(0, reactor.stop)
    reactor.run()


def fill(out: NonBlockingStream) -> int:
    """Writes until the queue is full. Returns the number of bytes."""
    taken = 0
    while out.write(FLOOD):
        out.flush()
        taken += len(FLOOD)
        assert taken < 2 * (QUEUE_BYTES_MAX + 2**20), "the queue has no limit"
    return taken


def read_all(fd: int, reactor: Reactor) -> bytes:
    os.set_blocking(fd, False)
    data = b""
    for _ in range(10_000):
        rounds(reactor)
        try:
            data += os.read(fd, 65536)
        except BlockingIOError:
            return data
    raise AssertionError("the stream does not end")


@pytest.mark.parametrize("reopened", [True, False])
def test_a_pipe_without_a_reader(reopened: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    if not reopened:
        monkeypatch.setattr(os, "open", _refuse)
    reactor = Reactor()
    read, write = os.pipe()
    drained: list[bool] = []
    out = NonBlockingStream(reactor, write, drained=lambda: drained.append(True))
    monkeypatch.undo()
    taken = fill(out)
    out.write(b"lost\n", 3)
    drained.clear()
    assert os.get_blocking(write), "other processes share this flag"
    found = read_all(read, reactor)
    assert found == b"x" * taken + b"otp: 4 lines were dropped: the reader is too slow\n"
    assert drained and out.waiting == 0
    out.write(b"on\n")
    assert read_all(read, reactor) == b"on\n"
    os.close(read)
    out.write(b"nobody\n")
    out.flush()
    assert out.broken and not out.write(b"any more\n")
    os.close(write)


def _refuse(*_: object) -> int:
    raise PermissionError(13, "owned by another user")


# A stream stays open until its process exits.
@pytest.mark.filterwarnings("ignore:unclosed <socket:ResourceWarning")
def test_a_terminal_a_socket_a_file_and_a_closed_stream() -> None:
    reactor = Reactor()
    ours, theirs = socket.socketpair()
    leader, terminal = pty.openpty()
    with tempfile.TemporaryFile() as file, ours, theirs:
        for fd in (theirs.fileno(), terminal, file.fileno()):
            out = NonBlockingStream(reactor, fd)
            out.write(b"hello\n")
            rounds(reactor)
            assert not out.waiting
        assert ours.recv(100) == b"hello\n"
        assert os.read(leader, 100) == b"hello\r\n"
        file.seek(0)
        assert file.read() == b"hello\n"
    os.close(leader)
    os.close(terminal)
    assert NonBlockingStream(reactor, 999).broken


def test_finish_waits_for_a_slow_reader_with_a_timeout() -> None:
    reactor = Reactor()
    read, write = os.pipe()
    out = NonBlockingStream(reactor, write)
    fill(out)
    out.finish(0.02)
    assert out.waiting
    os.close(read)
    out.finish(60)
    assert out.broken and not out.waiting
    os.close(write)


def test_two_descriptors_of_the_same_stream() -> None:
    read, write = os.pipe()
    other = os.dup(write)
    assert is_same_file(write, other)
    assert not is_same_file(write, 999)
    for fd in (read, write, other):
        os.close(fd)
    assert stream.dropped_lines_notice(2).endswith(b"\n")
