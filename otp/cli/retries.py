"""Notes on children that are still down after a command that has succeeded."""

from __future__ import annotations

from collections.abc import Sequence
from posixpath import dirname

from otp.cli.command import connection_to
from otp.client.control.diff import DiffLine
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


def notes_after_reload(run_dir: str, changes: Sequence[DiffLine]) -> list[str]:
    """Asks a node for the notes on the changed children and their descendants."""
    rows = rows_below(run_dir, [line.path.partition("/")[0] for line in changes])
    changed = [line.path for line in changes]
    notes = retry_notes([row for row in rows if is_in_any(row.path, changed)])
    states = {row.path: row.state for row in rows}
    for line in changes:
        group = dirname(line.path)
        # A running supervisor has a row for each child, except a `temporary` one that has exited.
        is_gone = group not in states and states.get(dirname(group)) == "running"
        if line.change == "add" and is_gone and not is_in_any(group, changed):
            notes.append(f"{line.path} is not running, since {group} has exited; restart the node")
    return notes


def rows_below(run_dir: str, paths: Sequence[str]) -> list[ProcessInfo]:
    """Returns the processes at and below these paths, or none if the node has ended."""
    try:
        with connection_to(run_dir) as control:
            rows: list[ProcessInfo] = control.ask(NodeInfo(), timeout=ANSWER_SECONDS_MAX)
    except (OtpError, OSError, EOFError):  # the command has succeeded, even if the node has ended
        return []
    return [row for row in rows if is_in_any(row.path, paths)]
