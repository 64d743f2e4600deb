"""Opens paths safely as root, even below folders that other users control.

A program can replace each part of a path that lies in a folder of its user, at any time: also
between a check of the path and its use. So root opens one folder after the other, each in the one
before it, and follows symbolic links by these rules:

- A link of root leads anywhere, as usual.
- A link of another user leads only to a folder of this user. `current -> releases/7` works, a link
  to /etc does not. Below it, only folders of this user and of root count.
- A caller can name a user whose folders count, too, whoever has made the link. For the log file of
  a child this is the child's own user: root may write the lines of `www-data` to a folder of
  www-data, also if `deploy` has made the link. After links of both users, only that user counts.

A caller then uses the file by its name in the open folder, never by its path again. For a node of
another user, the kernel follows the links: it has no rights that the rules could protect. It
also does outside Linux, where no node runs.
"""

from __future__ import annotations

import contextlib
import errno
import os
import socket
import stat
from collections.abc import Container, Iterator
from typing import NamedTuple

from otp.core.system.file_systems import needing

ROOT = 0
LINKS_MAX = 40
"""Symbolic links in a path, as in the kernel. More are a circle."""
# `otp check` also reads files on systems without these flags.
NO_FOLLOW: int = getattr(os, "O_NOFOLLOW", 0)
NO_BLOCK: int = getattr(os, "O_NONBLOCK", 0)
_NO_TERMINAL: int = getattr(os, "O_NOCTTY", 0)
_FOLDER: int = getattr(os, "O_PATH", 0) | getattr(os, "O_DIRECTORY", 0)
_LINK_END = "/"
"""Follows the parts of a link's target. No part of a path has this name."""
_ADVICE = "replace this link, or create it as root"


class UnsafePath(PermissionError):
    """Another user could have redirected a part of the path. The message says which, and why."""


class _Folder(NamedTuple):
    """An open folder, with the path that led there."""

    fd: int
    path: str
    status: os.stat_result


class _Found(NamedTuple):
    """An open folder, and a file in it. `flags` are for opening the file."""

    folder: int
    name: str
    flags: int = NO_FOLLOW


def effective_user() -> int:
    """Returns the user of this process. On Windows it is 0, like the owner of every file there."""
    return os.geteuid() if hasattr(os, "geteuid") else ROOT


def _rules_apply() -> bool:
    return hasattr(os, "O_PATH") and effective_user() == ROOT


def _status(fd: int) -> os.stat_result:
    """Returns the status of a file that was just opened. If a bad disk refuses, it closes it."""
    try:
        return os.fstat(fd)
    except OSError:
        os.close(fd)
        raise


def open_folder(path: str, also: int = ROOT) -> int:
    """Opens a folder for `dir_fd` (O_PATH). Raises OSError.

    Links of all users may lead to folders of the user `also`, unless that is root.
    """
    if _rules_apply():
        return _resolve(path, also).folder
    return os.open(path or os.curdir, _FOLDER)


@contextlib.contextmanager
def folder(path: str, also: int = ROOT) -> Iterator[int]:
    """Opens a folder as `open_folder` does, until the end of the block. Raises OSError."""
    fd = open_folder(path, also)
    try:
        yield fd
    finally:
        os.close(fd)


def names_in(folder: int) -> list[str]:
    """Returns the names of all files in an open folder. Raises OSError."""
    fd = os.open(".", os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC, dir_fd=folder)
    try:
        return os.listdir(fd)
    finally:
        os.close(fd)


def open_file(path: str, flags: int, mode: int = 0o666, *, also: int = ROOT) -> int:
    """Opens a file, also as the `opener` of `open`. Raises OSError.

    `also` is as for `open_folder`.
    """
    if not _rules_apply():
        return os.open(path, flags, mode)
    found = _resolve(path, also, file=True)
    try:
        above = os.fstat(found.folder)
        fd = os.open(found.name, flags | found.flags, mode, dir_fd=found.folder)
        status = _status(fd)
    except OSError as error:
        error.filename = path
        raise
    finally:
        os.close(found.folder)
    if _is_foreign_name(status, above) and status.st_uid != above.st_uid:
        os.close(fd)
        text = f"it is a hard link to a file owned by {user_name(status.st_uid)}"
        raise UnsafePath(errno.EPERM, text, path)
    return fd


def open_regular(path: str, flags: int = os.O_RDONLY, *, also: int = ROOT) -> int:
    """Opens a regular file to read, as `open_file` does. Raises OSError."""
    return regular(open_file(path, flags | NO_BLOCK | _NO_TERMINAL, also=also), path)


def regular(fd: int, path: str) -> int:
    """Returns the descriptor of a regular file.

    Closes all others and raises UnsafePath: pipes and devices could block, or never end.
    """
    if not stat.S_ISREG(_status(fd).st_mode):
        os.close(fd)
        raise UnsafePath(errno.EPERM, "it is not a regular file", path)
    return fd


def remove_file(path: str) -> None:
    """Removes a file. Raises OSError."""
    above, name = os.path.split(path)
    with folder(above) as fd:
        os.unlink(name, dir_fd=fd)


def bind(sock: socket.socket, path: str) -> None:
    """Binds a Unix socket to a path. Raises OSError."""
    if not _rules_apply() or foreign_folder(path, {ROOT}) is None:
        with needing("Unix sockets", path):
            sock.bind(path)
        return
    above, name = os.path.split(path)
    with folder(above) as fd, needing("Unix sockets", path):
        sock.bind(f"/proc/self/fd/{fd}/{name}")  # the kernel has no `dir_fd` for sockets


def make_folders(path: str, mode: int = 0o777) -> None:
    """Makes a folder with this mode, and those above it that are missing. Raises OSError.

    It does nothing if there is a file or a folder.
    """
    with contextlib.suppress(FileNotFoundError, NotADirectoryError):
        os.close(open_folder(path))
        return
    above, name = os.path.split(os.path.abspath(path))
    make_folders(above)
    with folder(above) as fd, contextlib.suppress(FileExistsError):
        os.mkdir(name, mode, dir_fd=fd)


def foreign_folder(path: str, trusted: Container[int]) -> tuple[str, int] | None:
    """Returns the first folder above `path` that belongs to no `trusted` user, and its user."""
    for way in (os.path.abspath(path), os.path.realpath(path)):
        parts = os.path.dirname(way).split(os.sep)
        for count in range(1, len(parts) + 1):
            above = os.sep.join(parts[:count]) or os.sep
            with contextlib.suppress(OSError):  # it is missing
                if (owner := os.stat(above).st_uid) not in trusted:
                    return above, owner
    return None


def user_name(uid: int) -> str:
    """Returns the name of a user, or "user 1234" if the machine knows no name."""
    import pwd  # most processes never need it

    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return f"user {uid}"


def _resolve(path: str, also: int, *, file: bool = False) -> _Found:
    """Opens the folders of a path, as root, and returns the last one. The caller closes it.

    With `file`, the last part may be a file, or missing. Then its folder is returned, and its name
    there. `..` leads to the folder that was opened before, since another user can move folders.
    """
    todo = _parts(path if os.path.isabs(path) else os.path.join(os.getcwd(), path))
    fd = os.open(os.sep, _FOLDER)
    way = [_Folder(fd, os.sep, _status(fd))]
    user, link, links = ROOT, "", 0  # the user whose link was followed, and this link
    try:
        while todo:
            name, above = todo.pop(), way[-1]
            if name in (_LINK_END, os.pardir):
                if name == os.pardir and len(way) > 1:
                    os.close(way.pop().fd)
                if user != ROOT and _LINK_END not in todo:
                    _check_target(way[-1], user, link, also)
                continue
            here = os.path.join(above.path, name)
            is_last = file and not set(todo) - {_LINK_END}
            try:
                # Without O_DIRECTORY, the kernel would not mount what it mounts on demand.
                fd = os.open(name, _FOLDER | os.O_NOFOLLOW, dir_fd=above.fd)
            except NotADirectoryError:
                fd = os.open(name, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=above.fd)
            except FileNotFoundError:
                if not is_last:
                    raise
                if todo:
                    _check_target(above, user, link, also)
                return _Found(os.dup(above.fd), name)  # for a new file
            status = _status(fd)
            if stat.S_ISLNK(status.st_mode):
                try:
                    target = os.readlink("", dir_fd=fd)
                finally:
                    os.close(fd)
                links += 1
                if links > LINKS_MAX:
                    raise OSError(errno.ELOOP, os.strerror(errno.ELOOP))
                _check_link(here, status, above.status, user, link, also)
                if status.st_uid == user == ROOT and status.st_dev == os.stat("/proc").st_dev:
                    # It may lead to what a process has open, such as a pipe, and not to a path.
                    fd = os.open(name, os.O_PATH | os.O_CLOEXEC, dir_fd=above.fd)
                    status = _status(fd)
                    if is_last and not stat.S_ISDIR(status.st_mode):
                        os.close(fd)
                        return _Found(os.dup(above.fd), name, flags=0)
                else:
                    if status.st_uid != ROOT and (user == ROOT or user != also):
                        user, link = status.st_uid, here
                    todo += [_LINK_END] * (user != ROOT) + _parts(target)
                    if os.path.isabs(target):
                        for step in way[1:]:
                            os.close(step.fd)
                        del way[1:]
                    continue
            if stat.S_ISDIR(status.st_mode):
                way.append(_Folder(fd, here, status))
                # With `also`, only the end of a link counts, not the folders on the way.
                is_on_way = also != ROOT and _LINK_END in todo
                if user != ROOT and status.st_uid not in (user, ROOT) and not is_on_way:
                    _check_target(way[-1], user, link, also)
                continue
            os.close(fd)
            if not is_last:
                raise NotADirectoryError(errno.ENOTDIR, os.strerror(errno.ENOTDIR))
            if todo:
                _check_target(above, user, link, also)
            return _Found(os.dup(above.fd), name)
        return _Found(os.dup(way[-1].fd), os.curdir)
    except OSError as error:
        error.filename = path
        raise
    finally:
        for step in way:
            os.close(step.fd)


def _parts(path: str) -> list[str]:
    """Returns the parts of a path, the last one first."""
    return [part for part in reversed(path.split(os.sep)) if part not in ("", os.curdir)]


def _check_link(
    path: str, status: os.stat_result, above: os.stat_result, user: int, link: str, also: int
) -> None:
    """Raises UnsafePath for a symbolic link that root does not follow, wherever it leads.

    A `link` of `user` may have led to it.
    """
    owner = status.st_uid
    if owner != ROOT and user not in (ROOT, owner) and also not in (user, owner):
        leads = f"leads to {path}, a link owned by {user_name(owner)}"
        why = f"{link} is a link owned by {user_name(user)} and {leads}"
    elif owner != ROOT and owner != above.st_uid and _is_shared(above):
        why = f"{path} is a link owned by {user_name(owner)} in a shared folder"
    elif owner == ROOT and _is_foreign_name(status, above):
        why = f"{path} is a hard link to a symbolic link owned by root"
    else:
        return
    raise UnsafePath(errno.EPERM, f"{why}: {_ADVICE}")


def _check_target(found: _Folder, user: int, link: str, also: int) -> None:
    """Raises UnsafePath if a link of `user` has led to a folder of neither `user` nor `also`."""
    owner = found.status.st_uid
    if owner != user and (owner != also or also == ROOT):
        leads = f"leads to {found.path}, a folder owned by {user_name(owner)}"
        why = f"{link} is a link owned by {user_name(user)} and {leads}"
        raise UnsafePath(errno.EPERM, f"{why}: {_ADVICE}")


def _is_shared(folder: os.stat_result) -> bool:
    """Whether it is a folder like /tmp. There, the kernel does not follow links of others."""
    return folder.st_mode & (stat.S_ISVTX | stat.S_IWOTH) == stat.S_ISVTX | stat.S_IWOTH


def _is_foreign_name(file: os.stat_result, folder: os.stat_result) -> bool:
    """Whether another user may have given a second name to a file, in a folder of this user.

    Most kernels allow that only for own files: see fs.protected_hardlinks.
    """
    writable = folder.st_uid != ROOT or bool(folder.st_mode & (stat.S_IWGRP | stat.S_IWOTH))
    return file.st_nlink > 1 and writable
