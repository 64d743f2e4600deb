"""Compares the code that a node runs with the code on disk."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from msgspec.structs import replace

from otp.client.control.limits import ANSWER_SECONDS_MAX
from otp.core.protocol.release import NOT_COMPARED, UNSAVED
from otp.core.requests import GetDeclared, GetReleases, ProcessInfo, ReleaseInfo
from otp.core.tree import WireChild, WireSupervisor, walk

if TYPE_CHECKING:
    from otp.client.nodes.control_connection import ControlConnection

COMPARE_SECONDS_MAX = 3.0
"""How long to wait while the node reads the project's files. A slow disk must not fail a check."""
STRICT_SECONDS_MAX = 30.0
"""The same for `otp status --strict`, which fails without the comparison."""


def releases_of(control: ControlConnection, *, compare: bool, seconds: float = 0.0) -> ReleaseInfo:
    """Returns the releases of a node. Raises OtpError."""
    from otp.client.nodes.control_connection import NoReplyInTime  # late: `--help` needs no client

    if not seconds:
        seconds = COMPARE_SECONDS_MAX if compare else ANSWER_SECONDS_MAX
    try:
        info: ReleaseInfo = control.ask(GetReleases(compare), timeout=seconds)
    except NoReplyInTime:
        if not compare:
            raise
        info = releases_of(control, compare=False)
        advice = "check the machine's load, its disk and git"
        return _skipped(control, info, f"that took more than {seconds:g} s; {advice}")
    return info


def _skipped(control: ControlConnection, info: ReleaseInfo, reason: str) -> ReleaseInfo:
    """Adds the warning that the comparison is missing, unless the tree has only programs."""
    if info.is_deploying or not info.running:
        return info
    tree = control.ask(GetDeclared(), timeout=ANSWER_SECONDS_MAX).tree
    if not has_workers(tree, [tree.id]):
        return info
    return replace(info, not_compared=f"{NOT_COMPARED}: {reason}")


def notes_for_start(
    control: ControlConnection,
    tree: WireSupervisor,
    rows: Sequence[ProcessInfo],
    paths: Sequence[str],
    *,
    adds: bool = False,
) -> list[str]:
    """Returns a note if the workers at or below these full paths do not get the code on disk."""
    below = tuple(f"{path}/" for path in paths)
    workers = [row for row in rows if row.type == "worker" and f"{row.path}/".startswith(below)]
    if not (workers or has_workers(tree, paths)):
        return []
    releases = releases_of(control, compare=True)
    notes = old_code_notes(releases, workers, paths)
    if notes and adds and releases.on_disk:
        notes[0] += " (an added child gets them only if its module or class is new)"
    return notes


def has_workers(tree: WireSupervisor, paths: Sequence[str]) -> bool:
    """Whether the tree declares Python workers at or below these full paths."""
    below = tuple(f"{path}/" for path in paths)
    return any(
        isinstance(child, WireChild) and child.kind != "program" and f"{path}/".startswith(below)
        for path, child, _ in walk(tree, f"{tree.id}/")
    )


def old_code_notes(
    releases: ReleaseInfo, workers: Sequence[ProcessInfo], paths: Sequence[str] = ()
) -> list[str]:
    """Compares the releases of `workers` with the files, or those of `paths` if none is running."""
    if not releases.current:
        return [f"Python workers keep their code: {releases.problem or 'no sources were saved'}"]
    names = {row.release for row in workers if row.release}
    names = names or {releases.mixed.get(path, releases.running) for path in paths}
    names = {name for name in names if not name.endswith(UNSAVED)}  # those read the disk
    old = ", ".join(sorted(names - {releases.on_disk}))
    if not (old and releases.on_disk):
        return []
    remedy = "to load them, use `otp deploy` or --new-code"
    return [f"Python workers keep running {old}, although the files have changed; {remedy}"]
