"""Keeps the last good backup while a node warns that data is missing.

A backup lists the warnings of its time in the comment of its archive. The file that it replaces is
kept unless that lists them all, too. The name of a kept file could not tell: the same volume may go
missing again months later.
"""

from __future__ import annotations

import filecmp
import os
import shutil
import time
from collections.abc import Sequence
from contextlib import suppress
from itertools import count
from pathlib import Path
from zipfile import BadZipFile, ZipFile

from otp.core.errors import Undecodable
from otp.core.system.files import replacing, sync_file
from otp.core.tree import FRONT
from otp.durable.backup.live import Call
from otp.durable.missing.messages import GetDataStatus

MISSING_DATA = "missing_data"
"""Begins each line of the comment."""


def standing_warnings(call: Call, children: Sequence[str]) -> bytes:
    """Returns the comment for a backup of these children. Raises OtpError."""
    lines = []
    for child in children:
        with suppress(Undecodable):  # an older node has no such warnings
            if earlier := call(f"{child}/{FRONT}", GetDataStatus()).earlier:
                lines.append(f"{MISSING_DATA} {earlier} {child}\n")
    return "".join(lines).encode()


def keep_earlier(path: str, warnings: bytes) -> str | None:
    """Gives a file from before these warnings a second name, and returns that. Raises OSError."""
    file = Path(os.path.realpath(path))
    if not (warnings and file.exists()):
        return None
    with suppress(BadZipFile), ZipFile(file) as archive:
        if {*warnings.splitlines()} <= {*archive.comment.splitlines()}:
            return None
    made = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(file.stat().st_mtime))
    names = (file.with_stem(f"{file.stem}.kept-{made}{f'-{n}' if n else ''}") for n in count())
    # An equal file is from an attempt that was interrupted.
    kept = next(one for one in names if not one.exists() or filecmp.cmp(one, file, shallow=False))
    if not kept.exists():
        try:
            os.link(file, kept)
        except OSError:  # FAT and many network file systems have no hard links
            _copy(file, kept)
    sync_file(kept)
    return str(kept)


def _copy(file: Path, kept: Path) -> None:
    with file.open("rb") as old, replacing(kept, exclusive=True, replace=False) as new:
        shutil.copyfileobj(old, new)
