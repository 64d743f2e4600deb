"""Applies changed files to a running node, by starting `otp reload` or the file watcher.

They read the file that the node was started from, which the node itself never does.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Callable
from contextlib import ExitStack
from typing import IO

from otp.core.protocol.frames import NodeConfig
from otp.core.system.frozen import python_command
from otp.core.system.linux import create_memory_file, kill_quietly, spawn, spawn_session


def _command(config: NodeConfig, module: str, *words: str) -> list[str]:
    as_json = ["--json"] if config.log == "json" else []
    return python_command(module, *words, "--run-dir", config.run_dir, *as_json)


class WatcherProcess:
    """Runs the file watcher of `otp run --watch`, and calls `report_problem` if it fails."""

    def __init__(self, config: NodeConfig, report_problem: Callable[[str], None]) -> None:
        self._config = config
        self._report_problem = report_problem
        self._pid = 0

    def start(self) -> None:
        """Starts the watcher, if the node needs one. Its own session keeps Ctrl-C from it."""
        if self._pid or not self._config.watch:
            return
        command = _command(self._config, "otp.cli.watch", *self._config.watch)
        try:
            self._pid = spawn_session(command)
        except OSError as error:
            self._report_problem(f"cannot watch files: {error}; restart the node")

    def stop(self) -> None:
        """Kills the watcher. The node reaps it like an orphan."""
        if self._pid:
            kill_quietly(self._pid, signal.SIGKILL)
        self._pid = 0

    def exited(self, pid: int) -> None:
        """Handles the exit of any child of the node."""
        if pid == self._pid:
            self._pid = 0
            self._report_problem(
                "the watcher exited, so file changes no longer trigger restarts; restart the node"
            )


class Reloads:
    """Runs `otp reload` at SIGHUP, one at a time. `done` gets the text of the error, or ""."""

    def __init__(self, config: NodeConfig, done: Callable[[str], None]) -> None:
        self._config = config
        self._done = done
        self._pid = 0  # of a running `otp reload`
        self._errors: IO[bytes]
        self._again = False

    def start(self) -> None:
        """Runs `otp reload`, or runs it again after the one that is running."""
        self._again = self._pid != 0
        if self._again:
            return
        command = _command(self._config, "otp", "reload", *self._config.reload)
        try:
            with ExitStack() as unless_started:
                self._errors = unless_started.enter_context(
                    open(create_memory_file("otp-reload"), "rb")
                )
                stderr = (os.POSIX_SPAWN_DUP2, self._errors.fileno(), 2)
                self._pid = spawn(command, os.environ, [stderr])
                unless_started.pop_all()
        except OSError as error:
            self._done(f"cannot run `otp reload`: {error}; send SIGHUP again")

    def stop(self) -> None:
        """Starts no further reload."""
        self._again = False

    def exited(self, pid: int, status: int) -> None:
        """Handles the exit of any child of the node."""
        if pid != self._pid:
            return
        self._pid = 0
        with self._errors:
            self._errors.seek(0)
            text = self._errors.read().decode(errors="replace").strip()
        self._done((text or "`otp reload` was killed; send SIGHUP again") if status else "")
        if self._again:
            self.start()
