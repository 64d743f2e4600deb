"""Finds the children that wait for a sibling which may never be ready, and names the way out."""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from otp.core.tree import WireChild
from otp.spec.diff import is_awaited
from otp.supervisor.releases.manager import ReleaseManager
from otp.supervisor.running import Child, RunningSupervisor
from otp.supervisor.states import held_up_by, is_waiting, planned_state
from otp.updates.deploy_plan import is_dynamic


def is_starting(root: RunningSupervisor | None) -> bool:
    """Whether a child is starting, is about to start, or waits for a sibling."""
    return any(_is_starting(child) for child, _ in lasting_children(root))


def _is_starting(child: Child) -> bool:
    is_next = not child.is_active and planned_state(child) == "active"
    return is_next or is_waiting(child) or bool(child.process and child.process.starting)


def stopped_blocker(root: RunningSupervisor | None, releases: ReleaseManager) -> str:
    """Names the way past a stopped child, since no supervisor ever ends such a wait."""
    for child, above in lasting_children(root):
        # A request has stopped this child, its process is gone, and others still wait for it.
        if not (child.is_enabled or child.is_active) and (paths := held_up_by(child)):
            state = f"{above.path_of(child.id)} was stopped, and holds up {', '.join(paths)}"
            return f"{state}; to go on without it, use `{way_past(child, releases)}`"
    return ""


def way_past(child: Child, releases: ReleaseManager) -> str:
    """Without a release link, a deploy would load the files that a rollback has just left."""
    spec = child.spec
    # A deploy can skip a migration in a release folder. Otherwise, start those that wait.
    is_in_folder = releases.link and isinstance(spec, WireChild) and releases.includes(spec)
    if is_in_folder and spec and is_awaited(spec):
        return "otp deploy --no-migrate"
    return shlex.join(["otp", "start", *held_up_by(child)])


def lasting_children(above: RunningSupervisor | None) -> Iterator[tuple[Child, RunningSupervisor]]:
    """Yields the children of a tree, except those that only start on request."""
    if above is None or is_dynamic(above.spec):
        return
    for entry in above.entries():
        child = above.child(entry.id)
        # `otp stop --keep` turns `autostart` off, but others may still wait for that child.
        if child.is_kept_stopped or (child.spec and child.spec.autostart):
            yield child, above
            yield from lasting_children(above.supervisor_of(entry))
