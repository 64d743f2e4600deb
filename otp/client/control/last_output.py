"""Finds the last lines that a program wrote before it failed."""

from __future__ import annotations

import math
import re
import time
from collections.abc import Sequence
from itertools import takewhile

from otp.client.control.limits import ANSWER_SECONDS_MAX
from otp.client.control.view import one_line
from otp.client.nodes.control_connection import ControlConnection
from otp.core import phrases
from otp.core.errors import OtpError
from otp.core.node_files import run_marker
from otp.core.protocol.paths import is_within
from otp.core.requests import NodeInfo, UpdateInfo
from otp.telemetry import log_files
from otp.telemetry.log_format import LogLine

LINES_SHOWN = 5
LINES_READ = 1_000
LINE_CHARS_MAX = 200
FILES_MAX = 20
LOGGER_SECONDS_MAX = 1.0
"""How long to wait for the logger, which may write the lines after the node has replied."""
POLL_SECONDS = 0.02
_is_end = re.compile(f"{phrases.EXITED}|{phrases.DID_NOT_START}").match
_is_failure = re.compile(f"{phrases.DID_NOT_START}|{phrases.EXITED}.*(crash|killed)").match
_begins_stack = re.compile(f": {phrases.KILLED_BY_TIMEOUT}$|^(Current thread|Thread) 0x").search


def with_last_output(problem: str, control: ControlConnection, path: str, since: float) -> str:
    """Appends what the failed program at or below `path` wrote, if the node has log files."""
    _, lines = failed_output(control.run_dir, path, since)
    excerpt = " | ".join(one_line(line, LINE_CHARS_MAX) for line in lines[-LINES_SHOWN:])
    if not excerpt:
        return problem
    whose = " of the old and the new process" if old_one_runs(control, path, since) else ""
    return f"{problem}; last output{whose}: {excerpt}"


def with_output_of(end: UpdateInfo, problem: str, control: ControlConnection, since: float) -> str:
    """Appends what the `check` or the program wrote that has made an update fail."""
    if end.check_output is None:
        return with_last_output(problem, control, end.child if end.state == "failed" else "", since)
    return with_check_output(problem, end)


def with_check_output(problem: str, end: UpdateInfo) -> str:
    """Appends the last lines of the `check` that has made an update fail, if there are any."""
    if not end.check_output:
        return problem
    excerpt = " | ".join(one_line(line, LINE_CHARS_MAX) for line in end.check_output[-LINES_SHOWN:])
    return f"{problem}; output of the check: {excerpt}"


def failed_output(
    run_dir: str, path: str, since: float, until: float = 0.0
) -> tuple[str, list[str]]:
    """Returns the child at or below `path` that failed last, and the lines of that run.

    Without `until`, the failure is so recent that the logger may not have written it yet.
    """
    found = run_marker.read(run_dir) if run_dir and path else None
    if found is None or not found.log_dir:
        return path, []
    try:
        if until:
            lines = _lines_of(found.log_dir, path, since, until + LOGGER_SECONDS_MAX)
        else:
            lines = _read(found.log_dir, path, since)
    except OSError:  # unreadable logs must not hide the problem
        return path, []
    return _last_failure(lines)


def errors_since(run_dir: str, path: str, since: float) -> list[str]:
    """Returns what a program has written to stderr since then, if the node has log files."""
    found = run_marker.read(run_dir)
    if found is None or not found.log_dir:
        return []
    folder = found.log_dir
    try:
        names = log_files.latest_logs(folder, path, FILES_MAX)
        # A raw file has no streams, and at best whole seconds. So its last lines have to do.
        if any(log_files.is_raw(folder, name) for name in names):
            lines = log_files.last_lines(folder, names, LINES_SHOWN, math.floor(since))
            return [line.line for line in lines if line.line.strip()]
        lines = _lines_of(folder, path, since)
    except OSError:
        return []
    return [line.line for line in lines if line.stream == "stderr" and line.line.strip()]


def old_one_runs(control: ControlConnection, path: str, since: float) -> bool:
    """With `start_first`, two processes share a log, which does not say who wrote a line."""
    try:
        rows = control.ask(NodeInfo(), timeout=ANSWER_SECONDS_MAX)
    except OtpError:
        return False
    return any(row.path == path and row.pid and row.started < since for row in rows)


def _read(folder: str, path: str, since: float) -> list[LogLine]:
    deadline = time.monotonic() + LOGGER_SECONDS_MAX
    while True:
        lines = _lines_of(folder, path, since)
        has_failed = any(line.stream == "report" and _is_failure(line.line) for line in lines)
        if has_failed or time.monotonic() > deadline:
            return lines
        time.sleep(POLL_SECONDS)


def _lines_of(folder: str, path: str, since: float, until: float = 0.0) -> list[LogLine]:
    files = log_files.latest_logs(folder, path, FILES_MAX)
    lines = log_files.last_lines(folder, files, LINES_READ, since, until=until or math.inf)
    return [line for line in lines if is_within(line.path, path)]


def _without_stack(lines: list[str]) -> list[str]:
    """Drops the stack of a kill by a timeout: its end says less than the worker's own output."""
    if any(line.startswith("Fatal Python error") for line in lines):
        return lines
    return [*takewhile(lambda line: not _begins_stack(line), lines)]


def _last_failure(lines: Sequence[LogLine]) -> tuple[str, list[str]]:
    """The path and output of the last run that ended, without the rollback which follows it."""
    running: dict[str, list[str]] = {}
    ended: dict[str, list[str]] = {}
    failed = last = ""
    for line in lines:
        if line.stream == "report":
            if _is_end(line.line):
                last = line.path
                ended[last] = _without_stack(running.pop(last, []))
                # Siblings that were only shut down have ended, too.
                failed = last if ended[last] and _is_failure(line.line) else failed
        elif line.line.strip():
            running.setdefault(line.path, []).append(line.line)
    return failed or last, ended.get(failed or last, [])
