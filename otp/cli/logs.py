"""`otp logs` and `otp events`: print or follow the output of children and a node's reports."""

from __future__ import annotations

import argparse
import errno
import os
import re
import shlex
import sys
import time
from collections.abc import Sequence
from contextlib import closing, suppress
from datetime import date, datetime, timedelta
from functools import lru_cache
from typing import cast

import msgspec

from otp.cli.command import (
    OK,
    Command,
    add_notes,
    complain,
    connection_to,
    count,
    is_guessed,
    node_arguments,
    paint,
    print_lines,
    run_dir,
    shares_pipe,
)
from otp.client.client import Channel
from otp.client.control.history import PathFilter
from otp.client.control.limits import ANSWER_SECONDS_MAX
from otp.client.control.view import one_line, plain
from otp.client.nodes.run_dir import choose, exit_text, socket_in
from otp.client.projects import project
from otp.core import phrases
from otp.core.errors import OtpError
from otp.core.node_files import run_marker
from otp.core.reports import AnyReport, ChildExited, ChildStartFailed, GaveUp, NodeFault, Report
from otp.core.requests import (
    GetUnfinishedLines,
    NodeInfo,
    ProcessInfo,
    RecentReports,
    UnfinishedLine,
)
from otp.core.text import json_for_terminal, parse_duration
from otp.telemetry import log_files, log_period
from otp.telemetry.log_format import (
    LogLine,
    Prefixes,
    Stream,
    format_report,
    json_line,
    json_prefix,
    short_path,
    strip_control_sequences,
)

REPORTS = 20
"""Default of `otp events -n`."""
ALL_REPORTS = 2**31
_decode_report = msgspec.msgpack.Decoder(AnyReport).decode
LINES = 100
"""Default of `otp logs -n`."""
FAULTS_SECONDS_MAX = 1.0
"""`otp logs` waits so long for a node that hangs."""
POLL_SECONDS = 0.2
"""`otp logs -f` reads new lines at this interval."""
ASK_AGAIN_SECONDS = 10.0
"""After a node has not answered, `otp logs -f` only reads the files for this long."""
UNFINISHED = " [unfinished]"
"""Marks a line whose newline has not arrived."""


# ---------------------------------------------------------------- dates


def _date_prefix(at: float, *, always: bool) -> str:
    """Returns the date for a line, or "". Programs parse pipes, so they must ask for dates."""
    if always or (sys.stdout.isatty() and date.fromtimestamp(at) < date.fromtimestamp(time.time())):
        return f"{date.fromtimestamp(at)} "
    return ""


def _dates_argument(parser: argparse.ArgumentParser) -> None:
    text = "show the date and time on each line (default: on a terminal, for earlier days)"
    parser.add_argument("--dates", action="store_true", help=text)


def _since(text: str) -> float | None:
    """An argparse type: seconds since 1970, from a period, a time or a date. None: no limit."""
    now = time.time()
    with suppress(ValueError):
        seconds = parse_duration(text)
        return now - seconds if seconds else None

    today = date.fromtimestamp(now)
    yesterday = today - timedelta(days=1)
    iso = text.replace("today", str(today)).replace("yesterday", str(yesterday))
    iso = re.sub(r"(^| )(\d:)", r"\g<1>0\2", iso)  # 3:00
    with suppress(ValueError, OverflowError):
        if not re.match(r"\d\d:", iso):
            return datetime.fromisoformat(iso).timestamp()
        # In the morning, 23:00 means last night.
        at = datetime.fromisoformat(f"{today} {iso}")
        return (at if at.timestamp() <= now else at - timedelta(days=1)).timestamp()
    raise argparse.ArgumentTypeError(
        f"{text!r} is not a duration, a time or a date: use a value such as 10m, 03:00, {today} or "
        f"'{today} 03:00'"
    )


# ---------------------------------------------------------------- otp events


def _events(arguments: argparse.Namespace) -> None:
    path, wanted = arguments.path, arguments.count
    folder = run_dir(arguments, exited=True)
    found = run_marker.read(folder)
    if found is not None and found.exit_text:
        last: list[Report] = [_decode_report(body) for body in found.reports]
        _print_reports(arguments, found.name, last, _report_filter(path, last, []))
        complain(OK, f"otp events: {found.exit_text}")
        return
    with connection_to(folder) as control:
        rows: list[ProcessInfo] = control.ask(NodeInfo(), timeout=ANSWER_SECONDS_MAX)
        node = rows[0].path
        request = RecentReports(ALL_REPORTS if path else wanted, arguments.follow)
        reports: list[Report] = control.ask(request, timeout=ANSWER_SECONDS_MAX)
        is_wanted = _report_filter(path, reports, rows)
        _print_reports(arguments, node, reports, is_wanted)
        try:
            while arguments.follow and (report := control.report()) is not None:
                if is_wanted(report.path):
                    _print_report(arguments, node, report)
        except EOFError:
            text = exit_text(folder) or f"node {node} has exited"
            complain(OK, f"otp events: {text}")


def _report_filter(path: str | None, reports: list[Report], rows: list[ProcessInfo]) -> PathFilter:
    """A process without reports is a valid PATH, too, and `mailroom` selects `otp/mailroom`."""
    known = [*(row.path for row in rows), *(report.path for report in reports)]
    words = [] if path is None else [path]
    return PathFilter(
        words, known, lambda: rows, "no reports about", lambda one: one.partition("/")[2]
    )


def _print_reports(
    arguments: argparse.Namespace, node: str, reports: list[Report], is_wanted: PathFilter
) -> None:
    reports = [report for report in reports if is_wanted(report.path)]
    for report in reports[len(reports) - min(arguments.count, len(reports)) :]:
        _print_report(arguments, node, report)


def _print_report(arguments: argparse.Namespace, node: str, report: Report) -> None:
    if arguments.json:
        print_lines(format_report(report, node, "json"))
        return
    day = _date_prefix(report.at, always=arguments.dates)
    line = day + one_line(format_report(report, node, "text"), None)
    match report:
        case ChildStartFailed() | GaveUp() | NodeFault():
            line = paint()(line, "bad")
        case ChildExited(reason=reason) if reason.kind not in ("normal", "shutdown"):
            line = paint()(line, "busy")
    print_lines(line)


def _events_arguments(parser: argparse.ArgumentParser) -> None:
    text = "show only reports about this path and its descendants"
    parser.add_argument("path", metavar="PATH", nargs="?", help=text)
    text = "keep printing new reports until you press Ctrl-C"
    parser.add_argument("-f", "--follow", action="store_true", help=text)
    text = f"number of past reports to show (default: {REPORTS})"
    parser.add_argument("-n", dest="count", metavar="N", type=count, default=REPORTS, help=text)


EVENTS = Command(
    arguments=(_events_arguments, _dates_argument, node_arguments),
    run=_events,
    access="read",
    json="print one report per line as JSON",
    examples="""\
examples:
  otp events                      the latest reports; a node keeps 1,000
  otp events -f pool              follow the reports about `pool` and its children
  otp events -f --json | jq 'select(.type == "GaveUp")'""",
)


# ---------------------------------------------------------------- otp logs


def _logs(arguments: argparse.Namespace) -> None:
    # Whoever names a folder wants to read it, also as root and behind a link of another user.
    folder, node, text = os.path.realpath(arguments.dir) if arguments.dir else "", "", ""
    notes: list[str] = []
    if not folder:
        try:
            _require_own_project(arguments)
            node = run_dir(arguments, exited=True)
        except OtpError as problem:
            folder, notes = _stopped_node(arguments, problem)
            if arguments.follow:  # scripts repeat `otp logs -f` until the node is up
                raise OtpError(f"{problem}; to read the logs it has left, omit -f") from None
    if node:
        found = run_marker.read(node)
        if found is None or not found.log_dir:
            raise OtpError(
                "this node does not keep log files; start it with `otp run`, or call `otp.start` "
                "with logs=otp.LogOptions()"
            )
        folder, text = found.log_dir, found.exit_text
        if not text:
            _warn_about_faults(node)
    try:
        known = log_files.find_logs(folder)
    except OSError as error:
        raise OtpError(f"cannot read {folder}: {error.strerror}") from None
    running = "" if text else node
    # Programs read JSON and pipes, and must get each line once and whole.
    is_for_program = arguments.json or shares_pipe()
    unfinished = _UnfinishedLines("" if is_for_program else running)
    begun = unfinished.read()
    paths = [*known, *(line.path for line in begun)]
    is_wanted = PathFilter(arguments.path, paths, lambda: _processes(running), "no output from")
    files = {path: file for path, file in known.items() if is_wanted(path)}
    printer = _LinePrinter(arguments, list(files))
    # Opened before the past lines are read, so that no line is missed.
    follower = log_files.LogFollower(folder, is_wanted) if arguments.follow else None
    since = arguments.since or 0.0
    most = arguments.count
    if most is None and arguments.since is not None:
        _print_since(folder, list(files.values()), since, printer)
    else:
        wanted = LINES if most is None else most
        printer.print(
            log_files.last_lines(folder, [*files.values()], wanted, since, printer.stream)
        )
    if most != 0:
        printer.show([line for line in begun if line.at >= since and is_wanted(line.path)])
    if text:
        complain(OK, f"otp logs: {text}")
    elif notes:
        add_notes(arguments, *notes)
    elif follower is not None:
        _follow(follower, unfinished, is_wanted, printer, node)


def _print_since(folder: str, names: list[str], since: float, printer: _LinePrinter) -> None:
    """Prints all lines since then while it reads them."""
    import resource  # Windows has none

    # Each log and its rotated files stay open, which may be more than the usual soft limit.
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    with suppress(ValueError, OSError):
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))

    try:
        with closing(log_period.lines_since(folder, names, since)) as batches:
            for lines in batches:
                printer.print(lines)
    except OSError as error:
        if error.errno != errno.EMFILE:
            raise
        raise OtpError(
            f"the logs of {len(names):,} children need more than {hard:,} open files; name a "
            "PATH, or add -n"
        ) from None
    finally:
        with suppress(ValueError, OSError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def _require_own_project(arguments: argparse.Namespace) -> None:
    """Raises OtpError if the only node would stand in for a project that has logs of its own."""
    if not is_guessed(arguments) or project.own_node():
        return
    only = run_marker.read(choose(None).run_dir)
    if only and only.file:
        from otp.client.control import stopped_logs  # only here, since YAML is slow to import

        if stopped_logs.hidden_by(only):
            raise OtpError("no node is running for this project")


def _stopped_node(arguments: argparse.Namespace, problem: OtpError) -> tuple[str, list[str]]:
    """Returns the log folder that a stopped node has left, and notes on it. Raises OtpError."""
    from otp.client.control import stopped_logs  # only here, since YAML is slow to import

    best, *others = stopped_logs.find(arguments.name or os.environ.get("OTP_NODE"), problem)
    notes = [f"these are the logs that node {best.name} has left in {best.folder}"]
    for folder, name in others:
        notes.append(f"for other logs, of node {name}, use --dir {shlex.quote(folder)}")
    return best.folder, notes


def _processes(run_dir: str) -> list[ProcessInfo]:
    """Returns the processes of a running node, or none without a run directory."""
    if not run_dir:
        return []
    with connection_to(run_dir) as control:
        rows: list[ProcessInfo] = control.ask(NodeInfo(), timeout=ANSWER_SECONDS_MAX)
    return rows


def _warn_about_faults(run_dir: str) -> None:
    """Says if the node cannot write its log files, since some output is missing then."""
    reports: list[Report] = []
    with suppress(OtpError), connection_to(run_dir) as control:
        reports = control.ask(RecentReports(ALL_REPORTS, False), timeout=FAULTS_SECONDS_MAX)
    texts = [r.text for r in reports if isinstance(r, NodeFault) and phrases.LOG_FILES in r.text]
    last = {text.rpartition(" (")[2]: text for text in texts}  # by file or folder
    for text in last.values():
        if text.startswith(phrases.CANNOT_WRITE):
            complain(OK, f"otp logs: output is missing: {text}")


def _follow(
    follower: log_files.LogFollower,
    unfinished: _UnfinishedLines,
    is_wanted: PathFilter,
    printer: _LinePrinter,
    run_dir: str,
) -> None:
    """Prints new lines until the node exits. Without a run directory, until Ctrl-C."""
    control = Channel.connect(socket_in(run_dir, "control.sock")) if run_dir else None
    try:
        while True:
            if control is None:
                printer.print(follower.read())
                time.sleep(POLL_SECONDS)
            else:
                with suppress(FileNotFoundError):  # a node makes a deleted folder again
                    printer.print(follower.read())
                printer.show([line for line in unfinished.read() if is_wanted(line.path)])
                control.receive(time.monotonic() + POLL_SECONDS)
    except EOFError, FileNotFoundError:
        text = exit_text(run_dir) if run_dir else ""
        if text:
            with suppress(FileNotFoundError):
                printer.print(follower.read())
        complain(OK, f"otp logs: {text or 'the node has exited'}")
    finally:
        if control is not None:
            control.close()


class _UnfinishedLines:
    """Asks a running node for the lines that are not in its log files yet."""

    def __init__(self, run_dir: str) -> None:
        self._run_dir = run_dir
        self._ask_at = 0.0
        self._known: set[UnfinishedLine] = set()

    def read(self) -> list[LogLine]:
        """Returns the lines that have changed since the last call."""
        if not self._run_dir or time.monotonic() < self._ask_at:
            return []
        try:
            with connection_to(self._run_dir) as control:
                found = control.ask(GetUnfinishedLines(), timeout=FAULTS_SECONDS_MAX)
        except OtpError, OSError:  # the files can be read even if the node hangs or exits
            self._ask_at = time.monotonic() + ASK_AGAIN_SECONDS
            return []

        known = self._known
        self._known = set(found)
        return [
            LogLine(line.at, "", line.path, cast(Stream, line.stream), line.text + UNFINISHED)
            for line in found
            if line not in known
        ]


class _LinePrinter:
    """Prints log lines as text with a coloured path, or as JSON."""

    def __init__(self, arguments: argparse.Namespace, paths: Sequence[str]) -> None:
        self._json, self._times = arguments.json, arguments.times
        self._dates = arguments.dates
        self.stream = "stderr" if arguments.stderr else None
        self._paint = paint()
        self._prefixes = Prefixes(colours=self._paint is not plain)
        for path in paths:
            self._prefixes.add(short_path(path))

    def print(self, lines: list[LogLine]) -> None:
        """Prints lines with one write, since there may be millions of them."""
        if lines := self._selected(lines):
            print_lines("\n".join(_json_texts(lines) if self._json else self._texts(lines)))

    def show(self, unfinished: list[LogLine]) -> None:
        """Prints unfinished lines for a person, and keeps them out of a pipe or file."""
        if sys.stdout.isatty():
            self.print(unfinished)
        else:
            complain(OK, *self._texts(self._selected(unfinished)))

    def _selected(self, lines: list[LogLine]) -> list[LogLine]:
        return [line for line in lines if line.stream == self.stream] if self.stream else lines

    def _texts(self, lines: list[LogLine]) -> list[str]:
        paths = dict.fromkeys([line.path for line in lines])
        for path in paths:  # first all of them, since a new one may widen the others
            self._prefixes.add(short_path(path))
        prefixes = {path: self._prefixes.of(short_path(path)) for path in paths}

        texts = []
        second = None
        clock = ""
        for line in lines:
            if int(line.at) != second:
                second = int(line.at)
                clock = self._clock(second)
            text = line.line
            if line.stream == "report":
                text = self._paint(one_line(f"({text})", None), "faint")
            if not text.isprintable():
                text = strip_control_sequences(text, colours=self._prefixes.colours)
            texts.append(f"{clock}{prefixes[line.path]}{text}")
        return texts

    def _clock(self, at: float) -> str:
        day = _date_prefix(at, always=self._dates)
        if self._times or day:
            return f"{day}{time.strftime('%H:%M:%S', time.localtime(at))} "
        return ""


def _json_texts(lines: list[LogLine]) -> list[str]:
    prefix_of = lru_cache(maxsize=1)(json_prefix)  # the lines of one read share it
    texts = [
        json_line(prefix_of(line.at, line.node, line.path, line.stream), line.line)[:-1].decode()
        for line in lines
    ]
    return [*map(json_for_terminal, texts)] if sys.stdout.isatty() else texts


def _logs_arguments(parser: argparse.ArgumentParser) -> None:
    text = "show only the output of these paths and their descendants"
    parser.add_argument("path", metavar="PATH", nargs="*", help=text)
    text = "keep printing new lines until you press Ctrl-C"
    parser.add_argument("-f", "--follow", action="store_true", help=text)
    text = f"total number of past lines to show (default: {LINES}, or all with --since)"
    parser.add_argument("-n", dest="count", metavar="N", type=count, help=text)
    text = "show only lines since then, such as 10m, 03:00, yesterday or '2026-12-27 03:00'"
    parser.add_argument("--since", metavar="TIME", type=_since, help=text)
    text = "show only lines from stderr; skips files in the format `raw`"
    parser.add_argument("--stderr", action="store_true", help=text)
    parser.add_argument("-t", "--times", action="store_true", help="show a timestamp on each line")
    text = "read from this log folder, without a node"
    parser.add_argument("--dir", metavar="DIR", help=text)


LOGS = Command(
    arguments=(_logs_arguments, _dates_argument, node_arguments),
    run=_logs,
    access="read",
    json="print one JSON object per line: at, node, path, stream (stdout, stderr, report), line",
    examples="""\
examples:
  otp logs                        the latest lines from all children, in time order
  otp logs -f web pool            follow `web`, and `pool` with its children
  otp logs --stderr --since 03:00
  otp logs -n 0 -f --json | jq -r .line
  otp logs --dir /var/log/shop    the log files of a node that has exited

This also works after `otp stop`.""",
)
