"""Turns the exceptions that real nodes contain into failures of tests and random runs.

Simulators and unit tests need none of this: outside a running node, nothing is contained.
"""

from __future__ import annotations

import os
import tempfile
from pathlib import Path
from typing import Self

from otp.node.mistakes import FILE_VARIABLE


class MistakesFile:
    """All nodes that start within the block append their tracebacks. Its end checks for them."""

    def __enter__(self) -> Self:
        # Nodes of other users write here too. In /tmp itself, the kernel may refuse them.
        self._folder = tempfile.TemporaryDirectory(prefix="mistakes")
        os.chmod(self._folder.name, 0o711)
        self._path = Path(self._folder.name, "tracebacks")
        self._path.touch()
        self._path.chmod(0o666)
        self._outer = os.environ.get(FILE_VARIABLE)
        os.environ[FILE_VARIABLE] = str(self._path)
        return self

    def take(self) -> str:
        """Returns the tracebacks since the last call."""
        text = self._path.read_text(encoding="utf-8", errors="replace")
        if text:
            os.truncate(self._path, 0)
        return text

    def check(self) -> None:
        if text := self.take():
            raise AssertionError(f"a node has contained an exception:\n{text}")

    def __exit__(self, *error: object) -> None:
        os.environ.pop(FILE_VARIABLE, None)
        if self._outer is not None:
            os.environ[FILE_VARIABLE] = self._outer
        with self._folder:
            self.check()
