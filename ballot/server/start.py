"""Starts a single server: the node of `ballot node`, with the site of `ballot web` as its child."""

from __future__ import annotations

import errno
import os
import socket
import sys
from contextlib import suppress
from pathlib import Path
from shlex import quote
from typing import NoReturn

from msgspec.structs import replace

import otp
from ballot.cluster.embedded import FORKED_PACKAGE, running_clusters
from ballot.cluster.node import (
    CONFIG,
    SERVER_FILE,
    ClusterError,
    NodeFile,
    load_node,
    run_node,
    tree_file,
)
from ballot.server.backup_source import small_files
from ballot.server.folder import MAIL_FILE, make_socket_dir
from ballot.web.base.site_node import SERVER_NODE, job_supervisors
from otp.spec import environment


def mail_settings(folder: Path) -> dict[str, str]:
    """Returns the variables of the folder's mail file. Raises ClusterError for a mistake."""
    file = folder / MAIL_FILE
    try:
        variables = environment.read(str(file), required=False, expands=False)
    except environment.EnvFileError as error:
        raise ClusterError(str(error)) from None
    if (merged := {**os.environ, **variables}).get("SMTP_URL"):
        from ballot.office.database import OfficeError
        from ballot.office.mail.smtp import mail_server

        try:
            mail_server(merged)
        except OfficeError as error:
            raise ClusterError(f"{file}: {error}") from None
    return variables


def check_no_twin(folder: Path, file: NodeFile) -> None:
    """Raises ClusterError if this user runs the same server in another folder, as after a restore.

    Both would confirm ballots that the other one lacks.
    """
    for other in {path.resolve() for path in running_clusters()} - {folder.resolve()}:
        if _is_twin(file, other):
            raise ClusterError(
                f"the old server in {other} is still running with the same votes; stop it, then "
                f"run: ballot serve --dir {quote(str(folder))}"
            )


def _is_twin(file: NodeFile, folder: Path) -> bool:
    try:
        other = load_node(folder / SERVER_FILE)
    except OSError, ClusterError, otp.SpecError:  # such as the folder of `ballot cluster`
        return False
    share_token = file.copies > 1 and other.copies > 1  # as all nodes of a cluster do
    own, theirs = small_files(file), small_files(other)
    for role in own:
        if role == "signing key" or (role == "token" and not share_token):
            with suppress(OSError):  # the site makes its key at its first start
                if own[role].read_bytes() == theirs[role].read_bytes():
                    return True
    return False


def check_ports(file: NodeFile) -> None:
    """Raises ClusterError if the site or the node cannot listen."""
    for address in (f"127.0.0.1:{file.web.port}", *([file.listen] if file.copies == 1 else [])):
        host, _, port = address.rpartition(":")
        try:
            family = socket.AF_INET6 if ":" in host else socket.AF_INET
            socket.create_server((host.strip("[]"), int(port)), family=family).close()
        except OSError as error:
            reason = os.strerror(error.errno) if error.errno else error
            remedy = "choose another --port (the port after it must also be free)"
            if error.errno == errno.EADDRINUSE:
                remedy = (
                    "if an old server with these votes is still running, stop it; otherwise "
                    f"{remedy}"
                )
            raise ClusterError(f"cannot listen on {address}: {reason}; {remedy}") from None


def site_tree(folder: Path, file: NodeFile) -> otp.Supervisor:
    """Returns the processes that a server has beyond those of a node."""
    environ = {
        "BALLOT_PYTHON": sys.executable,
        "BALLOT_WEB": f"127.0.0.1:{file.web.port}",
        CONFIG: str(folder / SERVER_FILE),
    }
    tree = otp.load(tree_file(), tree="server", environ=environ)
    return replace(tree, children=[*job_supervisors(), *tree.children])


def run_server(folder: Path, file: NodeFile, lock: int, mail: dict[str, str]) -> NoReturn:
    """Makes this process the server. It keeps the lock of the folder. Raises as `run_node` does."""
    make_socket_dir(file)
    os.set_inheritable(lock, True)
    os.environ.update(mail)
    os.environ[SERVER_NODE] = file.options()["run_dir"]
    os.environ[FORKED_PACKAGE] = "ballot"
    run_node(file, site_tree(folder, file))
