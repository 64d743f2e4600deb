"""Finds the release folder that each process runs from, even in a tree without `release`."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Mapping
from functools import cache

from msgspec.structs import replace

from otp.core.requests import ProcessInfo
from otp.releases.folders import looks_like_release
from otp.spec.diff import is_job
from otp.supervisor.spawner import ChildProcess


def with_folders(rows: list[ProcessInfo], processes: Iterable[ChildProcess]) -> list[ProcessInfo]:
    """Fills in `folder`, `release_folder` and `next_folder`."""
    by_pid = {process.pid: process for process in processes}
    look_up = cache(_release_link)  # a thousand replicas have the same few links

    def completed(row: ProcessInfo) -> ProcessInfo:
        if (process := by_pid.get(row.process)) is None:
            return row
        links = {process.spec.cwd: process.folder, **process.links}
        before, now = _chosen(links, look_up)
        has_moved = now != before and not is_job(process.spec)  # its next run follows the link
        following = now if has_moved else ""
        return replace(row, folder=process.folder, release_folder=before, next_folder=following)

    return [*map(completed, rows)]


def _chosen(
    links: Mapping[str, str], look_up: Callable[[str, str], tuple[str, str] | None]
) -> tuple[str, str]:
    """Prefers a link that has moved."""
    found = [one for path, target in links.items() if (one := look_up(path, target))]
    return max(found, key=lambda one: one[0] != one[1], default=("", ""))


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
