"""Tells all users of this machine that a node runs, without giving them access to it.

The node binds a Unix socket to an abstract name, and never listens, so nobody can connect. The
kernel lists that name with the socket's user, and removes it when the node exits in any way. Anyone
can bind any name, so only the user is certain.

A lock on the project's folder would block scripts that use `flock` on it, and names no user.
"""

from __future__ import annotations

import os
import socket
import struct
import zlib
from collections.abc import Iterator
from contextlib import ExitStack, suppress

import msgspec

from otp.core.node_files import run_marker

NAME_BYTES_MAX = 37
"""How much of a node's name fits into the name of the socket."""

# From <linux/netlink.h>, <linux/sock_diag.h> and <linux/unix_diag.h>.
_NETLINK_SOCK_DIAG = 4
_SOCK_DIAG_BY_FAMILY = 20
_DUMP_REQUEST = 0x301
_UNCONNECTED = 1 << 7
_SHOW_NAME_AND_UID = 0x41
_NAME = 0
_UID = 7
_HEADERS_BYTES = 32
_REPLY_BYTES_MAX = 65536
KERNEL_SECONDS_MAX = 2.0


class Announcement(msgspec.Struct, frozen=True):
    """A node of the user `uid`. Its paths are given as values of `key`.

    `folder` has its tree file. `linked_folder` is the same as `through_link` spells it, which still
    holds after a deploy. `link_folder` has its release link. Each is empty if there is none.
    """

    uid: int
    pid: int
    is_project: bool
    file_name: str
    folder: str
    linked_folder: str
    link_folder: str
    started_in: str
    name: str


def key(path: str) -> str:
    """Returns a checksum of a path, since the name of a socket is short."""
    return f"{zlib.crc32(os.fsencode(path)):08x}"


def _prefix() -> bytes:
    """Names the root folder: a container may share our network, but has other paths and users."""
    root = os.stat(os.sep)
    return f"\0otp/{key(f'{root.st_dev}:{root.st_ino}')}/".encode()


def through_link(folder: str) -> str:
    """Resolves the links in an absolute path, except for the last one, such as `current`."""
    link = folder
    while link != os.path.dirname(link) and not os.path.islink(link):
        link = os.path.dirname(link)
    above, name = os.path.split(link)
    below = os.path.relpath(folder, link)
    return os.path.normpath(os.path.join(os.path.realpath(above), name, below))


def short_name(name: str) -> str:
    """Returns a node's name as it is announced."""
    return os.fsencode(name)[:NAME_BYTES_MAX].decode(errors="ignore")


def announce(run_dir: str, until: ExitStack) -> None:
    """Announces the node of this process until the stack is closed."""
    mark = run_marker.read(run_dir)
    if mark is None:
        return

    folder, file_name = os.path.split(mark.file)
    with suppress(OSError):  # a sandbox may forbid it, which is no reason to fail
        fields = (
            str(os.getpid()),
            str(int(mark.is_project)),
            key(file_name) if mark.file else "",
            key(os.path.realpath(folder)) if mark.file else "",
            key(through_link(folder)) if mark.file else "",
            key(os.path.realpath(os.path.dirname(mark.release))) if mark.release else "",
            key(os.fsdecode(mark.started_in)),
            short_name(mark.name),
        )
        sock = until.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_STREAM))
        sock.bind(_prefix() + "/".join(fields).encode())


def announced() -> list[Announcement]:
    """Returns the nodes of all users. There are none if the kernel does not list its sockets."""
    found = []
    with suppress(OSError):
        prefix = _prefix()
        for address, uid in _bound_sockets():
            if address.startswith(prefix) and (node := parse(address.removeprefix(prefix), uid)):
                found.append(node)
    return found


def parse(fields: bytes, uid: int) -> Announcement | None:
    """Returns the node that the end of a socket's name describes, or None if it is malformed."""
    text = fields.decode(errors="replace")
    if not text.isprintable():
        return None
    match text.split("/"):
        case [pid, is_project, file_name, folder, linked, link, start, name] if pid.isdecimal():
            paths = file_name, folder, linked, link, start
            return Announcement(uid, int(pid), is_project == "1", *paths, name)
    return None


def _bound_sockets() -> Iterator[tuple[bytes, int]]:
    """Yields the address and the user of each Unix socket that is not in use. Raises OSError."""
    query = struct.pack("=BBHIIIQ", socket.AF_UNIX, 0, 0, _UNCONNECTED, 0, _SHOW_NAME_AND_UID, 0)
    header = struct.pack("=IHHII", 16 + len(query), _SOCK_DIAG_BY_FAMILY, _DUMP_REQUEST, 0, 0)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, _NETLINK_SOCK_DIAG) as kernel:
        kernel.settimeout(KERNEL_SECONDS_MAX)
        kernel.send(header + query)
        while reply := kernel.recv(_REPLY_BYTES_MAX):
            for kind, message in _records(reply, "=IH"):
                if kind != _SOCK_DIAG_BY_FAMILY:  # the end of the list, or an error
                    return
                values = {
                    field: record[4:] for field, record in _records(message[_HEADERS_BYTES:], "=HH")
                }
                if _NAME in values and _UID in values:
                    yield values[_NAME], struct.unpack("=I", values[_UID])[0]


def _records(data: bytes, head: str) -> Iterator[tuple[int, bytes]]:
    """Splits netlink's messages or attributes. Each begins with its length and its kind."""
    offset = 0
    while offset < len(data):
        length, kind = struct.unpack_from(head, data, offset)
        yield kind, data[offset : offset + length]
        offset += (max(length, 4) + 3) & ~3
