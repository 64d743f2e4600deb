"""Finds what a running tree could not carry over to the next version.

The next version starts what a reboot would start, and takes each running program for the one that
it would have started. It runs no migration. Whatever makes that untrue is refused.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path

from otp.core.protocol.release import Code, CodeError
from otp.core.requests import UpgradeRefusal
from otp.core.text import shell_word
from otp.core.tree import WireChild, walk
from otp.releases import store
from otp.releases.scan import Scan
from otp.spec.diff import is_awaited, is_job
from otp.spec.replicas import expanded
from otp.supervisor.events import ChildEntry
from otp.supervisor.running import RunningSupervisor
from otp.supervisor.spawner import ChildProcess, ProcessState
from otp.supervisor.started_with import what_changed
from otp.supervisor.supervisor import SupervisorRunner


def undeployed_code(supervisors: SupervisorRunner) -> Callable[[], UpgradeRefusal | None]:
    """Returns a check that refuses if the disk has other code than the tree runs.

    The check reads the disk, which may have stalled. So it is for a thread, and shares no state.
    """
    releases = supervisors.releases
    assert releases is not None, "every node of `otp run` has releases"
    specs = [spec for _, spec, _ in walk(supervisors.tree) if isinstance(spec, WireChild)]
    return partial(
        _compare,
        releases.table.current.code,
        releases.link,
        is_mixed=releases.table.is_mixed,
        uses_sources=any(spec.kind != "program" or is_awaited(spec) for spec in specs),
    )


def _compare(code: Code, link: str, *, is_mixed: bool, uses_sources: bool) -> UpgradeRefusal | None:
    if link and os.path.realpath(link) != code.folder:
        cause = f"{link} no longer leads to {code.folder}"
        return UpgradeRefusal(cause, "restore the link", needs_deploy=True)
    if is_mixed:
        return UpgradeRefusal("the children run different releases", "", needs_deploy=True)
    if not (code.file and uses_sources):
        return None

    try:
        changed = _changed_source(code)
    except OSError as error:
        cause = f"cannot compare the running code with {error.filename}: {error.strerror}"
        return UpgradeRefusal(cause, "restart the node instead")
    except CodeError as error:
        return UpgradeRefusal(str(error), "")
    if changed:
        cause = f"{changed} has changed, and an upgrade deploys no code"
        return UpgradeRefusal(cause, "restore the file", needs_deploy=True)
    return None


def _changed_source(code: Code) -> str:
    """Returns a source that was edited, removed or added, or "". Raises OSError and CodeError."""
    with closing(store.Archive(code.file)) as saved:
        for path in saved.index.files:
            if not os.path.isfile(path) or Path(path).read_bytes() != saved.read(path):
                return path
        added = Scan(code.roots).files - saved.index.files.keys() - saved.index.skipped
    return min(added, default="")


def unsettled_child(supervisors: SupervisorRunner) -> UpgradeRefusal | None:
    """Refuses if a child is in a state that the handover cannot describe."""
    declared = {address for address, _, _ in walk(expanded(supervisors.tree))}
    roots = [root for root in supervisors.roots if not root.internal]
    for supervisor in supervisors.all(roots):
        for entry in supervisor.entries():
            if refusal := _refusal_for(supervisors, supervisor, entry, declared):
                return refusal
    return None


def _refusal_for(
    supervisors: SupervisorRunner,
    supervisor: RunningSupervisor,
    entry: ChildEntry,
    declared: set[str],
) -> UpgradeRefusal | None:
    spec = supervisor.spec
    process = supervisor.process_of(entry)
    path = supervisor.path_of(entry.id)
    address = supervisor.address_of(entry.id)

    is_task = spec.strategy == "simple_one_for_one" and process and not process.spec.command
    if spec.per_key or is_task:
        return None  # keys and tasks end, as in any restart
    if entry.state != "undefined" and address not in declared:
        cause = f"{path} is not in the tree's file, so it would be lost"
        return UpgradeRefusal(cause, f"use `otp stop {shell_word(address)}` first")
    if is_recycling(entry, process):
        return None
    if process is not None and (refusal := _refusal_for_process(supervisors, process)):
        return refusal

    if not (entry.waits or entry.state == "restarting"):
        return None

    # After the upgrade, the child starts alone. So no sibling may wait for it.
    is_alone = not any(supervisor.child(one.id).waits_for_sibling for one in supervisor.specs)
    retries = keeps_trying(supervisor) and supervisor.has_started
    may_retry = retries and is_alone and entry.type != "supervisor"
    if entry.waits or not may_retry:
        remedy = f"repair it, or use `otp stop {shell_word(address)}` first"
        return UpgradeRefusal(f"{path} is waiting for its start", remedy, may_pass=True)
    return None


def is_recycling(entry: ChildEntry, process: ChildProcess | None) -> bool:
    """Whether a child is not yet ready for its next run, so that this start can be repeated.

    Of many such replicas, one may be starting at any moment. A start without a probe is too short
    for that, and its process may have begun to work.
    """
    if entry.recycled_at is None or process is None:
        return False
    return process.starting and process.starts_in_background


def keeps_trying(supervisor: RunningSupervisor | None) -> bool:
    """Whether this supervisor, or one above it, restarts failing children for ever."""
    while supervisor is not None and not (supervisor.spec.give_up or supervisor.spec.retries):
        supervisor = supervisor.parent
    return supervisor is not None


def _refusal_for_process(
    supervisors: SupervisorRunner, process: ChildProcess
) -> UpgradeRefusal | None:
    path = process.path
    if process.state is not ProcessState.STARTED:
        remedy = f"wait for it, or use `otp stop {shell_word(process.address)}` first"
        return UpgradeRefusal(f"{path} is starting or stopping", remedy, may_pass=True)

    is_program = process.spec.kind == "program"
    if is_job(process.spec) and not is_program:
        cause = f"{path} is a Python job, which an upgrade would cut short"
        return UpgradeRefusal(cause, "wait until it has finished", may_pass=True)
    if is_job(process.spec) or not is_program:
        return None

    fresh = supervisors.launcher.next_spec(process.declared, process.address)
    if change := what_changed(process, fresh):
        remedy = f"use `otp restart {shell_word(process.address)}` first"
        return UpgradeRefusal(f"{path} is out of date ({change})", remedy)
    return None
