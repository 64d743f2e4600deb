"""Asks git which files it tracks. These functions block.

A repository's configuration can make git run any command. So git never gets more rights than the
owner of the checkout has.
"""

from __future__ import annotations

import contextlib
import os
import pwd
import signal
import subprocess
import time
from typing import Any

GIT_SECONDS_MAX = 10.0
"""How long git may take to list the files of a project, including its submodules."""

_NO_GROUP = 65534
_POINTER_BYTES = 8192  # more than any path
_NOT_FOUND = "git is not installed, or not in the node's PATH"
# A node reaps all its children, and `subprocess` then reports the exit code 0. So the shell
# appends the real one to the output.
_SCRIPT = 'git "$@"; printf "\\000%s" $?'


class GitError(Exception):
    """The tracked files are unknown. The text has the cause."""


def checkout_of(folder: str) -> str:
    """Returns the top of the checkout, worktree or submodule around a folder, or ""."""
    while not os.path.exists(os.path.join(folder, ".git")):
        if folder == os.path.dirname(folder):
            return ""
        folder = os.path.dirname(folder)
    return folder


def tracked(folder: str, deadline: float) -> dict[bytes, bytes]:
    """Returns the mode and hash in git's index of each file below a folder. Raises GitError.

    Names are relative to the folder. `deadline` is a time of `time.monotonic`.
    """
    files = {}
    for line in _list_files(folder, "--stage", deadline):
        entry, _, name = line.partition(b"\t")
        if not entry.startswith(b"160000"):
            files[name] = entry
            continue
        # `--recurse-submodules` would overlook that a submodule can have another owner.
        submodule = os.path.join(folder, os.fsdecode(name))
        if checkout_of(submodule) == submodule == os.path.realpath(submodule):
            for inner, inner_entry in tracked(submodule, deadline).items():
                files[name + b"/" + inner] = inner_entry
    return files


def modified(folder: str, deadline: float) -> set[bytes]:
    """Returns the full paths of the files that differ from git's index. Raises GitError."""
    top = os.fsencode(folder)
    return {os.path.join(top, name) for name in _list_files(folder, "--modified", deadline)}


def _list_files(folder: str, option: str, deadline: float) -> list[bytes]:
    checkout = checkout_of(folder)
    # A file system monitor is a hook or a daemon, which even reading the index would start.
    settings = ("-c", "core.fsmonitor=", "-c", f"safe.directory={checkout}")
    # git's own search could end in another repository than the one whose owner is checked.
    place = (f"--git-dir={checkout}/.git", f"--work-tree={checkout}")
    try:
        process = subprocess.Popen(
            ("/bin/sh", "-c", _SCRIPT, "sh", *settings, *place, "ls-files", "-z", option),
            cwd=folder,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            start_new_session=True,
            **_as_owner(checkout),
        )
    except OSError as error:
        raise GitError(f"cannot run git in {folder}: {error.strerror}") from None
    with process:
        try:
            output, errors = process.communicate(timeout=max(deadline - time.monotonic(), 0))
        except subprocess.TimeoutExpired:
            raise GitError(f"git took more than {GIT_SECONDS_MAX:g} s in {folder}") from None
        finally:
            if process.returncode is None:
                with contextlib.suppress(OSError):
                    os.killpg(process.pid, signal.SIGKILL)
    listing, _, exit_code = output.rpartition(b"\0")
    if exit_code == b"127":
        raise GitError(_NOT_FOUND)
    if exit_code != b"0":
        reason = errors.decode(errors="replace").strip().partition("\n")[0]
        raise GitError(f"git failed in {folder}: {reason or 'it gave no reason'}")
    return list(listing.split(b"\0")[:-1])


def _as_owner(checkout: str) -> dict[str, Any]:
    """Returns the user and the variables for git, as arguments of `Popen`."""
    owners = {os.stat(path).st_uid for path in _controlling_paths(checkout)} - {0}
    if owners <= {os.geteuid()}:
        # If a hook of git has started the node, these variables lead to another repository.
        names = (name for name in os.environ if not name.startswith("GIT_"))
        return {"env": {name: os.environ[name] for name in names}}
    if os.geteuid() != 0 or len(owners) > 1:
        raise GitError(f"the node cannot run git as the owner of {checkout}")
    owner = owners.pop()
    try:
        account = pwd.getpwuid(owner)
        groups = [account.pw_gid, *os.getgrouplist(account.pw_name, account.pw_gid)]
    except KeyError:
        groups = [_NO_GROUP]
    env = {"PATH": os.environ.get("PATH", os.defpath)}  # the others may be secret
    return {"user": owner, "group": groups[0], "extra_groups": groups, "env": env}


def _controlling_paths(checkout: str) -> list[str]:
    """Returns the paths whose owners can configure git for this checkout."""
    dot_git = os.path.join(checkout, ".git")
    own = _target_of(dot_git) or dot_git
    shared = _target_of(os.path.join(own, "commondir")) or own
    paths = (checkout, dot_git, own, shared, os.path.join(shared, "config"))
    return [path for path in paths if os.path.exists(path)]


def _target_of(file: str) -> str:
    """Follows a file with which a worktree or submodule points to its repository."""
    if not os.path.isfile(file):
        return ""
    with open(file, "rb") as stream:
        target = stream.readline(_POINTER_BYTES).strip()
    return os.path.join(os.path.dirname(file), os.fsdecode(target.removeprefix(b"gitdir: ")))
