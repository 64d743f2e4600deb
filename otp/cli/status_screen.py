"""Lays out `otp status` for a terminal: one entry for each child with a problem.

It quotes the logs, with the caller's rights. Their lines may hold secrets, so no pipe gets them.
"""

from __future__ import annotations

import argparse
import sys
import time
from collections.abc import Mapping, Sequence
from typing import TextIO

from otp.cli.command import paint, prose
from otp.cli.failure import QUOTED_MAX, Failure, labelled, of_update, state_sentence
from otp.client.control import view
from otp.client.control.last_output import failed_output
from otp.client.control.limits import NAMES_MAX
from otp.client.control.status import Status
from otp.client.control.updates import describe
from otp.core.paths import is_below
from otp.core.requests import ProcessInfo
from otp.core.states import is_down, recycle_advice, state_name
from otp.core.text import one_line
from otp.telemetry.health import Facts, NodeWarning, noun_for, parts_of

QUOTED_MIN = 3
"""Each entry may quote so many lines, however many entries there are."""
_WITH_OUTPUT = ("crash_loop", "failed_job", "gave_up_for_good")
"""The kinds of warnings that the last lines of the child explain."""

Parts = Mapping[str, tuple[str, str]]
"""The problem and the advice of warnings: see `health.parts_of`. Other texts are only wrapped."""


def lines(found: Status, facts: Facts, run_dir: str, node_options: Sequence[str]) -> list[str]:
    """Returns the screen for stdout."""
    screen = []
    if not found.down and found.has_all_shards:
        screen += prose(*(f"{row.path}: {view.state_text(row, found.at)}" for row in found.named))

    parts = parts_of(facts)
    # A child in a crash loop may be running at this moment.
    loops = {one.path for one in found.warnings if one.kind == "crash_loop"}
    rows = [row for row in facts.rows if row in found.down or row.path in loops]
    failures = _of_children(rows, found.warnings, parts, run_dir)
    for one in found.durable:
        # A problem of the record store is in both lists.
        if not any(warning.text.startswith(one["problem"]) for warning in found.warnings):
            more = f"see `otp durable {one['path']}`"
            failures.append(Failure([f"{one['path']}: {one['problem']}"], next=[more]))
    failures += [
        _of_update(one, found, parts, run_dir) for one in found.warnings if _is_update(one)
    ]
    failures.sort(key=lambda failure: not failure.output)  # causes come before their effects
    screen += _entries(failures, sys.stdout, node_options)

    rest = prose(*(describe(info, found.at) for info in found.updates if not info.has_ended))
    rest += labelled("note", found.notes, sys.stdout)
    if found.is_all_well and not found.named:
        rest.append(paint()("all is well", "good"))
    return [*screen, *([""] if failures and rest else []), *rest]


def show_retried(arguments: argparse.Namespace, rows: Sequence[ProcessInfo]) -> None:
    """Tells stderr which children of a new node have not started, and why."""
    down = [row for row in rows if is_down(row) and (row.last_exit or row.waits)]
    failures = _of_children(down, (), {}, arguments.run_dir)
    options = ["--name", arguments.name] if arguments.name else []
    print(*_entries(failures, sys.stderr, options), sep="\n", file=sys.stderr)


def _entries(failures: Sequence[Failure], stream: TextIO, options: Sequence[str]) -> list[str]:
    quoting = sum(bool(failure.output) for failure in failures)
    quoted_max = max(QUOTED_MAX // max(quoting, 1), QUOTED_MIN)
    screen = []
    for failure in failures:
        screen += ["", *failure.lines(stream, options, quoted_max)]
    return screen[1:]


def _of_children(
    failing: Sequence[ProcessInfo], warnings: Sequence[NodeWarning], parts: Parts, run_dir: str
) -> list[Failure]:
    """Returns the entries of children. Those that only wait for another one come last."""
    rows = {row.path: row for row in sorted(failing, key=lambda row: not row.last_exit)}
    by_path: dict[str, list[NodeWarning]] = {path: [] for path in rows}
    for warning in warnings:
        if not _is_update(warning):
            by_path.setdefault(warning.path, []).append(warning)

    alike: dict[object, list[str]] = {}
    for path, own in by_path.items():
        alike.setdefault(_problem_key(path, rows.get(path), own), []).append(path)

    failures = []
    for path, *others in alike.values():
        is_explained_below = any(is_below(other, path) for other in by_path)
        failure = _of_child(path, rows.get(path), by_path[path], parts)
        has_failed = path in rows and rows[path].last_exit not in ("", "shutdown")
        if has_failed or any(warning.kind in _WITH_OUTPUT for warning in by_path[path]):
            failure.log = path
            if not is_explained_below:
                _, failure.output = failed_output(run_dir, path, 0.0, time.time())
        if others:
            more = f" and {len(others) - NAMES_MAX} more" if others[NAMES_MAX:] else ""
            failure.notes.append(f"the same goes for {', '.join(others[:NAMES_MAX])}{more}")
        failures.append(failure)
    return failures


def _problem_key(path: str, row: ProcessInfo | None, warnings: Sequence[NodeWarning]) -> object:
    """Returns the same value for replicas with one problem, and for children that wait for one."""
    group, _, id = path.rpartition("/")
    if row is not None and state_name(row) == "waiting" and not warnings:
        return group, row.waits_for
    if row is not None and (id.isdecimal() or row.dynamic):
        return group, row.last_exit, *(warning.kind for warning in warnings)
    return path


def _of_child(
    path: str, row: ProcessInfo | None, warnings: Sequence[NodeWarning], parts: Parts
) -> Failure:
    failure = Failure([], label="error" if row and is_down(row) else "warning")
    for warning in warnings:
        problem, advice = parts.get(warning.text, (warning.text, ""))
        failure.what.append(f"{path}: {problem}")
        failure.next += filter(None, [advice])
    if row is None:
        return failure

    if warnings or (row.last_exit and not row.waits):
        failure.what = failure.what or [f"{path} is down ({one_line(row.last_exit)})"]
        failure.state.append(state_sentence(row))
    else:
        failure.what.append(f"{path}: {view.state_text(row, time.time())}")

    if not warnings and (advice := recycle_advice(row)):
        failure.next.append(advice.removeprefix("; "))
    has_way_out = any(not step.startswith("see `") for step in failure.next)
    if row.last_exit and not (row.waits or row.dynamic or has_way_out):
        command = "start" if state_name(row) == "failed" else "restart"
        new_code = ", or `otp deploy` for new code" if row.release else ""
        failure.next.insert(0, f"fix the cause, then use `otp {command} {path}`{new_code}")
    return failure


def _is_update(warning: NodeWarning) -> bool:
    return warning.kind == "failed_update"


def _of_update(warning: NodeWarning, found: Status, parts: Parts, run_dir: str) -> Failure:
    problem, advice = parts.get(warning.text, (warning.text, ""))
    for info in found.updates:
        if info.cause and one_line(info.problem, None) in problem:
            failure = of_update(info, run_dir, advice, is_recent=False)
            age = view.span(found.at - info.ended)
            failure.what = [f"the {noun_for(info)} failed {age} ago: {info.cause}"]
            failure.label = "warning"
            return failure
    return Failure([f"{warning.path}: {warning.text}"], label="warning")
