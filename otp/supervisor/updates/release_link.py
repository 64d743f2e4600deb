"""Moves the link to the current release. A node that starts at any moment finds a whole one."""

from __future__ import annotations

import os
from contextlib import suppress


def move_link(link: str, folder: str) -> str:
    """Points the link to this folder, atomically and durably. Blocks.

    Raises OSError if the link is unchanged. Returns a warning if it has moved but is not synced.
    """
    os.stat(folder)  # a cleanup may have deleted it during the trial
    if os.path.realpath(link) == folder:
        return ""
    parent = os.path.realpath(os.path.dirname(link))
    # A relative link survives a move of the whole project, so keep the style that the user chose.
    is_absolute = os.path.islink(link) and os.path.isabs(os.readlink(link))
    # Several nodes may share one link, and in containers they may even have the same pid.
    temporary = os.path.join(parent, f".otp-link-{os.urandom(6).hex()}")
    os.symlink(folder if is_absolute else os.path.relpath(folder, parent), temporary)
    try:
        os.replace(temporary, link)
    except OSError:
        with suppress(OSError):
            os.remove(temporary)
        raise
    try:
        descriptor = os.open(parent, os.O_RDONLY | os.O_DIRECTORY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
    except OSError as error:
        return f"a power cut may move {link} back, since syncing it failed: {error.strerror}"
    return ""


def link_problem(link: str, folder: str) -> str:
    """Returns why `move_link` would fail, as far as that is known before any migration runs."""
    if os.path.realpath(link) == folder:
        return ""
    if os.path.lexists(link) and not os.path.islink(link):
        return f"{link} is not a symbolic link; replace it with a link to the running release"
    parent = os.path.dirname(link)
    if not os.access(parent, os.W_OK | os.X_OK):
        return f"cannot move the link {link}; give the node's user write access to {parent}"
    return ""
