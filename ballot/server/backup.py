"""Makes the backup of a single server, and restores it. Either one happens whole, or not at all."""

from __future__ import annotations

import errno
import getpass
import os
import shutil
import sqlite3
import sys
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path
from shlex import quote
from typing import BinaryIO, Final

from ballot.cluster.embedded import LOCK
from ballot.cluster.node import SERVER_FILE, ClusterError, NodeFile, load_node
from ballot.i18n.local_time import time_text
from ballot.i18n.numbers import count
from ballot.office.backup import note_server_backup, passphrase_problem
from ballot.office.clock import now_ms
from ballot.office.database import OfficeError
from ballot.server.backup_file import BEGINNING, BackupHead, read_lock, read_parts, write_parts
from ballot.server.backup_progress import SecretVotes
from ballot.server.backup_source import parts_of
from ballot.server.backup_target import Restored, build
from ballot.server.folder import check_place
from ballot.server.service import as_service_user
from otp.copies.records import CoordinationError
from otp.copies.store import StoreError, StoreFull
from otp.core.system.file_systems import lock_file
from otp.core.system.files import make_folder, replacing, sync

PASSPHRASE_BYTES_MAX: Final = 4_096
UNFINISHED: Final = "unfinished-restore"
"""In the new folder, until its `node.yaml` has arrived. A restore begins again if it finds this."""
MOVING: Final = "moving"
"""In `UNFINISHED`: the names that are being moved out of it."""


def ask_passphrase(*, is_new: bool) -> str:
    """Asks at the terminal, or else reads a line of standard input. Raises ClusterError."""
    try:
        if sys.stdin is not None and sys.stdin.isatty():
            typed = getpass.getpass("Backup passphrase: ").strip()
            is_good = is_new and not passphrase_problem(typed)
            if is_good and getpass.getpass("Repeat the passphrase: ").strip() != typed:
                raise ClusterError("the passphrases do not match; try again")
        else:
            line = sys.stdin.buffer.readline(PASSPHRASE_BYTES_MAX) if sys.stdin else b""
            typed = line.decode("utf-8-sig").strip()
        if "\0" in typed:
            raise UnicodeError
        typed.encode()
    except EOFError:
        typed = ""
    except UnicodeError:
        raise ClusterError("the passphrase is not valid UTF-8; save it in that encoding") from None
    if not typed:
        raise ClusterError(
            "no passphrase was given: type it in a terminal, or add `< FILE` to read it from a file"
        )
    if is_new and (problem := passphrase_problem(typed)):
        raise ClusterError(problem)
    return typed


@contextmanager
def _alone_in(folder: Path, problem: str) -> Iterator[None]:
    lock = os.open(folder, os.O_RDONLY | os.O_CLOEXEC)
    try:
        try:
            lock_file(lock, folder / LOCK)
        except BlockingIOError:
            raise ClusterError(problem) from None
        yield
    finally:
        os.close(lock)


# ------------------------------------------------------------ backup


def back_up(config: Path, file: Path) -> int:
    """Writes the backup of the server with this node file. Returns its time, in ms since 1970.

    Asks for the passphrase. An earlier backup in `file` stays until the new one is on the disk.
    Raises ClusterError, CoordinationError and otp.SpecError.
    """
    node = load_node(config)
    _check_server(node)
    target = Path(os.path.realpath(file))
    new = target.with_name(f".{target.name}.new")
    secret_votes = SecretVotes()
    try:
        _check_replaceable(target)
        with _locked(new) as lock, replacing(target, temporary=str(new), descriptor=lock) as out:
            passphrase = ask_passphrase(is_new=True)
            at = now_ms()
            write_parts(out, passphrase, secret_votes.watch(parts_of(config, node, at)))
    except OSError as error:
        where = file if error.filename in (None, str(new)) else error.filename
        remedy = "free some space" if _is_full(error) else "check the path and its permissions"
        raise ClusterError(f"{where}: {error.strerror}; no backup was made: {remedy}") from None
    with suppress(OSError):  # the disk of the server may be full: the backup is made
        note_server_backup(Path(node.disk_dir), at)
    for key in secret_votes.without_lock():
        print(
            f"ballot: this backup cannot rescue the secret vote {key}, since its key is not locked "
            "for any officer yet; let an officer open their link, and then make a new backup",
            file=sys.stderr,
        )
    return at


def _is_full(error: OSError) -> bool:
    return error.errno in (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)


def _check_server(node: NodeFile) -> None:
    if not node.installation.alone or node.records_file is None:
        raise ClusterError(
            f"{node.name} belongs to a cluster, but this command only backs up a single server "
            "(`ballot serve`); in a cluster, officers download a backup of each vote from its page"
        )


def _check_replaceable(file: Path) -> None:
    if not file.exists():
        return
    if file.is_file():
        with file.open("rb") as old:
            if old.read(len(BEGINNING)) in (BEGINNING, b""):
                return
    raise ClusterError(
        f"{file} already exists and is not a server backup; choose another file name"
    )


@contextmanager
def _locked(path: Path) -> Iterator[int]:
    """Opens an empty private file for this process alone.

    The file of a backup that was killed is used again.
    """
    file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600)
    with open(file, "wb") as out:
        try:
            lock_file(file, path)
            if not os.path.samestat(os.fstat(file), path.stat()):  # the other one has just ended
                raise BlockingIOError
        except BlockingIOError, FileNotFoundError:
            raise ClusterError(f"another backup is writing {path}; wait for it to finish") from None
        out.truncate()
        yield file


@contextmanager
def _opened(file: Path) -> Iterator[BinaryIO]:
    try:
        source = file.open("rb")
    except OSError as error:
        raise ClusterError(
            f"{file}: {error.strerror}; specify a file written by `ballot backup`"
        ) from None
    with source:
        yield source


def check(file: Path) -> int:
    """Reads a whole backup. Returns its time. Asks for the passphrase. Raises ClusterError."""
    with _opened(file) as source:
        lock = read_lock(source)
        parts = read_parts(source, lock, ask_passphrase(is_new=False))
        head = next(parts)
        deque(parts, maxlen=0)
    assert isinstance(head, BackupHead)
    return head.at


# ------------------------------------------------------------ restore


def restore(
    file: Path, folder: Path, *, as_owner: bool = False, tell: Callable[[str], None] = print
) -> None:
    """Fills an unused folder from a backup, and prints what people must know.

    Asks for the passphrase. `node.yaml` arrives last, when all else is on the disk. Raises
    ClusterError, and then leaves the folder unused. With `as_owner`, root opens the backup, but
    writes as the folder's owner.
    """
    was_there = folder.exists()
    try:
        with _opened(file) as source, as_service_user(folder) if as_owner else nullcontext():
            lock = read_lock(source)
            check_place(folder)
            make_folder(folder)
            with _alone_in(folder, f"{folder} is in use; restore into a new folder"):
                _check_unused(folder, file)
                parts = read_parts(source, lock, ask_passphrase(is_new=False))
                try:
                    (folder / UNFINISHED).mkdir(0o700)
                    restored = build(folder / UNFINISHED, parts, now_ms())
                    _move_up(folder)
                finally:
                    _clear_unfinished(folder)
    except (OSError, sqlite3.Error, StoreError, CoordinationError, OfficeError) as error:
        # The remedy of a copy is about RAM, and its cause says what has failed.
        cause = error.__cause__ if isinstance(error, StoreFull) else error
        reason = getattr(cause, "strerror", None) or str(cause).partition("; ")[0]
        remedy = "check the free space and the permissions, then try again"
        raise ClusterError(f"nothing was restored into {folder}: {reason}; {remedy}") from None
    finally:
        if not was_there:
            with suppress(OSError):
                folder.rmdir()  # only if it is empty
    tell("\n".join(_report(restored, folder)))


def _check_unused(folder: Path, backup: Path) -> None:
    """Removes what an interrupted restore has left. The backup itself may be in the folder."""
    _clear_unfinished(folder)
    for path in folder.iterdir():
        if path.name != "lost+found" and path.resolve() != backup.resolve():
            raise ClusterError(
                f"{folder} is not empty: it contains {path.name}; restore into a new folder so "
                "that nothing is lost"
            )


def _move_up(folder: Path) -> None:
    unfinished = folder / UNFINISHED
    names = sorted(os.listdir(unfinished), key=SERVER_FILE.__eq__)
    if taken := [name for name in names if os.path.lexists(folder / name)]:
        raise ClusterError(f"{folder} already contains {taken[0]}; restore into a new folder")
    (unfinished / MOVING).write_text("\n".join(names), encoding="utf-8")
    for path in (*unfinished.rglob("*"), unfinished, folder):
        sync(path)
    for name in names:
        (unfinished / name).rename(folder / name)
        sync(folder)


def _clear_unfinished(folder: Path) -> None:
    """Takes back a restore, unless its `node.yaml` has arrived."""
    unfinished = folder / UNFINISHED
    is_moving = (unfinished / MOVING).exists() and (unfinished / SERVER_FILE).exists()
    if is_moving and not (folder / SERVER_FILE).exists():
        for name in (unfinished / MOVING).read_text(encoding="utf-8").splitlines():
            if name in os.listdir(folder):
                (folder / name).rename(unfinished / name)
    if unfinished.exists():
        shutil.rmtree(unfinished)


def _report(restored: Restored, folder: Path) -> Iterator[str]:
    at = time_text(restored.at, "")
    yield f"restored {count(restored.elections, 'question')} from the backup made on {at}"
    if restored.unfinished:
        yield "the following were not final, so any later ballots and changes are missing:"
    for key in restored.unfinished:
        if key in restored.locked:
            yield f"  {key} (secret: its key is locked)"
        elif key in restored.lost:
            yield f"  {key} (secret: officers can only declare it void)"
        else:
            yield f"  {key}"
    if restored.locked:
        yield "an officer must open their link before secret ballots can be counted"
    if {*restored.unfinished} - {*restored.lost}:
        yield "tell their officers: members who have voted since then must vote again"
        yield "officers must also repeat their own steps since then, such as opening a vote"
    yield (
        "officers' links are as they were at that time; to revoke or replace one, use: ballot "
        "officer NAME"
    )
    yield (
        "never start the old folder again; from now on, use: ballot serve --dir "
        f"{quote(str(folder))}"
    )
