"""Finds the node and loads the tree that FILE refers to, for `otp diff` and `otp reload`."""

from __future__ import annotations

import argparse
import os

from otp.cli.command import is_guessed, run_dir
from otp.cli.run import enter_project
from otp.client.control.reload import check_project
from otp.client.nodes.control_connection import ControlConnection
from otp.client.projects import project, tree_identity
from otp.core.errors import OtpError
from otp.core.requests import Declared
from otp.core.tree import WireSupervisor


def connect(arguments: argparse.Namespace) -> ControlConnection:
    """Connects to the node that is named, or else runs FILE, or else is that of this folder."""
    enter_project(arguments)
    if (inherited := os.environ.get("OTP_NODE")) and not (arguments.name or arguments.run_dir):
        arguments.name = _instead_of(inherited, arguments.file)
    return ControlConnection.of(run_dir(arguments))


def _instead_of(inherited: str, file: str) -> str | None:
    """Returns the name of the file's own node if its `node.name` contradicts OTP_NODE.

    The variable may be left over from other work, or come from the node that runs this command.
    """
    names = {tree.name for tree in tree_identity.read(file)}
    if not names or names & {"", inherited}:
        return None
    runners = [node.name for node in project.nodes_running(file)]
    if inherited in runners:
        return None
    if len(runners) == 1:
        return runners[0]
    text = f"OTP_NODE is {inherited}, but {file} describes node {', '.join(sorted(names))}"
    raise OtpError(f"{text}; choose one with --name")


def check_folder(
    arguments: argparse.Namespace, node: str, declared: Declared, new: WireSupervisor
) -> list[str]:
    """Applies `check_project` to FILE, unless a name has chosen the node."""
    if not is_guessed(arguments):
        return []
    remedy = f"add --name {node}" if arguments.command == "reload" else ""
    return check_project(arguments.file, node, declared, new, remedy)
