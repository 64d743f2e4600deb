"""Finds the node and loads the tree that FILE refers to, for `otp diff` and `otp reload`."""

from __future__ import annotations

import argparse
import os
from contextlib import suppress

from otp.cli.command import run_dir
from otp.cli.run import AnyVariable, enter_project, node_name, tree_of
from otp.client import project
from otp.client.control.reload import check_project
from otp.client.control_connection import ControlConnection
from otp.core.errors import OtpError, SpecError
from otp.core.requests import Declared
from otp.core.tree import WireSupervisor


def connect(arguments: argparse.Namespace) -> ControlConnection:
    """Connects to the node in the arguments, or else in the file, or else as all commands do."""
    is_project = enter_project(arguments)
    if arguments.name is None and arguments.run_dir is None:
        arguments.name = _choose_name(arguments, is_project=is_project)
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
        return name
    # The name depends on a variable that only the node has.
    if os.environ.get("OTP_NODE"):
        return None
    if own := project.node_of(arguments.file):
        return own.name
    text = f"the node's name in {arguments.file} uses a variable that is not set"
    raise OtpError(f"{text}: set it, or use --name")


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
    if arguments.name or arguments.run_dir or os.environ.get("OTP_NODE"):
        return []
    remedy = f"add --name {node}" if arguments.command == "reload" else ""
    return check_project(arguments.file, node, declared, new, remedy)
