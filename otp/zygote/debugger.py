"""`breakpoint()` in a worker, whose own stdin is /dev/null: opens pdb on the node's terminal."""

from __future__ import annotations

import os
import sys
from contextlib import suppress
from functools import cache
from typing import Any, TextIO


def find_terminal() -> str:
    """Returns the terminal of the node's output, or "". Call it in the zygote, which shares that.

    The zygote keeps the terminal open, so no later login can get the same name.
    """
    for fd in (2, 1):
        with suppress(OSError):
            return os.ttyname(fd)
    return ""


def stop_here(terminal: str, path: str, /, *args: Any, **options: Any) -> Any:
    """The `sys.breakpointhook` of the worker at `path`."""
    frame = sys._getframe(1)
    problem = "the node has no terminal; start it in one, with `otp run` or `pytest -s`"
    if terminal:
        try:
            streams = _streams(terminal)
        except OSError as error:
            problem = f"cannot open the node's terminal {terminal}: {error.strerror}"
        else:
            if header := options.pop("header", None):
                print(header, file=streams[1])
            return _debugger(terminal, path, *streams).set_trace(frame, *args, **options)
    place = f"{frame.f_code.co_filename}:{frame.f_lineno}"
    print(f"{path}: skipping breakpoint() at {place}: {problem}", file=sys.stderr)
    return None


def _open(terminal: str) -> int:
    return os.open(terminal, os.O_RDWR | os.O_NOCTTY)


@cache
def _streams(terminal: str) -> tuple[TextIO, TextIO]:
    return os.fdopen(_open(terminal)), os.fdopen(_open(terminal), "w", buffering=1)


def _debugger(terminal: str, path: str, stdin: TextIO, stdout: TextIO) -> Any:
    import fcntl
    import pdb  # most workers never need it

    class OneAtATime(pdb.Pdb):
        """A debugger that takes turns at the terminal with those of other workers.

        It holds the lock only while it prompts, since a step may call a worker that stops too.
        """

        def interaction(self, *args: Any, **options: Any) -> None:
            lock = _open(terminal)
            try:
                fcntl.flock(lock, fcntl.LOCK_EX)  # waits for a person, as the prompt does
                super().interaction(*args, **options)
            finally:
                os.close(lock)

    debugger = OneAtATime(stdin=stdin, stdout=stdout, nosigint=True)
    debugger.prompt = f"{path} (Pdb) "
    return debugger
