"""Lays out `otp status` for a terminal: one entry for each child with a problem.

It quotes the logs, with the caller's rights. Their lines may hold secrets, so no pipe gets them.
"""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Mapping, Sequence
from typing import TextIO

from otp.cli.command import paint, prose
from otp.cli.failure import QUOTED_MAX, Failure, labelled, of_update, rows_of, state_sentence
from otp.client.control import view
from otp.client.control.last_output import failed_output
from otp.client.control.limits import NAMES_MAX, STABLE_SECONDS
from otp.client.control.status import Status
from otp.client.control.updates import describe
from otp.core.protocol.paths import is_below
from otp.core.requests import ProcessInfo
from otp.core.status.states import is_down, recycle_advice, state_name
from otp.core.system.terminal import columns_of
from otp.core.text import one_line, shell_word
from otp.telemetry.health import Facts, NodeWarning, noun_for, parts_of

ROWS_DEFAULT = 24
QUOTED_MIN = 2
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
    is_edited = any(one.kind == "changed_tree" for one in facts.conditions.found)
    failures = _of_children(rows, found.warnings, parts, run_dir, is_edited=is_edited)
    for one in found.durable:
        # A problem of the record store is in both lists.
        if not any(warning.text.startswith(one["problem"]) for warning in found.warnings):
            more = f"see `otp durable {shell_word(one['path'])}`"
            failures.append(Failure([f"{one['path']}: {one['problem']}"], next=[more]))
    failures += [
        _of_update(one, found, parts, run_dir) for one in found.warnings if _is_update(one)
    ]
    failures.sort(key=lambda failure: not failure.output)  # causes come before their effects

    rest = prose(*(describe(info, found.at) for info in found.updates if not info.has_ended))
    rest += labelled("note", found.notes, sys.stdout)
    if found.is_all_well and not found.named:
        rest.append(paint()("all is well", "good"))
    if failures and rest:
        rest.insert(0, "")

    room = _rows_of(sys.stdout) - len(screen) - len(rest)
    entries = _entries(failures, sys.stdout, node_options, room)
    if rows_of(entries, columns_of(sys.stdout)) > room:  # the first ones scroll out of sight
        paths = dict.fromkeys(
            [row.path for row in found.down] + [one.path for one in found.warnings]
        )
        rest += ["", *labelled("above", [f"problems of {_some([*paths])}"], sys.stdout)]
    return [*screen, *entries, *rest]


def _rows_of(stream: TextIO) -> int:
    """Returns the height of the terminal, without the rows of the command and the next prompt."""
    return (os.get_terminal_size(stream.fileno()).lines or ROWS_DEFAULT) - 2


def _entries(
    failures: Sequence[Failure], stream: TextIO, options: Sequence[str], room: int
) -> list[str]:
    """Returns the entries, with quotes as long as `room` rows allow."""
    # An entry takes a row, and so does the gap before it. Many cannot fit, however short they are.
    longest = QUOTED_MAX if 2 * len(failures) - 1 <= room else QUOTED_MIN
    for quoted_max in range(longest, QUOTED_MIN - 1, -1):
        screen = []
        for failure in failures:
            screen += ["", *failure.lines(stream, options, quoted_max)]
        if rows_of(screen[1:], columns_of(stream)) <= room:
            break
    return screen[1:]


def _some(paths: Sequence[str]) -> str:
    more = f" and {len(paths) - NAMES_MAX} more" if paths[NAMES_MAX:] else ""
    return ", ".join(paths[:NAMES_MAX]) + more


def _of_children(
    failing: Sequence[ProcessInfo],
    warnings: Sequence[NodeWarning],
    parts: Parts,
    run_dir: str,
    *,
    is_edited: bool = False,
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
        failure = _of_child(path, rows.get(path), by_path[path], parts, is_edited=is_edited)
        has_failed = path in rows and _has_failed(rows[path])
        if has_failed or any(warning.kind in _WITH_OUTPUT for warning in by_path[path]):
            failure.log = path
            if not is_explained_below:
                _, failure.output = failed_output(run_dir, path, 0.0, time.time())
        if others:
            how = "also waiting" if rows[path].waits else "with the same exit"
            failure.notes.append(f"{how}: {_some(others)}")
        failures.append(failure)
    return failures


def _problem_key(path: str, row: ProcessInfo | None, warnings: Sequence[NodeWarning]) -> object:
    """Returns the same value for replicas with one problem, and for children that wait for one."""
    group, _, id = path.rpartition("/")
    if row is not None and state_name(row) == "waiting" and not warnings:
        return group, row.waits_for
    if row is not None and _has_failed(row) and (id.isdecimal() or row.dynamic):
        return group, row.last_exit, *(warning.kind for warning in warnings)
    return path


def _of_child(
    path: str,
    row: ProcessInfo | None,
    warnings: Sequence[NodeWarning],
    parts: Parts,
    *,
    is_edited: bool = False,
) -> Failure:
    failure = Failure([], label="error" if row and is_down(row) else "warning")
    for warning in warnings:
        problem, advice = parts.get(warning.text, (warning.text, ""))
        failure.what.append(f"{path}: {problem}")
        failure.next += filter(None, [advice])
    if row is None:
        return failure

    if warnings or (_has_failed(row) and not row.waits):
        failure.what = failure.what or [f"{path} is down ({one_line(row.last_exit)})"]
        failure.state.append(state_sentence(row))
    else:
        failure.what.append(f"{path}: {view.state_text(row, time.time())}")
        if row.pid and state_name(row) in ("starting", "unready"):  # such as a long migration
            failure.state.append(f"it has been running for {view.uptime(row, time.time())}")
            failure.log = path

    if not warnings and (advice := recycle_advice(row)):
        failure.next.append(advice.removeprefix("; "))
    has_way_out = any(not step.startswith("see `") for step in failure.next)
    has_recovered = state_name(row) == "running" and time.time() - row.started > STABLE_SECONDS
    if _has_failed(row) and not (row.waits or row.dynamic or has_way_out or has_recovered):
        edited = "the tree's file has changed; apply it with `otp reload`"
        failure.next.insert(0, edited if is_edited else _way_out(row))
    return failure


def _way_out(row: ProcessInfo) -> str:
    new_code = "; new code needs `otp deploy`" if row.release else ""
    if state_name(row) == "failed":
        return f"fix the cause, then use `otp start {shell_word(row.path)}`{new_code}"
    if row.restart == "permanent":
        return f"fix the cause, then use `otp restart {shell_word(row.path)}`{new_code}"
    # It may be a migration, which a restart would interrupt.
    return f"fix the cause, then wait for the next attempt{new_code}"


def _has_failed(row: ProcessInfo) -> bool:
    """A child that was shut down may only be slow to start again."""
    return row.last_exit not in ("", "shutdown")


def _is_update(warning: NodeWarning) -> bool:
    return warning.kind == "failed_update"


def _of_update(warning: NodeWarning, found: Status, parts: Parts, run_dir: str) -> Failure:
    problem, advice = parts.get(warning.text, (warning.text, ""))
    for info in found.updates:
        # Two updates can have the same problem, such as a deploy and a restart with one `check`.
        is_meant = warning.since == (info.ended or info.since)
        if is_meant and info.cause and one_line(info.problem, None) in problem:
            failure = of_update(info, run_dir, advice, is_recent=False)
            age = view.span(found.at - info.ended)
            failure.what = [f"the {noun_for(info)} failed {age} ago: {info.cause}"]
            failure.label = "warning"
            failure.next = [step for step in failure.next if step != "see `otp status`"]
            return failure
    return Failure([f"{warning.path}: {warning.text}"], label="warning")
