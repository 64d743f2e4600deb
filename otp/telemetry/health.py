"""Judges whether a node gets its work done. Pure.

`otp status`, `otp top`, the dashboard and the metrics all show the verdict of `judge`. A new kind
of warning needs a rule in `KINDS` and a row in the table of docs/otp/logs-and-metrics.md.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from posixpath import commonpath

import msgspec

from otp.core.requests import CallFigures, Metric, ProcessInfo, UpdateInfo
from otp.core.states import exit_kind, has_failed_run, is_in_crash_loop
from otp.core.text import one_line

STUCK_SECONDS = 10.0
"""A stalled worker becomes a warning when it has not finished a call for this long."""


class NodeWarning(msgspec.Struct, frozen=True):
    """A problem that needs attention, even if every process is running.

    `path` is the full path of the child. `kind` is a word such as "crash_loop"; later versions may
    add kinds. `since` is when the problem began, in seconds since the epoch, or 0 if the node is
    too old to know. `text` says what is wrong and what to do next.
    """

    path: str
    kind: str
    since: float
    text: str


class Facts(msgspec.Struct, frozen=True):
    """The known state of a node at the time `now`.

    Durable children are judged by their `metrics`, which can be read without waiting for a shard.
    `store_errors` adds the details of record store problems, by path, if the caller has them.
    """

    now: float
    rows: Sequence[ProcessInfo]
    updates: Sequence[UpdateInfo] = ()
    metrics: Sequence[Metric] = ()
    store_errors: Mapping[str, str] = {}
    calls: Sequence[CallFigures] = ()


Findings = Iterator[tuple[str, float, str]]
"""The path, start time and text of each warning of one kind."""


def judge(facts: Facts) -> list[NodeWarning]:
    """Returns all warnings, in the order of `KINDS`. Their texts are safe for a terminal."""
    return [
        NodeWarning(path, kind, since, one_line(text, None))
        for kind, rule in KINDS.items()
        for path, since, text in rule(facts)
    ]


def _crash_loops(facts: Facts) -> Findings:
    for row in facts.rows:
        if is_in_crash_loop(row, facts.now):
            count = f"{row.crashes} crashes in a row" if row.crashes else f"{row.restarts} restarts"
            why = "" if exit_kind(row) in ("", "shutdown") else f" ({one_line(row.last_exit)})"
            text = f"crash loop, {count}{why}; see `otp logs {row.path}`"
            yield row.path, row.failing_since, text


def _stuck_workers(facts: Facts) -> Findings:
    for calls in facts.calls:
        stalled = {pid: age for pid, age in calls.stalled.items() if age >= STUCK_SECONDS}
        if not stalled:
            continue
        below = (row for row in facts.rows if f"{row.path}/".startswith(f"{calls.path}/"))
        workers = [row for row in below if row.type == "worker"]
        # A slow start or stop has its own state and its own time limit.
        stuck = [row for row in workers if row.process in stalled and row.status == "running"]
        if not stuck:
            continue
        ages = [stalled[row.process] for row in stuck]
        target = stuck[0].path
        if len(stuck) == 1:
            which = "the" if len(workers) == 1 else "1"
            problem = f"{which} worker is busy, and has not finished a call"
        else:
            problem = f"{len(stuck)} workers are busy, and none has finished a call"
            if len(stuck) == len(workers):
                problem = f"all {problem}"
                target = calls.path
        advice = f"see `otp stack {_short_path(target, facts.rows)}`"
        yield calls.path, facts.now - max(ages), f"{problem} for {_roughly(min(ages))}; {advice}"


def _short_path(path: str, rows: Sequence[ProcessInfo]) -> str:
    """Leaves out the root, unless the rest could also mean another process."""
    short = path.partition("/")[2]
    is_taken = any(short in (row.path, row.name) for row in rows if row.path != path)
    return path if is_taken or not short else short


def _roughly(seconds: float) -> str:
    for unit, length in (("d", 86400), ("h", 3600), ("m", 60)):
        if seconds >= 2 * length:
            return f"{seconds // length:.0f}{unit}"
    return f"{int(seconds)}s"


def _failed_jobs(facts: Facts) -> Findings:
    for row in filter(has_failed_run, facts.rows):
        text = f"its last run failed ({one_line(row.last_exit)}); see `otp logs {row.path}`"
        yield row.path, row.failing_since, text


def noun_for(info: UpdateInfo) -> str:
    """Returns "deploy", "rollback", "dry run" or "update"."""
    if info.deploy is None or info.deploy.kind in ("restart", "reload"):
        return "update"
    return "dry run" if info.deploy.dry_run else info.deploy.kind


def _failed_updates(facts: Facts) -> Findings:
    paths = {row.path for row in facts.rows}
    for info in facts.updates:
        # A reload may have failed to add its child. Older nodes do not say what an update was.
        is_obsolete = info.is_reload is False and paths.isdisjoint(info.paths)
        noun = noun_for(info)
        if info.state == "failed" and not is_obsolete and noun != "dry run":
            path = commonpath(info.paths) if info.paths else facts.rows[0].path
            text = f"{noun} failed: {info.problem}; fix the cause and repeat the {noun}"
            yield path, info.ended or info.since, text


def _overdue_calls(facts: Facts) -> Findings:
    since = _sums(facts, "durable_overdue_since_seconds")
    for path, count in _sums(facts, "durable_shard_overdue_calls").items():
        calls = "1 deferred call is" if count == 1 else f"{count:.0f} deferred calls are"
        yield path, since.get(path, 0.0), f"{calls} overdue; see `otp durable {path} --overdue`"


def _record_stores(facts: Facts) -> Findings:
    since = _sums(facts, "durable_records_problem_since_seconds")
    for path in _sums(facts, "durable_records_problem"):
        error = facts.store_errors.get(path) or "its record store cannot be used"
        yield path, since.get(path, 0.0), f"{error}; check the store, then `otp durable {path}`"


def _sums(facts: Facts, name: str) -> dict[str, float]:
    """Adds up a metric for each durable child, by full path. Leaves out zeros."""
    paths = {row.path.partition("/")[2]: row.path for row in facts.rows if row.type == "supervisor"}
    sums: dict[str, float] = {}
    for metric in facts.metrics:
        if metric.name == name and metric.value and metric.labels.get("group") in paths:
            path = paths[metric.labels["group"]]
            sums[path] = sums.get(path, 0.0) + metric.value
    return sums


KINDS: dict[str, Callable[[Facts], Findings]] = {
    "crash_loop": _crash_loops,
    "stuck_worker": _stuck_workers,
    "record_store": _record_stores,
    "overdue_call": _overdue_calls,
    "failed_job": _failed_jobs,
    "failed_update": _failed_updates,
}
