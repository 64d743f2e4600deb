"""Chooses the node that a command or `otp.connect` means, and finds it again after a restart."""

from __future__ import annotations

import glob
import os
from collections.abc import Callable
from contextlib import suppress

import msgspec

from otp.client.projects import project
from otp.client.run_dir import NODE_DIR, choose, exit_text, is_running, run_dirs, running
from otp.core.errors import OtpError
from otp.core.node_files import run_marker
from otp.spec.tree import NodeOptions


def find_run_dir(
    name: str | None, file: str = "", say: Callable[[str], object] = lambda text: None
) -> str:
    """Returns the run directory for a name, or else OTP_NODE, or else the project.

    The node may have exited by itself. Raises OtpError if no node fits, or several do. `say`
    gets a line if the node may belong to another project.
    """
    if name:
        return choose(name).run_dir
    if (inherited := os.environ.get("OTP_NODE")) is not None:
        return own_run_dir(inherited) or choose(inherited).run_dir
    return project.choose_unnamed(file, say).run_dir


def run_dir_of_process(pid: int) -> str:
    """Returns the run directory of the node with this OS pid. Raises OtpError."""
    for folder, _, creator in run_dirs():
        if creator == str(pid) and is_running(folder):
            return folder
    # A node with its own `run_dir` is not listed, but every node holds a lock on its directory.
    for descriptor in glob.glob(f"/proc/{pid}/fd/*"):
        with suppress(OSError):
            folder = os.readlink(descriptor)
            if os.path.isdir(descriptor) and run_marker.read(folder) and is_running(folder):
                return folder
    raise OtpError(f"process {pid} is not a running node of this user; use --name or --run-dir")


def own_run_dir(name: str | None) -> str:
    """Returns the run directory of the node above this process, unless it has another name.

    A name is not enough: unnamed nodes share one, and nodes with `run_dir` are not listed.
    """
    folder = os.environ.get(NODE_DIR, "")
    mark = run_marker.read(folder) if folder else None
    if mark is None or mark.exited_at or name not in (None, mark.name):
        return ""
    return folder


def require_not_exited(run_dir: str, name: str | None) -> None:
    """Raises OtpError with the reason if the node has exited by itself."""
    if text := exit_text(run_dir):
        named = f" --name {name}" if name else ""
        raise OtpError(f"not running: {text}; see `otp logs{named}`")


class Successor(msgspec.Struct, frozen=True):
    """Recognises a node after a restart, which gives it a new run directory.

    The new node has the same `name`, and the same `file` if that is set. Without a name, no other
    directory is accepted.
    """

    name: str = ""
    file: str = ""

    @classmethod
    def of(cls, run_dir: str, *, by_name: bool) -> Successor:
        """Describes a running node. `by_name`: the caller has asked for its name."""
        mark = run_marker.read(run_dir)
        if mark is None or all(path != run_dir for path, _, _ in run_dirs()):
            return cls()
        if by_name or not (mark.is_project or mark.name == NodeOptions().name):
            return cls(mark.name)
        # Nobody chose this name, so an unrelated node may get it next.
        return cls(mark.name, mark.file) if mark.file else cls()

    def find(self, last: str) -> str:
        """Returns the current run directory, or the `last` one unless exactly one node fits."""
        if not self.name or is_running(last):
            return last
        named = (node.run_dir for node in running() if node.name == self.name)
        found = [*filter(self._has_file, named)]
        return found[0] if len(found) == 1 else last

    def _has_file(self, run_dir: str) -> bool:
        mark = run_marker.read(run_dir)
        return not self.file or (mark is not None and project.is_same(mark.file, self.file))
