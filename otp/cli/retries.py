"""Notes on children that are still down after a command that has succeeded."""

from __future__ import annotations

from collections.abc import Sequence

from otp.cli.command import connection_to
from otp.client.control.limits import ANSWER_SECONDS_MAX
from otp.core.errors import OtpError
from otp.core.paths import is_in_any
from otp.core.requests import NodeInfo, ProcessInfo


def retry_notes(rows: Sequence[ProcessInfo]) -> list[str]:
    """Returns a line for each child that did not start, and for each that waits for one."""
    notes = []
    for row in rows:
        is_trying_again = row.state in ("starting", "unready") and row.last_exit
        if row.status == "recycling":
            continue
        if row.waits:
            siblings = ", ".join(row.waits_for) or "an earlier child"
            notes.append(f"{row.path} is waiting for {siblings} to become ready")
        elif row.state == "restarting" or is_trying_again:
            notes.append(f"{row.path} is not running and will be retried ({row.last_exit})")
    return notes


def retry_notes_below(run_dir: str, paths: Sequence[str]) -> list[str]:
    """Asks a node for the notes on these paths and their descendants."""
    return retry_notes(rows_below(run_dir, paths))


def rows_below(run_dir: str, paths: Sequence[str]) -> list[ProcessInfo]:
    """Returns the processes at and below these paths, or none if the node has ended."""
    try:
        with connection_to(run_dir) as control:
            rows: list[ProcessInfo] = control.ask(NodeInfo(), timeout=ANSWER_SECONDS_MAX)
    except (OtpError, OSError, EOFError):  # the command has succeeded, even if the node has ended
        return []
    return [row for row in rows if is_in_any(row.path, paths)]
