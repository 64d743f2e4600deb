"""Finds the servers of `otp on-demand` that have failed or had to be killed.

A failed child with `autostart: false` is normally the business of whoever has started it. Here,
that is a relay, so nobody would notice.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from otp.client.control.limits import ANSWER_SECONDS_MAX
from otp.core.protocol.paths import is_in_any, is_within
from otp.core.requests import Condition, GetDeclared, ProcessInfo
from otp.core.status.states import is_down, state_name
from otp.core.text import one_line, shell_word
from otp.spec.relays import relayed_paths

if TYPE_CHECKING:
    from otp.client.nodes.control_connection import ControlConnection

IN_TRANSITION = ("starting", "unready", "waiting", "restarting", "recycling", "stopping")


def wake_conditions(
    control: ControlConnection, rows: Sequence[ProcessInfo], found: Sequence[Condition]
) -> Iterator[Condition]:
    """Yields a condition for each such server. `found` are those of the node. Raises OtpError."""
    kills = [one for one in found if one.kind == "forced_stop"]
    has_trouble = kills or any(is_down(row) or _has_failed(row) for row in rows)
    # A relay is a program. Most nodes need not send their tree, which may be large.
    if not has_trouble or not any(row.type == "program" for row in rows):
        return

    servers = relayed_paths(control.ask(GetDeclared(), timeout=ANSWER_SECONDS_MAX).tree)
    for row in rows:
        if row.path not in servers:
            continue
        own = [one for one in rows if is_within(one.path, row.path)]
        cause = row.last_exit if _has_failed(row) or _is_trying_again(own) else failure_of(own)
        if cause:
            text = f"failed after a start on demand ({one_line(cause)})"
            advice = f"see `otp logs {shell_word(row.path)}`, fix the cause, and connect again"
            yield Condition("failed_wake", f"{text}; {advice}", row.path, row.failing_since)

    for kill in kills:
        if is_in_any(kill.path, servers):
            text = f"its last stop may have lost data ({kill.text})"
            advice = "raise `shutdown`, or check `stop_command` and `stop_signal`"
            yield Condition("killed_server", f"{text}; {advice}", kill.path, kill.since)


def failure_of(rows: Sequence[ProcessInfo]) -> str:
    """Returns why a server that is still being retried cannot serve, or "".

    `rows` are its own and all below it. With `give_up: wait`, no start ever fails for good.
    """
    if not ready_pids(rows):
        for row in rows:
            if (
                is_down(row)
                and row.last_exit not in ("", "shutdown")
                and (row.failing_since or row.state == "restarting")
            ):
                return f"{row.path}: {row.last_exit}"
    return ""


def _has_failed(row: ProcessInfo) -> bool:
    if row.autostart:
        return False
    if state_name(row) == "stopped":  # a supervisor that fails shuts down, and adds the cause
        return row.last_exit != "shutdown" and not (row.paused or row.kept)
    return state_name(row) == "failed"


def _is_trying_again(rows: Sequence[ProcessInfo]) -> bool:
    """Whether a server has failed, and its next start has not succeeded yet."""
    row, *below = rows
    if row.last_exit in ("", "normal", "shutdown"):
        return False
    if row.type != "supervisor":  # a stop by force sets `last_exit`, but not `failing_since`
        is_starting = state_name(row) in ("starting", "unready")
        return is_starting and not row.autostart and row.failing_since > 0

    # A supervisor counts as running at once. Children that have never exited are on a first start.
    is_starting = any(is_down(one) and one.autostart and not one.last_exit for one in below)
    return is_starting and row.last_exit != "killed"  # as by its own `shutdown` time


def ready_pids(rows: Sequence[ProcessInfo]) -> frozenset[int]:
    """Returns the pids of a child and of all below it, or none if clients must still wait.

    They do not wait for jobs and keys, nor for a replica while another one is running.
    """
    if not rows or state_name(rows[0]) != "running":
        return frozenset()

    running = [row for row in rows if state_name(row) == "running"]
    serving_groups = {row.path.rpartition("/")[0] for row in running}
    for row in rows[1:]:
        group, _, id = row.path.rpartition("/")
        is_spare = id.isdecimal() and group in serving_groups
        if state_name(row) in IN_TRANSITION and row.autostart and not (row.dynamic or is_spare):
            return frozenset()
    return frozenset(row.pid for row in running if row.pid)
