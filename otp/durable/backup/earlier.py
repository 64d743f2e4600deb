"""Keeps the file that a backup replaces, if that file may hold more than the new one.

It may if it has a child that the new one lacks, or if it is from before one of the new one's
warnings. A backup lists the warnings of its time in the comment of its archive. The name of a kept
file could not tell: the same volume may go missing again months later.
"""

from __future__ import annotations

import filecmp
import os
import shutil
import time
from collections.abc import Collection, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple
from zipfile import BadZipFile, ZipFile

from otp.core.errors import Undecodable
from otp.core.system.files import replacing, sync_file
from otp.core.tree import FRONT
from otp.durable.backup.live import Call
from otp.durable.missing.messages import GetDataStatus

MISSING_DATA = "missing_data"
"""Begins the line of a child whose data is missing. A restore expects these lines first."""
UNCHECKED = "unchecked"
"""Begins the line of a child that could not tell whether its data is missing."""
_ZIP_START = b"PK"


class Contents(NamedTuple):
    """The children of an existing backup, and the lines of its comment."""

    children: set[str]
    warnings: set[bytes]
    is_readable: bool = True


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


def unchecked_children(warnings: bytes) -> list[str]:
    """Returns the children that a comment lists as unchecked."""
    lines = (line.partition(" ") for line in warnings.decode().splitlines())
    return [child for kind, _, child in lines if kind == UNCHECKED]


def contents_of(path: str | Path) -> Contents:
    """Reads the table of contents. A file that is missing or is no archive has no children."""
    try:
        with open(path, "rb") as file:
            if file.read(len(_ZIP_START)) != _ZIP_START:  # such as the empty file of `mktemp`
                return Contents(set(), set())
            with ZipFile(file) as archive:
                exports = [name for name in archive.namelist() if name.endswith(".jsonl")]
                children = {name.removesuffix(".jsonl") for name in exports}
                return Contents(children, {*archive.comment.splitlines()})
    except FileNotFoundError:
        return Contents(set(), set())
    except (BadZipFile, OSError, ValueError, NotImplementedError):
        return Contents(set(), set(), is_readable=False)


def keep_earlier(path: str, warnings: bytes, children: Collection[str] = ()) -> str | None:
    """Gives the file a second name if it may hold more, and returns that name. Raises OSError.

    `warnings` and `children` are those of the new backup.
    """
    file = Path(os.path.realpath(path))
    earlier = contents_of(file)
    has_other_children = not earlier.children.issubset(children)
    predates_a_warning = not earlier.warnings.issuperset(warnings.splitlines())
    may_hold_more = has_other_children or predates_a_warning or not earlier.is_readable
    if not (may_hold_more and file.exists()):
        return None

    kept = _name_to_keep(file)
    if not os.access(file, os.R_OK):  # another user's file can be neither linked nor copied
        file.rename(kept)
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
