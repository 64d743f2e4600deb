"""Keeps the copies of a stopped node or cluster on disk until its next start.

After a stop, all copies are saved from RAM to a folder on a disk. At the next start they move back
before any node starts. Such copies have forgotten nothing, so they vote as before (R8).

This is safe because each saved copy is used only once: the folder on the disk is gone before a node
starts. Otherwise a second power failure would bring back copies without their latest promises.
"""

from __future__ import annotations

import os
import shutil
from pathlib import Path

from otp.copies.copy_requests import COPY_FILE
from otp.copies.sleeping_files import MARK_FILE
from otp.core.system.files import sync

SYNCS_MAX = 32
"""Files that wait for the disk at the same time. The file system commits them together."""


def save_copies(ram: Path, disk: Path) -> None:
    """Saves all copies. They are on the disk when this returns. Raises OSError."""
    unfinished = disk.with_name(f"{disk.name}.new")
    shutil.rmtree(unfinished, ignore_errors=True)
    _copy(ram, unfinished)
    unfinished.rename(disk)
    sync(disk.parent)


def load_copies(disk: Path, ram: Path) -> None:
    """Moves saved copies back to RAM, if there are any. Raises OSError, and then keeps them.

    Without them, those that a killed cluster has left in RAM stay as they are.
    """
    if not disk.exists():
        return
    _clear(ram)  # a stop may have been interrupted while it deleted them
    try:
        _copy(disk, ram)
    except OSError:
        _clear(ram)
        raise
    delete_copies(disk)


def delete_copies(disk: Path) -> None:
    """Deletes saved copies, if there are any: all or none of them. Raises OSError."""
    used = disk.with_name(f"{disk.name}.old")
    shutil.rmtree(used, ignore_errors=True)
    if disk.exists():
        disk.rename(used)
        sync(disk.parent)
        shutil.rmtree(used, ignore_errors=True)


def _copy(source: Path, target: Path) -> None:
    """Writes all files first, and then waits for many of them at once: there can be hundreds."""
    written = []
    for folder, _, names in os.walk(source):
        to = target / Path(folder).relative_to(source)
        to.mkdir(mode=0o700, exist_ok=True)
        needed = {*names} & {COPY_FILE, MARK_FILE} if MARK_FILE in names else names
        written += [shutil.copyfile(Path(folder, name), to / name) for name in needed]
        written.append(to)
    if len(written) <= SYNCS_MAX:
        for path in written:
            sync(path)
        return
    from concurrent.futures import ThreadPoolExecutor  # most starts of a node do not need it

    with ThreadPoolExecutor(SYNCS_MAX) as threads:
        list(threads.map(sync, written))


def _clear(ram: Path) -> None:
    for folder in ram.iterdir():
        if folder.is_dir():
            shutil.rmtree(folder)
