"""A project's folder may be reached with or without a link. That is no change of its tree."""

from __future__ import annotations

import os
from contextlib import suppress

from msgspec.structs import replace

from otp.core.system.typed_paths import absolute, rebased
from otp.core.tree import WireChild, WireSupervisor
from otp.spec.diff import merged


def spelled_like(old: WireSupervisor, new: WireSupervisor, folder: str) -> WireSupervisor:
    """Returns `new` with the paths of `old`, where they differ only in the way to the project.

    `folder` is that of the node's file. This shell may have come there by another link, or by
    none, and older nodes have resolved the link.
    """
    ways = {folder} if folder else set()
    with suppress(FileNotFoundError):  # the current folder was deleted
        ways.add(absolute())
    real = {way: os.path.realpath(way) for way in ways}

    def forms(path: str) -> set[str]:
        return {path, *(rebased(path, way, target) for way, target in real.items())}

    def is_same(path: str, other: str) -> bool:
        return bool(forms(path) & forms(other))

    def child(was: WireChild, now: WireChild) -> WireChild:
        if is_same(was.cwd, now.cwd):
            now = replace(now, cwd=was.cwd)
        if was.limits and now.limits and is_same(was.limits.stdin, now.limits.stdin):
            now = replace(now, limits=replace(now.limits, stdin=was.limits.stdin))
        if was.env_file and now.env_file and len(was.env_file.files) == len(now.env_file.files):
            pairs = zip(was.env_file.files, now.env_file.files, strict=True)
            if all(a.required == b.required and is_same(a.path, b.path) for a, b in pairs):
                now = replace(now, env_file=replace(was.env_file, values=now.env_file.values))
        return now

    return merged(old, new, child)
