"""Decides whether a user could have read a source file at the time when root saved it.

The file may be gone when a worker of that user imports it, so the kernel cannot be asked.

The decision uses the saved modes and ACLs. A worker with `user` keeps the permitted sources in
memory, and gives up access to the rest before it changes user.
"""

from __future__ import annotations

import os
import stat
import struct
from collections.abc import Collection

import msgspec

READ = 4
WRITE = 2
SEARCH = 1
# The tags of ACL entries, from <linux/posix_acl.h>.
_USER = 2
_OWNING_GROUP = 4
_GROUP = 8


class Barrier(msgspec.Struct, frozen=True, array_like=True):
    """The permissions of a file or folder that may keep some users from importing a source."""

    needs: int
    uid: int
    gid: int
    mode: int
    acl: tuple[tuple[int, int, int], ...] = ()
    """The tag, the rights and the id of each entry."""

    def admits(self, uid: int, groups: Collection[int]) -> bool:
        """Applies the access check of acl(5). With an ACL, the mode's group bits are its mask."""
        if uid == self.uid:
            return bool(self.mode >> 6 & self.needs)
        entries = self.acl or ((_OWNING_GROUP, self.needs, 0),)
        matching = [rights for tag, rights, who in entries if tag == _USER and who == uid] or [
            rights
            for tag, rights, who in entries
            if (tag == _GROUP and who in groups) or (tag == _OWNING_GROUP and self.gid in groups)
        ]
        if matching:
            return any(rights & self.mode >> 3 & self.needs for rights in matching)
        return bool(self.mode & self.needs)


def barriers(path: str, known: dict[str, tuple[Barrier, ...]]) -> tuple[Barrier, ...]:
    """Returns the barriers from the root folder to a path. `known` caches. Raises OSError."""
    if path not in known:
        parent = os.path.dirname(path)
        above = barriers(parent, known) if parent != path else ()
        status = os.lstat(path)
        if stat.S_ISLNK(status.st_mode):
            known[path] = above + barriers(os.path.realpath(path, strict=True), known)
        else:
            known[path] = above + _own_barrier(path, status)
    return known[path]


def _own_barrier(path: str, status: os.stat_result) -> tuple[Barrier, ...]:
    needs = SEARCH if stat.S_ISDIR(status.st_mode) else READ
    acl = acl_of(path)
    for_everybody = needs * 0o111
    if not acl and status.st_mode & for_everybody == for_everybody:
        return ()
    return (Barrier(needs, status.st_uid, status.st_gid, status.st_mode, acl),)


def acl_of(path: str) -> tuple[tuple[int, int, int], ...]:
    """Returns the entries of a file's ACL, as `Barrier` has them."""
    try:
        return tuple(struct.iter_unpack("<HHI", os.getxattr(path, "system.posix_acl_access")[4:]))
    except OSError:  # it has none
        return ()
