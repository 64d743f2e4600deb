"""Keeps a release of one project, such as staging, from being deployed to another's node."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from msgspec.structs import replace

from otp.client.control.limits import ANSWER_SECONDS_MAX
from otp.client.nodes.control_connection import ControlConnection
from otp.client.projects import project
from otp.client.projects.origin import Origin
from otp.core.errors import OtpError
from otp.core.node_files import run_marker
from otp.core.protocol.release import is_within
from otp.core.requests import Declared, GetDeclared

if TYPE_CHECKING:
    from otp.client.projects.tree_identity import LiteralTree

USUAL_LINK = "current"
_ADVICE = (
    "nothing was changed. Start this project's node, or use --name if you mean the other one "
    "(in Python, pass its name to otp.connect)"
)


def require_own_link(
    control: ControlConnection, folder: str, *, is_guessed: bool, is_named: bool = False
) -> list[str]:
    """Raises OtpError if `folder` is a release of this project's link, and the node has another.

    `is_guessed`: the user has not said which node they mean. If the node `is_named`, this returns a
    note instead. OTP_NODE is neither, since it may be left over from other work in the shell.
    Without a project's file here, a guess is compared with the project of `folder`.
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
    from otp.client.control.offline_rollback import links_near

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
