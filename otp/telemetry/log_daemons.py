"""Sends the lines of children to journald or syslog, and never waits for them.

Each line is one datagram. If the socket of syslog is a stream, a zero byte ends each line, as in
glibc. While the daemon is slow or unreachable, lines wait in a limited queue. When the
queue is full, lines are lost and counted, and the count is reported when the daemon is back.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import socket
import time
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Literal

import msgspec

from otp.core.large import F_ADD_SEALS, SEALS
from otp.core.loop.reactor import Callback, Reactor, Timer
from otp.core.system.descriptors import is_writable
from otp.core.system.linux import create_memory_file
from otp.telemetry.log_format import Stream, short_path

DaemonName = Literal["journald", "syslog"]

QUEUE_BYTES_MAX = 256 * 1024
"""Queued lines for a slow daemon. Beyond it, children are paused, and then lines are lost."""
LAST_BYTES_MAX = 8 * 1024 * 1024
"""The same for the last output of children that exit, which cannot be paused."""
SENDS_MAX = 1_000
"""Datagrams that are sent in a row, before other work of the process."""
RETRY_SECONDS = 1.0
"""Pause before the next connection to an unreachable daemon, and before it counts as back."""
SYSLOG_LINE_BYTES_MAX = 8_000
"""Longer lines are cut into several for syslog: rsyslog and syslog-ng expect at most 8 KB."""
PRIORITIES: dict[Stream, int] = {"stdout": 6, "stderr": 4}
"""Levels of syslog(3): informational, and warning."""
FACILITY = 3 * 8
"""LOG_DAEMON of syslog(3)."""
_SEAL_SEAL = 0x1
"""F_SEAL_SEAL: journald expects that nobody can add further seals."""
_TOO_LONG = (errno.EMSGSIZE, errno.ENOBUFS)


def journal_prefix(node: str, path: str, stream: Stream) -> bytes:
    """Returns the fields of a journal entry up to its text. Lines of one read share them.

    `journalctl OTP_CHILD=root/pool/w1` finds the lines of this child.
    """
    fields = {
        "PRIORITY": PRIORITIES[stream],
        "SYSLOG_IDENTIFIER": short_path(path),
        "OTP_NODE": node,
        "OTP_CHILD": path,
    }
    return "".join([f"{name}={value}\n" for name, value in fields.items()]).encode() + b"MESSAGE="


def syslog_prefix(at: float, path: str, stream: Stream) -> bytes:
    """Returns the beginning of a message of RFC 3164, without a host, as syslog(3) writes it."""
    clock = time.ctime(at)[4:19]  # the month must be in English, and `%b` follows the locale
    return f"<{FACILITY + PRIORITIES[stream]}>{clock} {short_path(path)}: ".encode()


class _Block(msgspec.Struct):
    """Lines with the same prefix. The next one begins at `start`."""

    prefix: bytes
    lines: bytes
    start: int = 0


class LogDaemon:
    """The connection to journald or syslog.

    `drained` is called when the queue is empty again, `report` with problems and lost lines.
    """

    def __init__(
        self,
        reactor: Reactor,
        name: DaemonName,
        address: str,
        *,
        drained: Callback,
        report: Callable[[str], None],
    ) -> None:
        self._reactor, self._name, self._address = reactor, name, address
        self._drained, self._report = drained, report
        self._end = b"\n" if name == "journald" else b""
        self._queue: deque[_Block] = deque()
        self._socket: socket.socket | None = None
        self._is_stream = False
        self._sent = 0  # how much of the current line a stream has taken
        self._retry: Timer | None = None
        self._recovery: Timer | None = None
        self._failing = False
        self.waiting = self.written = self.lost = 0

    @property
    def full(self) -> bool:
        """Whether the queue is full."""
        return self.waiting >= QUEUE_BYTES_MAX

    def write(self, prefix: bytes, lines: bytes, *, always: bool = False) -> None:
        """Sends lines now or later. If the queue is full, they are lost.

        Each line ends with a newline. With `always`, the caller has to check `full`, and the queue
        may become longer.
        """
        if self.waiting >= (LAST_BYTES_MAX if always else QUEUE_BYTES_MAX):
            self.lost += lines.count(b"\n")
            self._failed("it is too slow, and lines are being lost")
            return
        self._queue.append(_Block(prefix, lines))
        self.waiting += len(lines)
        if self._retry is None:
            self._reactor.at_end_of_round(self.flush)

    def flush(self) -> None:
        """Sends as many lines as the daemon takes."""
        try:
            for _ in range(SENDS_MAX):
                if not self._queue:
                    break
                self._send_line(self._queue[0])
        except BlockingIOError:
            pass
        except OSError as error:
            self._close()
            self._failed(error.strerror or str(error))
            self._retry = self._reactor.after(RETRY_SECONDS, self._reconnect)
            return
        if self._socket is not None:
            self._reactor.when_writable(self._socket, self.flush if self._queue else None)
        if self._queue:
            return
        if self._failing and self._recovery is None:
            report = partial(self._report_recovery, self.lost)
            self._recovery = self._reactor.after(RETRY_SECONDS, report)
        self._drained()

    def _send_line(self, block: _Block) -> None:
        end = block.lines.index(b"\n", block.start)
        if self._socket is None:
            self._socket = self._connect()
        data = block.prefix + block.lines[block.start : end] + self._end
        if self._is_stream:
            data += b"\0"
        try:
            self._sent += self._socket.send(data[self._sent :])
            if self._sent < len(data):
                return  # only a stream takes a part
        except OSError as error:
            if error.errno not in _TOO_LONG or self._name != "journald":
                raise
            _send_as_file(self._socket, data)
        self._sent = 0
        size = end + 1 - block.start
        self.waiting -= size
        self.written += size
        block.start = end + 1
        if block.start == len(block.lines):
            self._queue.popleft()

    def _connect(self) -> socket.socket:
        """Connects to the daemon. Raises OSError, but never BlockingIOError.

        As syslog(3), it tries a stream if the daemon does not take datagrams.
        """
        for kind in (socket.SOCK_DGRAM, socket.SOCK_STREAM):
            sock = socket.socket(socket.AF_UNIX, kind | socket.SOCK_NONBLOCK)
            self._is_stream = kind == socket.SOCK_STREAM
            try:
                sock.connect(self._address)
                return sock
            except BlockingIOError:
                sock.close()
                raise ConnectionRefusedError(errno.ECONNREFUSED, "its queue is full") from None
            except OSError as error:
                sock.close()
                if error.errno != errno.EPROTOTYPE or self._is_stream or self._name != "syslog":
                    raise
        raise AssertionError("the second attempt returns or raises")

    # ------------------------------------------------------------ an unreachable daemon

    def _failed(self, why: str) -> None:
        """Reports a problem, once until the daemon has recovered."""
        if not self._failing:
            self._failing = True
            self._report(f"cannot write to {self._name}: {why} ({self._address})")

    def _reconnect(self) -> None:
        self._retry = None
        self.flush()

    def _report_recovery(self, lost: int) -> None:
        """Reports the lost lines, unless there is a problem again: then they become more."""
        self._recovery = None
        if self._retry is None and self.lost == lost:
            self._report(f"{self._name} is accepting lines again; {self.lost} lines were lost")
            self._failing, self.lost = False, 0

    def _close(self) -> None:
        if self._socket is not None:
            self._reactor.when_writable(self._socket, None)
            self._socket.close()
            self._socket, self._sent = None, 0  # the next connection gets the whole line

    def finish(self, seconds: float) -> None:
        """Sends the rest before the process exits. Blocks for `seconds` at most."""
        deadline = self._reactor.now() + seconds
        with contextlib.suppress(OSError):
            while self._queue and (remaining := deadline - self._reactor.now()) > 0:
                try:
                    self._send_line(self._queue[0])
                except BlockingIOError:
                    assert self._socket is not None, "it is full"
                    is_writable(self._socket.fileno(), remaining)
        self.lost += sum(block.lines.count(b"\n", block.start) for block in self._queue)
        if self.lost:
            self._report(f"{self.lost} lines for {self._name} were lost")
        self._close()


def _send_as_file(sock: socket.socket, data: bytes) -> None:
    """Sends a long journal entry as a sealed file in memory, as sd_journal_send(3) does."""
    fd = create_memory_file("otp-log")
    with open(fd, "wb", buffering=0) as file:
        while data:
            data = data[file.write(data) :]
        fcntl.fcntl(fd, F_ADD_SEALS, SEALS | _SEAL_SEAL)
        socket.send_fds(sock, [], [fd])
