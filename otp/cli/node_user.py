"""Hands a command over to the user of its node, or tells who that is.

A node's replies may be pickles, and its project is code. So root reads neither: it starts the same
command again as the node's user, who gets none of root's variables, groups or descriptors.
"""

from __future__ import annotations

import argparse
import os
import signal
import sys
from contextlib import suppress
from typing import NoReturn

from otp.cli.command import FAILURE, Failed, access_of, complain, is_terminal
from otp.core.errors import OtpError
from otp.core.node_files.announcement import announced
from otp.core.system.descriptors import close_inherited
from otp.core.system.safe_paths import ROOT

_KEPT = ("PATH", "PWD", "TERM", "COLUMNS", "LINES", "NO_COLOR", "LANG", "TZ", "OTP_NODE")
"""The variables that the command keeps, besides those of the locale."""
_PLACES = ("OTP_RUNS_DIR", "HOME", "TMPDIR", "XDG_RUNTIME_DIR", "XDG_STATE_HOME")
"""The variables that it takes from the node, since they lead to its run directory and its state."""
_WITHOUT_NODE = {"logs": "dir", "durable": "export", "rollback": "offline"}
"""The options with which a command reads only files."""
_NO_GROUP = 65534
"""The group for a user who has neither an account nor a known process."""


def run_as_node_user(arguments: argparse.Namespace) -> int | None:
    """For root, runs a command for another user's node, and returns its exit code.

    Returns None if this process is to run the command. Raises OtpError if the node is out of reach.
    """
    if getattr(arguments, _WITHOUT_NODE.get(arguments.command, ""), None) is not None:
        return None

    if (user := _user_of_node(arguments)) is None:
        return None
    return _run_as(*user, arguments)


def _user_of_node(arguments: argparse.Namespace) -> tuple[int, int] | None:
    """Returns the user that root must become, and the pid of their node, which may be 0."""
    is_root = os.geteuid() == ROOT
    pid = getattr(arguments, "pid", None) or 0
    if place := arguments.run_dir or (pid and f"/proc/{pid}"):
        owner = _owner_of(place)
        return (owner, pid) if is_root and owner != ROOT else None
    runs = os.environ.get("OTP_RUNS_DIR", "")
    if is_root and (owner := _owner_of(runs)) != ROOT:
        return owner, 0
    if all(node.uid == os.geteuid() for node in announced()):
        return None

    from otp.client.finding import own_run_dir
    from otp.client.nodes.run_dir import running
    from otp.client.projects import other_copies, project

    name = arguments.name or os.environ.get("OTP_NODE")
    file = getattr(arguments, "file", None) or ""
    if own_run_dir(name) or (arguments.command == "exec" and file and not is_root):
        return None  # a child means its own node, and `otp exec --file` needs none
    dead = project.dead_node() if arguments.command in ("logs", "events") else None
    if dead and name in (None, dead.name):
        return None  # a start that has failed points to these commands

    # Whoever sets OTP_RUNS_DIR does not mean a node that is unrelated to this folder.
    anywhere = is_root and not runs
    others = [node for node in other_copies.of_other_users() if node.folder or not runs]
    nodes = other_copies.meant(others, name, file, anywhere=anywhere)
    may_use_only = anywhere and not name and access_of(arguments) != "change"
    if not nodes and may_use_only and not (project.find() or running()):
        nodes = others
    if not nodes:
        return None

    users = sorted({node.uid for node in nodes})
    if is_root and len(users) > 1:
        commands = [f"use `{other_copies.as_user(uid, *arguments.typed)}`" for uid in users]
        raise Failed(OtpError(f"nodes of {len(users)} users fit; choose one"), commands)
    if is_root:
        return nodes[0].uid, nodes[0].pid
    raise OtpError(other_copies.out_of_reach(nodes[0], *arguments.typed))


def _owner_of(path: str) -> int:
    """A missing path counts as root's, so that the command reports it as usual."""
    try:
        return os.stat(path).st_uid
    except OSError:
        return ROOT


def _run_as(uid: int, node_pid: int, arguments: argparse.Namespace) -> int:
    """Waits for the command, which has a session of its own, and passes signals on to it.

    In root's session, code of that user could type commands into root's terminal.
    """
    from otp.releases.copy_rule import user_of

    if is_terminal(sys.stderr):
        complain(0, f"otp {arguments.command}: continuing as user {user_of(uid)}")
    sys.stdout.flush()
    sys.stderr.flush()

    passed_on = {signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT, signal.SIGWINCH}
    parent = os.getpid()
    on_child_exit = signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # if ignored, it has no exit code
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, {*passed_on, signal.SIGCHLD})
    try:
        if (child := os.fork()) == 0:
            try:
                os.setsid()
                signal.pthread_sigmask(signal.SIG_SETMASK, mask)
                _become(uid, node_pid, parent, arguments.typed)
            except OSError as error:
                text = f"cannot run {sys.executable} as user {user_of(uid)}: {error.strerror}"
                complain(FAILURE, f"otp {arguments.command}: {text}; use the node's own otp")
            finally:
                os._exit(FAILURE)

        while not (ended := os.waitpid(child, os.WNOHANG))[0]:
            number = signal.sigwait({*passed_on, signal.SIGCHLD})
            if number != signal.SIGCHLD:
                with suppress(ProcessLookupError):  # it has no session yet
                    os.killpg(child, number)
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        signal.signal(signal.SIGCHLD, on_child_exit)

    code = os.waitstatus_to_exitcode(ended[1])
    return code if code >= 0 else 128 - code


def _become(uid: int, node_pid: int, parent: int, words: list[str]) -> NoReturn:
    """Turns this fork into the command of that user. Raises OSError."""
    from otp.client.service.other_user import find_account, login_variables
    from otp.core.system.linux import die_with_parent
    from otp.releases.copy_rule import groups_of

    environ = {
        name: value for name, value in os.environ.items() if name in _KEPT or name.startswith("LC_")
    }
    if account := find_account(str(uid)):
        environ |= login_variables(account)
    if _owner_of(runs := os.environ.get("OTP_RUNS_DIR", "")) == uid:
        environ["OTP_RUNS_DIR"] = runs

    groups = groups_of(uid, node_pid) or [_NO_GROUP]
    close_inherited()
    os.setgroups(groups)
    os.setgid(groups[0])
    os.setuid(uid)
    if not die_with_parent(parent):  # only now, since a change of the user would undo it
        os._exit(FAILURE)

    with suppress(OSError), open(f"/proc/{node_pid}/environ", "rb") as file:
        entries = (os.fsdecode(entry).partition("=") for entry in file.read().split(b"\0"))
        environ |= {name: value for name, _, value in entries if name in _PLACES}
    # -P: as for the script `otp`, this folder does not come first in the module search path.
    os.execve(sys.executable, [sys.executable, "-P", "-m", "otp", *words], environ)
