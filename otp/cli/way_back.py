"""Finds the release link that a command means, lists its folders, and names the way back."""

from __future__ import annotations

import argparse
import os
from contextlib import suppress

from otp.cli.command import OK, UsageError, add_notes, print_answer
from otp.client.nodes.control_connection import ControlConnection
from otp.client.projects import project, tree_identity
from otp.core.errors import OtpError
from otp.core.protocol.release import CodeError
from otp.core.system.typed_paths import absolute


def find_link(file: str = "", name: str | None = None) -> str:
    """Returns the link of a tree file, by default that of this project. Raises UsageError.

    `name` is that of --name, which must not select another project than this one.
    """
    from otp.client.control.offline_rollback import links_near

    advice = "specify the link, as in `otp rollback --offline /srv/shop/current`"
    folder = os.path.dirname(absolute(file)) if file else absolute()
    trees = tree_identity.read(file or project.find())
    if name:
        trees = [tree for tree in trees if tree.name == name]
        if not trees:
            raise UsageError(f"cannot tell whether this folder belongs to node {name}; {advice}")
    # A tree file that does not load may be the very reason for going back.
    links = sorted({tree.release for tree in trees if os.path.islink(tree.release)})
    links = links or links_near(folder)
    if len(links) != 1:
        found = f"several release links ({', '.join(links)})" if links else "no release link"
        raise UsageError(f"found {found} for {folder}; {advice}")
    return links[0]


def list_folders(arguments: argparse.Namespace, source: str | ControlConnection) -> int:
    """`otp rollback --list`: prints the remembered folders of a link or a node.

    The list comes from the node's file.
    """
    from otp.client.control.node_code import node_environ
    from otp.client.control.offline_rollback import history_of, read_history
    from otp.client.control.running_code import releases_of
    from otp.supervisor.releases.file import ReleaseFile
    from otp.supervisor.state_file import state_folder

    if isinstance(source, str):
        history = history_of(source)
    else:
        releases = releases_of(source, compare=False)
        if not releases.link:
            raise OtpError(releases.problem or "only a node with a release link remembers folders")
        try:
            file = ReleaseFile(releases.link, state_folder(node_environ(source)))
        except CodeError as error:
            raise OtpError(str(error)) from None
        # A short list would make a cleanup delete folders that a rollback needs.
        if releases.history and not os.path.exists(file.path):
            raise OtpError(f"cannot list the folders, since {file.path} is missing; keep them all")
        history = read_history(file)

    current = history.current.path
    earlier = [folder.path for folder in reversed(history.earlier)]
    add_notes(arguments, *(f"{one} no longer exists" for one in earlier if not os.path.isdir(one)))
    print_answer(arguments, {"current": current, "earlier": earlier}, current, *earlier)
    return OK


def hint(file: str = "", name: str | None = None, *, explains: bool = False) -> str:
    """Names the previous folder and the command that goes there, if that command would work.

    With `explains`, it otherwise says why a project with release folders has no way back.
    """
    from otp.client.control.offline_rollback import LinkInUse, roll_back
    from otp.supervisor.releases.file import real_link
    from otp.supervisor.releases.memory import offline_hint

    try:
        back = roll_back(find_link(file, name), dry_run=True)
    except UsageError, LinkInUse, OSError:
        return ""
    except OtpError as error:
        return str(error) if explains else ""
    named = back.link
    with suppress(UsageError, OSError):
        if real_link(find_link(name=os.environ.get("OTP_NODE"))) == back.link:
            named = ""
    return offline_hint(back.folder, named)
