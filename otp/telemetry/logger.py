"""The logger process, which captures the output of children.

It reads the stdout and stderr of each child from pipes, writes the lines to log files, and shows
them on its own stdout, or sends them to journald or syslog. The node keeps a duplicate of each
pipe. So after a crash of the logger the next one continues to read, and only lines that were read
but not written are lost.

A child that writes too fast blocks on its full pipe. If the reader of our stdout is too slow, the
logger pauses the children for a short time, and then drops lines on stdout, but not in the files.
Those are written by a thread with a buffer: see `log_writer`.
"""

from __future__ import annotations

import contextlib
import gc
import os
import re
import socket
import stat
import sys
import time
from collections.abc import Callable
from functools import partial

import msgspec

from otp.core import phrases
from otp.core.loop.reactor import Descriptor, Reactor, Timer
from otp.core.network.transport import NodeConnection
from otp.core.protocol.frames import (
    CaptureOutput,
    Control,
    DiskStalled,
    LineMatched,
    LinesDropped,
    LoggerConfig,
    LoggerProblem,
    LogReport,
    OutputClosed,
    OutputRead,
    Ping,
    Pong,
    ReportsLogged,
    Shutdown,
    ToLogger,
    UnfinishedChanged,
    WorkerStarted,
)
from otp.core.tree import LOG_STOP_SECONDS_MAX, LogConfig, LogFormat
from otp.telemetry import log_unfinished
from otp.telemetry.log_daemons import (
    SYSLOG_LINE_BYTES_MAX,
    LogDaemon,
    journal_prefix,
    syslog_prefix,
)
from otp.telemetry.log_files import PATHS_MAX, LogFiles
from otp.telemetry.log_format import (
    LINES_LOST,
    Prefixes,
    Stream,
    as_json,
    as_text,
    json_line,
    json_prefix,
    short_path,
    valid_utf8,
)
from otp.telemetry.log_writer import LogWriter
from otp.telemetry.stream import NonBlockingStream, is_same_file

LINE_BYTES_MAX = 1024 * 1024
"""Longer lines are cut into several, since a stream may contain no newline at all."""
CUT = b" [cut]"
"""Marks a piece whose line continues."""


class LineSplitter:
    """Splits a stream of bytes into blocks of complete lines, which all end with `\\n`.

    `\\r\\n` becomes `\\n`, unless the lines are for a `raw` file.
    """

    def __init__(self, line_bytes_max: int = LINE_BYTES_MAX, *, raw: bool = False) -> None:
        self._max, self.raw = line_bytes_max, raw
        self._rest: list[bytes] = []  # the last line, which is not complete
        self._rest_bytes = 0

    def feed(self, data: bytes) -> bytes:
        """Returns the lines that are complete now, or nothing."""
        end = data.rfind(b"\n") + 1
        lines = b""
        if end:
            lines = b"".join([*self._rest, memoryview(data)[:end]])
            self._rest, self._rest_bytes = [], 0
            if not self.raw and b"\r" in lines:
                lines = lines.replace(b"\r\n", b"\n")
            if len(lines) > self._max:
                lines = b"".join([self._cut(line + b"\n") for line in lines[:-1].split(b"\n")])
        if end < len(data):
            self._rest.append(data[end:])
            self._rest_bytes += len(data) - end
        if self._rest_bytes > self._max:
            pieces = self._cut(b"".join(self._rest))
            end = pieces.rfind(b"\n") + 1
            lines += pieces[:end]
            self._rest, self._rest_bytes = [pieces[end:]], len(pieces) - end
        return lines

    def end(self) -> bytes:
        """Returns the last line, if the stream ended without a newline."""
        rest = b"".join(self._rest)
        self._rest, self._rest_bytes = [], 0
        return rest and rest + b"\n"

    @property
    def unfinished_bytes(self) -> int:
        """The length of the last line, if its newline has not arrived."""
        return self._rest_bytes

    def peek(self, count: int) -> bytes:
        """Returns up to `count` bytes from the end of the unfinished line, and keeps them."""
        parts = []
        for part in reversed(self._rest):
            if count <= 0:
                break
            parts.append(part[-count:])
            count -= len(part)
        return b"".join(reversed(parts))

    def _cut(self, line: bytes) -> bytes:
        """Returns a line as pieces of the greatest length. Each but the last has a mark."""
        pieces, start = [], 0
        while len(line) - start - line.endswith(b"\n") > self._max:
            end = _character_start(line, start + self._max)
            pieces += [line[start:end], CUT, b"\n"]
            start = end
        return b"".join([*pieces, line[start:]])


def _character_start(data: bytes, position: int) -> int:
    """Returns where the UTF-8 character at this position starts."""
    for back in range(4):
        if data[position - back] & 0xC0 != 0x80:
            return position - back
    return position


READ_BYTES = 64 * 1024
"""Size of one read, which is the size of a pipe's buffer."""
STALL_SECONDS_MAX = 2.0
"""If the reader of our stdout takes nothing for this time, children no longer wait for it."""
DISK_PAUSE_SECONDS = 5.0
"""Pause after a disk error, before the next write to a log file."""
LAST_READS_MAX = 32
"""Reads of a pipe after its child has exited, which is twice the largest pipe buffer (1 MiB).
A process outside the child's tree may have the pipe and write forever."""
EXIT_SECONDS_MAX = 2.0
"""Timeout for writing the last output to a slow reader of stdout, when the logger exits."""
DISK_EXIT_SECONDS_MAX = 2.5
"""The same for a slow disk, with `on_stall: drop`. The node kills the logger after 3 seconds."""

OWN_PATH = "otp/logger"

_decode = msgspec.msgpack.Decoder(ToLogger).decode


class _Pipe:
    """The stdout or stderr of a child.

    If it is not `logged`, it is captured only for a readiness probe that waits for a line, or for a
    log file of this child. Then lines are written unchanged to our own stdout or stderr. `format`
    is that of the log file, or None if lines are not written to one.
    """

    def __init__(self, capture: CaptureOutput, fd: int, stream: Stream) -> None:
        self.format: LogFormat | None = None
        self.shared_path = ""  # see `LogStore.shared_path`
        self.serial, self.path, self.logged = capture.serial, capture.path, capture.logged
        self.fd, self.stream = fd, stream
        self.splitter = LineSplitter()
        self.pattern = re.compile(capture.pattern) if capture.pattern else None
        self.early_match = log_unfinished.EarlyMatch(self.pattern) if self.pattern else None
        self.shown = ""  # what the node knows of the unfinished line
        self.begun_at: float | None = None  # of the unfinished line, in monotonic seconds


class Logger:
    """Reads control messages of the node, and the output of children."""

    def __init__(self, control: socket.socket) -> None:
        self._reactor = Reactor()
        self._node = NodeConnection(self._reactor, control, _decode, self._handle_control)
        self._pipes: dict[int, list[_Pipe]] = {}
        self._captures: dict[str, dict[int, CaptureOutput]] = {}  # by path, then by serial
        self._paused: dict[_Pipe, None] = {}
        self._stall_timer: Timer | None = None
        self._stalled = False
        self._stdout = NonBlockingStream(
            self._reactor, 1, drained=self._stdout_drained, notice=self._dropped_lines_notice
        )
        self._daemon: LogDaemon | None = None  # shows the lines instead of stdout
        self._stderr = self._stdout if is_same_file(1, 2) else NonBlockingStream(self._reactor, 2)
        self._writer = LogWriter(
            self._reactor,
            # `_start` replaces the store.
            write=lambda path, lines: self._store.append(path, lines),  # noqa: PLW0108
            folder_of=lambda path: self._store.files.folder_of(path),  # noqa: PLW0108
            send=self._send_news,
            has_room=self._resume_for_disk,
        )
        self._store = self._new_store(LogConfig())  # only the tasks of the writer may use the disk
        self._waiting_for_disk: dict[_Pipe, None] = {}
        self._output = "none"
        self._prefixes: Prefixes | None = None
        self._node_name = ""
        self._finished_at: dict[str, float] = {}  # when the last output of a path was read
        self._unfinished: dict[_Pipe, float] = {}  # lines that have grown, and when they last did
        self._show_timer: Timer | None = None

    def run(self) -> None:
        """Runs until the node shuts the logger down, or closes the connection."""
        try:
            self._reactor.run()
        finally:
            self._node.flush()  # after a crash, the node must know which reports are finished
        for pipes in list(self._pipes.values()):
            for pipe in pipes:
                self._read_rest(pipe)
        seconds = DISK_EXIT_SECONDS_MAX if self._writer.drops else LOG_STOP_SECONDS_MAX
        if not self._writer.finish(seconds):
            self._stderr.write(f"{LINES_LOST}\n".encode())
            self._stderr.flush()  # the node may kill us while we wait for stdout
            self._send_news(DiskStalled(""))  # or the node would repeat that line
        self._node.flush()
        if self._daemon is not None:
            self._daemon.finish(EXIT_SECONDS_MAX)
            self._node.flush()
        for stream in {self._stdout, self._stderr}:
            stream.finish(EXIT_SECONDS_MAX)

    # ------------------------------------------------------------ control messages of the node

    def _handle_control(self, message: ToLogger) -> None:
        match message:
            case LoggerConfig():
                self._start(message)
            case CaptureOutput():
                self._capture(message)
            case OutputClosed(serial):
                self._child_exited(serial)
            case LogReport():
                self._log_report(message)
            case Ping(serial):
                self._node.send(Pong(serial))
            case Shutdown():
                self._reactor.stop()

    def _start(self, config: LoggerConfig) -> None:
        self._node_name, logs = config.node, config.logs
        self._store = self._new_store(logs)
        self._writer.drops = logs.on_stall == "drop"
        self._store.on_drop = self._writer.news.append
        self._output = _choose_output() if logs.output == "auto" else logs.output
        if logs.output == "journald" or logs.output == "syslog":
            self._daemon = LogDaemon(
                self._reactor,
                logs.output,
                logs.socket,
                drained=self._drained,
                report=lambda text: self._node.send(LoggerProblem(text)),
            )
        if self._output == "terminal":
            wanted = not os.environ.get("NO_COLOR") and os.environ.get("TERM") != "dumb"
            self._prefixes = Prefixes(colours=wanted and os.isatty(1))
        self._node.send(WorkerStarted())

    def _new_store(self, logs: LogConfig) -> LogStore:
        files = LogFiles(
            logs.folder,
            max_bytes=logs.max_bytes,
            files=logs.files,
            format=logs.format,
            mode=logs.mode,
        )
        news = self._writer.news
        return LogStore(files, self._reactor.now, lambda text: news.append(LoggerProblem(text)))

    def _send_news(self, message: Control) -> None:
        self._node.send(message)
        if isinstance(message, DiskStalled):
            self._node.flush()  # the writer may be blocking the event loop

    def _log_report(self, report: LogReport) -> None:
        """Logs a report of the node after the output of the child that it is about.

        A raw file has no reports.
        """
        if report.line:
            self._stderr.write(report.line.encode(errors="backslashreplace") + b"\n")
        # The last output is read after the exit.
        at = max(report.at, self._finished_at.get(report.path, 0.0))
        self._writer.run(report.path, partial(self._write_report, report, at))

    def _write_report(self, report: LogReport, at: float) -> None:
        format = self._store.files.place_of(report.path).format
        if format == "text":
            sentence = report.sentence.replace("\n", " ").encode(errors="backslashreplace")
            line = as_text(at, "report", sentence + b"\n", self._store.shared_path(report.path))
            self._store.append(report.path, line)
        elif format == "json":
            prefix = json_prefix(at, self._node_name, report.path, "report")
            self._store.append(report.path, json_line(prefix, report.sentence))
        self._store.close(report.path)
        self._writer.news.append(ReportsLogged(report.serial))

    # ------------------------------------------------------------ pipes

    def _capture(self, capture: CaptureOutput) -> None:
        fds = self._node.fds.popleft(), self._node.fds.popleft()
        streams: tuple[Stream, Stream] = ("stdout", "stderr")
        pipes = [_Pipe(capture, fd, name) for fd, name in zip(fds, streams, strict=True)]
        self._pipes[capture.serial] = pipes
        self._captures.setdefault(capture.path, {})[capture.serial] = capture
        self._choose_file(capture)
        if self._prefixes is not None:
            self._prefixes.add(short_path(capture.path))
        for pipe in pipes:
            os.set_blocking(pipe.fd, False)
            self._watch(pipe)

    def _choose_file(self, newest: CaptureOutput) -> None:
        """All processes of a path write to the log file of the newest one, in its format."""
        path = newest.path
        captures = self._captures[path]
        if len(captures) > 1:
            self._close_file(path)

        files = self._store.files
        self._writer.run(path, partial(files.place, path, newest.logs, newest.user))
        place = files.planned(path, newest.logs, newest.user)
        format = place.format if place.file and (newest.logged or newest.logs) else None
        if format == "raw":
            self._writer.append(path, b"")  # makes the file, for programs that wait for it
        for serial in captures:
            for pipe in self._pipes[serial]:
                pipe.format, pipe.splitter.raw = format, format == "raw"
                pipe.shared_path = path if place.own else ""

    def _close_file(self, path: str) -> None:
        self._writer.run(path, partial(self._store.close, path))

    def _watch(self, pipe: _Pipe) -> None:
        self._reactor.read(Descriptor(pipe.fd), lambda: self._readable(pipe))

    def _readable(self, pipe: _Pipe) -> None:
        if self._destination.full and not self._stalled and pipe.logged:
            self._pause(pipe)
        elif pipe.format is not None and self._writer.must_wait:
            self._waiting_for_disk[pipe] = None
            self._reactor.forget(Descriptor(pipe.fd))
        else:
            self._read(pipe)

    def _resume_for_disk(self) -> None:
        while self._waiting_for_disk:
            self._watch(self._waiting_for_disk.popitem()[0])

    def _read(self, pipe: _Pipe) -> bool:
        """Reads once. Returns False if the pipe is empty or closed."""
        try:
            data = os.read(pipe.fd, READ_BYTES)
        except BlockingIOError:
            return False
        if data:
            self._log(pipe, pipe.splitter.feed(data))
            if pipe.splitter.unfinished_bytes:
                self._match_unfinished(pipe, len(data))
                self._show_later(pipe)
        else:
            self._log(pipe, pipe.splitter.end())
            self._reactor.forget(Descriptor(pipe.fd))
        return bool(data)

    def _read_rest(self, pipe: _Pipe) -> None:
        for _ in range(LAST_READS_MAX):
            if not self._read(pipe):
                break
        self._log(pipe, pipe.splitter.end())

    def _child_exited(self, serial: int) -> None:
        """Logs the rest of a child's output, and closes its pipes."""
        pipes = self._pipes.pop(serial, [])
        for pipe in pipes:
            self._read_rest(pipe)
            self._finished_at.pop(pipe.path, None)
            self._finished_at[pipe.path] = time.time()
            if len(self._finished_at) > PATHS_MAX:
                path = next(iter(self._finished_at))  # it has had no output for long
                del self._finished_at[path]
                if path not in self._captures:
                    self._writer.run(path, partial(self._store.files.forget, path))
            self._paused.pop(pipe, None)
            self._waiting_for_disk.pop(pipe, None)
            self._reactor.forget(Descriptor(pipe.fd))
            os.close(pipe.fd)
            self._close_file(pipe.path)
        if pipes:
            self._end_capture(pipes[0].path, serial)
        self._node.send(OutputRead(serial))

    def _end_capture(self, path: str, serial: int) -> None:
        """After a failed update, the process that runs on gets its own log file back."""
        captures = self._captures[path]
        ended = captures.pop(serial)
        if not captures:
            del self._captures[path]
            return
        newest = captures[next(reversed(captures))]
        if (newest.logs, newest.user) != (ended.logs, ended.user):
            self._choose_file(newest)

    # ------------------------------------------------------------ a slow reader of our stdout

    @property
    def _destination(self) -> NonBlockingStream | LogDaemon:
        """The output that shows the lines of children."""
        return self._daemon or self._stdout

    def _pause(self, pipe: _Pipe) -> None:
        """Stops reading a pipe, so that its child blocks until stdout has room again."""
        self._paused[pipe] = None
        self._reactor.forget(Descriptor(pipe.fd))
        if self._stall_timer is None:
            self._start_stall_timer()

    def _start_stall_timer(self) -> None:
        """Resumes all children after a time in which the reader of stdout took nothing."""
        written = self._destination.written

        def check() -> None:
            self._stall_timer = None
            if self._paused and self._destination.written == written:
                self._stalled = True
                self._resume()
            elif self._paused:
                self._start_stall_timer()

        self._stall_timer = self._reactor.after(STALL_SECONDS_MAX, check)

    def _stdout_drained(self) -> None:
        if self._daemon is None:
            self._drained()

    def _drained(self) -> None:
        self._stalled = False
        self._resume()

    def _resume(self) -> None:
        paused, self._paused = self._paused, {}
        for pipe in paused:
            self._watch(pipe)

    # ------------------------------------------------------------ unfinished lines

    def _match_unfinished(self, pipe: _Pipe, new_bytes: int) -> None:
        if pipe.pattern is None or pipe.early_match is None:
            return
        end = pipe.splitter.peek(new_bytes + log_unfinished.MATCH_BYTES_MAX)
        text = log_unfinished.decode(end)
        if pipe.early_match.matches(text, is_cut=len(end) < pipe.splitter.unfinished_bytes):
            pipe.early_match = None
            self._node.send(LineMatched(pipe.serial, text, is_unfinished=True))

    def _show_later(self, pipe: _Pipe) -> None:
        """Most lines are finished by the next read, so the node hears only of those that last."""
        if pipe.format is None:
            return
        if pipe.begun_at is None:
            pipe.begun_at = self._reactor.now()
        self._unfinished[pipe] = time.time()
        if self._show_timer is None:
            self._show_timer = self._reactor.after(log_unfinished.SHOW_SECONDS, self._show)

    def _show(self) -> None:
        """Tells the node of the unfinished lines that have changed, for `otp logs`."""
        for pipe, at in list(self._unfinished.items()):
            assert pipe.begun_at is not None
            if self._reactor.now() - pipe.begun_at < log_unfinished.SHOW_SECONDS:
                continue
            del self._unfinished[pipe]
            end = pipe.splitter.peek(log_unfinished.SHOWN_BYTES_MAX)
            text = log_unfinished.shown_text(end, is_cut=len(end) < pipe.splitter.unfinished_bytes)
            if text != pipe.shown:
                pipe.shown = text
                self._node.send(UnfinishedChanged(pipe.serial, pipe.path, pipe.stream, at, text))

        self._show_timer = None
        if self._unfinished:
            self._show_timer = self._reactor.after(log_unfinished.SHOW_SECONDS, self._show)

    def _line_finished(self, pipe: _Pipe) -> None:
        pipe.begun_at = None
        self._unfinished.pop(pipe, None)
        if pipe.shown:
            pipe.shown = ""
            self._node.send(UnfinishedChanged(pipe.serial, pipe.path, pipe.stream, 0.0, ""))
            self._node.flush()  # before the file has the line, or `otp logs` could show both

    # ------------------------------------------------------------ lines

    def _log(self, pipe: _Pipe, lines: bytes) -> None:
        """Writes a block of lines. Code that runs for each line would slow down the program."""
        if not lines:
            return
        if pipe.begun_at is not None:
            self._line_finished(pipe)
        if pipe.format == "raw":
            self._writer.append(pipe.path, lines)
            lines = lines.replace(b"\r\n", b"\n")
        if pipe.pattern is not None:
            self._match(pipe, pipe.pattern, lines)
        if not pipe.logged:
            self._write(self._stdout if pipe.stream == "stdout" else self._stderr, lines)
        if pipe.format in (None, "raw") and (self._output == "none" or not pipe.logged):
            return
        lines = valid_utf8(lines)
        at = time.time()
        objects = b""
        if self._output == "json" or pipe.format == "json":
            objects = as_json(json_prefix(at, self._node_name, pipe.path, pipe.stream), lines)
        if pipe.format == "json":
            self._writer.append(pipe.path, objects)
        elif pipe.format == "text":
            self._writer.append(pipe.path, as_text(at, pipe.stream, lines, pipe.shared_path))
        if not pipe.logged:
            return
        if self._daemon is not None:
            if self._output == "syslog":
                prefix = syslog_prefix(at, pipe.path, pipe.stream)
                lines = LineSplitter(SYSLOG_LINE_BYTES_MAX).feed(lines)
            else:
                prefix = journal_prefix(self._node_name, pipe.path, pipe.stream)
            # A full queue pauses the children.
            self._daemon.write(prefix, lines, always=not self._stalled)
            return
        if self._prefixes is not None:
            objects = self._prefixes.lines(short_path(pipe.path), lines.decode()).encode()
        if self._output != "none":
            self._write(self._stdout, objects)

    def _match(self, pipe: _Pipe, pattern: re.Pattern[str], lines: bytes) -> None:
        """Reports the first line that matches the pattern of a readiness probe."""
        texts = lines.decode(errors="backslashreplace")[:-1].split("\n")
        line = next(filter(pattern.search, texts), None)
        if line is not None:
            pipe.pattern = None
            self._node.send(LineMatched(pipe.serial, line))

    def _write(self, stream: NonBlockingStream, lines: bytes) -> None:
        if stream is self._stdout and not self._stalled:
            stream.write_always(lines)  # a full queue pauses the children
        else:
            stream.write(lines, lines.count(b"\n"))

    def _dropped_lines_notice(self, count: int) -> bytes:
        text = f"{count} lines were dropped: the reader is too slow"
        if self._prefixes is not None:
            return self._prefixes.lines(OWN_PATH, f"{text}\n").encode()
        if self._output != "json":
            return b""
        return json_line(json_prefix(time.time(), self._node_name, OWN_PATH, "report"), text)


class _Problem(msgspec.Struct):
    """A disk error. The file is tried again at `retry_at`."""

    where: str
    dropped: int = 0
    retry_at: float = 0.0


class LogStore:
    """Writes log files. After a disk error it drops lines for a while, and reports how many.

    An error with the file of one child does not affect the log folder, which all others use.
    """

    def __init__(
        self, files: LogFiles, now: Callable[[], float], report: Callable[[str], None]
    ) -> None:
        self.files, self._now, self._report = files, now, report
        self._problems: dict[str, _Problem] = {}  # by the file of a child; "" is the log folder
        self.on_drop: Callable[[LinesDropped], object] = lambda _: None

    def shared_path(self, path: str) -> str:
        """Returns the path if each of its lines needs it, since others may write to its file."""
        return path if self.files.place_of(path).own else ""

    def append(self, path: str, lines: bytes) -> None:
        """Writes lines, unless there was a disk error recently."""
        problem = self._problems.get(self._disk(path)) if self._problems else None
        if problem is not None and self._now() < problem.retry_at:
            problem.dropped += lines.count(b"\n")
            return
        try:
            self.files.append(path, lines, self._now())
        except OSError as error:
            if problem is None:
                problem = self._problems[self._disk(path)] = _Problem(error.filename or path)
                if len(self._problems) > PATHS_MAX:
                    del self._problems[next(iter(self._problems))]
                text = f"{phrases.CANNOT_WRITE} {phrases.LOG_FILES}: {error.strerror}"
                self._report(f"{text} ({problem.where})")
            problem.dropped += lines.count(b"\n")
            problem.retry_at = self._now() + DISK_PAUSE_SECONDS
            self.on_drop(LinesDropped(problem.where, error.strerror or str(error)))
            return
        if problem is not None:
            del self._problems[self._disk(path)]
            self.on_drop(LinesDropped(problem.where, ""))
            text = f"{phrases.LOG_FILES} are being written again"
            self._report(f"{text}; {problem.dropped} lines were dropped ({problem.where})")

    def _disk(self, path: str) -> str:
        place = self.files.place_of(path)
        return place.file if place.own else ""

    def close(self, path: str) -> None:
        """Closes the file of a path, until the next write."""
        with contextlib.suppress(OSError):
            self.files.close(path)


def _choose_output() -> str:
    """Returns the output for "auto": "terminal", "none" for /dev/null, else "json"."""
    if os.isatty(1):
        return "terminal"
    try:
        status = os.fstat(1)
    except OSError:
        return "none"
    null = stat.S_ISCHR(status.st_mode) and os.stat(os.devnull).st_rdev == status.st_rdev
    return "none" if null else "json"


def serve(control: socket.socket) -> int:
    """Runs the logger of the node at the other end of `control`. Returns the exit code."""
    gc.enable()
    Logger(control).run()
    return 0


if __name__ == "__main__":  # see `otp.upgrade.output`
    sys.exit(serve(socket.socket(fileno=os.dup(0))))
