"""Reloads by SIGHUP: the node runs `otp reload` with the file that it was started from."""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import IO

from otp.core.frames import NodeConfig
from otp.core.system.frozen import python_command
from otp.core.system.linux import create_memory_file


class Reloads:
    """Runs `otp reload`, one at a time. `done` is called with the text of the error, or ""."""

    def __init__(self, config: NodeConfig, done: Callable[[str], None]) -> None:
        self._config, self._done = config, done
        self._pid = 0  # of a running `otp reload`
        self._errors: IO[bytes]
        self._again = False

    def start(self) -> None:
        """Runs `otp reload`, or runs it again after the one that is running."""
        self._again = self._pid != 0
        if self._again:
            return
        command = python_command("otp", "reload", *self._config.reload)
        command += ["--run-dir", self._config.run_dir]
        command += ["--json"] if self._config.log == "json" else []
        self._errors = os.fdopen(create_memory_file("otp-reload"), "rb")
        stderr = (os.POSIX_SPAWN_DUP2, self._errors.fileno(), 2)
        try:
            self._pid = os.posix_spawn(command[0], command, os.environ, file_actions=[stderr])
        except OSError as error:
            self._errors.close()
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
