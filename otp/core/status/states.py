"""The states of a child: what it does, and whether it should run.

All commands, the dashboard, metrics and rolling restarts read this list. So a child that did not
start never looks like one that a person has stopped, or like a job that waits for its hour.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Final, Literal, TypeAlias

import msgspec

from otp.core.protocol.paths import is_within
from otp.core.requests import ProcessInfo
from otp.core.views.cluster import ClusterView

Name: TypeAlias = Literal[
    "running",
    "recycling",
    "starting",
    "unready",
    "waiting",
    "restarting",
    "failed",
    "unkillable",
    "stopping",
    "stopped",
    "scheduled",
    "finished",
    "inactive",
    "standby",
]
Style: TypeAlias = Literal["good", "busy", "bad", ""]

LOOP_CRASHES = 2
"""This many crashes in a row are a crash loop."""
LOOP_SECONDS = 60.0
"""A process that runs for this long ends a series of crashes."""
RECYCLE_ADVICE = "; if it exits by design, it needs `recycle: true` and runs of at least a second"


class State(msgspec.Struct, frozen=True):
    """The label and colour of a state. `is_down` means that the child should run, but does not."""

    text: str
    style: Style = ""
    is_down: bool = False


STATES: Final[dict[Name, State]] = {
    "running": State("running", "good"),
    "recycling": State("recycling", "good"),  # between two runs of a child with `recycle`
    # It should run, and does not.
    "starting": State("starting", "busy", is_down=True),
    "unready": State("not ready", "busy", is_down=True),
    "waiting": State("waiting", "busy", is_down=True),  # for a child before it
    "restarting": State("restarting", "busy", is_down=True),  # perhaps after a pause
    "failed": State("failed", "bad", is_down=True),
    "unkillable": State("unkillable", "bad", is_down=True),
    # Nobody expects it to run.
    "stopping": State("stopping", "busy"),
    "stopped": State("stopped"),  # by a request
    "scheduled": State("scheduled"),  # a job that waits for its time
    "finished": State("finished"),
    "inactive": State("inactive"),
    "standby": State("standby"),  # a singleton that this node does not hold
}


def state_name(row: ProcessInfo, *, is_stopping: bool = False, by_request: bool = False) -> Name:
    """Returns the state of a child. Only its node knows the last two arguments.

    `by_request`: a request has stopped it, and none has started it since.
    """
    if row.status in STATES:
        return row.status
    if row.state == "unkillable":
        return "unkillable"
    if is_stopping or row.state == "stopping":
        return "stopping"
    if row.waits:
        return "waiting"
    if row.state != "undefined":
        return row.state  # type: ignore[return-value]
    if by_request:
        return "stopped"
    if row.next_start:
        return "scheduled"
    match exit_kind(row):
        case "":
            return "inactive"
        case "normal":
            return "finished"
        case "shutdown":
            return "stopped"
    return "failed"


def with_standbys(
    rows: list[ProcessInfo], root: str, cluster: ClusterView, was_started: Callable[[str], bool]
) -> list[ProcessInfo]:
    """Marks the singletons that have no process only because this node does not hold them.

    With `autostart: false`, a node takes over only if the child at that address `was_started`.
    """
    holders = {f"{root}/{address}": cluster.holders_of(address) for address in cluster.singletons}

    def marked(row: ProcessInfo) -> ProcessInfo:
        nodes = holders.get(row.path)
        if nodes is None or cluster.node in nodes:
            return row
        if row.state != "undefined" or row.paused or row.kept:
            return row
        if not (row.autostart or row.next_start or was_started(row.path.partition("/")[2])):
            return row
        holder = ", ".join(nodes)
        return msgspec.structs.replace(row, status="standby", holder=holder, next_start=0.0)

    return [*map(marked, rows)]


def state_of(row: ProcessInfo) -> State:
    """Returns the state of a child."""
    return STATES[state_name(row)]


def is_down(row: ProcessInfo) -> bool:
    """Returns whether a child should run, and does not.

    A failed child with `autostart: false` is the business of whoever has started it. A key that
    is starting is part of normal operation.
    """
    name = state_name(row)
    if row.key is not None:
        return name == "unkillable"
    return STATES[name].is_down and (row.autostart or name != "failed")


def lacks_tree(rows: Sequence[ProcessInfo]) -> bool:
    """Returns whether a node has only its own processes: it is importing the app, or is exiting."""
    roots = sum(row.type == "supervisor" and "/" not in row.path for row in rows)
    own_roots = any(row.type == "mailroom" for row in rows)
    return bool(rows) and rows[0].type == "node" and roots <= own_roots


def should_run(row: ProcessInfo) -> bool:
    """Returns whether a restart of many children includes this one.

    It leaves out what a person has stopped, what has not begun, and jobs that people or a schedule
    start: their run must not end early, or happen twice.
    """
    if row.paused or row.kept:
        return False
    if not row.autostart:
        return row.state != "undefined" and not _is_job(row)
    return row.state != "undefined" or state_name(row) == "failed"


def is_off_on_purpose(row: ProcessInfo) -> bool:
    """Returns whether a child has no process because nobody wants one on this node.

    A supervisor that has given up is "stopped" as well, but no request has stopped it.
    """
    name = state_name(row)
    if name == "stopped":
        return row.paused or row.kept
    return name in ("inactive", "scheduled", "finished", "standby")


def supervisors_by_path(rows: Sequence[ProcessInfo]) -> dict[str, ProcessInfo]:
    """Returns the rows of the supervisors. That of the node may have the path of the root."""
    return {row.path: row for row in rows if row.type == "supervisor"}


def reachable_part(path: str, supervisors: Mapping[str, ProcessInfo]) -> str:
    """Shortens a path until it names a child of a running supervisor, which can take requests."""
    while above := path.rpartition("/")[0]:
        if above in supervisors and supervisors[above].state == "running":
            break
        path = above
    return path


def has_failed_run(row: ProcessInfo) -> bool:
    """Returns whether this is a job whose last complete run has failed."""
    if state_name(row) == "standby":  # later runs happen on another node
        return False
    return _is_job(row) and exit_kind(row) not in ("", "normal", "shutdown")


def obstacle_to_runs(path: str, rows: Sequence[ProcessInfo]) -> ProcessInfo | None:
    """Returns the row of a job, or of a supervisor above it, if it keeps the job from running."""
    for row in rows:
        if row.type in ("node", "zygote") or not is_within(path, row.path):
            continue
        if row.paused or row.kept or row.waits or row.skips_runs:
            return row
        if row.state == "undefined" and state_name(row) not in ("scheduled", "standby"):
            return row
    return None


def is_in_crash_loop(row: ProcessInfo, now: float) -> bool:
    """Returns whether a child keeps crashing, even if it is running at the moment."""
    name = state_name(row)
    is_recent = name == "running" and now - row.started < LOOP_SECONDS
    if not is_recent and name not in ("starting", "unready", "waiting", "restarting"):
        return False
    return (row.crashes or 0) >= LOOP_CRASHES


def recycle_advice(row: ProcessInfo) -> str:
    """Returns the end of the line about a child that is paused for its normal exits, or ""."""
    # Without any restart, it has exited before it was ready, which `recycle` does not excuse.
    is_paused = state_name(row) == "restarting" and row.restarts > 0
    return RECYCLE_ADVICE if is_paused and row.last_exit == "normal" else ""


def _is_job(row: ProcessInfo) -> bool:
    is_once = row.restart in ("never", "temporary") or state_name(row) == "scheduled"
    return is_once and not row.autostart


def pids_of(row: ProcessInfo) -> list[int]:
    """Returns the OS pids of a child: none, one, or two during an update."""
    return [pid for pid in (row.pid, row.second_pid) if pid]


def exit_kind(row: ProcessInfo) -> str:
    """Returns why a process exited last, as a word: normal, shutdown, crash, killed, .."""
    return row.last_exit.partition(":")[0]
