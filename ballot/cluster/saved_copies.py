"""Moves the copies of a stopped node or cluster between their folder on the disk and another one.

Copies normally run in that folder on the disk. Those that run in RAM are saved there after a stop,
and move back before any node starts. Such copies have forgotten nothing, so they vote as before
(R8).

A copy that lacks its latest promises must never vote. One rule ensures that: **if the folder on the
disk has copies, they are the current ones.** It gets its name only when all its files are synced,
and loses it before a node runs elsewhere. So a move can be killed at any point, and start again.
Earlier versions keep this rule too, and use the same folder, which allows a rollback.
"""

from __future__ import annotations

import filecmp
import os
import shutil
from pathlib import Path

from otp.copies.copy_requests import COPY_FILE
from otp.copies.sleeping_files import MARK_FILE
from otp.core.system.files import sync

SYNCS_MAX = 32
"""Files that wait for the disk at the same time. The file system commits them together."""


def has_copies(folder: Path) -> bool:
    """Returns whether the folder of a node has the copy of any election."""
    return any(folder.glob(f"*/{COPY_FILE}"))


def is_same_folder(one: Path, other: Path) -> bool:
    """Returns whether two paths lead to one folder, also through a link or a mount."""
    return one == other or (one.exists() and other.exists() and one.samefile(other))


def is_saved(ram: Path, disk: Path) -> bool:
    """Returns whether a folder has copies, and the disk has exactly the same ones."""
    names = [file.relative_to(ram) for file in ram.glob(f"*/{COPY_FILE}")]
    return bool(names) and all(
        (disk / name).exists() and filecmp.cmp(ram / name, disk / name, shallow=False)
        for name in names
    )


def save_copies(ram: Path, disk: Path) -> None:
    """Saves all copies. They are on the disk when this returns. Raises OSError."""
    unfinished = disk.with_name(f"{disk.name}.new")
    shutil.rmtree(unfinished, ignore_errors=True)
    try:
        _copy(ram, unfinished)
    except OSError:  # a full disk gets its space back
        shutil.rmtree(unfinished, ignore_errors=True)
        raise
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


def delete_copies(folder: Path) -> None:
    """Deletes a folder of copies, if it exists: all or none of them. Raises OSError."""
    used = folder.with_name(f"{folder.name}.old")
    shutil.rmtree(used, ignore_errors=True)
    if folder.exists():
        folder.rename(used)
        sync(folder.parent)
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
