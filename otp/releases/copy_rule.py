"""Decides whether a node of another user keeps a tree file from starting.

`otp run` asks before it starts a node. The node asks again once it is announced, since another user
may have passed the same check in that moment. Then at least one of the two sees the other.
"""

from __future__ import annotations

import os
import stat
from contextlib import suppress

from otp.core.node_files.announcement import Announcement, announced, short_name
from otp.core.system.safe_paths import ROOT
from otp.releases.permissions import WRITE, Barrier, acl_of


def late_copy(file: str, *, unnamed: str) -> str:
    """Returns why this process's node must not start its file, or an empty text."""
    nodes = announced()
    own = next(
        (node for node in nodes if (node.uid, node.pid) == (os.geteuid(), os.getpid())), None
    )
    if own is None or not file:
        return ""

    for node in nodes:
        if node.uid == own.uid or node.file_name != own.file_name:
            continue
        if {own.folder, own.linked_folder}.isdisjoint((node.folder, node.linked_folder)):
            continue
        with suppress(OSError):  # the file is gone
            is_same = is_copy(node, own.name, is_project=own.is_project, unnamed=unnamed)
            if is_same and may_block(node, file):
                other = f"node {node.name} of user {user_of(node.uid)}"
                return f"{file} has just been started as {other}; see `otp status`"
    return ""


def is_copy(node: Announcement, name: str, *, is_project: bool, unnamed: str) -> bool:
    """Whether a new node of the same file would repeat this one. `unnamed` is the default name.

    With variables or several trees, one file describes nodes with different names.
    """
    return is_project or node.is_project or short_name(name) in (unnamed, node.name)


def may_block(node: Announcement, file: str) -> bool:
    """Whether the node's user is root, can write or replace this file, or owns it or its folder.

    Anyone can claim to run a file. So only a user who could also break it can block its start.
    """
    if node.uid == ROOT:
        return True

    groups = groups_of(node.uid, node.pid)
    for path in (file, os.path.dirname(file)):
        status = os.stat(path)
        if status.st_uid == node.uid:
            return True
        barrier = Barrier(WRITE, status.st_uid, status.st_gid, status.st_mode, acl_of(path))
        # In a sticky folder, such as /tmp, only the owner can replace a file.
        if barrier.admits(node.uid, groups) and not status.st_mode & stat.S_ISVTX:
            return True
    return False


def groups_of(uid: int, pid: int) -> list[int]:
    """Returns the groups of a user's process, or else of the account. The main one comes first."""
    import pwd

    with suppress(OSError, KeyError), open(f"/proc/{pid}/status", errors="replace") as file:
        fields = {name: rest.split() for name, _, rest in (line.partition(":") for line in file)}
        if {*fields["Uid"]} == {str(uid)}:  # the pid is only a claim
            return [*map(int, (fields["Gid"][0], *fields["Groups"]))]
    with suppress(KeyError):
        account = pwd.getpwuid(uid)
        return [account.pw_gid, *os.getgrouplist(account.pw_name, account.pw_gid)]
    return []


def user_of(uid: int) -> str:
    """Returns the name of a user, or else the number."""
    import pwd

    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)
