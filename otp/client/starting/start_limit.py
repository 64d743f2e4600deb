"""Computes how long a program waits for its new node, and explains a start that takes longer."""

from __future__ import annotations

import math
from collections.abc import Collection, Sequence
from contextlib import closing

from otp.client.nodes.control_connection import ControlConnection
from otp.core.errors import OtpError
from otp.core.protocol.paths import is_in_any
from otp.core.requests import NodeInfo, ProcessInfo
from otp.core.tree import WireChild, WireSupervisor, walk
from otp.spec.diff import is_awaited

START_SECONDS_MAX = 120.0
"""Timeout for the start of the whole tree. Longer timeouts of its children are added to it."""
ANSWER_SECONDS_MAX = 5.0
"""How long the node may take to say which children are late."""
NAMES_MAX = 3
"""How many late children an error names."""


class StillStarting(OtpError):
    """A command has stopped waiting, and its node goes on. `path` is the slow child, or ""."""

    def __init__(self, text: str, path: str = "") -> None:
        super().__init__(text)
        self.path = path


def seconds_for(tree: WireSupervisor) -> float:
    """Returns the timeout for the start of this tree, which may be infinite."""
    return START_SECONDS_MAX + sum(map(_extension, _started_with(tree)))


def _started_with(tree: WireSupervisor) -> list[WireChild]:
    if tree.strategy == "simple_one_for_one":
        return []
    children = []
    for child in tree.children:
        if child.autostart:
            children += _started_with(child) if isinstance(child, WireSupervisor) else [child]
    return children


def _extension(child: WireChild) -> float:
    if child.health is None:
        return 0.0
    seconds = child.health.start_timeout
    if (ready := child.health.ready) is not None:
        if ready.timeout:
            seconds += ready.timeout
        elif ready.how == "after":
            seconds += ready.interval
        elif ready.how != "exit":  # for a job, "infinity" is only the default
            seconds = math.inf
    return seconds if seconds > START_SECONDS_MAX else 0.0


def migrations_of(tree: WireSupervisor) -> set[str]:
    """Returns the full paths of the children with `ready: exit`."""
    return {path for path, spec, _ in walk(tree, f"{tree.id}/") if is_awaited(spec)}


def is_any_running(run_dir: str, paths: Collection[str]) -> bool:
    """Whether the node has a process at or below one of these paths."""
    return any(row.pid and is_in_any(row.path, paths) for row in _rows_of(run_dir))


def still_starting(run_dir: str, seconds: float) -> StillStarting:
    """Returns the error of a command that has waited so long, and leaves its node running."""
    rows = _rows_of(run_dir)
    running = [row for row in _late(rows) if row.pid]
    text = _waiting_text(rows, seconds)
    return StillStarting(text, running[0].path if running else "")


def _rows_of(run_dir: str) -> list[ProcessInfo]:
    """Returns none if the node does not answer."""
    try:
        with closing(ControlConnection.of(run_dir)) as control:
            rows: list[ProcessInfo] = control.ask(NodeInfo(), timeout=ANSWER_SECONDS_MAX)
    except OtpError, OSError:
        return []
    return rows


def _late(rows: Sequence[ProcessInfo]) -> list[ProcessInfo]:
    """Returns the children that hold up the start. Those that only wait for them come last."""
    late = [row for row in rows if row.state in ("starting", "unready", "restarting")]
    return sorted(late, key=lambda row: not row.pid)


def _waiting_text(rows: Sequence[ProcessInfo], seconds: float) -> str:
    text = f"the tree did not start within {seconds:g} s"
    if not rows:
        return f"{text}, and the node does not answer"
    if late := _late(rows):
        text += f": still waiting for {', '.join(row.path for row in late[:NAMES_MAX])}"
        if len(late) > NAMES_MAX:
            text += f" and {len(late) - NAMES_MAX} more"
    elif not any(row.type == "supervisor" for row in rows):
        text += ": the node is still importing the modules of its workers"
    return text


def timeout_text(run_dir: str, seconds: float, *, is_from_flag: bool) -> str:
    """Returns the error for a tree that is still starting. The node must not be stopping yet."""
    rows = _rows_of(run_dir)
    text = _waiting_text(rows, seconds)
    late = _late(rows)
    if not rows:
        return text
    if is_from_flag:
        return f"{text}; to wait longer, raise --timeout"
    field = "`start_timeout`"
    if late and (late[0].state == "unready" or late[0].type == "program"):
        field = "`ready` timeout"
    return f"{text}; to wait longer, set the child's {field} to more than {seconds:g} s"
