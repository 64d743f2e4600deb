"""Keeps the file that a backup replaces, if that file may hold more than the new one.

It may if it has a child that the new one lacks, or if it was made from another data folder of a
child. The comment of each child's export identifies that child's data.
"""

from __future__ import annotations

import filecmp
import os
import shutil
import time
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple
from zipfile import BadZipFile, ZipFile

from otp.core.system.files import replacing, sync_file, sync_name
from otp.core.tree import FRONT
from otp.durable.backup.live import Call
from otp.durable.missing.messages import GetDataStatus

_ZIP_START = b"PK"


class Contents(NamedTuple):
    """The children of a backup with the ids of their data."""

    children: Mapping[str, bytes] = {}
    is_readable: bool = True

    def with_other_data(self, ids: Mapping[str, bytes]) -> list[str]:
        """Returns the children whose data is known to differ from that with these ids."""
        known = {child: id for child, id in self.children.items() if id and ids.get(child)}
        return [child for child, id in known.items() if id != ids[child]]


def data_ids(call: Call, children: Sequence[str]) -> dict[str, bytes]:
    """Returns what tells the data of each child from other data. Raises OtpError.

    A node that has lost its state folder, as in a new container, cannot notice an empty volume.
    These ids still show it.
    """
    ids = {}
    for child in children:
        ids[child] = call(f"{child}/{FRONT}", GetDataStatus()).id.encode()
    return ids


def contents_of(path: str | Path) -> Contents:
    """Reads the table of contents. A file that is missing or is no archive has no children."""
    try:
        with open(path, "rb") as file:
            if file.read(len(_ZIP_START)) != _ZIP_START:  # such as the empty file of `mktemp`
                return Contents()
            with ZipFile(file) as archive:
                exports = [one for one in archive.infolist() if one.filename.endswith(".jsonl")]
                children = {one.filename.removesuffix(".jsonl"): one.comment for one in exports}
                return Contents(children)
    except FileNotFoundError:
        return Contents()
    except BadZipFile, OSError, ValueError, NotImplementedError:
        return Contents(is_readable=False)


def keep_earlier(
    path: str, children: Collection[str], *, has_other_data: bool = False
) -> str | None:
    """Gives the file a second name if it may hold more, and returns that name. Raises OSError.

    `children` are those of the new backup.
    """
    file = Path(os.path.realpath(path))
    earlier = contents_of(file)
    has_other_children = any(child not in children for child in earlier.children)
    may_hold_more = has_other_children or has_other_data
    if not file.exists() or (earlier.is_readable and not may_hold_more):
        return None

    kept = _name_to_keep(file)
    if not os.access(file, os.R_OK):  # another user's file can be neither linked nor copied
        file.rename(kept)
        sync_name(kept)
        return str(kept)
    if not kept.exists():
        try:
            os.link(file, kept)
        except OSError:  # FAT and many network file systems have no hard links
            _copy(file, kept)
    sync_file(kept)
    return str(kept)


def _name_to_keep(file: Path) -> Path:
    made = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(file.stat().st_mtime))
    kept = file.with_stem(f"{file.stem}.kept-{made}")
    number = 0
    while kept.exists():
        # An equal file is from an interrupted attempt, so its name can be used again.
        with suppress(PermissionError):
            if filecmp.cmp(kept, file, shallow=False):
                break
        number += 1
        kept = file.with_stem(f"{file.stem}.kept-{made}-{number}")
    return kept


def _copy(file: Path, kept: Path) -> None:
    with file.open("rb") as old, replacing(kept, exclusive=True, replace=False) as new:
        shutil.copyfileobj(old, new)
