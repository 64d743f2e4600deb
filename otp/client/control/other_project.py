"""Keeps a reload with the file of another project from removing a node's children."""

from __future__ import annotations

import os
from collections.abc import Iterator

from otp.client.control.limits import NAMES_MAX
from otp.core.errors import OtpError
from otp.core.requests import Declared
from otp.core.tree import WireSupervisor, walk
from otp.spec.replicas import INDEX
from otp.supervisor.release_folders import are_releases


def check_project(
    file: str, node: str, declared: Declared, new: WireSupervisor, remedy: str
) -> list[str]:
    """Returns a note if the file is not in the folder of the node's own file.

    It may be a new release, or another project. With a `remedy`, raises OtpError if the reload
    would remove a child, unless the names of the folders show that it is a release.
    """
    if not declared.folder or not os.path.exists(file):
        return []
    folder = os.path.dirname(os.path.abspath(file))
    if os.path.realpath(folder) == os.path.realpath(declared.folder):
        return []
    note = f"node {node} was started from {declared.folder}, but this file is in {folder}"
    if new.id == declared.tree.id and are_releases(folder, declared.folder):
        return [note]
    staying = {*_children(new, new.id)}
    removed = [path for path in _children(declared.tree, new.id) if path not in staying]
    if removed and remedy:
        names = ", ".join(removed[:NAMES_MAX]) + (", .." if removed[NAMES_MAX:] else "")
        raise OtpError(f"{note} and would remove {names}; if you mean this node, {remedy}")
    return [note]


def _children(tree: WireSupervisor, path: str) -> Iterator[str]:
    """The paths below a supervisor. The replicas of a child count as one."""
    for below, child, _ in walk(tree, f"{path}/"):
        if isinstance(child, WireSupervisor) or INDEX not in child.env:
            yield below
