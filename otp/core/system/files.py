"""Writes files so that they survive a power cut. Both `otp` and `ballot` write through here.

A rename alone is not enough: the new name can reach the disk long before the data, and the file
then comes back empty. The order is: write a temporary file, sync it, rename it, sync the folder.

A sync can take seconds, so an event loop must call these functions in a thread. All raise OSError.
"""

from __future__ import annotations

import _thread
import errno
import io
import os
import stat
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import BinaryIO

from otp.core.system.safe_paths import NO_FOLLOW

AnyPath = str | os.PathLike[str]  # pathlib is too large to load into every worker
PRIVATE = 0o600
PUBLIC = 0o666
"""The mode that `open` uses. The umask reduces it."""
_CANNOT_SYNC = (errno.EINVAL, errno.ENOTSUP, errno.ENOSYS)
"""Some network and FUSE file systems answer so, especially for folders."""
_UMASK_LOCK = _thread.allocate_lock()


@contextmanager
def replacing(
    path: AnyPath,
    *,
    mode: int = PRIVATE,
    temporary: str = "",
    exclusive: bool = False,
    descriptor: int | None = None,
    dir_fd: int | None = None,
    check: Callable[[BinaryIO], object] | None = None,
    replace: bool = True,
    durable: bool = True,
) -> Iterator[BinaryIO]:
    """Yields a new file, which atomically takes the place of `path` at the end of the block.

    After an exception in the block, `path` is unchanged. A link at `path` is not followed.

    temporary   the path of the unfinished file, by default PATH.new. The next write reuses what a
                killed process has left there
    exclusive   never reuse a file; the default name is then random. For several writers at once,
                and for folders that other users can write to
    descriptor  `temporary`, if the caller has already opened it. It stays open
    dir_fd      the open folder that the paths are relative to
    check       reads the finished file, and raises to reject it
    replace     if false, an existing `path` raises FileExistsError
    durable     if false, do not wait for the disk. For files that no later boot needs
    """
    path = os.fspath(path)
    if not replace:
        _require_absent(path, dir_fd)
    if not temporary and exclusive:
        above, name = os.path.split(path)
        temporary = os.path.join(above, f".{name}.{os.urandom(4).hex()}")
    temporary = temporary or f"{path}.new"

    def opener(name: str, flags: int) -> int:
        return os.open(name, flags | NO_FOLLOW, mode, dir_fd=dir_fd)

    source = temporary if descriptor is None else os.dup(descriptor)
    is_ours = False
    try:
        with open(source, "xb" if exclusive else "wb", opener=opener) as file:
            is_ours = True
            yield file
            file.flush()
            if durable:
                _sync_if_supported(file.fileno())
        if check is not None:
            with open(temporary, "rb", opener=opener) as written:
                check(written)
        if replace:
            os.replace(temporary, path, src_dir_fd=dir_fd, dst_dir_fd=dir_fd)
        else:
            _rename_if_absent(temporary, path, dir_fd)
    except BaseException:
        if is_ours:
            with suppress(OSError):
                os.unlink(temporary, dir_fd=dir_fd)
        raise
    if durable:
        sync_name(path, dir_fd=dir_fd)


def _require_absent(path: str, dir_fd: int | None) -> None:
    with suppress(FileNotFoundError):
        os.lstat(path, dir_fd=dir_fd)
        raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), path)


def _rename_if_absent(temporary: str, path: str, dir_fd: int | None) -> None:
    try:
        os.link(temporary, path, src_dir_fd=dir_fd, dst_dir_fd=dir_fd)
    except OSError:  # it exists, or the file system has no hard links
        _require_absent(path, dir_fd)
        os.replace(temporary, path, src_dir_fd=dir_fd, dst_dir_fd=dir_fd)
    else:
        os.unlink(temporary, dir_fd=dir_fd)


def write_file(
    path: AnyPath, content: str | bytes, *, mode: int = PRIVATE, replace: bool = True
) -> None:
    """Writes a whole file with `replacing`. Text is encoded as UTF-8."""
    with replacing(path, mode=mode, replace=replace) as file:
        file.write(content.encode() if isinstance(content, str) else content)


def write_output(path: AnyPath, text: str) -> None:
    """Writes to a path as a shell's `>` does, and waits for the disk. This is not atomic.

    The path may be a link, a pipe or /dev/stdout. An existing file keeps its owner and mode.
    """
    with open(path, "wb") as file:
        file.write(text.encode())
        sync_output(file)


def sync_output(file: BinaryIO) -> None:
    """Flushes a stream, such as stdout. If it leads to a regular file, waits for the disk."""
    file.flush()
    # The stream may be in memory, or its file outside this container.
    with suppress(io.UnsupportedOperation, FileNotFoundError):
        descriptor = file.fileno()
        if stat.S_ISREG(os.fstat(descriptor).st_mode):
            _sync_if_supported(descriptor)
            if sys.platform == "linux":  # other systems do not tell the file's name there
                sync_name(os.readlink(f"/proc/self/fd/{descriptor}"))


def make_folder(path: AnyPath, *, mode: int = 0o700, parents_mode: int = 0o700) -> None:
    """Creates a folder and its parents if they are missing, and puts their names on the disk."""
    path = os.fspath(path)
    if os.path.isdir(path):
        with suppress(OSError):  # a volume may be mounted below a read-only folder
            sync_name(path)  # its creator may have been killed before the sync
        return
    above = os.path.dirname(path)
    if above and above != path and not os.path.exists(above):
        make_folder(above, mode=parents_mode, parents_mode=parents_mode)
    try:
        with _UMASK_LOCK:
            os.mkdir(path, mode)
    except OSError:
        if not os.path.isdir(path):
            raise
    sync_name(path)


@contextmanager
def umask(mask: int) -> Iterator[None]:
    """Changes the umask for a short block, which must not call `make_folder`.

    All threads share the umask, so `make_folder` waits. Its folder could otherwise be unusable.
    """
    with _UMASK_LOCK:
        before = os.umask(mask)
        try:
            yield
        finally:
            os.umask(before)


def sync(path: AnyPath) -> None:
    """Returns when a file or the names in a folder are on the disk."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def sync_file(path: AnyPath) -> None:
    """Returns when a file and its name are on the disk, as far as the file system can sync."""
    with open(path, "rb") as file:
        _sync_if_supported(file.fileno())
    sync_name(path)


def sync_name(path: AnyPath, *, dir_fd: int | None = None) -> None:
    """Returns when the creation, renaming or removal of `path` is on the disk."""
    try:
        folder = os.open(os.path.dirname(path) or os.curdir, os.O_RDONLY, dir_fd=dir_fd)
    except PermissionError:  # a folder that we may not list, or Windows
        return
    try:
        _sync_if_supported(folder)
    finally:
        os.close(folder)


def _sync_if_supported(descriptor: int) -> None:
    try:
        os.fsync(descriptor)
    except OSError as error:
        if error.errno not in _CANNOT_SYNC:
            raise
