"""Explains the errors of unusual file systems: missing features, and names that are not UTF-8.

Shared folders of virtual machines, SMB shares, FAT and some NFS mounts lack hard links, locks or
sockets. The kernel's errors for that look like a lack of permission, and name no folder.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator
from contextlib import contextmanager

REMEDY = "choose a folder on a local disk"
_UNSUPPORTED = (errno.EPERM, errno.ENOLCK, errno.ENOSYS, errno.EOPNOTSUPP)
"""A lack of permission for the folder is EACCES instead."""


class MissingFeature(OSError):
    """A file system lacks a feature. Unlike the message, `strerror` has no remedy."""

    strerror: str


@contextmanager
def needing(feature: str, file: str | os.PathLike[str]) -> Iterator[None]:
    """Raises MissingFeature if the system call in the block is not supported for this file."""
    try:
        yield
    except OSError as error:
        if error.errno not in _UNSUPPORTED:
            raise
        folder = os.path.dirname(os.path.abspath(file))
        problem = f"the file system of {folder} does not support {feature} ({error.strerror})"
        missing = MissingFeature(f"{problem}; {REMEDY}")
        missing.strerror = problem
        raise missing from error


def lock_file(fd: int, file: str | os.PathLike[str]) -> None:
    """Locks an open file. Raises BlockingIOError if it is in use, and MissingFeature."""
    import fcntl  # only here, since Windows imports this module too

    with needing("file locks", file):
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)


def not_utf8(path: str) -> str:
    """Returns the message for a path or an argument with bytes that Python could not decode."""
    return f"{escaped(path)} is not valid UTF-8; rename the file or folder, or use another"


def escaped(path: str) -> str:
    """Returns a path for a message, with codes for the bytes that are not UTF-8."""
    return path.encode(errors="surrogateescape").decode(errors="backslashreplace")
