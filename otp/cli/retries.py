"""Tells of children that are down although the node has carried out a command."""

from __future__ import annotations

import argparse
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from posixpath import dirname

from otp.cli.command import connection_to
from otp.client.control.diff import DiffLine
from otp.client.control.limits import ANSWER_SECONDS_MAX
from otp.client.control.start_check import NodeExited, NotUp, retry_notes
from otp.client.nodes.run_dir import exit_text
from otp.core.errors import OtpError
from otp.core.protocol.paths import is_in_any
from otp.core.requests import GetDeclared, NodeInfo, ProcessInfo
from otp.core.text import shell_word
from otp.core.tree import walk


@contextmanager
def explaining_start(arguments: argparse.Namespace, began: float, root: str = "") -> Iterator[None]:
    """Records an error of `confirm_start`, so that a terminal quotes the child's last lines."""
    attempt = arguments.attempt
    try:
        yield
    except NotUp as error:
        attempt.outcome = exit_text(attempt.run_dir)
        remedies = [
            f"fix the cause, then use `otp restart {shell_word(error.path)}`",
            "`otp reload` applies an edited tree or `env_file`",
        ]
        if root and _may_give_up(attempt.run_dir, error.path):
            remedies.append("if the node has given up by then, repeat `otp run -d`")
        attempt.record(error.path, error.cause, began, *([] if attempt.outcome else remedies))
        raise
    except NodeExited as error:
        attempt.record(root, str(error), began)
        raise


def _may_give_up(run_dir: str, path: str) -> bool:
    """Whether a crash of this child can end a new node, after `otp run` has ceased to wait."""
    with suppress(OtpError, OSError, EOFError), connection_to(run_dir) as control:
        tree = control.ask(GetDeclared(), timeout=ANSWER_SECONDS_MAX).tree
        above = (one for at, _, one in walk(tree, f"{tree.id}/") if is_in_any(path, [at]))
        return not any(one.give_up for one in above)
    return True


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
    except OtpError, OSError, EOFError:  # the command has succeeded, even if the node has ended
        return []
    return [row for row in rows if is_in_any(row.path, paths)]
