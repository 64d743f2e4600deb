"""Finds, locks and replaces the links file of `ballot create`, and clears it after its vote."""

from __future__ import annotations

import fcntl
import os
import re
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from ballot.cli.command_line import ConsoleError
from ballot.files.lists.links import CODE, links_of, text_without_codes
from ballot.files.lists.people import read_people
from ballot.files.reading import FileError
from otp.core.system.files import replacing

LINKS = "-links.csv"
"""How the name of a links file ends."""


def find_links(folder: Path, key: str) -> Path:
    """Returns the links file of an election in a folder. Raises ConsoleError."""
    found = []
    for path in sorted(folder.glob(f"*{LINKS}")):
        with suppress(OSError):
            if re.search(rf"/vote/{re.escape(key)}[#?]", path.read_text(errors="replace")):
                found.append(path)
    if len(found) != 1:
        where = f"{folder.resolve()}/*{LINKS}"
        problem = (
            f"{len(found)} files matching {where} contain"
            if found
            else f"no file matching {where} contains"
        )
        raise ConsoleError(
            f"{problem} the links for {key}: use --links to specify the file that `ballot create` "
            "wrote; without that file, members could end up with two votes"
        )
    return found[0]


@contextmanager
def locked(folder: Path) -> Iterator[None]:
    """Lets one command at a time change a links file: else one would lose the other's codes."""
    lock = os.open(folder, os.O_RDONLY)
    try:
        with suppress(OSError):  # some network file systems cannot lock folders
            fcntl.flock(lock, fcntl.LOCK_EX)
        yield
    finally:
        os.close(lock)


def write_links(path: Path, text: str) -> None:
    """Replaces the file in one step, so that no crash loses a code. Only its owner may read it."""
    content = text.encode("utf-8" if text.isascii() else "utf-8-sig")  # Excel needs the mark
    if path.exists() and path.read_bytes() == content:
        return
    new = path.with_name(f".{path.name}.new")
    new.unlink(missing_ok=True)
    with replacing(path, temporary=str(new), exclusive=True) as file:
        file.write(content)


def clear_codes(key: str, path: Path | None) -> str:
    """Removes the codes of a vote from its links file. Returns a note on what happened.

    The log has the hash of a code beside each ballot, so the file leads from names to choices.
    """
    try:
        path = (path or find_links(Path(), key)).resolve()  # a symbolic link would be replaced
        with locked(path.parent):
            write_links(path, text_without_codes(links_of(read_people(path, by=CODE), key)))
    except ConsoleError:
        problem = f"this folder has no links file for {key}, or several"
    except (FileError, OSError) as error:
        problem = str(error)
    else:
        return f"removed the codes and links from {path}"
    return (
        f"{problem}. If a links file still has the codes, delete it: together with the server's "
        "data, it shows how each member voted"
    )
