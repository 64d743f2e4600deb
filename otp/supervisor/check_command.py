"""Runs the `check` of a child once, and keeps its last lines.

The node reads the output itself, since it may have no logger, and the lines belong to the command
that has asked for the update. Like a probe, the check is a process of its own, so the zygote kills
its orphans.
"""

from __future__ import annotations

import os

from otp.core.loop.reactor import Descriptor, Reactor
from otp.core.messages import Reason
from otp.core.tree import WireChild
from otp.supervisor.spawner import ChildProcess, Spawner

OUTPUT_BYTES_MAX = 8 * 1024
"""How much of the end of a check's output is kept."""
PIPE_BYTES_MAX = 1024 * 1024
"""The most that a pipe can hold, so one read empties it."""


class CheckCommand:
    """One run of a check. `reason` is set at its exit. The caller must `close` it."""

    def __init__(self, spawner: Spawner, reactor: Reactor) -> None:
        self.reason: Reason | None = None
        self._spawner = spawner
        self._reactor = reactor
        self._process: ChildProcess | None = None
        self._pipe: Descriptor | None = None
        self._output = b""

    def start(self, spec: WireChild, environ: dict[bytes, bytes] | None) -> None:
        """Starts the process. `Launcher.for_check` returns the arguments."""
        self._process, _ = self._spawner.spawn(spec, "", self, environ=environ)

    @property
    def is_running(self) -> bool:
        """False after its exit, and also after the loss of the zygote, which reports no exit."""
        return self._process is not None and self._process.serial in self._spawner.processes

    @property
    def lines(self) -> tuple[str, ...]:
        """The last lines of stdout and stderr, without the empty ones."""
        lines = self._output.decode(errors="replace").split("\n")
        return tuple(line.rstrip() for line in lines if line.strip())

    def close(self) -> None:
        """Kills the check if it still runs, and reads the rest of its output."""
        if self._process is not None and self.is_running:
            self._spawner.kill(self._process)
        self._read()
        self._close_pipe()

    def output_pipes(self) -> tuple[int, ...]:
        """Returns the ends for stdout and stderr, which the spawner closes. Raises OSError."""
        reading, writing = os.pipe2(os.O_CLOEXEC)
        self._pipe = Descriptor(reading)
        try:
            os.set_blocking(reading, False)
            self._reactor.read(self._pipe, self._read)
            return os.dup(writing), writing  # one pipe keeps the order of the lines
        except OSError:
            os.close(writing)
            raise

    def _read(self) -> None:
        if self._pipe is None:
            return
        try:
            data = os.read(self._pipe.fileno(), PIPE_BYTES_MAX)
        except BlockingIOError:
            return
        if data:
            self._output = (self._output + data)[-OUTPUT_BYTES_MAX:]
        else:
            self._close_pipe()

    def _close_pipe(self) -> None:
        if self._pipe is not None:
            self._reactor.forget(self._pipe)
            os.close(self._pipe.fileno())
            self._pipe = None

    # ------------------------------------------------------------ see `ProcessOwner`

    def process_started(self, process: ChildProcess) -> None:
        """Only the exit matters."""

    def process_ignored(self, process: ChildProcess) -> None:
        """Only the exit matters."""

    def process_exited(self, process: ChildProcess, reason: Reason) -> None:
        self.reason = reason
