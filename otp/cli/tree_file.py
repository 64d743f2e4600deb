"""FILE and a running node, for `otp diff` and `otp reload`: which node, and which tree for it."""

from __future__ import annotations

import argparse
import os
from collections.abc import Iterator
from contextlib import suppress

from otp.cli.command import run_dir
from otp.cli.run import AnyVariable, enter_project, node_name, tree_of
from otp.client import project
from otp.client.control.limits import NAMES_MAX
from otp.client.control_connection import ControlConnection
from otp.core.errors import OtpError, SpecError
from otp.core.requests import Declared
from otp.core.tree import WireSupervisor, walk
from otp.spec.replicas import INDEX
from otp.supervisor.releases import are_releases


def connect(arguments: argparse.Namespace) -> ControlConnection:
    """Connects to the node in the arguments, or else in the file, or else as all commands do."""
    is_project = enter_project(arguments)
    if arguments.name is None and arguments.run_dir is None:
        # Only the node knows the variables of the file; its name has none, or this shell has them.
        with suppress(SpecError):
            arguments.name = node_name(tree_of(arguments, AnyVariable(os.environ)))
        # Two copies of a project have one name in their files, so --name has renamed one node.
        if arguments.name and is_project and (own := project.node_of(arguments.file)):
            arguments.name = own.name
    return ControlConnection.of(run_dir(arguments))


def check_folder(
    arguments: argparse.Namespace, node: str, declared: Declared, new: WireSupervisor
) -> list[str]:
    """Returns a note if no name chose the node, and FILE is not in the folder of the node's file.

    FILE may be a new release, or another project. Raises OtpError if `otp reload` would then remove
    a child, unless the names of the folders show that it is a release.
    """
    is_named = arguments.name or arguments.run_dir or os.environ.get("OTP_NODE")
    if is_named or not declared.folder or not os.path.exists(arguments.file):
        return []
    folder = os.path.dirname(os.path.abspath(arguments.file))
    if os.path.realpath(folder) == os.path.realpath(declared.folder):
        return []
    note = f"node {node} was started from {declared.folder}, but this file is in {folder}"
    if new.id == declared.tree.id and are_releases(folder, declared.folder):
        return [note]
    staying = {*_children(new, new.id)}
    removed = [path for path in _children(declared.tree, new.id) if path not in staying]
    if removed and arguments.command == "reload":
        names = ", ".join(removed[:NAMES_MAX]) + (", .." if removed[NAMES_MAX:] else "")
        raise OtpError(f"{note} and would remove {names}; if you mean this node, add --name {node}")
    return [note]


def _children(tree: WireSupervisor, path: str) -> Iterator[str]:
    """The paths below a supervisor. The replicas of a child count as one."""
    for below, child, _ in walk(tree, f"{path}/"):
        if isinstance(child, WireSupervisor) or INDEX not in child.env:
            yield below
