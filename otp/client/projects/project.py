"""Projects: a folder with a `supervisors.yaml`, and all folders below it.

`otp run` without FILE starts the node of a project. The marker in the node's run directory names
the file, so commands find that node whatever its name is, and never take it for the node of another
project. For a node that was started with FILE, `otp.client.projects.only_node` tells the projects
apart.
"""

from __future__ import annotations

import os
import re
import zlib
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path

from otp.client.lost_nodes import require_none_lost
from otp.client.run_dir import FoundNode, choose, exited, running, runs_homes
from otp.core.errors import OtpError
from otp.core.node_files import run_marker
from otp.core.node_files.run_marker import Marker
from otp.core.system.safe_paths import ROOT, effective_user
from otp.spec.tree import NodeOptions

FILE = "supervisors.yaml"
NAME_BYTES_MAX = 32
"""The limit for a name that is made from a folder. The path of each socket contains the name."""


def find(also: Iterable[str] = (), start: str = "") -> str:
    """Returns the file of the project that `start` or this folder belongs to, or an empty text.

    The files in `also` count even if they no longer exist.
    """
    try:
        here = Path(start or os.getcwd())
    except FileNotFoundError:  # this folder was deleted
        return ""
    known = {*map(_resolved, also)}
    files = (str(folder / FILE) for folder in (here, *here.parents))
    return next((file for file in files if file in known or os.path.lexists(file)), "")


def distrust(file: str) -> str:
    """Returns how another user controls this file, or an empty text. Raises OSError."""
    user, folder = effective_user(), os.path.dirname(file)
    for owner in (os.lstat(file).st_uid, os.stat(file).st_uid):
        if owner != user:
            return f"{file} belongs to user {owner}, not to you"
    if (owner := os.stat(folder).st_uid) not in (user, ROOT):
        return f"the folder containing {file} belongs to user {owner}, not to you"
    return ""


def as_typed(file: str) -> str:
    """Returns the absolute path of a file, with the links by which the shell came to this folder.

    A node that is started in `current` then belongs to each release that this link points to.
    Returns an empty text if the path is not UTF-8, since a node could not store it.
    """
    path = os.path.abspath(file)
    with suppress(OSError, KeyError):
        if not os.path.isabs(file) or os.path.dirname(path) == os.getcwd():
            typed = os.path.abspath(os.path.join(os.environ["PWD"], os.path.relpath(path)))
            path = typed if is_same(typed, path) else path
    return path if os.fsencode(path).decode(errors="replace") == path else ""


def is_same(file: str, other: str) -> bool:
    """Whether two paths have the same name in the same folder. Projects may share a linked file."""
    return bool(file and other) and _resolved(file) == _resolved(other)


def _resolved(file: str) -> str:
    folder, name = os.path.split(file)
    return os.path.join(os.path.realpath(folder), name)


def name_for(file: str) -> str:
    """Returns the name of a project's node: that of its folder, with a suffix if that is in use."""
    folder = os.path.basename(os.path.dirname(file))
    valid = re.sub(r"[^\w.-]+", "-", folder).encode()[:NAME_BYTES_MAX]
    name = valid.decode(errors="ignore").strip("-.") or "project"
    others = (node.name for node, mark in _marked(running()) if not is_same(mark.file, file))
    if name in (NodeOptions().name, *others):  # the default name is for nodes that have no other
        return f"{name}-{zlib.crc32(os.fsencode(_resolved(file))) % 0x10000:04x}"
    return name


def require_not_running(file: str, *, is_project: bool) -> None:
    """Raises OtpError if a node already runs this file, and either node is that of a project.

    `otp run` names its node after the folder, and `otp run FILE` does not. The two names would not
    collide, so the same tree would run twice.
    """
    for node, mark in _marked(running()):
        if (is_project or mark.is_project) and is_same(mark.file, file):
            text = f"{file} is already running as node {node.name}"
            raise OtpError(f"{text}: stop it, or use --name to start a second node")


def node_of(file: str) -> FoundNode | None:
    """Returns the node that runs this file, or None. Raises OtpError if several do."""
    return _node_of(file, _marked(running()))


def _node_of(file: str, nodes: Iterable[tuple[FoundNode, Marker]]) -> FoundNode | None:
    own = [node for node, mark in nodes if is_same(mark.file, file)]
    if len(own) > 1:
        names = ", ".join(node.name for node in own)
        raise OtpError(f"{len(own)} nodes are running {file}; choose one with --name: {names}")
    return own[0] if own else None


def own_node(file: str = "") -> FoundNode | None:
    """Returns the node that runs this file, or else the node of the project, or else None.

    The node of the project may have exited by itself. Raises OtpError if several nodes fit.
    """
    nodes = _marked(running())
    project = _project(file, nodes)
    if own := _node_of(file, nodes) or _node_of(project, nodes):
        return own
    gone = ((node, mark) for node, mark in _marked(exited()) if not mark.replaced)
    return next((n for n, mark in gone if mark.is_project and is_same(mark.file, project)), None)


def choose_unnamed(file: str = "", say: Callable[[str], object] = lambda text: None) -> FoundNode:
    """Returns the node for a command that names none: `own_node`, or else the only running node.

    That only node may belong to another project. Then this returns the node of this project that
    has died, or raises OtpError if there is none. If the owner is uncertain, it returns the running
    node, and passes a note about it to `say`. Raises OtpError if no node runs.
    """
    if own := own_node(file):
        return own

    node = choose(None)
    [(_, mark)] = _marked([node])
    project = _project(file, [])
    if not project or not mark.file:
        return node
    if mark.is_project:
        return _instead_of(node, mark, project)

    # A command with the FILE of another project may mean that project, or the one of this folder.
    projects = {find(), project}
    if "" in projects or any(is_inside(mark.file, one) for one in projects):
        return node

    # Only here, since YAML is slow to import.
    from otp.client.projects.only_node import Verdict, verdict_for

    verdict = min(verdict_for(node.run_dir, mark, one) for one in projects)
    if verdict == Verdict.REFUSE:
        return _instead_of(node, mark, project)
    if verdict == Verdict.USE_AND_SAY:
        say(outside_note(node.name, mark.file))
    return node


def outside_note(node: str, source: str) -> str:
    """Returns the note for a command that uses a node which may not be this project's."""
    return f"using node {node}, which was started from {source}, outside this project"


def _instead_of(other: FoundNode, mark: Marker, project: str) -> FoundNode:
    """Returns the project's node that has died, so that commands say why. Else raises OtpError."""
    require_none_lost(runs_homes(), name=None)
    if dead := _dead_node(project, other):
        return dead

    here = os.path.dirname(project)
    there = os.path.dirname(mark.file)
    raise OtpError(
        f"no node is running for {here}; start it with `otp run`, or add --name "
        f"{other.name} to use the node for {there}"
    )


def _dead_node(project: str, other: FoundNode) -> FoundNode | None:
    """Returns the project's last node that has exited by itself, however it was started."""
    from otp.client.projects import tree_identity

    gone = [(node, mark) for node, mark in _marked(exited()) if node != other and not mark.replaced]
    for node, mark in gone:
        if is_same(mark.file, project):
            return node

    # A program, a module or a deployed copy of the file may have started it.
    names = {tree.name for tree in tree_identity.read(project)} - {"", NodeOptions().name}
    for node, mark in gone:
        if not mark.is_project and (node.name in names or is_inside(mark.file, project)):
            return node
    return None


def is_inside(file: str, project: str) -> bool:
    """Whether a file lies in the folder of this project's file, or in a folder linked there."""
    if not file:
        return False
    folder = os.path.realpath(os.path.dirname(project))
    parents = (*Path(file).parents, *Path(_resolved(file)).parents)
    return any(os.path.realpath(parent) == folder for parent in parents)


def _project(file: str, nodes: Iterable[tuple[FoundNode, Marker]]) -> str:
    """The file of the project that a command is about: its FILE, or else that of this folder."""
    if os.path.basename(file) == FILE:
        return os.path.abspath(file)
    return find(mark.file for _, mark in nodes if mark.is_project)


def _marked(nodes: Iterable[FoundNode]) -> list[tuple[FoundNode, Marker]]:
    return [(node, run_marker.read(node.run_dir) or Marker(node.name)) for node in nodes]
