"""Protects the files of dormant copies, which have no process, from deletion.

A copy that ends while its log sleeps leaves a mark with the hash of its last entry. The next
process removes the mark before it opens the store. So a mark says that the copy is complete and
does not change, and nobody needs to open the store to know it.
"""

from __future__ import annotations

import os
import resource
import shutil
from collections import OrderedDict
from contextlib import suppress
from typing import Final, NamedTuple

from otp.copies.copy_requests import COPY_FILE
from otp.core.system.files import PUBLIC, replacing

MARK_FILE: Final = "asleep"
CHECKS_MAX: Final = 8
"""Files that one look examines. Whoever deletes files usually deletes all of them."""
RESTORES_MAX: Final = 128
"""Files that one look examines after a deletion."""
FILES_SPARE: Final = 256
"""Open files that the process keeps for all other purposes."""
FILES_MAX: Final = 1 << 20
"""Limit of open files, where the system has none."""


def read_mark(folder: str | os.PathLike[str]) -> bytes:
    """Returns the hash of the last entry of a sleeping copy, or nothing for any other folder."""
    try:
        with open(os.path.join(folder, MARK_FILE), "rb", buffering=0) as file:
            return file.read(64)
    except OSError:
        return b""


def write_mark(folder: str, hash: bytes) -> None:
    """Marks a copy whose process ends. Raises OSError."""
    with open(os.path.join(folder, MARK_FILE), "wb") as file:
        file.write(hash)


def remove_mark(folder: str) -> None:
    """Removes the mark of a copy whose process starts.

    The folder above gets a new time, so that nobody needs to look at each mark again and again.
    """
    with suppress(FileNotFoundError):
        os.unlink(os.path.join(folder, MARK_FILE))
    with suppress(FileNotFoundError):
        os.utime(os.path.dirname(folder))


def allow_open_files() -> int:
    """Raises this process's limit of open files. Returns how many copies it can hold."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    most = FILES_MAX if hard == resource.RLIM_INFINITY else min(hard, FILES_MAX)
    if 0 <= soft < most:
        resource.setrlimit(resource.RLIMIT_NOFILE, (most, hard))
    return max(0, most - FILES_SPARE)


class _Held(NamedTuple):
    file: int  # -1 beyond the limit of open files
    inode: int
    hash: bytes


class HeldFiles:
    """Keeps the files of sleeping copies open, at most `files_max`, and restores deleted ones.

    Release a copy before its process starts. That process may move to another file, and the one
    that was held would then lack its promises (R8).
    """

    def __init__(self, files_max: int) -> None:
        self._held = OrderedDict[str, _Held]()  # by folder, in the order of the next looks
        self._room = files_max
        self._urgent = 0  # files to examine, since one was deleted

    def __contains__(self, folder: str) -> bool:
        return folder in self._held

    @property
    def is_full(self) -> bool:
        """Whether further files are only watched, and cannot be restored."""
        return not self._room

    def hold(self, folder: str, hash: bytes) -> bool:
        """Holds a copy if it sleeps, and its last entry has this hash. Returns whether it does."""
        if (held := self._held.get(folder)) is not None and held.hash == hash:
            return True
        self.release(folder)
        if read_mark(folder) != hash:
            return False
        try:
            file = os.open(os.path.join(folder, COPY_FILE), os.O_RDONLY | os.O_CLOEXEC)
        except OSError:
            return False
        status = os.fstat(file)
        if self.is_full or not status.st_size:
            os.close(file)
            file = -1
        if status.st_size:
            self._room -= file >= 0
            self._held[folder] = _Held(file, status.st_ino, hash)
        return folder in self._held

    def release(self, folder: str) -> None:
        """Closes the file of a copy, if it is held. Restores it first if it was deleted."""
        if folder in self._held and not self._is_there(folder):
            with suppress(OSError):  # the next process begins with an empty copy
                self._restore(folder)
        self.forget(folder)

    def release_all(self) -> None:
        """Closes all files. Restores those that were deleted."""
        for folder in [*self._held]:
            self.release(folder)

    def forget(self, folder: str) -> None:
        """Closes the file of a copy, if it is held."""
        held = self._held.pop(folder, None)
        if held is not None and held.file >= 0:
            os.close(held.file)
            self._room += 1

    def poll(self) -> tuple[list[str], list[str]]:
        """Examines the next few files. Returns the folders that it restored, and the lost ones.

        A lost copy is not held any more. One that cannot be written now is tried again later.
        """
        restored, lost = list[str](), list[str]()
        for _ in range(min(len(self._held), RESTORES_MAX if self._urgent else CHECKS_MAX)):
            folder = next(iter(self._held))
            self._held.move_to_end(folder)
            self._urgent = max(0, self._urgent - 1)
            if self._is_there(folder):
                continue
            with suppress(OSError):
                (restored if self._restore(folder) else lost).append(folder)
                self._urgent = len(self._held)
        return restored, lost

    def _is_there(self, folder: str) -> bool:
        try:
            return os.stat(os.path.join(folder, COPY_FILE)).st_ino == self._held[folder].inode
        except OSError:
            return False

    def _restore(self, folder: str) -> bool:
        """Writes a copy again, unless there is another one. Returns whether it is still held."""
        held, data = self._held[folder], os.path.join(folder, COPY_FILE)
        if held.file < 0 or os.path.exists(data):
            self.forget(folder)
            return False
        os.makedirs(folder, mode=0o700, exist_ok=True)

        def mark(_: object) -> None:
            write_mark(folder, held.hash)  # after the data is on the disk, before it has its name

        with (
            open(held.file, "rb", closefd=False) as old,
            replacing(data, mode=PUBLIC, check=mark, replace=False) as new,
        ):
            old.seek(0)
            shutil.copyfileobj(old, new)
        file = os.open(data, os.O_RDONLY | os.O_CLOEXEC)
        os.close(held.file)
        self._held[folder] = _Held(file, os.fstat(file).st_ino, held.hash)
        return True
