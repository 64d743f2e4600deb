"""Judges whether a node, or some of its children, are healthy."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence

import msgspec

from otp.client.control.cluster import cluster_of
from otp.client.control.failed_wakes import wake_conditions
from otp.client.control.limits import ANSWER_SECONDS_MAX
from otp.client.control.node_code import is_ours
from otp.client.control.notes import (
    env_conditions,
    older_command,
    stopped_conditions,
    version_conditions,
)
from otp.client.control.running_code import COMPARE_SECONDS_MAX, STRICT_SECONDS_MAX, releases_of
from otp.client.control.selection import Selection, find_all
from otp.client.control.tree_file import tree_conditions
from otp.client.control.updates import including, list_updates
from otp.client.nodes.control_connection import ControlConnection
from otp.core.errors import OtpError
from otp.core.node_files import run_marker
from otp.core.protocol.paths import is_below, is_in_any
from otp.core.requests import (
    CallStats,
    Certificates,
    Condition,
    Conditions,
    Declared,
    GetCallStats,
    GetCertificates,
    GetConditions,
    GetDeclared,
    GetJobs,
    Metric,
    NodeInfo,
    ProcessInfo,
    UpdateInfo,
)
from otp.core.status.states import has_failed_run, is_down
from otp.core.tree import FRONT
from otp.core.views.jobs import JobsView
from otp.telemetry.durable_health import Health
from otp.telemetry.health import Facts, assess
from otp.telemetry.health import NodeWarning as NodeWarning  # noqa: PLC0414 (public with Status)


class Status(msgspec.Struct, frozen=True):
    """The health of a node, or of some of its children, at the time `at`.

    `ok` is what `otp status` bases its exit code on: no child is `down`, no job has failed, and
    every shard has its writer and copies (`has_all_shards`). There can still be `warnings`; all is
    well only if there are none.

    `named` has the children that were asked for, and `failed_jobs` the jobs whose last run failed.
    `updates` are running, waiting or failed. `durable` lists the problems of durable children,
    each with the keys "path" and "problem". `notes` never change an exit code. They name the
    checks that this node cannot make, and lesser problems. `has_doubts` says that one of them takes
    the place of "all is well".
    """

    ok: bool
    at: float
    named: list[ProcessInfo]
    down: list[ProcessInfo]
    failed_jobs: list[ProcessInfo]
    updates: list[UpdateInfo]
    durable: list[dict[str, str]]
    has_all_shards: bool
    warnings: list[NodeWarning]
    notes: list[str] = []
    has_doubts: bool = False

    @property
    def is_all_well(self) -> bool:
        """Whether `otp status` says "all is well"."""
        is_updating = not all(info.has_ended for info in self.updates)
        return not (self.down or self.durable or self.warnings or is_updating or self.has_doubts)


def status(
    control: ControlConnection, paths: Sequence[str] = (), *, strict: bool = False
) -> Status:
    """Judges these children, or all. Raises OtpError.

    With `strict`, it waits longer for the node to compare its code with the disk, and to join its
    cluster.
    """
    return examine(control, paths, strict=strict)[0]


def examine(
    control: ControlConnection, paths: Sequence[str], *, strict: bool
) -> tuple[Status, Facts]:
    """Returns what `status` does, and the facts on which it rests."""
    cluster = cluster_of(control, wait=strict)
    everything = control.ask(NodeInfo(), timeout=ANSWER_SECONDS_MAX)
    rows, named = selected_rows(paths, everything)
    seconds = STRICT_SECONDS_MAX if strict else COMPARE_SECONDS_MAX
    releases = releases_of(control, compare=True, seconds=seconds)
    calls = call_stats(control)
    tls = certificates_of(control)
    conditions = conditions_of(control)
    history = jobs_of(control)
    now = time.time()
    durable = []
    has_all_shards = True
    metrics: list[Metric] = []
    store_errors = {}
    mismatches = {}
    for target, health in _durable_health(control, everything, rows):
        path = target.row.path
        if isinstance(health, OtpError):
            problems = [str(health)]
        else:
            problems = health.problems()
            metrics += health.metrics(target.address)
            store_errors[path] = health.note
            mismatches[path] = health.misfit
        has_all_shards &= not problems
        problems.append(store_errors.get(path, ""))
        durable += [{"path": path, "problem": problem} for problem in problems if problem]
    down = [*filter(is_down, rows)]
    failed_jobs = [row for row in rows if has_failed_run(row) or row.path in history.failures]
    all_updates = list_updates(control, ANSWER_SECONDS_MAX)
    is_updating = not all(info.has_ended for info in all_updates)
    of_files = _file_conditions(
        control, everything, conditions.found, is_updating=is_updating, is_whole=not named
    )
    of_relays = wake_conditions(control, everything, conditions.found)
    of_stops = () if named else stopped_conditions(everything, conditions.found)
    all_found = (*conditions.found, *of_files, *of_relays, *of_stops)
    conditions = msgspec.structs.replace(conditions, found=all_found)
    infos = including(all_updates, [row.path for row in named])
    updates = [info for info in infos if info.state not in ("done", "cancelled")]
    facts = Facts(
        now=now,
        rows=everything,
        updates=updates,
        metrics=metrics,
        store_errors=store_errors,
        calls=calls,
        releases=releases,
        certificates=tls,
        mismatches=mismatches,
        cluster=cluster,
        conditions=conditions,
        jobs=history,
    )
    wanted = [row.path for row in named]
    warnings, doubts, remarks = (concerning(found, wanted) for found in assess(facts))
    # A job below a supervisor that is a standby has a warning, but no row.
    has_failed_job = failed_jobs or any(
        one.kind == "failed_job" and one.path in history.failures for one in warnings
    )
    notes = [releases.note] if releases.note else []
    judged = Status(
        ok=has_all_shards and not (down or has_failed_job),
        at=now,
        named=named,
        down=down,
        failed_jobs=failed_jobs,
        updates=updates,
        durable=durable,
        has_all_shards=has_all_shards,
        warnings=warnings,
        notes=notes + [f"{one.path}: {one.text}" for one in (*doubts, *remarks)],
        has_doubts=bool(notes or doubts),
    )
    return judged, facts


def _file_conditions(
    control: ControlConnection,
    rows: Sequence[ProcessInfo],
    found: Sequence[Condition],
    *,
    is_updating: bool,
    is_whole: bool,
) -> Iterator[Condition]:
    """Compares the node with its tree file. If no child is named, also with env files and otp."""
    mark = run_marker.read(control.run_dir) if control.run_dir else None
    if mark is None:
        return
    file = mark.file
    has_env_file = is_whole and any(one.kind == "has_env_file" for one in found)
    # Workers from Python may have large arguments. For them, `undeployed_code` shows an upgrade.
    has_workers = any(row.type == "worker" and not is_below(row.path, "otp") for row in rows)
    if (has_workers and not (file or has_env_file)) or not is_ours(control):
        if is_whole:
            yield from older_command(mark.otp_version)
        return
    declared: Declared = control.ask(GetDeclared(as_started=True), timeout=ANSWER_SECONDS_MAX)

    if file:
        started = rows[0].started
        yield from tree_conditions(
            control, declared, file, started=started, is_updating=is_updating
        )
    if is_whole:
        yield from version_conditions(declared, control)
    if is_whole and not is_updating:
        yield from env_conditions(declared, rows, can_reload=bool(file))


def conditions_of(control: ControlConnection) -> Conditions:
    """Returns the problems that only the node itself knows of. Raises OtpError."""
    conditions: Conditions = control.ask(GetConditions(), timeout=ANSWER_SECONDS_MAX)
    return conditions


def call_stats(control: ControlConnection) -> list[CallStats]:
    """Returns the stats of the children that have been called. Raises OtpError."""
    return list(control.ask(GetCallStats(), timeout=ANSWER_SECONDS_MAX))


def certificates_of(control: ControlConnection) -> Certificates:
    """Returns the certificates that the node uses. Raises OtpError."""
    certificates: Certificates = control.ask(GetCertificates(), timeout=ANSWER_SECONDS_MAX)
    return certificates


def jobs_of(control: ControlConnection) -> JobsView:
    """Returns what the node knows about its jobs. Raises OtpError."""
    view: JobsView = control.ask(GetJobs(), timeout=ANSWER_SECONDS_MAX)
    return view


def concerning(warnings: list[NodeWarning], paths: Sequence[str]) -> list[NodeWarning]:
    """Returns the warnings at, above or below these full paths; without any, all."""

    def is_related(own: str) -> bool:
        return any(is_below(own, path) or f"{path}/".startswith(own) for path in paths)

    return [one for one in warnings if not paths or is_related(f"{one.path}/")]


def _durable_health(
    control: ControlConnection, rows: list[ProcessInfo], among: list[ProcessInfo]
) -> list[tuple[Selection, Health | OtpError]]:
    if not any(row.path.endswith(f"/{FRONT}") for row in among):
        return []
    from otp.client.control import durable  # only now, since health checks must start fast

    targets = durable.running(control, rows, among)
    return list(zip(targets, durable.ask_health(control, targets), strict=True))


def selected_rows(
    paths: Sequence[str], rows: list[ProcessInfo]
) -> tuple[list[ProcessInfo], list[ProcessInfo]]:
    """The processes that these PATHs name with all below them, and only these; all without any.

    Raises OtpError for an unknown name.
    """
    named = [target.row for target in find_all(rows, paths)]
    wanted = [row.path for row in named]
    return [row for row in rows if not named or is_in_any(row.path, wanted)], named
