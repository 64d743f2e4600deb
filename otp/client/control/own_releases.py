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
from pathlib import Path
from typing import TYPE_CHECKING, Literal, TypeAlias

import msgspec
from msgspec.structs import replace

from otp.client.control.limits import ANSWER_SECONDS_MAX
from otp.client.control_connection import ControlConnection
from otp.client.finding import own_run_dir
from otp.client.projects import project
from otp.client.projects.origin import Origin
from otp.core.errors import OtpError, Undecodable
from otp.core.node_files import run_marker
from otp.core.node_files.run_marker import Marker
from otp.core.protocol.release import is_within
from otp.core.requests import Declared, GetDeclared
from otp.core.system.typed_paths import absolute

if TYPE_CHECKING:
    from otp.client.projects.tree_identity import LiteralTree

USUAL_LINK = "current"
_ADVICE = (
    "nothing was changed. Start this project's node, or use --name if you mean the other one "
    "(in Python, pass its name to otp.connect)"
)

Access: TypeAlias = Literal["read", "change", "interrupt"]
"""The effect of a command on its node. "read" is never refused. "change" refuses another copy of
the project. "interrupt" is a stop, restart or rollback, and refuses any node with another link."""

NOTE_SECONDS_MAX = 3.0
"""Timeout for asking a node for its link, for a note. `otp logs` must work on a frozen node."""


class WrongNode(OtpError):
    """The node has another release link than the project, and the user has not chosen it."""


class _Mismatch(msgspec.Struct, frozen=True):
    """The node deploys from `node_link`, but the project's tree file names other `links`.

    `is_copy` is true if that file may describe the node's tree all the same, judging by the id of
    the root. Staging and production are such copies of one project.
    """

    links: list[str]
    node_link: str
    is_copy: bool


def project_file(run_dir: str) -> str:
    """Returns the tree file of this folder's project, to compare with a node. It may be ""."""
    mark = run_marker.read(run_dir)
    node_file = mark.file if mark else ""
    try:
        here = absolute()
    except FileNotFoundError:  # this folder was deleted
        return ""

    # After a promotion, production's `current` leads into the folder of staging.
    if project.is_same(project.find(start=here), node_file):
        return node_file
    if file := project.find() or project.find(start=USUAL_LINK):  # it may be part of a release
        return os.path.abspath(file)
    return _counterpart(node_file, Path(here))


def _counterpart(node_file: str, here: Path) -> str:
    """Finds the local copy of a file with an unusual name or place, such as `etc/shop.yaml`."""
    parts = Path(node_file).parts[1:]
    for folder in (here, *here.parents):
        if not os.path.islink(folder / USUAL_LINK):
            continue
        for length in range(1, len(parts)):
            file = str(folder.joinpath(*parts[-length:]))
            if project.is_same(file, node_file):
                return file
            if os.path.isfile(file) and _read(file)[0].id == _read(node_file)[0].id:
                return file
    return ""


def check_node(run_dir: str, access: Access, files: Sequence[str], release: str = "") -> str:
    """Applies the rule to a node that the user has not chosen. Returns a note or an empty text.

    Of the tree `files`, the first that has a link or that the node runs stands for the project.
    `release` is the folder of a deploy. Unless `access` is "read", raises WrongNode, or another
    OtpError if the node does not answer.
    """
    mark = run_marker.read(run_dir)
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
    raise WrongNode(f"{ours}, but node {mark.name} runs from {found.node_link}; {_ADVICE}")


def require_own_node(control: ControlConnection) -> None:
    """Raises WrongNode if the project of this folder has a link, and the node has another."""
    check_node(control.run_dir, "interrupt", [project_file(control.run_dir)])


def _mismatch(run_dir: str, mark: Marker, files: Sequence[str], seconds: float) -> _Mismatch | None:
    """Returns None unless both the project and the node have a link, and the two differ."""
    for file in filter(None, files):
        if project.is_same(mark.file, file):
            return None
        if trees := _deployed_trees(os.path.abspath(file)):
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
    from otp.client.projects import tree_identity  # only here, since YAML is slow to import

    roots = {tree.id for tree in tree_identity.read(file)}
    if not roots:
        return True  # a broken file may be the very reason why its own node is down
    if root in roots:
        return True
    # An id with a variable is unknown. In a copy, the node's own file has such an id too.
    return "" in roots and any(not tree.id for tree in tree_identity.read(node_file))


def require_own_link(
    control: ControlConnection, folder: str, *, is_guessed: bool, is_named: bool = False
) -> list[str]:
    """Raises OtpError if `folder` is a release of this project's link, and the node has another.

    `is_guessed`: the user has not said which node they mean. If the node `is_named`, this returns a
    note instead. OTP_NODE is neither, since it may be left over from other work in the shell.
    Outside any project, as over `ssh`, a guess is compared with the project that contains `folder`.
    """
    owners = []
    if file := project.find():
        trees = _trees_with_links(file)
        owners = [tree for tree in trees if is_release_of(folder, tree.release)]
    is_outside = not file
    if is_outside and is_guessed and (file := project.find(start=folder)):
        trees = owners = _deployed_trees(file)
    if not owners:
        return []

    declared: Declared = control.ask(GetDeclared(), timeout=ANSWER_SECONDS_MAX)
    origin = Origin.of(declared.fixed)
    mark = run_marker.read(control.run_dir)
    if origin is None or not origin.release or mark is None:
        return []  # the deploy refuses a node without a link
    if any(project.is_same(origin.release, tree.release) for tree in trees):
        return []
    if project.is_same(mark.file, file):
        return []  # its own node, whose `release` has changed since the start

    mismatch = (
        f"{folder} is a release of {owners[0].release}, but node {mark.name} runs from "
        f"{origin.release}"
    )
    note = f"note: {mismatch}; keep that folder for as long as this node uses it"

    # Whoever names the node may promote a release from staging, or keep one folder for two links.
    if is_outside or not is_guessed:
        if not (mark.file or is_outside) or is_release_of(folder, origin.release):
            return []
        if any(tree.id in ("", declared.tree.id) for tree in owners):
            return [note] if is_guessed else []

    if is_named:
        return [note]
    raise OtpError(f"{mismatch}; {_ADVICE}")


def _deployed_trees(file: str) -> list[LiteralTree]:
    """Returns a project's trees whose links exist. The file may be broken, or part of a release."""
    from otp.client.offline_rollback import links_near

    trees = _read(file)
    if linked := [tree for tree in trees if os.path.islink(tree.release)]:
        return linked
    links = links_near(os.path.dirname(file), has_tree=True)
    return [replace(tree, release=link) for tree in trees for link in links]


def _read(file: str) -> list[LiteralTree]:
    from otp.client.projects import tree_identity  # only here, since YAML is slow to import

    return tree_identity.read(file) or [tree_identity.LiteralTree()]


def _trees_with_links(file: str) -> list[LiteralTree]:
    """Returns the project's trees. If the file does not tell a link, the usual one counts."""
    # After `cd current`, the link of `release: .` is only in the path that the shell knows.
    typed = project.as_typed(os.path.relpath(file)) or file
    usual = os.path.join(os.path.dirname(file), USUAL_LINK)
    return [replace(tree, release=tree.release or usual) for tree in _read(typed)]


def is_release_of(folder: str, link: str) -> bool:
    """Whether a folder lies among the releases that this link points into."""
    if not os.path.islink(link):
        return False
    folder = os.path.realpath(folder)
    target = os.path.realpath(link)
    if os.path.dirname(folder) == os.path.dirname(target):
        return True

    # With `current -> releases/1/app`, the two meet only in `releases`.
    shared = os.path.commonpath((folder, target))
    return is_within(os.path.dirname(shared), os.path.realpath(os.path.dirname(link)))
