"""Lets a process read the next release's tree before the release symlink points to it.

A deploy moves the link last, but needs the new tree first. Paths keep the link in their names, so
that unchanged children have equal specs, and `../data` means the same as after a reboot.
"""

from __future__ import annotations

from otp.core.protocol.release import is_within, moved
from otp.core.system.typed_paths import absolute

links: dict[str, str] = {}
"""The folder that each link will lead to. Only the process that reads for a deploy has any."""


def redirected(path: str) -> str:
    """Returns the file to open for a path of the tree."""
    for link, folder in links.items():
        if is_within(absolute(path), link):
            return moved(absolute(path), link, folder)
    return path
