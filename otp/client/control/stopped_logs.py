"""Finds the log folders that stopped nodes have left: a tree's `logs.dir`, or the default one."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from otp.client.control.offline_rollback import links_near
from otp.client.control.own_releases import USUAL_LINK
from otp.client.nodes.lost_nodes import require_none_lost
from otp.client.nodes.run_dir import last_write, running, runs_homes
from otp.client.projects import production_logs, project, tree_identity
from otp.client.projects.production_logs import Owner
from otp.client.service.state_folders import places, unit_folders
from otp.client.service.systemd_unit import installed_units
from otp.core.errors import OtpError, SpecError
from otp.core.node_files import run_marker
from otp.core.system.typed_paths import absolute
from otp.spec.loader import load
from otp.spec.tree import NodeOptions
from otp.telemetry import log_files


class Kept(NamedTuple):
    """A log folder, and the name of the node that wrote to it last."""

    folder: str
    name: str


def find(name: str | None, problem: OtpError) -> list[Kept]:
    """Returns the folders of the node with this name, or else of this project, the best one first.

    `problem` says why no running node was chosen. If there is no folder, it is raised with advice.
    """
    require_none_lost(runs_homes(), name)
    file = _project_file()
    marks = [mark for node in running() if (mark := run_marker.read(node.run_dir))]
    if any(mark.name == name if name else project.is_same(mark.file, file) for mark in marks):
        raise problem  # several nodes fit, so the user must choose

    trees = tree_identity.read(file)
    defaults, closed = _default_folders()
    own = [Kept(folder, owner.name) for folder, owner in defaults if _is_of(owner, file)]
    own += [kept for tree in trees for kept in _written_folders(file, tree)]
    everywhere = [Kept(folder, owner.name) for folder, owner in defaults]
    if name:
        own = [kept for kept in own if kept.name == name]
        own = own or [kept for kept in everywhere if kept.name == name]
    if {kept.folder for kept in own} & {mark.log_dir for mark in marks}:
        raise problem
    if own:
        # A second node that was started with --name is not the project's node, but a service is.
        usual = {NodeOptions().name, project.name_for(file), *(tree.name for tree in trees)}
        usual |= {unit.stem for folder in unit_folders() for unit, _ in installed_units(folder)}
        return sorted({*own}, key=lambda kept: (kept.name not in usual, -last_write(kept.folder)))

    if names := sorted({kept.name for kept in everywhere} - {mark.name for mark in marks}):
        raise OtpError(f"{problem}; for the logs of a stopped node, use --name: {', '.join(names)}")
    if closed:
        raise OtpError(f"{problem}; a service may have logs in {closed[0]}, which you cannot read")
    raise OtpError(f"{problem}; to read the log folder of a stopped node, use --dir")


def hidden_by(other: run_marker.Marker) -> bool:
    """Whether this project has a default folder, and the node `other` runs another project's file.

    Commands fall back to the only node, but its logs would not explain why this project is down.
    A written `dir` does not count, since a checkout has the same one as the deployed node.
    """
    file = _project_file()
    if not file or project.is_inside(other.file, file):
        return False
    own = [folder for folder, owner in _default_folders()[0] if _is_of(owner, file)]
    return bool(own) and other.log_dir not in own


def _project_file() -> str:
    """Returns the tree file of this folder's project, which may be part of a release, or ""."""
    with suppress(FileNotFoundError):  # this folder was deleted
        return project.find(start=absolute(USUAL_LINK)) or project.find()
    return ""


def _default_folders() -> tuple[list[tuple[str, Owner]], list[str]]:
    """Returns those of this user and of the services, and the state folders that deny access."""
    found: list[tuple[str, Owner]] = []
    closed = []
    for place in places():
        try:
            found += production_logs.folders_in(place.folder)
        except PermissionError:
            closed.append(place.folder)
        except OSError:  # no node has kept logs there
            continue
    return found, closed


def _is_of(owner: Owner, file: str) -> bool:
    """Whether a node belongs to the project of this file, or without one, to this folder."""
    try:
        here = os.path.realpath(os.path.dirname(file) or os.getcwd())
    except FileNotFoundError:
        return False
    if owner.file and os.path.realpath(os.path.dirname(owner.file)) == here:
        return True
    if os.path.islink(owner.project):
        return os.path.realpath(owner.project) == here or owner.project in links_near(here)
    return owner.project == production_logs.project_of(file)


def _written_folders(file: str, tree: tree_identity.LiteralTree) -> Iterator[Kept]:
    """Yields the tree's `logs.dir`, if it exists. Raises OtpError if it cannot be read."""
    # `../logs` depends on whether the node was started through a link.
    for spelling in (file, str(Path(file).parent.resolve() / project.FILE)):
        # A file that does not load may be the very reason why the node is down.
        folder = tree.log_dir and os.path.join(os.path.dirname(spelling), tree.log_dir)
        with suppress(SpecError):
            options = load(spelling, tree=tree.id or None, imports=False).node
            if options and options.logs and options.logs.dir:
                folder = options.logs.dir
        if not folder:
            continue
        folder = os.path.abspath(folder)
        try:
            last = log_files.last_lines(folder, [*log_files.find_logs(folder).values()], 1)
        except FileNotFoundError:
            continue
        except OSError as error:
            raise OtpError(f"cannot read {folder}: {error.strerror}") from None
        writer = last[0].node if last else ""  # only the format "json" has it
        yield Kept(folder, writer or tree.name or project.name_for(file))
        return
