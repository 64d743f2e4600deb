"""Detects file systems that would lose or corrupt saved data."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Final

RAM_FILE_SYSTEMS: Final = frozenset({"tmpfs", "ramfs", "devtmpfs", "hugetlbfs"})
OVERLAY_FILE_SYSTEMS: Final = frozenset({"overlay", "fuse.fuse-overlayfs", "aufs"})
"""Those of a container's own files, which are deleted with the container."""
NETWORK_FILE_SYSTEMS: Final = frozenset({"nfs", "nfs4", "cifs", "smb3"})
"""LMDB and SQLite's WAL mode need locks and shared memory maps that these lack."""
OVERLAY_VARIABLE: Final = "OTP_ACCEPT_OVERLAY"
"""The environment variable that tells a durable child that its data may be lost with a container.
The fixtures set it, and so does `protect: false`."""
TEST_FOLDER_VARIABLE: Final = "OTP_TEST_FOLDER"
"""The environment variable in which `otp_start` names pytest's temporary folder if that is in RAM.
It is no general switch, so a node that inherits it by mistake still protects real data."""


def file_system_of(path: str, mounts: str | None = None) -> str:
    """Returns the file system type of `path`, such as "ext4" or "tmpfs", or "" if unknown.

    `mounts` replaces the content of /proc/self/mounts.
    """
    try:
        text = os.fsdecode(Path("/proc/self/mounts").read_bytes()) if mounts is None else mounts
    except FileNotFoundError, PermissionError:  # another system, or a sandbox
        return ""
    inside = Path(os.path.realpath(path))
    depth, kind = 0, ""
    for line in text.splitlines():
        _, mounted, name = line.split(" ")[:3]
        # A space is written as \040.
        point = Path(re.sub(r"\\([0-7]{3})", lambda octal: chr(int(octal[1], 8)), mounted))
        # A later mount hides an earlier one at the same path.
        if inside.is_relative_to(point) and len(point.parts) >= depth:
            depth, kind = len(point.parts), name
    return kind


def refused_file_system(path: str) -> str:
    """Returns the file system type of `path` if it is in RAM and not a test's folder, else ""."""
    of_tests = os.environ.get(TEST_FOLDER_VARIABLE)
    if of_tests and Path(os.path.realpath(path)).is_relative_to(of_tests):
        return ""
    kind = file_system_of(path)
    return kind if kind in RAM_FILE_SYSTEMS else ""


def is_on_overlay(path: str) -> bool:
    """Returns whether `path` is among a container's own files, but not a temporary one."""
    return file_system_of(path) in OVERLAY_FILE_SYSTEMS and not _is_temporary(path)


def network_file_system(path: str) -> str:
    """Returns the file system type of `path` if it is remote and not temporary, else ""."""
    kind = file_system_of(path)
    return kind if kind in NETWORK_FILE_SYSTEMS and not _is_temporary(path) else ""


def _is_temporary(path: str) -> bool:
    # Not `tempfile.gettempdir`: on a read-only root, that returns the working directory.
    chosen = filter(None, map(os.environ.get, ("TMPDIR", "TEMP", "TMP")))
    return Path(os.path.realpath(path)).is_relative_to(os.path.realpath(next(chosen, "/tmp")))


def is_on_disk(path: str | os.PathLike[str]) -> bool:
    """Returns whether a file at this path would survive a reboot. It need not exist."""
    return file_system_of(os.fspath(path)) not in RAM_FILE_SYSTEMS
