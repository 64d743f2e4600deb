"""Writes log files in a thread, so that the logger reads on while a disk stalls.

The logger waits a moment for each round's writes. So on a healthy disk, a line is in its file
before anybody hears of it, and a crash of the logger finds the buffer empty. A disk that is merely
slow still slows the programs: they would fill the buffer with more than a stop can write.
"""

from __future__ import annotations

import os
from _thread import start_new_thread  # bound before gevent can replace it by greenlets
from collections.abc import Callable

from otp.core import phrases
from otp.core.loop.reactor import Descriptor, Reactor, Timer
from otp.core.protocol.frames import Control, DiskStalled, LinesDropped, LoggerProblem
from otp.core.system.descriptors import is_readable
from otp.core.system.folder_writes import PATIENCE_SECONDS, STALL_SECONDS, STALLED

BUFFER_BYTES = 32 * 1024 * 1024
"""Beyond so many unwritten bytes, programs wait, or their lines are dropped."""
BUFFER_BYTES_MAX = 2 * BUFFER_BYTES
"""Reports, and the last lines of programs, cannot wait. Beyond this, the logger itself does."""
TASK_BYTES = 512
"""The bytes that a task adds to the buffer, apart from its lines."""
BLOCK_SECONDS = 1.0
"""A blocked logger tells the node after this time, well within its time for a shutdown."""

Task = Callable[[], object]


class LogWriter:
    """Runs tasks in their order, one batch at a time. Only they may touch the disk.

    `write` appends the lines of a path, and `folder_of` says where. `send` gets the messages for
    the node, in the event loop. `has_room` is called after each batch.
    """

    def __init__(
        self,
        reactor: Reactor,
        *,
        write: Callable[[str, bytes], None],
        folder_of: Callable[[str], str],
        send: Callable[[Control], None],
        has_room: Callable[[], None],
    ) -> None:
        self._reactor = reactor
        self._write = write
        self._folder_of = folder_of
        self._send = send
        self._has_room = has_room
        self.drops = False
        """Whether lines are dropped if the buffer is full."""
        self.news: list[Control] = []
        """Tasks leave their messages for the node here."""

        self._queued: list[tuple[str, Task]] = []
        self._blocks: dict[str, list[bytes]] = {}  # by path: the lines of its last queued task
        self._queued_bytes = 0
        self._dropped = 0
        self._dropped_in = ""
        self._told_at = 0.0
        self._is_stalled = False
        self._timer: Timer | None = None  # until the next batch, or until this one is late

        # While there is a batch, these belong to the thread.
        self._batch: list[tuple[str, Task]] = []
        self._batch_bytes = 0
        self._path = ""
        self._error: BaseException | None = None

        self._orders, self._order = os.pipe()
        self._done, self._signal_done = os.pipe()
        reactor.read(Descriptor(self._done), lambda: self._wait(0))
        self._has_thread = True
        try:
            start_new_thread(self._serve, ())
        except RuntimeError:  # at the limit of tasks, logs matter more than a possible stall
            self._has_thread = False

    @property
    def _bytes(self) -> int:
        return self._queued_bytes + self._batch_bytes

    @property
    def must_wait(self) -> bool:
        """Whether the logger should stop reading the programs that have a log file."""
        return self._bytes >= BUFFER_BYTES and not self.drops

    def append(self, path: str, lines: bytes) -> None:
        """Queues lines. Those of a path are joined, or a slow disk could never catch up."""
        if self.drops and lines and self._bytes >= BUFFER_BYTES:
            self._drop(lines)
            return
        if path not in self._blocks:
            blocks: list[bytes] = []
            self.run(path, lambda: self._write(path, b"".join(blocks)))
            self._blocks[path] = blocks
        self._blocks[path].append(lines)
        self._queued_bytes += len(lines)

    def run(self, path: str, task: Task) -> None:
        """Queues any other work on the file of a path."""
        while self._bytes >= BUFFER_BYTES_MAX:
            self._block(BLOCK_SECONDS)
        self._blocks.pop(path, None)
        self._queued.append((path, task))
        self._queued_bytes += TASK_BYTES
        if self._timer is None:  # timers run before the end of the round, which sends messages
            self._timer = self._reactor.after(0, lambda: self._wait(PATIENCE_SECONDS))

    def finish(self, seconds: float) -> bool:
        """Writes the buffer before the logger exits. Returns False if the time has run out."""
        deadline = self._reactor.now() + seconds
        while self._bytes and (left := deadline - self._reactor.now()) > 0:
            self._block(min(left, BLOCK_SECONDS))
        return not self._bytes

    def _block(self, seconds: float) -> None:
        """Waits while no timer can run. The node must hear why, or it kills a stopping logger."""
        self._wait(seconds)
        if self._batch:
            self._stalled()

    def _drop(self, lines: bytes) -> None:
        if not self._dropped:
            self._dropped_in = self._folder_of(self._path)
        if not self._dropped or self._reactor.now() > self._told_at + STALL_SECONDS:
            self._told_at = self._reactor.now()  # the node forgets it after a while
            self._send(LinesDropped(self._dropped_in, STALLED))
        self._dropped += lines.count(b"\n")

    # ------------------------------------------------------------ batches

    def _wait(self, seconds: float) -> None:
        """Begins a batch unless one is running, and waits at most this time for its end."""
        if self._queued and not self._batch:
            self._batch, self._queued = self._queued, []
            self._batch_bytes, self._queued_bytes = self._queued_bytes, 0
            self._blocks = {}
            self._set_timer(self._reactor.after(STALL_SECONDS, self._stalled))
            if self._has_thread:
                os.write(self._order, b".")
            else:
                self._run_batch()
        if is_readable(self._done, seconds):
            self._ended()

    def _set_timer(self, timer: Timer | None) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = timer

    def _stalled(self) -> None:
        self._is_stalled = True
        self._send(DiskStalled(self._folder_of(self._path)))

    def _serve(self) -> None:
        while os.read(self._orders, 1):
            self._run_batch()

    def _run_batch(self) -> None:
        try:
            for path, task in self._batch:
                self._path = path  # the event loop names its folder if this task stalls
                task()
        except BaseException as error:
            self._error = error
        os.write(self._signal_done, b".")

    def _ended(self) -> None:
        os.read(self._done, 1)
        self._batch = []
        self._batch_bytes = 0
        self._set_timer(None)
        if self._queued:
            self._timer = self._reactor.after(0, lambda: self._wait(0))

        if self._is_stalled:
            self._is_stalled = False
            self._send(DiskStalled(""))
        if self._dropped and self._bytes < BUFFER_BYTES:
            self._send(LinesDropped(self._dropped_in, ""))
            text = f"{phrases.LOG_FILES} are being written again"
            count = f"{self._dropped} lines were dropped ({self._dropped_in})"
            self._send(LoggerProblem(f"{text}; {count}"))
            self._dropped = 0
        while self.news:
            self._send(self.news.pop(0))

        if self._error is not None:  # the node starts a new logger
            raise self._error
        self._has_room()
