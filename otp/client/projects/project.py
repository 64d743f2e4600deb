"""Projects: a folder with a `supervisors.yaml`, and all folders below it.

A node belongs to the folder in which it was started. It also belongs to the folders of its tree
file and of its release link, with their subfolders, unless those are projects of their own. The
marker in its run directory names all three.
"""

from __future__ import annotations

import os
import re
import zlib
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from otp.client.nodes import previous_release
from otp.client.nodes.run_dir import FoundNode, exited, running
from otp.core.errors import OtpError
from otp.core.node_files import run_marker
from otp.core.node_files.run_marker import Marker
from otp.core.system.safe_paths import ROOT, effective_user
from otp.spec.tree import NodeOptions

FILE = "supervisors.yaml"
NAME_BYTES_MAX = 32
"""The limit for a name that is made from a folder. The path of each socket contains the name."""


def find(start: str = "") -> str:
    """Returns the file of the project that `start` or this folder belongs to, or an empty text."""
    try:
        here = Path(start or os.getcwd())
    except FileNotFoundError:  # this folder was deleted
        return ""
    files = (str(folder / FILE) for folder in (here, *here.parents))
    return next((file for file in files if os.path.lexists(file)), "")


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
    own = nodes_running(file)
    if len(own) > 1:
        names = ", ".join(node.name for node in own)
        raise OtpError(f"{len(own)} nodes are running {file}; choose one with --name: {names}")
    return own[0] if own else None


def nodes_running(file: str) -> list[FoundNode]:
    """Returns the nodes that were started from this file."""
    return [node for node, mark in _marked(running()) if is_same(mark.file, file)] if file else []


def own_node() -> FoundNode | None:
    """Returns the node of this folder, for reading. It may have exited by itself.

    If several run here, the one with the project's file counts. Raises OtpError if none has it.
    """
    here = nodes_here(running())
    if len(here) > 1:
        if of_project := node_of(find()):
            return of_project
        raise OtpError(several_here(here))
    return here[0] if here else dead_node()


def several_here(nodes: list[FoundNode]) -> str:
    """Returns the error for a folder with more than one node."""
    text = f"{len(nodes)} nodes are running in this folder; choose one with"
    if len({node.name for node in nodes}) < len(nodes):
        return f"{text} --run-dir: {', '.join(node.run_dir for node in nodes)}"
    return f"{text} --name: {', '.join(node.name for node in nodes)}"


def dead_node(file: str = "") -> FoundNode | None:
    """Returns the last node of this file, or else of this folder, that has exited by itself."""
    gone = [(node, mark) for node, mark in _marked(exited()) if not mark.replaced]
    of_file = [node for node, mark in gone if is_same(mark.file, file)]
    return next(iter(of_file or nodes_here(node for node, _ in gone)), None)


def nodes_here(nodes: Iterable[FoundNode]) -> list[FoundNode]:
    """Returns those of the nodes that belong to this folder. Only the nearest ones count."""
    marked = _marked(nodes)
    folders = [*folders_upwards()]
    for folder in folders:
        found = [node for node, mark in marked if folder in _folders_of(mark)]
        if folder == folders[0]:
            found += [node for node, mark in marked if folder == _started_in(node, mark)]
        if found:
            return [node for node, _ in marked if node in found]

    # The search has ended at a tree file, which may be part of one of the node's releases. A shell
    # that has entered `current` is in such a folder after the next deploy.
    return [node for node, mark in marked if folders and is_in_releases(folders[-1], mark.release)]


def folders_upwards() -> Iterator[str]:
    """Yields this folder and its parents, up to the first one with a project's file."""
    try:
        here = Path(os.getcwd())
    except FileNotFoundError:  # this folder was deleted
        return
    for folder in (here, *here.parents):
        yield str(folder)
        if os.path.lexists(folder / FILE):
            return


def _folders_of(mark: Marker) -> set[str]:
    return {os.path.realpath(os.path.dirname(path)) for path in (mark.file, mark.release) if path}


def _started_in(node: FoundNode, mark: Marker) -> str:
    return os.fsdecode(mark.started_in or previous_release.started_in(node.run_dir))


def is_in_releases(folder: str, link: str) -> bool:
    """Whether a folder is the target of a link, or lies with it in one subfolder beside the link.

    A link that leads out of its own folder may lead to a release of another project.
    """
    if not os.path.islink(link):
        return False
    home = Path(os.path.realpath(os.path.dirname(link)))
    target = Path(os.path.realpath(link))
    if target == home or not target.is_relative_to(home):
        return Path(folder) == target
    return Path(folder).is_relative_to(home / target.relative_to(home).parts[0])


def is_inside(file: str, project: str) -> bool:
    """Whether a file lies in the folder of this project's file, or in a folder linked there."""
    if not file:
        return False
    folder = os.path.realpath(os.path.dirname(project))
    parents = (*Path(file).parents, *Path(_resolved(file)).parents)
    return any(os.path.realpath(parent) == folder for parent in parents)


def _marked(nodes: Iterable[FoundNode]) -> list[tuple[FoundNode, Marker]]:
    return [(node, run_marker.read(node.run_dir) or Marker(node.name)) for node in nodes]
