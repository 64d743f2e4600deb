"""Finds the working keys of a single server, which are outside its folder.

`key_dir` has one subfolder for each server. A random id in the server's folder names it, so the
keys are still found after a move. No backup has that id: a restored server gets its own subfolder.

A copy of the server's folder does have the id. So each subfolder names the folder that owns it, and
a copy continues with a subfolder of its own: it must never delete the keys of the original.
"""

from __future__ import annotations

import os
import re
import secrets
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from hashlib import sha256
from pathlib import Path
from shlex import quote
from typing import Final

from otp.core.system.disks import is_on_disk
from otp.core.system.files import make_folder, write_file

ID_FILE: Final = "keys.id"
"""In the server's folder, from its first secret vote on."""
OWNER_FILE: Final = "folder"
WORKING_FILE: Final = "working.sqlite"
ID_BYTES: Final = 8
ADVICE: Final = "set `key_dir` in node.yaml to a writable folder on a disk, outside the server's"


def place_problem(key_dir: Path, folder: Path) -> str:
    """Returns why the server in `folder` cannot keep keys in `key_dir`, or nothing."""
    place = Path(os.path.realpath(key_dir))
    nearest = next(each for each in (place, *place.parents) if os.path.lexists(each))
    if place.is_relative_to(os.path.realpath(folder)):
        return f"{key_dir} is inside the server's folder"
    if not (os.path.isdir(nearest) and os.access(nearest, os.W_OK | os.X_OK)):
        return f"{key_dir} cannot be written"
    if not is_on_disk(place):
        return f"{key_dir} is in RAM"
    return ""


class KeyFolder:
    """The subfolder of `key_dir` for the server in `folder`. Its methods raise OSError."""

    def __init__(self, key_dir: Path, folder: Path) -> None:
        self._key_dir, self._folder = key_dir, folder.resolve()

    def existing_file(self) -> Path | None:
        """Returns the file that the folder's id names, if there is one. A copy may not own it."""
        if (id := _id_of(self._folder)) and (self._key_dir / id / WORKING_FILE).exists():
            return self._key_dir / id / WORKING_FILE
        return None

    def has_keys(self) -> bool:
        """Returns whether that file has a key, or may have one since it cannot be read."""
        with suppress(OSError):
            return (file := self.existing_file()) is not None and _elections_in(file) != []
        return False

    def notes_on_others(self, elections: Callable[[], set[str]]) -> Iterator[str]:
        """Names the other subfolders with keys whose server is gone, or with keys of `elections`.

        Only people can delete them. A folder that seems gone may be renamed or unmounted, and the
        server that has ended the vote may be a test copy of it.
        """
        own = _id_of(self._folder)
        for file in sorted(self._key_dir.glob(f"*/{WORKING_FILE}")):
            with suppress(OSError):  # that of another user
                id, owner = file.parent.name, _owner(file.parent)
                if id == own or owner is None or not (kept := _elections_in(file)):
                    continue
                if _id_of(owner) != id or elections().intersection(kept):
                    yield (
                        f"the server that ran in {owner} has left keys that open the secret "
                        f"ballots of {', '.join(kept)}; if it will never run again, delete them "
                        f"once these votes are final or void:\n  shred -u {quote(str(file))}*"
                    )

    def owns(self, file: Path) -> bool:
        """Returns whether this folder has claimed a file."""
        return _owner(file.parent) == self._folder

    def claim(self, copy_keys: Callable[[Path, Path], None]) -> Path:
        """Returns a file that only this server uses. It writes, and so tests the disk.

        If another folder owns the file of this id, `copy_keys` gets that file and the new one.
        """
        if not _id_of(self._folder):
            with suppress(FileExistsError):  # the other process of the site was faster
                write_file(self._folder / ID_FILE, secrets.token_hex(ID_BYTES), replace=False)
        id = first = _id_of(self._folder)
        if not id:
            raise OSError(f"{self._folder / ID_FILE} is damaged; delete it")

        while self._is_of_another(id):
            # Not random: both processes of the site, and a start after a kill, get the same id.
            id = sha256(id.encode() + bytes(self._folder)).hexdigest()[: 2 * ID_BYTES]
        own = self._key_dir / id
        make_folder(own)
        write_file(own / OWNER_FILE, bytes(self._folder))
        if id != first:
            copy_keys(self._key_dir / first / WORKING_FILE, own / WORKING_FILE)
            write_file(self._folder / ID_FILE, id)  # last: until now, the old id finds the keys
        return own / WORKING_FILE

    def _is_of_another(self, id: str) -> bool:
        """Returns whether a subfolder's owner is another folder that still uses it."""
        if (owner := _owner(self._key_dir / id)) is None:
            return False
        try:
            return _id_of(owner) == id and not owner.samefile(self._folder)
        except PermissionError:
            return True


def _elections_in(file: Path) -> list[str] | None:
    """Returns the elections whose keys a file has, or None if it cannot be read."""
    from ballot.web.secret.key_file import KeyFile, KeyFileError  # it needs the `web` extra

    with suppress(KeyFileError), closing(KeyFile(file)) as keys:
        return sorted(keys.elections())
    return None


def _id_of(folder: Path) -> str:
    with suppress(FileNotFoundError, NotADirectoryError):
        text = (folder / ID_FILE).read_text("ascii", "replace").strip()
        if re.fullmatch("[0-9a-f]{1,64}", text):
            return text
    return ""


def _owner(subfolder: Path) -> Path | None:
    with suppress(FileNotFoundError):
        return Path(os.fsdecode((subfolder / OWNER_FILE).read_bytes()))
    return None
