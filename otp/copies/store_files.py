"""Measures, verifies and quarantines the files of a copy."""

from __future__ import annotations

import os
import resource
import shutil
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import lmdb
import lmdb.verify

from otp.copies.copy_requests import COPY_FILE

DAMAGED_SUFFIX: Final = "~damaged"  # no key ends like this
READ_AHEAD_BYTES: Final = 128 << 10  # Linux may cut a longer request to this
DAMAGE_ERRORS: Final = (
    lmdb.CorruptedError,
    lmdb.PageNotFoundError,
    lmdb.InvalidError,
    lmdb.PanicError,
    lmdb.VersionMismatchError,
    lmdb.PageFullError,
    lmdb.CursorFullError,
    lmdb.IncompatibleError,
    lmdb.BadTxnError,
    lmdb.BadValsizeError,
)


def quarantine(path: str) -> None:
    """Moves a damaged copy aside. It stays until its successor has the whole log.

    It may have events that no other copy has. A copy that is damaged while it is refilled has none.
    """
    if os.path.exists(path + DAMAGED_SUFFIX):
        shutil.rmtree(path)
    else:
        os.rename(path, path + DAMAGED_SUFFIX)


def has_damaged_pages(folder: str) -> bool:
    """Checks the headers, trees and free list of a closed log, which no hash covers.

    The verifier reads the file without LMDB, so it cannot crash. It is stricter than LMDB, so its
    verdict alone is no reason to give up a log.
    """
    data = os.path.join(folder, COPY_FILE)
    verify: Callable[..., object] = lmdb.verify.verify  # it has no annotations
    try:
        return bool(file_bytes(data) and verify(data, subdir=False))
    except OSError, MemoryError:
        return False
    except Exception:  # `VerifyError`, or bytes that the verifier does not expect
        return True


def read_ahead(path: str) -> None:
    """Asks the kernel to load a file. After a reboot, LMDB would wait for each page in turn."""
    with suppress(OSError), open(path, "rb") as file:
        for start in range(0, file_bytes(path), READ_AHEAD_BYTES):
            os.posix_fadvise(file.fileno(), start, READ_AHEAD_BYTES, os.POSIX_FADV_WILLNEED)


def needed_bytes(env: lmdb.Environment) -> int:
    """Returns the size of a file with all pages that LMDB may read."""
    size: int = (env.info()["last_pgno"] + 1) * env.stat()["psize"]
    return size


def inode_of(path: str) -> int:
    """Returns the number of the file at a path, 0 without a file."""
    try:
        return os.stat(path).st_ino
    except FileNotFoundError:
        return 0


def file_bytes(path: str) -> int:
    try:
        return os.path.getsize(path)
    except FileNotFoundError:
        return 0


def limits_file_size() -> bool:
    return resource.getrlimit(resource.RLIMIT_FSIZE)[0] != resource.RLIM_INFINITY


def free_bytes(path: str) -> int:
    """Free bytes on the file system of `path`, which may not exist yet."""
    while not os.path.exists(path):
        path = os.path.dirname(path)
    return shutil.disk_usage(path).free
