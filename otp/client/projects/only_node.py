"""Decides whether a command may use the only running node, if that runs another tree file.

Someone types `otp stop` inside a project. One node is running, but it was started from a file
outside that project. The file may be a deployed copy of the project's own, or belong to something
else, which the command must not touch.

`verdict_for` gathers the facts, and `judge` decides. An unknown value never causes a refusal.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import closing, suppress
from enum import IntEnum

import msgspec

from otp.client.control_connection import ControlConnection
from otp.client.projects import tree_identity
from otp.client.projects.tree_identity import LiteralTree
from otp.core.errors import OtpError
from otp.core.node_files.run_marker import Marker
from otp.core.requests import GetDeclared, NodeInfo
from otp.releases.folders import are_releases

ROOT_SECONDS_MAX = 1.0
"""How long the node has to name its root. A frozen node must not delay shell completion much."""


class Verdict(IntEnum):
    """The decision about the only node. A higher value is stricter."""

    USE = 0
    USE_AND_SAY = 1
    REFUSE = 2


class OnlyNode(msgspec.Struct, frozen=True, kw_only=True):
    """A node with a tree file outside the project. `root` is empty if it is not known.

    `has_project_file`: that file is called `supervisors.yaml`. `is_other_release`: it is the
    project's own file in another release folder. `works_in_project`: the node's working directory
    is the project's folder, as in a container whose tree is mounted elsewhere.
    """

    name: str
    root: str
    has_project_file: bool
    is_other_release: bool = False
    works_in_project: bool = False


def judge(node: OnlyNode, trees: Sequence[LiteralTree]) -> Verdict:
    """Compares the node with the trees in the project's file. It may run any one of them."""
    return min((_judge(node, tree) for tree in trees), default=Verdict.USE_AND_SAY)


def _judge(node: OnlyNode, tree: LiteralTree) -> Verdict:
    if tree.id and tree.name and (tree.id, tree.name) == (node.root, node.name):
        return Verdict.USE

    # In these cases the node may be the project's even if its name or root differs. For example,
    # another release may have been started with --name.
    if not node.has_project_file or node.is_other_release or node.works_in_project:
        return Verdict.USE_AND_SAY
    if _differ(tree.id, node.root) or _differ(tree.name, node.name):
        return Verdict.REFUSE
    return Verdict.USE_AND_SAY


def _differ(one: str, other: str) -> bool:
    return bool(one and other) and one != other


def verdict_for(run_dir: str, mark: Marker, file: str) -> Verdict:
    """Judges a node, whose tree file lies outside the project with this `file`."""
    trees = tree_identity.read(file)
    theirs = tree_identity.read(mark.file)

    root, cwd = _root_and_cwd(run_dir)
    if not root and len(theirs) == 1:
        root = theirs[0].id

    # Sibling folders with numbers look like releases of one project, but may belong to two
    # customers. So the two files must also have the same ids and names.
    is_beside = are_releases(os.path.dirname(file), os.path.dirname(mark.file))
    is_alike = [(one.id, one.name) for one in trees] == [(one.id, one.name) for one in theirs]

    node = OnlyNode(
        name=mark.name,
        root=root,
        has_project_file=os.path.basename(mark.file) == os.path.basename(file),
        is_other_release=is_beside and is_alike,
        works_in_project=cwd == os.path.realpath(os.path.dirname(file)),
    )
    return judge(node, trees)


def _root_and_cwd(run_dir: str) -> tuple[str, str]:
    """Returns the id of the node's root and its working directory. Each is "" if unknown.

    The node is asked, since its file may have variables or several trees, or may have changed.
    """
    root = cwd = ""
    with suppress(OtpError, OSError), closing(ControlConnection.of(run_dir)) as control:
        root = control.ask(GetDeclared(), timeout=ROOT_SECONDS_MAX).tree.id
        node, *_ = control.ask(NodeInfo(), timeout=ROOT_SECONDS_MAX)
        cwd = os.readlink(f"/proc/{node.pid}/cwd")
    return root, cwd
