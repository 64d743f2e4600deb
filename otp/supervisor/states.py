"""Three answers to "what is this child doing?". They differ on purpose: see `Slot`.

- `rows` tells a person what runs at this moment.
- `planned_state` tells the cluster whether the supervisor means to run it.
- `is_failing` tells an update whether waiting for it could take for ever.

`upcoming` answers a fourth question, for addresses that have no supervisor yet. `held_up_by` says
who suffers if a child does not start.
"""

from __future__ import annotations

import time
from itertools import dropwhile
from typing import Literal

import msgspec

from otp.core.requests import ProcessInfo
from otp.core.status.states import LOOP_SECONDS, state_name
from otp.core.tree import WireChild, WireSupervisor
from otp.spec.diff import is_migration, is_replica_by_hand
from otp.spec.schedule import next_run
from otp.supervisor.events import ChildEntry
from otp.supervisor.running import Child, RunningSupervisor
from otp.supervisor.spawner import ChildProcess


def planned_state(child: Child) -> Literal["active", "waiting", "gave_up"] | None:
    """Returns the state of a child that its supervisor runs, or is going to start."""
    if child.parent is None or (slot := child.parent._machine.upcoming(child.id)) is None:
        return None
    if child.parent._machine.is_stuck(slot):
        return "gave_up"
    return "waiting" if child.waits_for_sibling or child.is_queued else "active"


def is_failing(child: Child, *, is_program: bool) -> bool:
    """Whether a child waits for its next attempt, or is a program that is not ready.

    Either may last for ever, and neither has work or state that an update must wait for.
    """
    if child.waits_for_sibling:
        return False
    if (process := child.process) is None:
        return child.is_restarting
    return process.starting and is_program


def held_up_by(child: Child) -> list[str]:
    """Returns the paths of the children that wait for this one, or for a supervisor above it."""
    above = child.parent
    # A child holds up nobody if it is waiting itself, or has done its work and exited.
    if above is None or is_waiting(child) or (child.has_finished and not child.is_active):
        return []
    if above.spec.parallel:
        later = [spec for spec in above.specs if child.id in spec.depends_on]
    elif above.spec.strategy == "one_for_all" and not child.is_enabled:
        later = above.specs  # even earlier siblings wait for the restart that will not come
    else:
        later = list(dropwhile(lambda spec: spec.id != child.id, above.specs))
    paths = [above.path_of(spec.id) for spec in later if is_waiting(above.child(spec.id))]
    # Its supervisor is not ready without it, and so holds up its own later siblings.
    if not above.has_started:
        paths += held_up_by(Child(above.parent, above.spec.id))
    return paths


def is_waiting(child: Child) -> bool:
    """Whether a child only starts once a sibling is ready."""
    return child.is_queued or child.waits_for_sibling


def keeps_failing(child: Child) -> bool:
    """Whether the last run of a migration has failed, and no earlier success still counts."""
    return child.has_failed_start and not child.has_finished


def rows(supervisor: RunningSupervisor) -> list[ProcessInfo]:
    """The rows of `otp ps` for a supervisor and all below it, in start order."""
    parent = supervisor.parent
    own = Child(parent, supervisor.path.rpartition("/")[2])
    state: Literal["stopping", "running"] = "stopping" if supervisor.is_stopping else "running"
    found = [
        ProcessInfo(
            supervisor.path,
            type="supervisor",
            state=state,
            pid=0,
            process=supervisor.pid,
            restarts=own.restarts,
            started=supervisor.started_at,
            last_exit=own.last_exit,
            name=supervisor.spec.name,
            restart=supervisor.spec.restart if parent else "",
            dynamic=parent is not None and parent.spec.strategy == "simple_one_for_one",
            status=state,
            paused=parent is not None and not own.is_enabled,
            kept=own.is_kept_stopped,
        )
    ]
    specs = {spec.id: spec for spec in (*supervisor.specs, *supervisor.spec.children)}
    minute = int(time.time()) // 60
    next_runs = {
        child.id: 60.0 * next_run(child.schedule, child.timezone, minute)
        for child in supervisor.scheduled()
    }
    awaited = supervisor._machine.awaited_siblings()
    for entry in supervisor.entries():
        inner = supervisor.supervisor_of(entry)
        if inner is not None:
            found += rows(inner)
        else:
            siblings = awaited.get(entry.key, [])
            row = _child_row(supervisor, entry, specs.get(entry.id), next_runs, siblings)
            is_busy = row.status in ("starting", "unready")
            if is_busy and _migrates_aside(supervisor.child(entry.id), awaited):
                row = msgspec.structs.replace(row, status="running")
            found.append(row)
    return found


def _migrates_aside(child: Child, awaited: dict[int, list[str]]) -> bool:
    """Whether a migration runs while its siblings serve, as in a deploy. Nothing is down then."""
    above = child.parent
    process = child.process
    if above is None or process is None or not is_migration(process.spec, above.spec):
        return False
    holds_up = not above.has_started or any(child.id in ids for ids in awaited.values())
    return not (keeps_failing(child) or holds_up)


def _child_row(
    supervisor: RunningSupervisor,
    entry: ChildEntry,
    declared: WireChild | WireSupervisor | None,
    next_runs: dict[str, float],
    awaited_siblings: list[str],
) -> ProcessInfo:
    """The row of one child. Its `declared` spec is used while it has no process."""
    process = supervisor.process_of(entry)
    id = entry.id
    spec = process.spec if process else declared
    second = supervisor._processes.get(entry.second)
    last_exit = supervisor._last_exit.get(id, "") if entry.exit is None else str(entry.exit)
    next_start = supervisor._next_start.get(entry.key, 0.0) if entry.state == "restarting" else 0.0
    if entry.state == "undefined":
        next_start = next_runs.get(id, 0.0)
    kind: Literal["worker", "program", "supervisor", "mailroom", "logger"] = entry.type
    if isinstance(spec, WireChild) and spec.kind in ("program", "mailroom", "logger"):
        kind = spec.kind
    path = supervisor.path_of(id)
    crashes = supervisor._crashes.of(path)
    row = ProcessInfo(
        path,
        type=kind,
        state=_state(entry, process),
        pid=process.os_pid if process else 0,
        process=process.pid if process else "",
        restarts=supervisor._restarts.get(id, 0),
        started=process.started_at if process else 0.0,
        last_exit=(process and process.unkillable) or last_exit,
        name=spec.name if spec else "",
        restart=spec.restart if spec else "",
        dynamic=supervisor.spec.strategy == "simple_one_for_one",
        autostart=spec is None
        or (spec.autostart and not is_replica_by_hand(spec, supervisor.spec)),
        waits=entry.waits,
        reload_signal=spec.reload_signal if isinstance(spec, WireChild) else 0,
        next_start=next_start,
        paused=id in supervisor._paused,
        kept=id in supervisor._kept,
        second_pid=second.os_pid if second else 0,
        crashes=crashes.count,
        failing_since=crashes.since,
        key=supervisor._labels.display_key(id),
        release=process.release_name if process else "",
        start_method=process.start_method if process else "",
        start_reason=process.start_reason if process else "",
        skips_runs=id in next_runs and not supervisor.has_started,
        waits_for=tuple(awaited_siblings),
    )
    is_stopping = process is not None and (process.stopping or process.is_draining)
    status = state_name(row, is_stopping=is_stopping, by_request=id in supervisor._paused)
    if status in ("restarting", "starting", "unready") and _has_just_recycled(entry):
        status = "recycling"
    return msgspec.structs.replace(row, status=status)


def _has_just_recycled(entry: ChildEntry) -> bool:
    """The time limit is for a next start that hangs: that child is down."""
    return entry.recycled_at is not None and time.monotonic() - entry.recycled_at < LOOP_SECONDS


def _state(entry: ChildEntry, process: ChildProcess | None) -> str:
    if process is not None and process.unkillable:
        return "unkillable"
    if process is None:  # it may wait for its fork
        return "starting" if entry.state == "running" else entry.state
    if process.has_started:
        return entry.state
    waits = process.health is not None and process.health.waits_for_ready
    return "unready" if waits else "starting"
