"""Computes how long a program waits for its new node, and explains a start that takes longer."""

from __future__ import annotations

import math
from contextlib import closing

from otp.client.control_connection import ControlConnection
from otp.core.errors import OtpError
from otp.core.requests import NodeInfo, ProcessInfo
from otp.core.tree import WireChild, WireSupervisor

START_SECONDS_MAX = 120.0
"""Timeout for the start of the whole tree. Longer timeouts of its children are added to it."""
ANSWER_SECONDS_MAX = 5.0
"""How long the node may take to say which children are late."""
NAMES_MAX = 3
"""How many late children an error names."""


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


def timeout_text(run_dir: str, seconds: float, *, is_from_flag: bool) -> str:
    """Returns the error for a tree that is still starting. The node must not be stopping yet."""
    text = f"the tree did not start within {seconds:g} s"
    try:
        with closing(ControlConnection.of(run_dir)) as control:
            rows: list[ProcessInfo] = control.ask(NodeInfo(), timeout=ANSWER_SECONDS_MAX)
    except OtpError, OSError:
        return f"{text}, and the node does not answer"
    late = [row for row in rows if row.state in ("starting", "unready", "restarting")]
    if late:
        text += f": still waiting for {', '.join(row.path for row in late[:NAMES_MAX])}"
        if len(late) > NAMES_MAX:
            text += f" and {len(late) - NAMES_MAX} more"
    elif not any(row.type == "supervisor" for row in rows):
        text += ": the node is still importing the modules of its workers"
    if is_from_flag:
        return f"{text}; to wait longer, raise --timeout"
    field = "`start_timeout`"
    if late and (late[0].state == "unready" or late[0].type == "program"):
        field = "`ready` timeout"
    return f"{text}; to wait longer, set the child's {field} to more than {seconds:g} s"
