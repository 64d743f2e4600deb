"""Lines for journald and syslog, which sockets in the test's own folder stand for."""

from __future__ import annotations

import fcntl
import os
import re
import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import pytest

from otp.core.loop.reactor import Reactor
from otp.telemetry import log_daemons
from otp.telemetry.log_daemons import (
    DaemonName,
    LogDaemon,
    journal_prefix,
    syslog_prefix,
)
from otp.testing import eventually

QUEUE_BYTES_MAX = 20_000
MESSAGE_BYTES_MAX = 2 * 1024 * 1024


class Receiver:
    """Receives datagrams as journald does, also those that are files in memory."""

    def __init__(self, file: Path) -> None:
        file.unlink(missing_ok=True)
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        self._socket.bind(str(file))

    def take(self) -> list[bytes]:
        found = []
        while True:
            try:
                data, fds, _, _ = socket.recv_fds(self._socket, MESSAGE_BYTES_MAX, 1)
            except BlockingIOError:
                return found
            for fd in fds:
                with open(fd, "rb") as file, pytest.raises(PermissionError):
                    data = os.pread(fd, MESSAGE_BYTES_MAX, 0)
                    os.ftruncate(file.fileno(), 0)
            found.append(data)

    def close(self) -> None:
        self._socket.close()


class Sender:
    """A `LogDaemon` with its event loop, and what it reports."""

    def __init__(self, file: Path, name: DaemonName = "syslog") -> None:
        self.reactor, self.reports, self.drained = Reactor(), list[str](), 0
        self.daemon = LogDaemon(
            self.reactor, name, str(file), drained=self._drained, report=self.reports.append
        )

    def _drained(self) -> None:
        self.drained += 1

    def run_until(self, condition: Callable[[], object]) -> None:
        def met() -> bool:
            self.reactor.after(0.001, self.reactor.stop)
            self.reactor.run()
            return bool(condition())

        eventually(met)


class Place:
    """A folder with the socket of a daemon, which may be away."""

    def __init__(self, file: Path) -> None:
        self.file, self.opened = file, ExitStack()

    def receiver(self) -> Receiver:
        return self.opened.enter_context(closing(Receiver(self.file)))

    def sender(self, name: DaemonName = "syslog") -> Sender:
        sender = Sender(self.file, name)
        self.opened.callback(sender.reactor.close)
        self.opened.callback(sender.daemon.finish, 0)
        return sender


@pytest.fixture
def place(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Place]:
    monkeypatch.setattr(log_daemons, "RETRY_SECONDS", 0.02)
    monkeypatch.setattr(log_daemons, "QUEUE_BYTES_MAX", QUEUE_BYTES_MAX)
    place = Place(tmp_path / "socket")
    with place.opened:
        yield place


def test_a_journal_entry_has_the_path_of_the_child(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Also with a Python of conda, which lacks the names for files in memory."""
    monkeypatch.delattr(os, "memfd_create", raising=False)
    monkeypatch.delattr(fcntl, "F_ADD_SEALS", raising=False)
    receiver, sender = place.receiver(), place.sender("journald")
    long = b"x" * 1_000_000
    sender.daemon.write(journal_prefix("shop", "root/pool/w1", "stderr"), b"one\n\n" + long + b"\n")
    found: list[bytes] = []
    sender.run_until(lambda: found.extend(receiver.take()) or len(found) == 3)
    fields = b"PRIORITY=4\nSYSLOG_IDENTIFIER=pool/w1\nOTP_NODE=shop\nOTP_CHILD=root/pool/w1\n"
    assert found == [fields + b"MESSAGE=" + text + b"\n" for text in (b"one", b"", long)]


def test_a_syslog_message_has_priority_time_and_child() -> None:
    out, error = (syslog_prefix(0.0, "root/web", stream) for stream in ("stdout", "stderr"))
    assert re.fullmatch(rb"<30>(Jan  1|Dec 31) \d\d:\d\d:\d\d web: ", out)
    assert error.startswith(b"<28>")


def test_syslog_may_listen_on_a_stream(place: Place) -> None:
    """As syslog-ng does with `unix-stream("/dev/log")`. A line may need several writes."""
    lines = [b"one", b"x" * 900_000, b"three"]
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(place.file))
        server.listen()
        sender = place.sender()
        sender.daemon.write(b"<30>", b"\n".join(lines) + b"\n")
        sender.run_until(lambda: sender.daemon.written)
        peer, _ = server.accept()
    with peer:
        peer.setblocking(False)
        received = bytearray()

        def read() -> bool:
            with suppress(BlockingIOError):
                received.extend(peer.recv(MESSAGE_BYTES_MAX))
            return received.count(b"\0") == len(lines)

        sender.run_until(read)
    assert bytes(received) == b"".join(b"<30>" + line + b"\0" for line in lines)
    assert not sender.reports


def test_lines_wait_for_a_daemon_that_is_away(place: Place) -> None:
    receiver, sender = place.receiver(), place.sender()
    sender.daemon.write(b"", b"1\n")
    sender.run_until(lambda: sender.drained)
    assert receiver.take() == [b"1"]
    receiver.close()
    sender.daemon.write(b"", b"2\n3\n")
    sender.run_until(lambda: sender.reports)
    assert sender.reports == [f"cannot write to syslog: Connection refused ({place.file})"]
    receiver = place.receiver()
    sender.run_until(lambda: len(sender.reports) == 2)
    assert receiver.take() == [b"2", b"3"]
    assert sender.reports[1] == "syslog is accepting lines again; 0 lines were lost"


@pytest.mark.long
@pytest.mark.parametrize("is_there", [True, False])
def test_lines_beyond_the_limit_are_lost_and_reported_once(place: Place, is_there: bool) -> None:
    receiver = place.receiver() if is_there else None
    sender = place.sender()
    count, lines = 0, b"x" * 99 + b"\n"
    while not sender.daemon.full:
        sender.daemon.write(b"", lines * 100)
        sender.daemon.flush()
        count += 100
        assert count < 10_000, "the queue has no limit"
    for _ in range(5):
        sender.daemon.write(b"", lines * 3)
    receiver = receiver or place.receiver()
    found: list[bytes] = []
    sender.run_until(lambda: found.extend(receiver.take()) or "15 lines" in str(sender.reports))
    assert found == [b"x" * 99] * count
    assert sender.reports[-1] == "syslog is accepting lines again; 15 lines were lost"
    problem = (
        "it is too slow, and lines are being lost" if is_there else "No such file or directory"
    )
    assert sender.reports[:-1] == [f"cannot write to syslog: {problem} ({place.file})"]


def test_the_exit_does_not_wait_for_a_daemon_that_hangs(place: Place) -> None:
    receiver, sender = place.receiver(), place.sender()
    sender.daemon.write(b"", b"x\n" * 10_000)
    sender.daemon.finish(0.05)
    taken = len(receiver.take())
    assert 0 < taken < 10_000
    assert sender.reports == [f"{10_000 - taken} lines for syslog were lost"]


def test_the_rest_is_sent_before_the_exit(place: Place) -> None:
    receiver, sender = place.receiver(), place.sender()
    sender.daemon.write(b"<30>", b"last\nwords\n")
    sender.daemon.finish(1.0)
    assert receiver.take() == [b"<30>last", b"<30>words"]
    assert not sender.reports
