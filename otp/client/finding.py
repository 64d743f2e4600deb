"""Chooses the node that a command or `otp.connect` means, and finds it again after a restart."""

from __future__ import annotations

import glob
import os
from collections.abc import Callable
from contextlib import suppress
from typing import Literal

import msgspec

from otp.client.nodes.lost_nodes import require_none_lost
from otp.client.nodes.run_dir import (
    NODE_DIR,
    FoundNode,
    NoNode,
    choose,
    exit_text,
    is_running,
    run_dirs,
    running,
    runs_homes,
)
from otp.client.projects import project
from otp.core.errors import OtpError
from otp.core.node_files import run_marker
from otp.core.text import shell_word
from otp.spec.tree import NodeOptions

type Access = Literal["read", "message", "change"]
"""What a command does to its node. Only a node that is named, or that of this folder, may be
changed. The only running node may also be read, and get a message."""


class WrongNode(OtpError):
    """The user has named no node, and this folder has none that they can use, or several."""


def find_run_dir(
    name: str | None,
    file: str = "",
    access: Access = "read",
    say: Callable[[str], object] = lambda text: None,
) -> str:
    """Returns the run directory for a name, or else OTP_NODE, or else `file`, or else this folder.

    The node may have exited by itself. Raises OtpError if no node fits, or several do. `say` gets
    a line if the node is none of these, but the only one that runs.
    """
    try:
        return _find(name, file, access, say)
    except NoNode:
        from otp.client.projects.other_copies import instead_of_start

        if text := instead_of_start(name or os.environ.get("OTP_NODE"), file):
            raise NoNode(text) from None
        raise


def _find(name: str | None, file: str, access: Access, say: Callable[[str], object]) -> str:
    if name:
        return choose(name).run_dir
    if (inherited := os.environ.get("OTP_NODE")) is not None:
        return own_run_dir(inherited) or choose(inherited).run_dir
    if of_file := project.node_of(file):
        return of_file.run_dir

    nodes = running()
    here = project.nodes_here(nodes)
    if len(here) == 1:
        return here[0].run_dir
    if above := own_run_dir(None):  # a worker has no OTP_NODE, but means its own node
        return above
    if here:
        if access == "read" and (of_project := project.node_of(project.find())):
            return of_project.run_dir
        raise WrongNode(project.several_here(here))

    if dead := project.dead_node(file):
        require_none_lost(runs_homes(), dead.name)
        return dead.run_dir
    if not nodes:
        return choose(None).run_dir  # the last one that has exited, so that the command says why
    if access == "change" or (access == "message" and _is_deployed_here()):
        require_none_lost(runs_homes(), name=None)
        raise WrongNode(refusal(nodes))

    only = choose(None)
    say(outside_note(only))
    return only.run_dir


def _is_deployed_here() -> bool:
    """Whether this folder has a release link. A message from staging is not for production."""
    from otp.client.control.offline_rollback import links_near

    return any(links_near(folder) for folder in [*project.folders_upwards()][:1])


def refusal(nodes: list[FoundNode]) -> str:
    """Returns the error for a change in a folder that has none of these running nodes."""
    option = "--name" if len({node.name for node in nodes}) == len(nodes) else "--run-dir"
    listed = ", ".join(
        f"{node.name if option == '--name' else node.run_dir} ({_source(node)})" for node in nodes
    )
    return (
        "no node is running for this folder, so nothing was changed; change to a node's folder, "
        f"or choose one with {option}: {listed}"
    )


def outside_note(node: FoundNode) -> str:
    """Returns the note for a command that uses the only node, which is not this folder's."""
    return f"using node {node.name} ({_source(node)}), since none is running for this folder"


def _source(node: FoundNode) -> str:
    mark = run_marker.read(node.run_dir)
    place = mark and (mark.file or os.fsdecode(mark.started_in))
    return f"from {place or 'an unknown folder'}"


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
        named = f" --name {shell_word(name)}" if name else ""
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
