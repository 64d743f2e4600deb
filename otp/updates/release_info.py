"""Reports which releases are running, so that `otp status` can warn about mixed or old code."""

from __future__ import annotations

import os
from collections.abc import Iterator

from msgspec.structs import replace

from otp.core.requests import ReleaseInfo
from otp.core.system.file_systems import escaped
from otp.core.tree import WireSupervisor
from otp.supervisor.calls import Respond
from otp.supervisor.releases.manager import OnDisk, ReleaseManager
from otp.supervisor.running import RunningSupervisor
from otp.updates.deploy_plan import is_dynamic, leaves, runs_once
from otp.updates.input_checks import listed
from otp.updates.members import members


def describe_releases(
    releases: ReleaseManager,
    root: RunningSupervisor | None,
    respond: Respond,
    *,
    tree: WireSupervisor,
    compare: bool,
    is_deploying: bool,
) -> None:
    """Answers `GetReleases`."""
    table = releases.table
    current = table.current
    folder = current.code.folder if releases.link else ""
    used = [*_used(releases, root)] if root else []
    names = {name for _, name in used}
    # A tree whose only children in the release are jobs has code too.
    has_code = bool(used or (root and any(map(releases.includes, leaves(root.spec)))))
    info = ReleaseInfo(
        current=current.name,
        running=min(names) if len(names) == 1 else current.name if has_code else "",
        history=tuple(release.name for release in table.history),
        link=releases.link,
        folder=folder,
        link_target=folder,
        is_deploying=is_deploying,
    )
    if is_deploying:  # differences are expected until it ends
        respond(info)
        return
    target = os.path.realpath(releases.link) if os.path.isdir(releases.link) else ""
    others = {path: name for path, name in used if name != info.running}
    # The saved sources are gone, of a release that is in use or that a rollback would use.
    lost = {
        release.name
        for release in (*table.active, *table.history[-1:])
        if release.modules and release.code.file and not os.path.exists(release.code.file)
    }
    info = replace(info, mixed=others, link_target=escaped(target), lost=tuple(sorted(lost)))
    has_workers = any(release.modules for release in table.active)

    def compared(found: OnDisk) -> None:
        not_compared = found.not_compared if has_workers else ""
        respond(
            replace(
                info,
                on_disk=found.name,
                not_compared=not_compared,
                note=found.note,
                changed=listed(found.changed),
            )
        )

    # The command asks whether the disk has other code, and some child runs code of a release.
    if compare and has_code:
        releases.find_on_disk(tree, compared)
    else:
        respond(info)


def _used(releases: ReleaseManager, root: RunningSupervisor) -> Iterator[tuple[str, str]]:
    """The path and release of each child, also if it has no process now. Jobs end anyway."""
    table = releases.table
    for member in members(root):
        if not member.runs_once and releases.includes(member.spec):
            yield (
                member.display_path,
                (member.process and member.process.release_name) or table.at(member.address).name,
            )
    for supervisor in root.with_descendants():
        spec = supervisor.current_spec
        templates = leaves(spec) if is_dynamic(spec) else []
        # Keys and dynamic children may start at any time, so their release is in use without one.
        if any(releases.includes(leaf) and not runs_once(leaf, spec) for leaf in templates):
            yield supervisor.path, table.at(supervisor.address).name
