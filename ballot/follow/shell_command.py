"""Runs the command of `ballot follow`, and never lets it outlive this program."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import tempfile
from contextlib import suppress

import otp

COMMAND_SECONDS_MAX = 60.0
START_SECONDS_MAX = 30.0
OUTPUT_BYTES_MAX = 1_000_000
"""The end of what a command has printed. More is not shown."""


def _run(command: str, content: bytes, seconds: float) -> tuple[str, bytes]:
    """Runs a command in a process of `otp`, which ends with this program, also after `kill -9`."""
    with tempfile.TemporaryFile() as output, tempfile.TemporaryFile() as given:
        given.write(content)
        given.seek(0)
        running = subprocess.Popen(
            command,
            shell=True,  # people write it like in a terminal
            stdin=given,
            stdout=output,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
        try:
            code = running.wait(seconds)
            problem = f"the command has ended with code {code}" if code else ""
        except subprocess.TimeoutExpired:
            problem = f"the command took longer than {seconds:g} s"
        finally:
            with suppress(ProcessLookupError):
                os.killpg(running.pid, signal.SIGKILL)  # also what it has left in the background
            running.wait()
        output.seek(max(0, output.seek(0, os.SEEK_END) - OUTPUT_BYTES_MAX))
        return problem, output.read()


class ShellCommand:
    """Runs one command again and again."""

    _node: otp.StartedNode

    def __init__(self, command: str, *, seconds_max: float = COMMAND_SECONDS_MAX) -> None:
        self._command, self._seconds = command, seconds_max

    def __enter__(self) -> ShellCommand:
        tree = otp.Supervisor("follow", [otp.task_supervisor("tasks")])
        self._node = otp.start(tree, log="none")
        return self

    def __exit__(self, *_: object) -> None:
        self._node.close()

    def run(self, content: bytes) -> str:
        """Runs the command with this standard input. Returns what was wrong, or nothing."""
        try:
            task = self._node.start_task(_run, self._command, content, self._seconds)
            problem, output = task.result(self._seconds + START_SECONDS_MAX)
        except otp.OtpError as error:
            return f"the command was stopped: {error}"
        sys.stdout.buffer.write(output)
        sys.stdout.flush()
        return problem
