"""Keeps the file that a backup replaces, if that file may hold more than the new one.

It may if it has a child that the new one lacks, if it was made from another data folder of a child,
or if it is from before one of the new one's warnings. A backup lists the warnings of its time in
the comment of its archive. The name of a kept file could not tell: the same volume may go missing
again months later. The comment of each child's export identifies that child's data.
"""

from __future__ import annotations

import filecmp
import os
import shutil
import time
from collections.abc import Collection, Mapping, Sequence, Set
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple
from zipfile import BadZipFile, ZipFile

from otp.core.errors import Undecodable
from otp.core.system.files import replacing, sync_file, sync_name
from otp.core.tree import FRONT
from otp.durable.backup.live import Call
from otp.durable.missing.messages import GetDataStatus

MISSING_DATA = "missing_data"
"""Begins the line of a child whose data is missing. A restore expects these lines first."""
UNCHECKED = "unchecked"
"""Begins the line of a child that could not tell whether its data is missing."""
_ZIP_START = b"PK"


class Contents(NamedTuple):
    """The children of a backup with the ids of their data, and the lines of its comment."""

    children: Mapping[str, bytes] = {}
    warnings: Set[bytes] = frozenset()
    is_readable: bool = True

    def with_other_data(self, ids: Mapping[str, bytes]) -> list[str]:
        """Returns the children whose data is known to differ from that with these ids."""
        known = {child: id for child, id in self.children.items() if id and ids.get(child)}
        return [child for child, id in known.items() if id != ids[child]]


def standing_warnings(call: Call, children: Sequence[str]) -> bytes:
    """Returns the comment for a backup of these children. Raises OtpError."""
    missing = []
    unchecked = []
    for child in children:
        with suppress(Undecodable):  # an older node has no such warnings
            status = call(f"{child}/{FRONT}", GetDataStatus())
            if status.earlier:
                missing.append(f"{MISSING_DATA} {status.earlier} {child}\n")
            elif not status.id:  # a new front says "present" until it hears from `records`
                unchecked.append(f"{UNCHECKED} {child}\n")
    return "".join(missing + unchecked).encode()


def data_ids(call: Call, children: Sequence[str]) -> dict[str, bytes]:
    """Returns what tells the data of each child from other data. Raises OtpError.

    A node that has lost its state folder, as in a new container, cannot warn of an empty volume.
    These ids still show it. Data with a warning gets none, or each new empty folder would count.
    """
    ids = {}
    for child in children:
        with suppress(Undecodable):
            status = call(f"{child}/{FRONT}", GetDataStatus())
            if not status.earlier:
                ids[child] = status.id.encode()
    return ids


def children_with(kind: str, warnings: bytes) -> list[str]:
    """Returns the children for which a comment has this kind of warning."""
    lines = map(str.split, warnings.decode().splitlines())
    return [words[-1] for words in lines if words[0] == kind]


def contents_of(path: str | Path) -> Contents:
    """Reads the table of contents. A file that is missing or is no archive has no children."""
    try:
        with open(path, "rb") as file:
            if file.read(len(_ZIP_START)) != _ZIP_START:  # such as the empty file of `mktemp`
                return Contents()
            with ZipFile(file) as archive:
                exports = [one for one in archive.infolist() if one.filename.endswith(".jsonl")]
                children = {one.filename.removesuffix(".jsonl"): one.comment for one in exports}
                return Contents(children, {*archive.comment.splitlines()})
    except FileNotFoundError:
        return Contents()
    except (BadZipFile, OSError, ValueError, NotImplementedError):
        return Contents(is_readable=False)


def keep_earlier(
    path: str, warnings: bytes, children: Collection[str] = (), *, has_other_data: bool = False
) -> str | None:
    """Gives the file a second name if it may hold more, and returns that name. Raises OSError.

    `warnings` and `children` are those of the new backup.
    """
    file = Path(os.path.realpath(path))
    earlier = contents_of(file)
    has_other_children = any(child not in children for child in earlier.children)
    predates_a_warning = any(line not in earlier.warnings for line in warnings.splitlines())
    may_hold_more = has_other_children or has_other_data or predates_a_warning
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
