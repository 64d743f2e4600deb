"""Finds the nodes of a project that this process cannot reach, and keeps it from running twice.

They belong to other users, or have another folder of run directories. All that is known about them
comes from `otp.core.node_files.announcement`, so no file of another user is read.
"""

from __future__ import annotations

import os
import shlex
from contextlib import suppress
from pathlib import Path

from otp.client.nodes.lost_nodes import require_none_lost
from otp.client.nodes.run_dir import RUNS_DIR, running, runs_homes
from otp.client.projects import project
from otp.core.errors import OtpError
from otp.core.node_files import run_marker
from otp.core.node_files.announcement import Announcement, announced, key, short_name, through_link
from otp.core.system.safe_paths import ROOT
from otp.releases.copy_rule import is_copy, may_block, user_of
from otp.spec.tree import NodeOptions

_USUAL_LINK = "current"


def of_other_users() -> list[Announcement]:
    """Returns the nodes of all other users."""
    return [node for node in announced() if node.uid != os.geteuid()]


def _unreachable() -> list[Announcement]:
    """Returns the nodes with a tree file that are not among this user's run directories."""
    nodes = [node for node in announced() if node.folder]
    if all(node.uid != os.geteuid() for node in nodes):
        return nodes

    marks = [mark for node in running() if (mark := run_marker.read(node.run_dir))]
    listed = {(os.geteuid(), short_name(m.name), key(os.fsdecode(m.started_in))) for m in marks}
    return [node for node in nodes if (node.uid, node.name, node.started_in) not in listed]


def meant(
    nodes: list[Announcement], name: str | None, file: str, *, anywhere: bool = False
) -> list[Announcement]:
    """Returns those of the nodes with this name, or else of this file, or else of this folder.

    It returns none if a running node of this user fits. Without `anywhere`, a name counts only
    among the nodes of this folder, since each user has names of their own.
    """
    if not nodes:
        return []

    own = running()
    if name:
        if any(node.name == name for node in own):
            return []
        among = nodes if anywhere else _here(nodes)
        return [node for node in among if node.name == short_name(name)]

    if project.nodes_running(file):
        return []
    if of_file := _running_file(nodes, file):
        return of_file
    return [] if project.nodes_here(own) else _here(nodes)


def _here(nodes: list[Announcement]) -> list[Announcement]:
    """Does for announcements what `project.nodes_here` does for markers."""
    folders = [*project.folders_upwards()]
    for folder in folders:
        here = key(folder)
        found = [
            node
            for node in nodes
            if here in (node.folder, node.link_folder)
            or (folder == folders[0] and here == node.started_in)
        ]
        if found:
            return found

    links = [link for folder in folders[-1:] for link in _links_to(folder)]
    homes = {key(os.path.dirname(link)) for link in links}
    linked = {*map(key, links)}
    return [node for node in nodes if node.link_folder in homes or node.linked_folder in linked]


def _links_to(folder: str) -> list[str]:
    """Returns each link `current` above a folder that has this folder among its releases."""
    links = (str(above / _USUAL_LINK) for above in Path(folder).parents)
    return [link for link in links if project.is_in_releases(folder, link)]


def _running_file(nodes: list[Announcement], file: str) -> list[Announcement]:
    if not nodes or not os.path.exists(file):
        return []
    folder, file_name = os.path.split(project.as_typed(file) or os.path.abspath(file))
    real = os.path.realpath(folder)
    spellings = {*map(key, (real, through_link(folder), *_links_to(real)))}
    return [
        node
        for node in nodes
        if node.file_name == key(file_name) and spellings & {node.folder, node.linked_folder}
    ]


def check_start(
    file: str, name: str, *, is_project: bool, remedy: str = "use --name to start a second node"
) -> list[str]:
    """Raises OtpError if a node that is out of reach runs this file. Returns warnings."""
    warnings = []
    for node in _running_file(_unreachable(), file):
        if not is_copy(node, name, is_project=is_project, unnamed=NodeOptions().name):
            continue

        text = f"{file} is already running as node {node.name} of user {user_of(node.uid)}"
        if node.uid == os.geteuid():
            require_none_lost(runs_homes(), node.name)
            raise OtpError(f"{text}, {_elsewhere(node)}; or {remedy}")
        if may_block(node, file):
            raise OtpError(f"{text}; see `{as_user(node.uid, 'status')}`, or {remedy}")
        warnings.append(f"{text}, who cannot write it; this starts every program a second time")
    return warnings


# ---------------------------------------------------------------- messages


def as_user(uid: int, *words: str) -> str:
    """Returns the line that runs an otp command as this user."""
    import shutil

    user = user_of(uid)
    switch = [] if uid == ROOT else ["-u", f"#{uid}" if user == str(uid) else user]
    # sudo searches no virtual environment.
    is_global = os.path.dirname(shutil.which("otp") or "") in ("/usr/bin", "/usr/local/bin")
    program = "otp" if is_global else '"$(which otp)"'
    return f"{shlex.join(('sudo', *switch))} {program} {shlex.join(words)}"


def out_of_reach(node: Announcement, *words: str) -> str:
    """Returns the error for a command with these words. A program has no words."""
    text = f"node {node.name} is running as user {user_of(node.uid)}"
    if node.uid == os.geteuid():
        return f"{text}, {_elsewhere(node)}"
    if not words:
        return f"{text}; run this program as that user"
    return f"{text}; use `{as_user(node.uid, *words)}`"


def _elsewhere(node: Announcement) -> str:
    return (
        f"with another run directory; set {RUNS_DIR} as for process {node.pid}, or pass --run-dir"
    )


def instead_of_start(name: str | None, file: str) -> str:
    """Returns the error for a user without nodes who should not start this project, or ""."""
    if found := meant(_unreachable(), name, file):
        return out_of_reach(found[0])

    # A node is not announced if it has another network namespace, or an older version.
    with suppress(OSError):
        owner = os.stat(project.find()).st_uid
        if owner not in (ROOT, os.geteuid()):
            return (
                f"no node is running as you, but this project belongs to user {user_of(owner)}; "
                f"see `{as_user(owner, 'status')}`"
            )
    return ""
