"""Connects to a node that is already running: otp.connect."""

from __future__ import annotations

import os
from typing import Any

from otp.client.finding import (
    Access,
    Successor,
    WrongNode,
    find_run_dir,
    own_run_dir,
    require_not_exited,
)
from otp.client.node import Node
from otp.client.nodes.control_connection import ControlConnection
from otp.client.nodes.run_dir import running, socket_in
from otp.client.projects import project
from otp.client.tasks import TaskClient
from otp.core.node_files import run_marker


def connect(name: str | None = None, *, run_dir: str | os.PathLike[str] | None = None) -> Node:
    """Connects to a running node. Closing the connection leaves the node running::

        with otp.connect("shop") as node:
            node.scale("worker", 8)

    Without arguments, a process that otp has started gets its own node. Any other program gets the
    node in OTP_NODE, or else that of its folder, or else the only running node. In the last case,
    methods that manage the tree raise OtpError. Raises OtpError if the node is not running, or is
    more than one release away from this otp.

    After a restart of the node, the next request reconnects, also through a handle. A request that
    may have run is not repeated.
    """
    if name is not None and run_dir is not None:
        raise ValueError("pass either a name or run_dir, not both")
    notes: list[str] = []
    if run_dir is not None:
        folder = os.path.abspath(run_dir)
    else:
        above = own_run_dir(name or os.environ.get("OTP_NODE"))
        folder = above or find_run_dir(name, "", "read", notes.append)
    require_not_exited(folder, name)
    ControlConnection.of(folder).close()  # fails here rather than at the first request

    is_guessed = not (name or run_dir or os.environ.get("OTP_NODE"))
    successor = Successor.of(folder, by_name=bool(name))
    node = ConnectedNode(folder, successor, is_guessed, is_named=bool(name or run_dir))
    node._notes = tuple(notes)
    node._may_change = not is_guessed or folder == own_run_dir(None) or _is_of_this_folder(folder)
    return node


def _is_of_this_folder(run_dir: str) -> bool:
    return [node.run_dir for node in project.nodes_here(running())] == [run_dir]


class ConnectedNode(Node):
    """A handle that stays usable when its node restarts. It reconnects before a request."""

    # `connect` decides both at once, since the program may change its folder later.
    _may_change = True
    _notes: tuple[str, ...] = ()

    def __init__(
        self, run_dir: str, successor: Successor, is_guessed: bool, *, is_named: bool = True
    ) -> None:
        self._is_named = is_named
        self._is_guessed = is_guessed
        self._successor = successor
        super().__init__(run_dir)
        self.client.locate = lambda: socket_in(self.run_dir, "mailroom.sock")

    def __reduce__(self) -> tuple[Any, ...]:
        arguments = self._last_run_dir, self._successor, self._is_guessed
        state = {
            "_is_named": self._is_named,
            "_may_change": self._may_change,
            "_notes": self._notes,
        }
        return ConnectedNode, arguments, state

    @property
    def run_dir(self) -> str:
        """The current directory of the node's sockets. Every new connection reads it."""
        self._last_run_dir: str = self._successor.find(self._last_run_dir)
        return self._last_run_dir

    @run_dir.setter
    def run_dir(self, folder: str) -> None:
        self._last_run_dir = folder

    def _check_access(self, control: ControlConnection, access: Access, file: str = "") -> None:
        if self._may_change or access != "change":
            return
        mark = run_marker.read(control.run_dir) or run_marker.Marker("")
        if not project.is_same(mark.file, file):
            raise WrongNode(
                f"node {mark.name} is not the one node of this program's folder, so nothing was "
                f"changed; if you mean it, use otp.connect({mark.name!r})"
            )

    def _notes_on_node(self) -> tuple[str, ...]:
        return self._notes

    def _must_replace(self, control: ControlConnection) -> bool:
        return control.was_interrupted or control.is_lost

    @property
    def _otp_task_client(self) -> TaskClient:
        with self._lock:
            if self._task_client is not None and self._task_client.is_stale(self.run_dir):
                self._task_client.close()
                self._task_client = None
        return super()._otp_task_client
