"""Quotes what programs wrote to stderr after their `reload_signal`.

A program that rejects its new configuration usually says so, and goes on with the old one. The node
cannot tell that from a success, so the user gets to read the lines.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping

from otp.cli.command import OK, complain
from otp.client.control.last_output import errors_since
from otp.core.text import one_line, shell_word

LINES_MAX = 12
"""The first lines are the answer to the signal. So many fit on a screen with the rest."""
LINE_CHARS_MAX = 300


def quote_errors(run_dir: str, signalled: Mapping[str, float]) -> None:
    """Prints the lines of each program. `signalled` has the times of the signals, by path."""
    for path, since in signalled.items():
        lines = errors_since(run_dir, path, since)
        if not lines:
            continue
        complain(OK, f"otp restart: {path} wrote to stderr after its `reload_signal`:")
        for line in lines[:LINES_MAX]:
            print(f"  | {one_line(line, LINE_CHARS_MAX)}", file=sys.stderr)
        if len(lines) > LINES_MAX:
            print(f"  more: `otp logs {shell_word(path)}`", file=sys.stderr)
