"""Connects to a node that is already running: otp.connect."""

from __future__ import annotations

import os
from typing import Any

from otp.client.control.own_releases import Access, check_node, project_file, require_own_node
from otp.client.control_connection import ControlConnection
from otp.client.finding import Successor, find_run_dir, own_run_dir, require_not_exited
from otp.client.node import Node
from otp.client.run_dir import socket_in
from otp.client.tasks import TaskClient


def connect(name: str | None = None, *, run_dir: str | os.PathLike[str] | None = None) -> Node:
    """Connects to a running node. Closing the connection leaves the node running::

        with otp.connect("shop") as node:
            node.scale("worker", 8)

    Without arguments, a process that otp has started gets its own node. Any other program gets the
    node that an `otp` command would choose. Raises OtpError if that node is not running. If it is
    another copy of this project, such as production for staging, methods that change it raise
    OtpError.

    After a restart of the node, the next request reconnects, also through a handle. A request that
    may have run is not repeated.
    """
    if name is not None and run_dir is not None:
        raise ValueError("pass either a name or run_dir, not both")
    if run_dir is not None:
        folder = os.path.abspath(run_dir)
    else:
        folder = own_run_dir(name or os.environ.get("OTP_NODE")) or find_run_dir(name)
    require_not_exited(folder, name)
    ControlConnection.of(folder).close()  # fails here rather than at the first request
    is_guessed = not (name or run_dir or os.environ.get("OTP_NODE"))
    successor = Successor.of(folder, by_name=bool(name))
    project = project_file(folder) if is_guessed and folder != own_run_dir(None) else ""
    return ConnectedNode(
        folder, successor, is_guessed, is_named=bool(name or run_dir), project=project
    )


class ConnectedNode(Node):
    """A handle that stays usable when its node restarts. It reconnects before a request."""

    _changeable = ""  # the run directory that has passed the check for this project

    def __init__(
        self,
        run_dir: str,
        successor: Successor,
        is_guessed: bool,
        *,
        is_named: bool = True,
        project: str = "",
    ) -> None:
        """`project` is the tree file at the time of a guess; the program may change its folder."""
        self._is_named = is_named
        self._project = project
        self._is_guessed = is_guessed
        self._successor = successor
        super().__init__(run_dir)
        self.client.locate = lambda: socket_in(self.run_dir, "mailroom.sock")

    def __reduce__(self) -> tuple[Any, ...]:
        # An earlier version, which may load this, takes no further argument.
        arguments = self._last_run_dir, self._successor, self._is_guessed
        return ConnectedNode, arguments, {"_is_named": self._is_named, "_project": self._project}

    @property
    def run_dir(self) -> str:
        """The current directory of the node's sockets. Every new connection reads it."""
        self._last_run_dir: str = self._successor.find(self._last_run_dir)
        return self._last_run_dir

    @run_dir.setter
    def run_dir(self, folder: str) -> None:
        self._last_run_dir = folder

    def _check_access(
        self, control: ControlConnection, access: Access, file: str = "", release: str = ""
    ) -> None:
        if not self._is_guessed or access == "read":
            return
        folder = control.run_dir
        if access == "interrupt":  # these also depend on the folder in which the program is now
            require_own_node(control)

        if file or release:
            check_node(folder, "change", [file, self._project], release)
        elif folder != self._changeable:  # only once, since a program may start many children
            check_node(folder, "change", [self._project])
            self._changeable = folder

    def _notes_on_node(self, control: ControlConnection) -> list[str]:
        note = check_node(control.run_dir, "read", [self._project])
        return [note] if note else []

    def _must_replace(self, control: ControlConnection) -> bool:
        return control.was_interrupted or control.is_lost

    @property
    def _otp_task_client(self) -> TaskClient:
        with self._lock:
            if self._task_client is not None and self._task_client.is_stale(self.run_dir):
                self._task_client.close()
                self._task_client = None
        return super()._otp_task_client
