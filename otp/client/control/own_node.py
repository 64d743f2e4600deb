"""The rule that keeps a command in staging from changing production.

Whatever can change a node refuses another copy of the user's project, unless the user has chosen
that node. Two copies may have the very same tree file, so only their release links tell them apart.
A checkout has no link, and may reach the deployed node.

Commands apply the rule in `otp.cli.command.run_dir`, and programs in `ConnectedNode`.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import closing, suppress
from typing import Literal, TypeAlias

import msgspec

from otp.client import project
from otp.client.control.limits import ANSWER_SECONDS_MAX
from otp.client.control.own_releases import ADVICE, USUAL_LINK, deployed_trees, is_release_of
from otp.client.control_connection import ControlConnection
from otp.client.finding import own_run_dir
from otp.client.origin import Origin
from otp.core import marker
from otp.core.errors import OtpError, Undecodable
from otp.core.marker import Marker
from otp.core.requests import Declared, GetDeclared

Access: TypeAlias = Literal["read", "change", "interrupt"]
"""What a command does to a node. "read" is never refused, and "change" refuses another copy of the
project. "interrupt" is a stop, restart or rollback, which refuses any node with another link."""

NOTE_SECONDS_MAX = 3.0
"""How long a node has to name its link for a mere note. `otp logs` must work on a frozen node."""


class WrongNode(OtpError):
    """The node has another release link than the project, and the user has not chosen it."""


class _Mismatch(msgspec.Struct, frozen=True):
    """A project's `links`, none of which is `node_link`. `is_copy`: their roots are the same."""

    links: list[str]
    node_link: str
    is_copy: bool


def project_file() -> str:
    """Returns the tree file of this folder's project, which may be part of its release, or ""."""
    file = project.find() or project.find(start=USUAL_LINK)
    return file and os.path.abspath(file)


def check_node(run_dir: str, access: Access, files: Sequence[str], release: str = "") -> str:
    """Applies the rule to a node that the user has not chosen. Returns a note or an empty text.

    Of the tree `files`, the first that has a link or that the node runs stands for the project.
    `release` is the folder of a deploy. Unless `access` is "read", raises WrongNode, or another
    OtpError if the node does not answer.
    """
    mark = marker.read(run_dir)
    if mark is None or mark.exited_at:
        return ""
    if own_run_dir(None) == run_dir:
        return ""  # a worker has no OTP_NODE, but means its own node

    if access == "read":
        with suppress(OtpError, OSError):
            found = _mismatch(run_dir, mark, files, NOTE_SECONDS_MAX)
            if found and found.is_copy:
                return project.outside_note(mark.name, mark.file or found.node_link)
        return ""

    found = _mismatch(run_dir, mark, files, ANSWER_SECONDS_MAX)
    if found is None or (access == "change" and not found.is_copy):
        return ""

    ours = f"this project has the link {found.links[0]}"
    if release:
        if owners := [link for link in found.links if is_release_of(release, link)]:
            ours = f"{os.path.abspath(release)} is a release of {owners[0]}"
        elif is_release_of(release, found.node_link):
            return ""  # whoever deploys one of the node's own releases means that node
    raise WrongNode(f"{ours}, but node {mark.name} runs from {found.node_link}; {ADVICE}")


def _mismatch(run_dir: str, mark: Marker, files: Sequence[str], seconds: float) -> _Mismatch | None:
    """Returns None unless both the project and the node have a link, and the two differ."""
    for file in filter(None, files):
        if project.is_same(mark.file, file):
            return None
        if trees := deployed_trees(os.path.abspath(file)):
            break
    else:
        return None

    try:
        with closing(ControlConnection.of(run_dir)) as control:
            declared: Declared = control.ask(GetDeclared(), timeout=seconds)
    except Undecodable:  # a node of the first versions, which has no link
        return None
    origin = Origin.of(declared.fixed)
    if origin is None or not os.path.islink(origin.release):
        return None

    links = [tree.release for tree in trees]
    if any(project.is_same(origin.release, link) for link in links):
        return None
    return _Mismatch(links, origin.release, _has_root(file, declared.tree.id, mark.file))


def _has_root(file: str, root: str, node_file: str) -> bool:
    """Whether a file may describe the tree of a node that runs `node_file` with this `root`."""
    from otp.client import literal_tree  # only here, since YAML is slow to import

    roots = {tree.id for tree in literal_tree.read(file)}
    if not roots:
        return True  # a broken file may be the very reason why its own node is down
    if root in roots:
        return True
    # An id with a variable is unknown. In a copy, the node's own file has such an id too.
    return "" in roots and any(not tree.id for tree in literal_tree.read(node_file))
