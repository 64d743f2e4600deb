"""Judges whether a node, or some of its children, are healthy."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

import msgspec

from otp.client.control.limits import ANSWER_SECONDS_MAX
from otp.client.control.selection import find_all
from otp.client.control.updates import including, list_updates
from otp.core.requests import NodeInfo, ProcessInfo, UpdateInfo
from otp.core.states import has_failed_run, is_down

if TYPE_CHECKING:
    from otp.client.control_connection import ControlConnection

CheckDurable = Callable[[list[ProcessInfo], list[ProcessInfo]], tuple[list[dict[str, str]], bool]]
"""(all rows, selected rows) -> (problems of durable children, whether all shards are complete)."""


class Status(msgspec.Struct, frozen=True):
    """The verdict on a node. `named` has the processes that the PATHs themselves select."""

    ok: bool
    at: float
    named: list[ProcessInfo]
    down: list[ProcessInfo]
    failed_jobs: list[ProcessInfo]
    updates: list[UpdateInfo]
    durable: list[dict[str, str]]
    has_all_shards: bool


def status(
    control: ControlConnection,
    paths: Sequence[str],
    check_durable: CheckDurable,
    *,
    jobs: bool = False,
) -> Status:
    """Judges these children, or all. With `jobs`, a failed job is not ok. Raises OtpError."""
    everything = control.ask(NodeInfo(), timeout=ANSWER_SECONDS_MAX)
    rows, named = selected_rows(paths, everything)
    now = time.time()
    durable, has_all_shards = check_durable(everything, rows)
    down = [*filter(is_down, rows)]
    failed_jobs = [*filter(has_failed_run, rows)]
    infos = including(list_updates(control, ANSWER_SECONDS_MAX), [row.path for row in named])
    updates = [info for info in infos if info.state not in ("done", "cancelled")]
    is_ok = has_all_shards and not (down or (jobs and failed_jobs))
    return Status(is_ok, now, named, down, failed_jobs, updates, durable, has_all_shards)


def selected_rows(
    paths: Sequence[str], rows: list[ProcessInfo]
) -> tuple[list[ProcessInfo], list[ProcessInfo]]:
    """The processes that these PATHs name with all below them, and only these; all without any.

    Raises OtpError for an unknown name.
    """
    named = [target.row for target in find_all(rows, paths)]
    wanted = tuple(f"{row.path}/" for row in named)
    return [row for row in rows if not named or f"{row.path}/".startswith(wanted)], named
