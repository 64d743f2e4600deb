"""The progress of `otp bench`, on stderr: a bar in a terminal, and otherwise a few lines."""

from __future__ import annotations

import math
import os
import sys
from contextlib import suppress

from otp.bench.benchmark import Progress
from otp.cli.command import OK, complain

BAR_CELLS = 20
COLUMNS = 80
"""The width of a terminal that does not tell its own."""
_CLEAR = "\r\033[K"


class ProgressBar:
    """Shows the progress of a benchmark.

    It draws only when called: a thread of its own would compete with the restarts.
    """

    def __init__(self) -> None:
        self._is_terminal = sys.stderr.isatty() and os.environ.get("TERM") != "dumb"
        self._cells = "█░" if "utf" in (sys.stderr.encoding or "").lower() else "#-"
        self._said: set[str] = set()
        self._last_line = ""

    def show(self, progress: Progress) -> None:
        """Replaces the bar. Without a terminal, names each reason for a wait once."""
        with suppress(OSError):  # the terminal was closed, and the tree must still stop
            if self._is_terminal:
                columns = os.get_terminal_size(sys.stderr.fileno()).columns or COLUMNS
                self._draw(bar_line(progress, self._cells)[: columns - 1])
            elif progress.why and progress.why not in self._said:
                self._said.add(progress.why)
                complain(OK, f"otp bench: {_waiting(progress)}")

    def close(self) -> None:
        """Removes the bar."""
        with suppress(OSError):
            self._draw("")

    def _draw(self, line: str) -> None:
        if line != self._last_line:
            self._last_line = line
            sys.stderr.write(f"{_CLEAR}{line}")
            sys.stderr.flush()


def bar_line(progress: Progress, cells: str) -> str:
    """Returns the bar and its text. `cells` has the character of a full and of an empty cell."""
    full = BAR_CELLS * progress.done // progress.total
    bar = cells[0] * full + cells[1] * (BAR_CELLS - full)
    doing = _waiting(progress) if progress.why else progress.doing
    return f"{bar} {progress.done}/{progress.total}  {doing}"


def _waiting(progress: Progress) -> str:
    return f"waiting {math.ceil(progress.seconds)} s for {progress.why}"
