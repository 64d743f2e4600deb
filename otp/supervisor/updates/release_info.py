"""The facts about releases from which commands make their warnings."""

from __future__ import annotations

import os

from msgspec.structs import replace

from otp.core.requests import ReleaseInfo
from otp.supervisor.releases.manager import Releases
from otp.supervisor.supervisor import Respond, RunningSupervisor
from otp.supervisor.updates.code_update import members


def describe_releases(
    releases: Releases,
    root: RunningSupervisor | None,
    respond: Respond,
    *,
    compare: bool,
    is_deploying: bool,
) -> None:
    """Answers `GetReleases`."""
    table = releases.table
    current = table.current
    folder = current.code.folder if releases.link else ""
    info = ReleaseInfo(
        current=current.name,
        history=tuple(release.name for release in table.history),
        link=releases.link,
        folder=folder,
        link_target=folder,
        is_deploying=is_deploying,
    )
    if is_deploying:  # differences are expected until it ends
        respond(info)
        return
    target = releases.link and os.path.realpath(releases.link)
    info = replace(info, mixed=_mixed(releases, root), link_target=target)
    if compare:
        releases.name_on_disk(lambda name: respond(replace(info, on_disk=name)))
    else:
        respond(info)


def _mixed(releases: Releases, root: RunningSupervisor | None) -> dict[str, str]:
    """The children without the current release, unless all have the same one. Jobs end anyway."""
    table = releases.table
    if len(table.known) == 1:
        return {}
    used = [
        (one.shown, (one.process and one.process.release) or table.at(one.address))
        for one in members(root)
        if not one.runs_once and releases.includes(one.spec)
    ]
    if len({release for _, release in used}) == 1:
        return {}
    return {path: release.name for path, release in used if release is not table.current}
