"""Keeps programs from blocking on their output while an upgrade leaves the tree without a logger.

The tree's logger is a fork of the zygote, which first imports the workers' modules. That can take
minutes, so an `InterimLogger` reads meanwhile. `LargePipes` cover the moments between two loggers.
"""

from __future__ import annotations

import fcntl
import os
import socket
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import Protocol

from otp.core.codec import encode
from otp.core.loop.reactor import Reactor, Timer
from otp.core.network.transport import CONTROL_FRAME_BYTES_MAX, FrameSocket, ProtocolError
from otp.core.protocol.frames import Control, Shutdown
from otp.core.system.frozen import python_command
from otp.core.system.linux import kill_quietly, spawn_session
from otp.core.tree import LOG_STOP_SECONDS_MAX
from otp.supervisor.spawner import ChildProcess

START_DELAY_SECONDS = 0.5
"""Most zygotes are ready by then, and another process would only delay their workers."""
USUAL_PIPE_BYTES = 16 * os.sysconf("SC_PAGE_SIZE")
PIPE_BYTES_MAX = 1024 * 1024
"""The largest pipe that Linux gives an ordinary user by default."""
ALL_PIPES_BYTES_MAX = 16 * 1024 * 1024
"""A quarter of `pipe-user-pages-soft`. Beyond that limit, all new pipes of the user are tiny."""


class Output(Protocol):
    """Holds the pipes through which programs write to the logger."""

    def pipes(self, process: ChildProcess) -> tuple[int, ...]: ...
    def inherit(self, process: ChildProcess, fds: tuple[int, ...]) -> None: ...
    def orders(self) -> list[tuple[Control, tuple[int, ...]]]: ...


class LargePipes:
    """Enlarges pipes until the end of an upgrade. One that a program has resized stays as it is."""

    def __init__(self, enlarged: Iterable[int]) -> None:
        self.enlarged = set(enlarged)

    def enlarge(self, pipes: Sequence[int]) -> None:
        """Divides the budget among these pipes, as far as the kernel allows."""
        size = PIPE_BYTES_MAX
        while size * len(pipes) > ALL_PIPES_BYTES_MAX:
            size //= 2  # the kernel would round any other size up
        if size <= USUAL_PIPE_BYTES:
            return

        for fd in pipes:
            with suppress(OSError):
                if fcntl.fcntl(fd, fcntl.F_GETPIPE_SZ) == USUAL_PIPE_BYTES:
                    fcntl.fcntl(fd, fcntl.F_SETPIPE_SZ, size)
                    self.enlarged.add(fd)

    def shrink(self, open_pipes: Iterable[int]) -> None:
        """Undoes `enlarge`. A pipe that still holds too much stays large for good."""
        for fd in self.enlarged.intersection(open_pipes):
            with suppress(OSError):
                fcntl.fcntl(fd, fcntl.F_SETPIPE_SZ, USUAL_PIPE_BYTES)
        self.enlarged.clear()


class InterimLogger:
    """A logger that is a child of the node itself. It exits when its connection closes.

    It is not restarted: if it fails, the large pipes remain, and no unread byte is lost.
    """

    def __init__(
        self, reactor: Reactor, output: Output, report_problem: Callable[[str], None]
    ) -> None:
        self._reactor = reactor
        self._output = output
        self._report_problem = report_problem
        self._pid = 0
        self._channel: FrameSocket | None = None
        self._timer: Timer | None = None  # for its start, or for the end of its time to stop
        self._after_exit: Callable[[], None] | None = None

    @property
    def is_running(self) -> bool:
        return self._channel is not None

    def start_soon(self) -> None:
        self._timer = self._reactor.after(START_DELAY_SECONDS, self._start)

    def stop(self, then: Callable[[], None]) -> None:
        """Calls `then` once it has written all that it has read, or at once if it does not run."""
        self._cancel_timer()
        if self._channel is None:
            then()
            return
        self._after_exit = then
        self._timer = self._reactor.after(LOG_STOP_SECONDS_MAX, lambda: kill_quietly(self._pid))
        self._channel.send(encode(Shutdown()))
        self._flush()

    def kill(self) -> None:
        """Ends it at once, and calls off a `stop`."""
        self._after_exit = None
        if self._channel is not None:
            kill_quietly(self._pid)
        self._close()

    def _start(self) -> None:
        try:
            ours, theirs = socket.socketpair()
            self._channel = FrameSocket(ours, frame_bytes_max=CONTROL_FRAME_BYTES_MAX)
            with theirs:
                command = python_command("otp.telemetry.logger")
                self._pid = spawn_session(command, stdin=theirs.fileno())
            self._reactor.read(self._channel, self._read)
            for message, fds in self._output.orders():
                self._channel.send(encode(message), fds)
        except OSError as error:
            self._close()
            self._report_problem(f"no logger runs until the workers' imports have ended: {error}")
            return
        self._flush()

    def _flush(self) -> None:
        assert self._channel is not None
        with suppress(EOFError):  # `_read` handles it
            is_done = self._channel.flush()
            self._reactor.write(self._channel, None if is_done else self._flush)

    def _read(self) -> None:
        """Only its exit matters. The tree's logger will meet, and report, the same problems."""
        assert self._channel is not None
        try:
            self._channel.receive()
        except EOFError, ProtocolError:
            self._close()
            then = self._after_exit
            self._after_exit = None
            if then is not None:
                then()

    def _close(self) -> None:
        self._cancel_timer()
        if self._channel is not None:
            self._reactor.forget(self._channel)
            self._channel.close()
            self._channel = None

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
