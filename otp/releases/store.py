"""Stores saved sources and their bytecode in the run directory of a node.

Each release is one file: the sizes of the next two parts, its `Index`, the digests of its sources,
and the sources. The files last only as long as their node, so the format has no version.

Bytecode is cached by the hash of each source, so a deploy compiles only the files that changed. It
is removed with the last release that has that source. Sources stay while a rollback can reach them.
"""

from __future__ import annotations

import contextlib
import errno
import mmap
import os
import struct
from _blake2 import blake2b  # hashlib would load OpenSSL into every worker
from collections.abc import Iterable, Iterator, Sequence
from typing import BinaryIO

import msgspec

from otp.core.node_files.run_marker import CODE
from otp.core.protocol.release import Code
from otp.core.system import safe_paths
from otp.core.system.files import replacing
from otp.core.system.folder_writes import watched
from otp.releases.permissions import Barrier

SOURCES = ".sources"
BYTECODE = ".bytecode"
_PINNED = "pinned"
_DEPLOYED = ".deployed"
_SIZES = struct.Struct("<QQ")


class Entry(msgspec.Struct, frozen=True, array_like=True):
    """Locates one source file in an archive, relative to the start of the first source."""

    start: int
    size: int
    barriers: tuple[Barrier, ...] = ()


class Index(msgspec.Struct, frozen=True):
    """The contents of a release, by path.

    `skipped` are sources that exist but could not be saved. `mapped` has the location of each
    module that an editable install provides outside the search path.
    """

    files: dict[str, Entry]
    skipped: frozenset[str]
    mapped: dict[str, str]


def digest(data: bytes) -> str:
    return blake2b(data, digest_size=16).hexdigest()


def file_for(run_dir: str, hash: str) -> str:
    return os.path.join(run_dir, CODE, hash + SOURCES)


def write_release(file: str, index: Index, sources: Sequence[bytes]) -> None:
    """Stores a release, completely or not at all. Raises OSError."""
    run_dir = os.path.dirname(os.path.dirname(file))
    with watched(run_dir):
        with _own_folder(run_dir) as folder, contextlib.suppress(FileExistsError):
            os.mkdir(CODE, 0o700, dir_fd=folder)
        encoded = msgspec.msgpack.encode(index)
        digests = " ".join(map(digest, sources)).encode()
        write(file, (_SIZES.pack(len(encoded), len(digests)), encoded, digests, *sources))


class Archive:
    """Reads the file of a saved release, even after that file is removed. Raises OSError.

    The file is mapped, so sources that nobody imports cost no memory, and `close` leaves no trace
    of them in the process.
    """

    def __init__(self, file: str) -> None:
        with open_stored(file) as stored:
            self._data = mmap.mmap(stored.fileno(), 0, access=mmap.ACCESS_READ)
        index_size, digests_size = _SIZES.unpack_from(self._data)
        index_end = _SIZES.size + index_size
        self.index = msgspec.msgpack.decode(self._data[_SIZES.size : index_end], type=Index)
        self._first = index_end + digests_size

    def read(self, path: str) -> bytes:
        entry = self.index.files[path]
        start = self._first + entry.start
        return self._data[start : start + entry.size]

    def close(self) -> None:
        self._data.close()


def discard(code: Code) -> None:
    """Removes a release, and all bytecode that no other release can use. Raises OSError."""
    if not code.file:
        return
    directory, own_name = os.path.split(code.file)
    with contextlib.suppress(FileNotFoundError), _own_folder(directory) as folder:
        os.unlink(own_name, dir_fd=folder)
        with contextlib.suppress(FileNotFoundError):
            os.unlink(own_name + _DEPLOYED, dir_fd=folder)
        names = safe_paths.names_in(folder)
        used: set[str] = set()
        for name in names:
            if name.endswith(SOURCES):
                used.update(_digests(os.path.join(directory, name)))
        for name in names:
            # A temporary file may be left by a killed worker. A living one can do without it.
            if BYTECODE in name and not (name.endswith(BYTECODE) and name.split(".")[0] in used):
                with contextlib.suppress(FileNotFoundError):
                    os.unlink(name, dir_fd=folder)


def _digests(file: str) -> list[str]:
    with open_stored(file) as stored:
        index_size, digests_size = _SIZES.unpack(stored.read(_SIZES.size))
        stored.seek(index_size, os.SEEK_CUR)
        return stored.read(digests_size).decode().split()


def pin(run_dir: str) -> None:
    """Ends `Code.rereads`: new interpreters get the saved sources too. Raises OSError."""
    write(os.path.join(run_dir, CODE, _PINNED), ())


def is_pinned(code: Code) -> bool:
    """Whether workers in new interpreters get this release, and not the files on disk."""
    return not code.rereads or os.path.exists(os.path.join(os.path.dirname(code.file), _PINNED))


def mark_deploy(code: Code) -> None:
    """Records that the unsaved sources now in this release's folders belong to another release.

    Raises OSError.
    """
    if code.file:  # else the mark would land in the working directory
        write(code.file + _DEPLOYED, ())


def deployed_ns(code: Code) -> int:
    """Returns the file time of the last `mark_deploy` of this release, or 0."""
    try:
        return os.stat(code.file + _DEPLOYED).st_ctime_ns
    except OSError:
        return 0


def open_stored(file: str) -> BinaryIO:
    """Opens a file of the store to read it. Raises OSError."""
    directory, name = os.path.split(file)
    with _own_folder(directory) as folder:
        return open(os.open(name, os.O_RDONLY | os.O_NOFOLLOW, dir_fd=folder), "rb")


def write(file: str, parts: Iterable[bytes]) -> None:
    """Writes a file of the store atomically. Raises OSError."""
    directory, name = os.path.split(file)
    temporary = f"{name}.{os.urandom(8).hex()}"
    with (
        _own_folder(directory) as folder,
        # Workers write bytecode here while they start, and the next node deletes all of it.
        replacing(
            name, temporary=temporary, exclusive=True, dir_fd=folder, durable=False
        ) as stored,
    ):
        stored.writelines(parts)


@contextlib.contextmanager
def _own_folder(path: str) -> Iterator[int]:
    """Workers execute these files, and the owner of a parent folder could swap in other ones."""
    with safe_paths.folder(path) as folder:
        if os.fstat(folder).st_uid != os.geteuid():
            raise PermissionError(errno.EPERM, "the folder belongs to another user", path)
        yield folder
