"""Makes paths absolute without resolving the symlinks in the shell's working directory.

After `cd current`, the kernel knows only `releases/41`. A path made from that name would stay with
this release for ever, so every path that is followed again later comes from `absolute`.
"""

from __future__ import annotations

import os
from contextlib import suppress


def absolute(path: str = os.curdir) -> str:
    """Like `os.path.abspath`, but starts from $PWD if that leads to the same place.

    It does not after `os.chdir`, after the link has moved, or if `..` leaves the link.
    """
    physical = os.path.abspath(path)
    shell = os.environ.get("PWD", "")
    # A node stores only UTF-8, and /proc/self/cwd is another folder in each process.
    is_usable = os.path.isabs(shell) and shell.isprintable() and not shell.startswith("/proc/")
    if not is_usable or os.path.isabs(path):
        return physical
    typed = os.path.normpath(os.path.join(shell, path))
    with suppress(OSError, ValueError):
        is_here = typed != physical and os.path.samefile(shell, os.curdir)
        if is_here and os.path.realpath(typed) == os.path.realpath(physical):
            return typed
    return physical


def rebased(path: str, old: str, new: str) -> str:
    """Returns a path in the folder `old` as the same path in `new`, and any other as it is."""
    return new + path[len(old) :] if old and f"{path}/".startswith(f"{old}/") else path
