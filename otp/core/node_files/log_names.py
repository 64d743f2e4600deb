"""The names of log files, and which files in a folder a node has written.

The folder may contain files of others: a program may log to the same one. A node removes only what
it has written.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterable

import msgspec

from otp.core.system import safe_paths
from otp.core.system.files import replacing
from otp.core.tree import LOG_FILES_MAX

SUFFIX = ".log"
LINK = ".link"
"""`root@web.link` has the path of the log file of `root/web`, which is in another folder."""
NAME_BYTES_MAX = 200
"""Longer names are cut and get a hash. The kernel allows 255 bytes, including rotation numbers."""
LINE_BYTES_MAX = 1024 * 1024
"""The part of a file that is searched for the end of its first line."""


HEADER = "# output of "
"""The first line of a file with the format "text" begins with this, and ends with its path."""


class LogLink(msgspec.Struct, frozen=True):
    """Describes a log file that is outside the log folder, or whose lines name no child.

    `start` is the size that the file had when the link was made. `user` is that of the child.
    """

    path: str
    file: str
    format: str = ""
    start: int = 0
    user: int = 0


_decode_link = msgspec.json.Decoder(LogLink).decode


def link_name(path: str) -> str:
    """Returns the name of the link for a path."""
    return file_name(path).removesuffix(SUFFIX) + LINK


def read_link(folder: str, name: str) -> LogLink | None:
    """Returns the content of a link, or None if there is none.

    A file in the same folder is stored by its name, so that the folder can be moved. For root, a
    link that another user has written leads only to files of this user. The `user` in a link counts
    only if nobody but root can write it.
    """
    try:
        with open(os.path.join(folder, name), "rb", opener=safe_paths.open_regular) as stream:
            link = _decode_link(stream.read(LINE_BYTES_MAX))
            status = os.fstat(stream.fileno())
        file = os.path.join(folder, link.file)
        owner, is_root = status.st_uid, os.geteuid() == safe_paths.ROOT
        if is_root and owner != safe_paths.ROOT and os.stat(file).st_uid != owner:
            return None
    except OSError, msgspec.MsgspecError:
        return None
    is_foreign = is_root and (owner != safe_paths.ROOT or status.st_mode & 0o022)
    user = safe_paths.ROOT if is_foreign else link.user
    return msgspec.structs.replace(link, file=file, user=user)


class _LinePath(msgspec.Struct):
    """The part of a log line that gives its file the name."""

    path: str


_decode = msgspec.json.Decoder(_LinePath).decode


def path_in(line: bytes) -> str:
    """Returns the path in the first line of a log file, or "" if no node has written it."""
    text = line.decode(errors="replace")
    if text.startswith(HEADER):
        return text.removeprefix(HEADER).rstrip("\n")
    try:
        return _decode(line).path
    except msgspec.MsgspecError:
        return ""


def file_name(path: str) -> str:
    """Returns the name of the log file of a path. It is unique, since paths contain no `@`."""
    name = path.replace("/", "@")
    if len(name.encode()) > NAME_BYTES_MAX or not name.isprintable():
        import hashlib  # most processes never need it

        digest = hashlib.sha256(name.encode()).hexdigest()[:16]
        name = "".join(c if c.isprintable() else "_" for c in name)
        name = name.encode()[: NAME_BYTES_MAX - 17].decode(errors="ignore") + "@" + digest
    return name + SUFFIX


def rotated_files(folder: str, name: str) -> list[str]:
    """Returns the rotated files of a log file and the file itself, the oldest first."""
    return [os.path.join(folder, file) for file in rotated_names(os.listdir(folder), name)]


def rotated_names(names: Iterable[str], name: str) -> list[str]:
    """Returns which of the `names` in a folder `rotated_files` has, in the same order."""
    prefix = f"{name}."
    endings = [entry[len(prefix) :] for entry in names if entry.startswith(prefix)]
    numbers = [int(ending) for ending in endings if ending.isdecimal() and len(ending) <= 4]
    numbers = sorted((number for number in numbers if number < LOG_FILES_MAX), reverse=True)
    return [*(f"{prefix}{number}" for number in numbers), name]


def files_of_nodes(folder: str) -> list[str]:
    """Returns the names of the log files and links of nodes, the oldest write first."""
    with os.scandir(folder) as entries:
        found = [
            (entry.stat(follow_symlinks=False).st_mtime, entry.name)
            for entry in entries
            if entry.name.endswith((SUFFIX, LINK))
            and not entry.is_symlink()
            and _is_of_node(entry.path)
        ]
    return [name for _, name in sorted(found)]


def _is_of_node(file: str) -> bool:
    """Whether the first line of a file has the path that gives a log file this name."""
    try:
        with open(file, "rb", opener=safe_paths.open_regular) as stream:
            line = stream.readline(LINE_BYTES_MAX)
    except OSError:
        return False
    path = path_in(line)
    return os.path.basename(file) in (file_name(path), link_name(path))


def copy_logs(source: str, target: str) -> None:
    """Copies the files of a node's own log folder, unless `target` has the name. Raises OSError."""
    with safe_paths.folder(target) as folder:
        for name in {*os.listdir(source)} - {*safe_paths.names_in(folder)}:
            with open(os.path.join(source, name), "rb", opener=safe_paths.open_regular) as old:
                mode = os.fstat(old.fileno()).st_mode & 0o777
                with replacing(
                    name, mode=mode, exclusive=True, dir_fd=folder, durable=False
                ) as new:
                    while chunk := old.read(LINE_BYTES_MAX):
                        new.write(chunk)


def remove_log(folder: str, name: str) -> None:
    """Removes a log file and its rotated files, or a link and the file next to it."""
    link = read_link(folder, name) if name.endswith(LINK) else None
    with safe_paths.folder(folder) as fd:
        names = safe_paths.names_in(fd)
        files = rotated_names(names, name)
        if link is not None and link.file == os.path.join(folder, file_name(link.path)):
            files += rotated_names(names, file_name(link.path))
        for file in files:
            with contextlib.suppress(FileNotFoundError):
                os.unlink(file, dir_fd=fd)


def remove_logs(folder: str) -> None:
    """Removes all log files that nodes have written, and the folder if it is empty then."""
    with contextlib.suppress(OSError):  # it is gone, or it contains other files
        for name in files_of_nodes(folder):
            remove_log(folder, name)
        above, name = os.path.split(folder)
        with safe_paths.folder(above) as fd:
            os.rmdir(name, dir_fd=fd)
