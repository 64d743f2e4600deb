"""Manages the data folder of `ballot serve`: access to it, and the files that a start needs.

The file of the node is written last. So a first start that was interrupted begins again.
"""

from __future__ import annotations

import os
import secrets
import shutil
import time
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from typing import Final

import yaml

from ballot.authorization import create_token
from ballot.cluster.embedded import LOCK, default_run_dir
from ballot.cluster.node import (
    SERVER_FILE,
    SERVER_LOCK_TEXT,
    ClusterError,
    NodeFile,
    check_owner,
    load_node,
)
from ballot.server.key_dir import choose_key_dir
from ballot.server.options import Fields, ServerOptions, changed_fields, first_fields, literal
from otp.core.system.disks import is_on_disk
from otp.core.system.file_systems import lock_file
from otp.core.system.files import make_folder, write_file

MAIL_FILE: Final = "mail.env"
SOCKETS: Final = "s"
SOCKET_PATH_BYTES_MAX: Final = 107
FREE_BYTES_MIN: Final = 64 << 20
"""Free space that a first start requires. A server that has votes starts with less."""
LOCK_SECONDS_MAX, LOCK_PAUSE_SECONDS = 1.0, 0.02
"""Other commands hold a free lock for a moment, when they look whether the server runs."""
_HEAD: Final = "# `ballot serve` saves its options here. See `ballot node --help` for details.\n"
_MAIL_EXAMPLE: Final = """\
# To email members their links, enter the details of your mail server below, remove the "#" from
# the start of those three lines, and restart `ballot serve`.
#SMTP_URL=smtps://USER:PASSWORD@mail.club.example
#MAIL_FROM=vote@club.example
#MAILS_PER_HOUR=200
"""


def is_set_up(folder: Path) -> bool:
    """Returns whether a server has been started in this folder, or restored to it."""
    return (folder / SERVER_FILE).exists()


def check_place(folder: Path) -> None:
    """Raises ClusterError if no server can keep its votes in a folder, which need not exist."""
    if not is_on_disk(folder):
        raise ClusterError(
            f"{folder} is in RAM, so a reboot would delete all votes; choose a --dir on a disk"
        )
    check_owner(folder)
    free = shutil.disk_usage(next(each for each in (folder, *folder.parents) if each.exists())).free
    if free < FREE_BYTES_MIN and not is_set_up(folder):
        raise ClusterError(
            f"the disk that holds {folder} is full: {free >> 20} MiB are free, but "
            f"{FREE_BYTES_MIN >> 20} MiB are needed; free some space, or choose another --dir"
        )


def open_folder(folder: Path, options: ServerOptions) -> tuple[NodeFile, int]:
    """Locks a folder, saves the options, and creates what is missing. All is on the disk then.

    Returns the file of the node, and the lock. Wrong options change nothing. Raises ClusterError,
    otp.SpecError and OSError.
    """
    check_place(folder)
    _check_owned_by_server(folder)
    if not is_set_up(folder):
        first_fields(options)
    make_folder(folder)
    lock = _lock(folder)
    try:
        saved = _saved_fields(folder) if is_set_up(folder) else None
        fields = first_fields(options) if saved is None else changed_fields(saved, options)
        fields["socket_dir"] = _socket_dir(folder, fields)
        key_dir = None if saved is None else load_node(folder / SERVER_FILE).key_dir
        if (chosen := str(choose_key_dir(folder, key_dir))) != key_dir:
            fields["key_dir"] = literal(chosen)
        with suppress(FileExistsError):
            create_token(folder)
        for name, text in (("authkey", secrets.token_hex(32)), (MAIL_FILE, _MAIL_EXAMPLE)):
            with suppress(FileExistsError):
                write_file(folder / name, text, replace=False)
        if fields != saved:
            text = yaml.safe_dump(fields, sort_keys=False, allow_unicode=True, width=1_000)
            write_file(folder / SERVER_FILE, _HEAD + text)
        return load_node(folder / SERVER_FILE), lock
    except BaseException:
        os.close(lock)
        raise


def _check_owned_by_server(folder: Path) -> None:
    """Raises ClusterError if a cluster or another program has its files there."""
    names = {*os.listdir(folder)} - {"lost+found"} if folder.exists() else set()
    text = (folder / LOCK).read_bytes() if LOCK in names else b""
    if b"ballot" in text and text != SERVER_LOCK_TEXT:
        raise ClusterError(
            f"{folder} belongs to a cluster: start it with `ballot cluster --dir`, or choose a new "
            "--dir"
        )
    if text != SERVER_LOCK_TEXT and (text or (names - {LOCK} and SERVER_FILE not in names)):
        raise ClusterError(f"{folder} already contains other files; choose a new or empty --dir")


def _lock(folder: Path) -> int:
    lock = os.open(folder / LOCK, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
    deadline = time.monotonic() + LOCK_SECONDS_MAX
    try:
        while not _takes(lock, folder):
            if time.monotonic() >= deadline:
                raise ClusterError(
                    f"{folder} is in use: its server is already running; stop it first"
                )
            time.sleep(LOCK_PAUSE_SECONDS)
        if not os.fstat(lock).st_size:
            os.write(lock, SERVER_LOCK_TEXT)
            os.fsync(lock)
    except BaseException:
        os.close(lock)
        raise
    return lock


def _takes(lock: int, folder: Path) -> bool:
    try:
        lock_file(lock, folder / LOCK)
    except BlockingIOError:
        return False
    return True


def _saved_fields(folder: Path) -> Fields:
    load_node(folder / SERVER_FILE)  # reports mistakes with their lines
    fields: Fields = yaml.safe_load((folder / SERVER_FILE).read_bytes())
    return fields


def _short_name(folder: Path) -> str:
    return f"server-{sha256(bytes(folder)).hexdigest()[:12]}"


def _socket_dir(folder: Path, fields: Fields) -> str:
    """Returns a place for the sockets: in the folder, unless its path is too long for them.

    The folder may have been moved or restored, so each start decides. A choice of people stays.
    """
    prefix, saved = f"/tmp/ballot-{os.getuid()}-", str(fields.get("socket_dir", SOCKETS))
    if saved != SOCKETS and not saved.startswith("/tmp/ballot-"):
        return saved
    longest = folder / SOCKETS / fields["name"] / "mailroom.sock"
    return SOCKETS if len(bytes(longest)) <= SOCKET_PATH_BYTES_MAX else prefix + _short_name(folder)


def make_socket_dir(file: NodeFile) -> None:
    """Creates the private folder for the sockets. Raises ClusterError and OSError."""
    sockets = Path(file.socket_dir)
    sockets.mkdir(mode=0o700, parents=True, exist_ok=True)
    check_owner(sockets)


def announce(folder: Path) -> bool:
    """Lets the other commands of this user find the folder. Returns whether that is possible."""
    try:
        link = default_run_dir() / _short_name(folder)
        link.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        for old in link.parent.glob("server-*"):
            if not old.exists():  # its folder is gone
                old.unlink(missing_ok=True)
        with suppress(FileExistsError):
            link.symlink_to(folder)
    except ClusterError, OSError:
        return False
    return True
