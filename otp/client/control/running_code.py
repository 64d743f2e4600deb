"""Compares the code that a node runs with the code on disk."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from otp.client.control.limits import ANSWER_SECONDS_MAX
from otp.core.errors import Undecodable
from otp.core.requests import GetReleases, ProcessInfo, ReleaseInfo

if TYPE_CHECKING:
    from otp.client.control_connection import ControlConnection

COMPARE_SECONDS_MAX = 3.0
"""How long to wait while the node reads the project's files. A slow disk must not fail a check."""


def releases_of(control: ControlConnection, *, compare: bool) -> ReleaseInfo:
    """Returns the releases of a node; none if it is too old to have any. Raises OtpError."""
    from otp.client.control_connection import NoReplyInTime  # late: `--help` needs no client

    seconds = COMPARE_SECONDS_MAX if compare else ANSWER_SECONDS_MAX
    try:
        info: ReleaseInfo = control.ask(GetReleases(compare), timeout=seconds)
    except Undecodable:
        return ReleaseInfo(problem="this node is too old for `otp deploy`; restart it")
    except NoReplyInTime:
        if not compare:
            raise
        return releases_of(control, compare=False)
    return info


def workers_at(rows: Sequence[ProcessInfo], paths: Sequence[str]) -> list[ProcessInfo]:
    """Returns the Python workers at or below these full paths."""
    below = tuple(f"{path}/" for path in paths)
    return [row for row in rows if row.type == "worker" and f"{row.path}/".startswith(below)]


def old_code_notes(releases: ReleaseInfo, workers: Sequence[ProcessInfo]) -> list[str]:
    """Returns a note if a plain restart may not give these workers the code on disk.

    Without any `workers`, the note is about a worker that has yet to be added.
    """
    if not releases.current:
        why = releases.problem or "no sources were saved for `otp deploy`"
        return [f"Python workers keep the code that the node has loaded: {why}"]
    running = {row.release for row in workers if row.release} or {releases.current}
    old = ", ".join(sorted(running - {releases.on_disk}))
    if not (old and releases.on_disk):
        return []
    remedy = "to load them, use `otp deploy` or --new-code"
    return [f"Python workers keep running {old}, although the files have changed; {remedy}"]
