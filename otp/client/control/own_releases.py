"""Keeps a deploy from giving this project's release folder to the node of another project."""

from __future__ import annotations

import os

from msgspec.structs import replace

from otp.client import literal_tree, project
from otp.client.control.limits import ANSWER_SECONDS_MAX
from otp.client.control_connection import ControlConnection
from otp.client.literal_tree import LiteralTree
from otp.client.origin import Origin
from otp.core import marker
from otp.core.errors import OtpError
from otp.core.release import is_within
from otp.core.requests import Declared, GetDeclared

USUAL_LINK = "current"


def require_own_link(
    control: ControlConnection, folder: str, *, is_guessed: bool, is_named: bool = False
) -> list[str]:
    """Raises OtpError if `folder` is a release of this project's link, and the node has another.

    `is_guessed`: the user has not said which node they mean. If the node `is_named`, this returns a
    note instead. OTP_NODE is neither, since it may be left over from other work in the shell.
    """
    file = project.find()
    if not file:
        return []
    trees = _trees_with_links(file)
    owners = [tree for tree in trees if is_release_of(folder, tree.release)]
    if not owners:
        return []

    declared: Declared = control.ask(GetDeclared(), timeout=ANSWER_SECONDS_MAX)
    origin = Origin.of(declared.fixed)
    mark = marker.read(control.run_dir)
    if origin is None or not origin.release or mark is None:
        return []  # the deploy refuses a node without a link
    if any(project.is_same(origin.release, tree.release) for tree in trees):
        return []
    if project.is_same(mark.file, file):
        return []  # its own node, whose `release` has changed since the start

    # Whoever names the node may promote a release from staging, or keep one folder for two links.
    if not is_guessed:
        is_other_tree = all(tree.id not in ("", declared.tree.id) for tree in owners)
        if not mark.file or not is_other_tree or is_release_of(folder, origin.release):
            return []

    mismatch = (
        f"{folder} is a release of {owners[0].release}, but node {mark.name} runs from "
        f"{origin.release}"
    )
    if is_named:
        return [f"note: {mismatch}; keep that folder for as long as this node uses it"]
    raise OtpError(
        f"{mismatch}; nothing was changed. Start this project's node, or use --name if you mean "
        "the other one"
    )


def _trees_with_links(file: str) -> list[LiteralTree]:
    """Returns the project's trees. If the file does not tell a link, the usual one counts."""
    # After `cd current`, the link of `release: .` is only in the path that the shell knows.
    typed = project.as_typed(os.path.relpath(file)) or file
    usual = os.path.join(os.path.dirname(file), USUAL_LINK)
    trees = literal_tree.read(typed) or [LiteralTree()]
    return [replace(tree, release=tree.release or usual) for tree in trees]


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
