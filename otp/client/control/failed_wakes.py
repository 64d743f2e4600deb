"""Finds the servers of `otp on-demand` that have failed, as opposed to sleeping.

A failed child with `autostart: false` is normally the business of whoever has started it. Here,
that is a relay, so nobody would notice.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from otp.client.control.limits import ANSWER_SECONDS_MAX
from otp.core.paths import is_below
from otp.core.requests import Condition, GetDeclared, ProcessInfo
from otp.core.states import is_down, state_name
from otp.core.text import one_line
from otp.spec.relays import relayed_paths

if TYPE_CHECKING:
    from otp.client.control_connection import ControlConnection


def failed_wakes(control: ControlConnection, rows: Sequence[ProcessInfo]) -> Iterator[Condition]:
    """Yields a condition for each such server. Raises OtpError."""
    failed = [row for row in rows if _has_failed(row) or _is_trying_again(row, rows)]
    # A relay is a program. Most nodes need not send their tree, which may be large.
    if not failed or not any(row.type == "program" for row in rows):
        return

    servers = relayed_paths(control.ask(GetDeclared(), timeout=ANSWER_SECONDS_MAX).tree)
    for row in failed:
        if row.path in servers:
            text = f"failed after a start on demand ({one_line(row.last_exit)})"
            advice = f"see `otp logs {row.path}`, fix the cause, and connect again"
            yield Condition("failed_wake", f"{text}; {advice}", row.path, row.failing_since)


def _has_failed(row: ProcessInfo) -> bool:
    if row.autostart:
        return False
    if state_name(row) == "stopped":  # a supervisor that fails shuts down, and adds the cause
        return row.last_exit != "shutdown" and not (row.paused or row.kept)
    return state_name(row) == "failed"


def _is_trying_again(row: ProcessInfo, rows: Sequence[ProcessInfo]) -> bool:
    """Whether a child has failed, and its next start has not succeeded yet."""
    if row.last_exit in ("", "normal", "shutdown"):
        return False
    if row.type != "supervisor":  # a stop by force sets `last_exit`, but not `failing_since`
        is_starting = state_name(row) in ("starting", "unready")
        return is_starting and not row.autostart and row.failing_since > 0

    # A supervisor counts as running at once. Children that have never exited are on a first start.
    below = (one for one in rows if is_below(one.path, row.path))
    return any(is_down(one) and one.autostart and not one.last_exit for one in below)
