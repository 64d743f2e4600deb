"""`otp rollback --offline`: moves a release link back while no node runs.

The release may be broken in any way, so nothing here imports it, or needs its tree file.
"""

from __future__ import annotations

import os
import pwd
import shlex
from contextlib import closing, suppress
from pathlib import Path

import msgspec

from otp.client.nodes.control_connection import ControlConnection
from otp.client.nodes.run_dir import CONNECT_SECONDS_MAX, running
from otp.client.projects import project
from otp.client.service.other_user import call_as
from otp.client.service.state_folders import Place, places
from otp.core.errors import OtpError
from otp.core.requests import GetReleases
from otp.core.system.safe_paths import ROOT
from otp.releases.current_link import link_problem
from otp.releases.remembered import NO_OWNER, Folder, History, Unusable
from otp.supervisor.releases.file import ReleaseFile, real_link
from otp.supervisor.releases.memory import NO_HISTORY


class LinkInUse(OtpError):
    """A node is running from the link."""


class WentBack(msgspec.Struct, frozen=True):
    """The `link` has moved from the folder `previous` to `folder`, or would in a dry run."""

    link: str
    folder: str
    previous: str
    notes: list[str]


def links_near(folder: str, *, has_tree: bool = False) -> list[str]:
    """Returns the release links of the project that contains this folder, without its tree.

    These are the nearest links that have a state file, or else the nearest one named `current`.
    `has_tree`: the tree file is in this very folder, whatever its name.
    """
    known = places()
    here = Path(os.path.realpath(folder))
    root = None
    for above in (here, *here.parents):
        links = _links_in(above)
        if root is not None:  # the tree file may be part of a release, and its link further up
            links = [link for link in links if _is_among_releases(root, link)]
        saved = [link for link in links if any(_has_file(link, place) for place in known)]
        if found := saved or [link for link in links if os.path.basename(link) == "current"]:
            return found
        if root is None and (has_tree or os.path.lexists(above / project.FILE)):
            root = above
    return []


def _links_in(folder: Path) -> list[str]:
    with suppress(OSError), os.scandir(folder) as entries:
        return sorted(entry.path for entry in entries if entry.is_symlink())
    return []


def _is_among_releases(root: Path, link: str) -> bool:
    target = Path(os.path.realpath(link))
    if target.parent == Path(link).parent:  # other projects may lie beside such a folder
        return root.is_relative_to(target)
    return root.is_relative_to(target.parent)


def _has_file(link: str, place: Place) -> bool:
    return os.path.lexists(ReleaseFile(link, place.folder).path)


def history_of(link: str) -> History:
    """Returns what is remembered about a link, whether or not a node uses it. Raises OtpError."""
    file, account = _newest_file(real_link(link), "keep all folders until the next deploy")
    if account is None:
        return read_history(file)
    return call_as(account, lambda: read_history(file), History)


def read_history(file: ReleaseFile) -> History:
    """Without a file, only the link's target is known. Raises OtpError."""
    try:
        return file.load() or History(Folder(file.target(), NO_OWNER))
    except Unusable as error:
        raise OtpError(str(error)) from None


def roll_back(link: str, *, dry_run: bool = False) -> WentBack:
    """Moves the link to the folder that ran before. Raises OtpError."""
    link = real_link(link)
    _require_unused(link)
    advice = f"move the link yourself with `ln -sfn FOLDER {shlex.quote(link)}`"
    file, account = _newest_file(link, advice)
    try:
        if account is None:
            return go_back(file, dry_run=dry_run)
        # Root must not follow another user's file with its own rights.
        return call_as(account, lambda: go_back(file, dry_run=dry_run), WentBack)
    except Unusable as error:
        raise OtpError(str(error)) from None


def go_back(file: ReleaseFile, *, dry_run: bool = False) -> WentBack:
    """Takes the steps on the disk, in the same order as a node. Raises Unusable."""

    def by_hand(folder: str) -> str:
        return f"ln -sfn {folder} {shlex.quote(file.link)}"

    advice = f"move the link yourself with `{by_hand('FOLDER')}`"
    try:
        history = file.load()
    except Unusable as error:
        raise Unusable(f"{NO_HISTORY}: {error}; {advice}") from None
    folder = history and history.previous(file.owner_of, lambda path: by_hand(shlex.quote(path)))
    if not (history and folder):
        raise Unusable(f"{NO_HISTORY}: no earlier folder is remembered in {file.path}; {advice}")
    if problem := link_problem(file.link, folder):
        raise Unusable(problem)

    notes = [f"found the earlier releases in {file.path}"]
    if not dry_run:
        notes += _move(file, history, history.rolled_back(folder, file.owner_of))
    notes.append(
        "only the link goes back: a tree file outside the release and migrated data stay as they "
        "are, and the next start skips the old release's migrations"
    )
    return WentBack(file.link, folder, history.current.path, notes)


def _move(file: ReleaseFile, before: History, after: History) -> list[str]:
    """Returns warnings. A full disk must not block the way back."""
    warnings = []
    try:
        file.save(before, after)
    except OSError as error:
        warnings.append(
            f"the earlier releases are lost: cannot write {file.path}: {error.strerror}"
        )
    try:
        warnings.append(file.move_link(after.current.path))
    except OSError as error:
        where = f"{file.link} to {after.current.path}"
        raise Unusable(f"cannot move the link {where}: {error.strerror}") from None
    with suppress(OSError):  # the first write is enough
        file.save(after)
    return [*filter(None, warnings)]


def _require_unused(link: str) -> None:
    if ReleaseFile(link).is_in_use() or _has_unmarked_node(link):
        raise LinkInUse(
            f"a node is running from {link}; use `otp rollback` without --offline, or stop the "
            "node first"
        )


def _has_unmarked_node(link: str) -> bool:
    """Asks each node for its link, since some file systems have no locks."""
    for node in running():
        with (
            suppress(OtpError),
            closing(ControlConnection.of(node.run_dir, any_version=True)) as control,
        ):
            used = control.ask(GetReleases(), timeout=CONNECT_SECONDS_MAX).link
            if used and real_link(used) == link:
                return True
    return False


def _newest_file(link: str, advice: str) -> tuple[ReleaseFile, pwd.struct_passwd | None]:
    """A project that was first run by hand, and then as a service, has two files."""
    found = []
    looked = []
    for place in places():
        file = ReleaseFile(link, place.folder)
        if place.account is not None and os.geteuid() != ROOT:
            looked.append(f"{place.folder} (only as user {place.account.pw_name}, or with sudo)")
            continue
        looked.append(place.folder)
        with suppress(OSError):
            found.append((os.lstat(file.path).st_mtime_ns, file, place.account))
    if not found:
        raise OtpError(
            f"{NO_HISTORY}: found no {os.path.basename(file.path)} for {link} in "
            f"{', '.join(looked)}; {advice}"
        )
    _, file, account = max(found, key=lambda one: one[0])
    return file, account
