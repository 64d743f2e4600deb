"""Finds the node and loads the tree that FILE refers to, for `otp diff` and `otp reload`."""

from __future__ import annotations

import argparse
import os
from contextlib import suppress

from otp.cli.command import is_guessed, run_dir
from otp.cli.run import AnyVariable, enter_project, node_name, tree_of
from otp.client.control.reload import check_project
from otp.client.control_connection import ControlConnection
from otp.client.projects import project, tree_identity
from otp.core.errors import OtpError, SpecError
from otp.core.requests import Declared
from otp.core.tree import WireSupervisor


def connect(arguments: argparse.Namespace) -> ControlConnection:
    """Connects to the node in the arguments, or else the file's, or else as all commands do."""
    is_project = enter_project(arguments)
    arguments.name_from_file = None
    if arguments.name is None and arguments.run_dir is None:
        arguments.name_from_file = _choose_name(arguments, is_project=is_project)
    return ControlConnection.of(run_dir(arguments))


def _choose_name(arguments: argparse.Namespace, *, is_project: bool) -> str | None:
    """Returns the name of the file's node, or None to choose as all commands do."""
    name = _name_in_file(arguments, placeholder="1")
    if name is None:
        return None
    # Two copies of a project have one name in their files, so --name has renamed one node.
    if is_project and (own := project.node_of(arguments.file)):
        return own.name
    if _name_in_file(arguments, placeholder="3") in (name, None):  # `copies` cannot be 2
        return _renamed(arguments.file, name) or name
    # The name depends on a variable that only the node has.
    if os.environ.get("OTP_NODE"):
        return None
    if own := project.node_of(arguments.file):
        return own.name
    text = f"the node's name in {arguments.file} uses a variable that is not set"
    raise OtpError(f"{text}: set it, or use --name")


def _renamed(file: str, name: str) -> str | None:
    """Returns the name of the only node that runs this file, whose own `node.name` is `name`."""
    if name == os.environ.get("OTP_NODE"):
        return None
    # With several trees, or a variable in the name, one file describes several nodes. The one
    # that is running need not be the one that is meant.
    if [tree.name for tree in tree_identity.read(file)] != [name]:
        return None
    with suppress(OtpError):  # several nodes run this file, so its name decides
        if own := project.node_of(file):
            return own.name
    return None


def _name_in_file(arguments: argparse.Namespace, *, placeholder: str) -> str | None:
    """Returns `node.name`, with `placeholder` for each variable that this shell lacks."""
    environ = AnyVariable(os.environ)
    environ.placeholder = placeholder
    with suppress(SpecError):
        return node_name(tree_of(arguments, environ, imports=False))
    return None


def check_folder(
    arguments: argparse.Namespace, node: str, declared: Declared, new: WireSupervisor
) -> list[str]:
    """Applies `check_project` to FILE, unless a name has chosen the node."""
    if arguments.name_from_file or not is_guessed(arguments):
        return []
    remedy = f"add --name {node}" if arguments.command == "reload" else ""
    return check_project(arguments.file, node, declared, new, remedy)
