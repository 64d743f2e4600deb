"""Runs the `check` of each running child that an update is going to restart or signal.

All checks come before the first change, so a failure leaves everything as it was. A restart after a
crash is no update, and an undo or a rollback never comes here.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from typing import TYPE_CHECKING

from msgspec.structs import replace

from otp.core.messages import NORMAL
from otp.core.protocol.paths import is_in_any
from otp.core.tree import WireChild, WireSupervisor, walk
from otp.spec.diff import Adjust, AnyChange, Remove, Replace, Template, WireSpec, is_restarted
from otp.spec.groups import as_declared, followers, has_group
from otp.spec.replicas import expanded
from otp.supervisor.check_command import CheckCommand
from otp.supervisor.supervisor import SupervisorRunner
from otp.updates.steps import Steps, UpdateAborted
from otp.updates.update import Update

if TYPE_CHECKING:
    from otp.releases.table import Release

CHECK_SECONDS_MAX = 30.0
"""A check that takes longer is killed, and has failed."""


def require_checks(
    update: Update,
    restarting: Collection[str],
    *,
    signalled: Collection[str] = (),
    changes: Sequence[AnyChange] = (),
    release: Release | None = None,
) -> Steps[None]:
    """Aborts the update unless the checks at and below these addresses pass.

    `changes` has the new specs. The children at `restarting` get the code of `release`, if any.
    """
    supervisors = update.supervisors
    checked = [one for one in _next_specs(supervisors, changes) if one[2].check]
    if not checked:
        return

    touched = {*restarting, *signalled}
    if has_group(supervisors.tree):
        touched.update(followers(as_declared(expanded(supervisors.tree)), restarting))

    passed: list[WireChild] = []
    for running, address, spec in checked:
        if not is_in_any(running, touched):
            continue
        new_code = release if is_in_any(running, restarting) else None
        command, environ = supervisors.launcher.for_check(spec, address, new_code)
        # The keys or shards of a child have the same check.
        if replace(command, id="") not in passed:
            yield from _run(update, address, command, environ)
            passed.append(replace(command, id=""))


def restarted_by(tree: WireSupervisor, changes: Sequence[AnyChange]) -> list[str]:
    """Returns the addresses of the children that these changes restart if they are running."""
    return [
        "/".join((*change.supervisor, change.spec.id))
        for change in changes
        if isinstance(change, Replace)
        and is_restarted(tree, change, runs=True, finished=False, stays=False)
    ]


def _next_specs(
    supervisors: SupervisorRunner, changes: Sequence[AnyChange]
) -> Iterator[tuple[str, str, WireChild]]:
    """Yields the address of each process, with the address and the spec of each successor."""
    changed: dict[str, WireSpec | None] = {}
    for change in changes:
        if isinstance(change, Replace | Adjust):
            changed["/".join((*change.supervisor, change.spec.id))] = change.spec
        elif isinstance(change, Template):
            changed["/".join(change.supervisor)] = change.spec
        elif isinstance(change, Remove):
            changed["/".join((*change.supervisor, change.id))] = None

    root = supervisors.root
    for above in root.with_descendants() if root else ():
        for process in above.processes:
            running = process.address
            at = running
            while at and at not in changed:
                at = at.rpartition("/")[0]

            if at in changed:
                spec = changed[at]
            else:
                at = running
                spec = supervisors.child(running).spec or process.declared

            if isinstance(spec, WireChild):
                yield running, at, spec
            elif spec is not None:  # it restarts as a whole, or a child gains `replicas`
                for address, inner, _ in walk(spec, f"{at}/"):
                    if isinstance(inner, WireChild) and inner.autostart:
                        yield running, address, inner


def _run(
    update: Update, address: str, spec: WireChild, environ: dict[bytes, bytes] | None
) -> Steps[None]:
    update.check_interrupted()
    # The check has a limit of its own, which the timeout of the command must not hide.
    update.work_on(tuple(address.split("/")), "", CHECK_SECONDS_MAX, waits=True)
    check = CheckCommand(update.spawner, update.reactor)
    try:
        check.start(spec, environ)
        yield from update.poll(lambda: check.is_running, CHECK_SECONDS_MAX)
        is_late = check.is_running
    finally:
        check.close()
    update.check_interrupted()

    if check.reason == NORMAL:
        return
    if is_late:
        problem = f"did not finish within {CHECK_SECONDS_MAX:g} s"
    elif check.reason is None:
        problem = "was lost with the zygote"
    else:
        problem = f"failed: {check.reason.text or check.reason.kind}"
    update.progress.set(check_output=check.lines)
    raise UpdateAborted(
        f"the check of {update.current_child} {problem}",
        outcome="nothing was changed",
    )
