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
from otp.core.errors import SpecError
from otp.core.requests import Declared
from otp.core.tree import WireSupervisor


def connect(arguments: argparse.Namespace) -> ControlConnection:
    """Connects to the node in the arguments, or else in the file, or else as all commands do."""
    is_project = enter_project(arguments)
    if arguments.name is None and arguments.run_dir is None:
        # Only the node knows the variables of the file; its name has none, or this shell has them.
        with suppress(SpecError):
            arguments.name = node_name(tree_of(arguments, AnyVariable(os.environ), imports=False))
        # Two copies of a project have one name in their files, so --name has renamed one node.
        if arguments.name and is_project and (own := project.node_of(arguments.file)):
            arguments.name = own.name
    return ControlConnection.of(run_dir(arguments))


def check_folder(
    arguments: argparse.Namespace, node: str, declared: Declared, new: WireSupervisor
) -> list[str]:
    """Applies `check_project` to FILE, unless a name has chosen the node."""
    if arguments.name or arguments.run_dir or os.environ.get("OTP_NODE"):
        return []
    remedy = f"add --name {node}" if arguments.command == "reload" else ""
    return check_project(arguments.file, node, declared, new, remedy)
