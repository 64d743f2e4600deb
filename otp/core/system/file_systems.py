"""Explains the errors of unusual file systems: missing features, and names that are not UTF-8.

Shared folders of virtual machines, SMB shares, FAT and some NFS mounts lack hard links, locks or
sockets. The kernel's errors for that look like a lack of permission, and name no folder.
"""

from __future__ import annotations

import errno
import os
import re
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


def badly_named(text: str) -> str:
    """Returns the first file or folder of a path whose name has bytes that are not UTF-8.

    It is empty for a text that is no path on this machine, since that may be a password.
    """
    first = re.sub("([\udc80-\udcff][^/]*).*", r"\1", text, flags=re.DOTALL)
    is_path = os.path.lexists(first) or os.path.isdir(os.path.dirname(first))
    return first if is_path else ""


def not_utf8(text: str) -> str:
    """Returns the message for a text with bytes that Python could not decode."""
    if path := badly_named(text):
        return f"the name {escaped(path)} is not valid UTF-8; rename it, or use another"
    return "an argument or a variable is not valid UTF-8; convert it, as with iconv"


def escaped(path: str) -> str:
    """Returns a path for a message, with codes for the bytes that are not UTF-8."""
    return path.encode(errors="surrogateescape").decode(errors="backslashreplace")
