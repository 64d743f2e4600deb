"""Finds the release folder that each process runs from, even in a tree without `release`."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable
from functools import cache

from msgspec.structs import replace

from otp.core.requests import ProcessInfo
from otp.releases.folders import looks_like_release
from otp.releases.moved_links import own_paths
from otp.spec.diff import is_job
from otp.supervisor.spawner import ChildProcess


def with_folders(rows: list[ProcessInfo], processes: Iterable[ChildProcess]) -> list[ProcessInfo]:
    """Fills in `folder`, `release_folder` and `next_folder`."""
    by_pid = {process.pid: process for process in processes}
    look_up = cache(_release_link)  # a thousand replicas have the same few links

    def completed(row: ProcessInfo) -> ProcessInfo:
        if (process := by_pid.get(row.process)) is None:
            return row
        before, now = _chosen(process, look_up)
        has_moved = now != before and not is_job(process.spec)  # its next run follows the link
        following = now if has_moved else ""
        return replace(row, folder=process.folder, release_folder=before, next_folder=following)

    return [*map(completed, rows)]


def _chosen(
    process: ChildProcess, look_up: Callable[[str, str], tuple[str, str] | None]
) -> tuple[str, str]:
    """Returns where the process's release link led and where it leads now. A moved one wins."""
    spec = process.spec
    unmoved = {}
    for path, target in {spec.cwd: process.folder, **process.links}.items():
        if (found := look_up(path, target)) is None:
            continue
        before, now = found
        if before != now:
            return found
        unmoved[path] = found

    # Tools such as pyenv and SDKMAN! put links to versions into the PATH that every program
    # inherits. Those say nothing about the program's release.
    for path, found in unmoved.items():
        if path == spec.cwd or path in own_paths(spec, process.folder):
            return found
    return "", ""


def _release_link(path: str, target: str) -> tuple[str, str] | None:
    """Returns where the link in `path` led and where it leads now, if it selects a release.

    Most links do not, such as /bin or the `python` of a virtual environment.
    """
    if not (path and target) or path == target:
        return None
    link = os.path.normpath(path)
    while os.path.basename(link) == os.path.basename(target) != "":
        if os.path.islink(link):  # current -> releases/41/current
            break
        link = os.path.dirname(link)
        target = os.path.dirname(target)
    if link == target or not (os.path.islink(link) and os.path.isdir(link)):
        return None
    now = os.path.realpath(link)
    is_release = now != target or os.path.basename(link) == "current" or looks_like_release(target)
    return (target, now) if is_release else None
