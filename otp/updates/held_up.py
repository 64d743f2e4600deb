"""Finds the children that wait for a sibling which may never be ready, and names the way out."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from itertools import dropwhile

from otp.spec.diff import is_awaited
from otp.supervisor.running import Child, RunningSupervisor
from otp.updates.deploy_plan import is_dynamic


def held_up_by(child: Child) -> list[str]:
    """Returns the paths of the children that wait for this one, or for a supervisor above it."""
    above = child.parent
    # A child holds up nobody if it is waiting itself, or has done its work and exited.
    if above is None or _waits(child) or (child.has_finished and not child.is_active):
        return []
    if above.spec.parallel:
        later = [spec for spec in above.specs if child.id in spec.depends_on]
    elif above.spec.strategy == "one_for_all" and not child.is_enabled:
        later = above.specs  # even earlier siblings wait for the restart that will not come
    else:
        later = list(dropwhile(lambda spec: spec.id != child.id, above.specs))
    paths = [above.path_of(spec.id) for spec in later if _waits(above.child(spec.id))]
    # Its supervisor is not ready without it, and so holds up its own later siblings.
    if not above.has_started:
        paths += held_up_by(Child(above.parent, above.spec.id))
    return paths


def _waits(child: Child) -> bool:
    return child.is_queued or child.waits_for_sibling


def is_starting(root: RunningSupervisor | None) -> bool:
    """Whether a child is starting, or waits for a sibling."""
    children = (child for child, _ in lasting_children(root))
    return any(_waits(one) or (one.process and one.process.starting) for one in children)


def stopped_blocker(root: RunningSupervisor | None, link: str) -> str:
    """Names the way past a stopped child, since no supervisor ever ends such a wait."""
    for child, above in lasting_children(root):
        # A request has stopped this child, its process is gone, and others still wait for it.
        if not (child.is_enabled or child.is_active) and (paths := held_up_by(child)):
            state = f"{above.path_of(child.id)} was stopped, and holds up {', '.join(paths)}"
            return f"{state}; to go on without it, use `{way_past(child, link)}`"
    return ""


def way_past(child: Child, link: str) -> str:
    """Without a release `link`, a deploy would load the files that a rollback has just left."""
    # With release folders, a deploy can skip a migration. Otherwise, start those that wait.
    if link and child.spec and is_awaited(child.spec):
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
