"""Runs a command on a terminal of a given width."""

import contextlib
import os
import re
import subprocess
import termios
import threading
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

SECONDS_MAX = 90


@contextlib.contextmanager
def terminal(columns: int, typed: str = "") -> Iterator[tuple[int, list[str]]]:
    """Yields the descriptor of a terminal, and a list that gets its lines after the block.

    With 0 columns, its width is unknown. What is `typed` is not echoed.
    """
    ours, theirs = os.openpty()
    termios.tcsetwinsize(theirs, (40, columns))
    modes = termios.tcgetattr(theirs)
    modes[3] &= ~termios.ECHO
    termios.tcsetattr(theirs, termios.TCSANOW, modes)
    os.write(ours, typed.encode())
    data = bytearray()
    end = b"\0the end\0"  # a node in the background may keep the terminal open

    def read() -> None:
        while end not in data:
            data.extend(os.read(ours, 65536))

    reader = threading.Thread(target=read, daemon=True)
    reader.start()
    lines: list[str] = []
    try:
        yield theirs, lines
    finally:
        os.write(theirs, end)
        reader.join()
        os.close(theirs)
        os.close(ours)
    lines += screen_lines(data.partition(end)[0].decode())


def screen_lines(output: str) -> list[str]:
    """Returns the lines that stay on the screen, without colours. Long lines are not broken."""
    plain = re.sub(r"\033\[[0-9;?]*[A-Za-z]", "", output).replace("\r\n", "\n")
    lines = [line.rpartition("\r")[2].rstrip() for line in plain.split("\n")]
    return lines if lines[-1] else lines[:-1]


def on_terminal(
    command: Sequence[str],
    columns: int,
    *,
    env: Mapping[str, str] | None = None,
    typed: str = "",
    **options: Any,
) -> tuple[int, list[str]]:
    """Returns the exit code and the screen. `options`, such as `stdout`, go to `subprocess.run`."""
    with terminal(columns, typed) as (descriptor, lines):
        done = subprocess.run(
            command,
            env={**(os.environ if env is None else env), "TERM": "xterm"},
            timeout=SECONDS_MAX,
            check=False,
            **{"stdin": descriptor, "stdout": descriptor, "stderr": descriptor, **options},
        )
    return done.returncode, lines


def too_wide(lines: Sequence[str], columns: int) -> list[str]:
    """Returns the lines that exceed the width although they could be broken between words.

    A command between backticks is one word, and a label such as "note:" keeps its first word.
    """
    whole = re.compile(r" *(\S+: )?(`[^`]*`|\S)+")
    return [line for line in lines if len(line) > columns and not whole.fullmatch(line)]
