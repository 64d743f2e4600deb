"""Finds the services and running nodes that would keep a new service from starting."""

from __future__ import annotations

import os
import pwd
import shlex
import socket
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from itertools import pairwise
from pathlib import Path

from otp.cli.run import AnyVariable, node_name
from otp.client.nodes.control_connection import ControlConnection
from otp.client.nodes.run_dir import CONNECT_SECONDS_MAX, is_running, running, socket_in
from otp.client.projects import project
from otp.client.projects.origin import OTP_VERSION, Origin
from otp.client.service import systemd_unit
from otp.client.service.other_user import call_as, find_account
from otp.client.service.systemd_unit import Unit
from otp.core.errors import OtpError
from otp.core.node_files import run_marker
from otp.core.protocol.versions import is_older
from otp.core.requests import GetDeclared
from otp.core.system.typed_paths import absolute
from otp.spec.loader import load
from otp.spec.tree import NodeOptions


def services_with_node_name(unit: Unit, account: pwd.struct_passwd) -> Iterator[Path]:
    """Yields the other units of this user, system units included, that have the same node name."""
    user_folder = Path(account.pw_dir, ".config", "systemd", "user")
    if account.pw_uid == os.geteuid():
        user_folder = systemd_unit.user_folder()
    for folder, owner in ((user_folder, account.pw_name), (systemd_unit.SYSTEM_FOLDER, "root")):
        for file, settings in systemd_unit.installed_units(folder):
            is_same_user = find_account(settings.get("User", owner)) == account
            if file != unit.file() and is_same_user and _node_name(settings) == unit.node_name:
                yield file


def system_service_of(tree: str) -> str | None:
    """Returns the name of the system unit that runs MODULE:ATTRIBUTE here, without `--name`."""
    for file, settings in systemd_unit.installed_units(systemd_unit.SYSTEM_FOLDER):
        is_here = settings.get("WorkingDirectory", "").replace("%%", "%") == absolute()
        if is_here and settings.get("ExecStart", "").endswith(f" -m otp run {tree}"):
            return file.stem
    return None


def _node_name(settings: dict[str, str]) -> str | None:
    """Returns the name that a unit's node gets at its next start, without importing anything."""
    try:
        words = shlex.split(settings.get("ExecStart", "").replace("%%", "%").replace("$$", "$"))
    except ValueError:
        return None
    after = dict(pairwise(words))
    if after.get("otp") != "run" or "run" not in after:
        return None
    if "--name" in after:
        return after["--name"]
    recorded = settings.get(systemd_unit.NODE_NAME_KEY)
    with suppress(OtpError):
        tree = load(after["run"], tree=after.get("--tree"), environ=AnyVariable(), imports=False)
        # With variables, only the installation knew the name.
        if not (recorded and node_name(tree) and b"${" in Path(after["run"]).read_bytes()):
            return node_name(tree) or NodeOptions().name
    return recorded


def nodes_to_stop(unit: Unit, account: pwd.struct_passwd, *, file: str, run_dir: str) -> list[str]:
    """Returns the run directories of nodes that have the unit's file, node name or `run_dir`."""

    def find() -> list[str]:
        folders = [node.run_dir for node in running()]
        if run_dir and is_running(run_dir):
            folders.append(run_dir)
        found = []
        for folder in folders:
            mark = run_marker.read(folder)
            if mark is None or _runs_in(unit, folder):
                continue
            if folder == run_dir or mark.name == unit.node_name or project.is_same(mark.file, file):
                found.append(folder)
        return found

    return _as_user(account, find, list[str])


def require_no_newer_node(unit: Unit, account: pwd.struct_passwd, *, file: str) -> None:
    """Raises OtpError if a later otp runs this tree: PATH may lead to the one before an upgrade."""

    def find() -> list[tuple[str, str]]:
        found = []
        for node in running():
            mark = run_marker.read(node.run_dir)
            if mark and (project.is_same(mark.file, file) or _runs_in(unit, node.run_dir)):
                found.append((mark.otp_version, _command_of(node.run_dir)))
        return found

    for version, command in _as_user(account, find, list[tuple[str, str]]):
        if is_older(OTP_VERSION, version):
            raise OtpError(
                f"the node runs otp {version}, so a unit with this otp {OTP_VERSION} "
                f"would downgrade it; use {command}, or stop the node first"
            )


def _command_of(run_dir: str) -> str:
    """Names the `otp` command of a node's own installation, as exactly as the node tells it."""
    with suppress(OtpError), closing(ControlConnection.of(run_dir)) as control:
        declared = control.ask(GetDeclared(), timeout=CONNECT_SECONDS_MAX)
        if origin := Origin.of(declared.fixed):
            return f"`{origin.executable} -m otp`"
    return "the node's otp"


def _as_user[T](
    account: pwd.struct_passwd, find: Callable[[], list[T]], kind: type[list[T]]
) -> list[T]:
    if os.geteuid() not in (0, account.pw_uid):  # only root can see the nodes of another user
        return []
    try:
        return call_as(account, find, kind)
    except OtpError, OSError:
        return []


def _runs_in(unit: Unit, run_dir: str) -> bool:
    """Returns whether the node is the unit's own, as when a running service is installed again."""
    with suppress(OSError), socket.socket(socket.AF_UNIX) as sock:
        sock.settimeout(CONNECT_SECONDS_MAX)
        sock.connect(socket_in(run_dir, "control.sock"))
        pid = sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED)  # the first of its fields
        return f"/{unit.name}.service\n" in Path(f"/proc/{pid}/cgroup").read_text()
    return False
