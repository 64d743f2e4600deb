"""Commands that inspect and signal the processes of a node.

They are `otp status`, `otp tree`, `otp ps`, `otp stack`, `otp kill` and `otp signal`.
"""

from __future__ import annotations

import argparse
import signal
import sys
import time
from collections.abc import Iterator
from contextlib import suppress

import msgspec

from otp.cli.command import (
    DOWN,
    FAILURE,
    OK,
    PATH_HELP,
    Command,
    UsageError,
    ask,
    complain,
    connection_to,
    is_terminal,
    node_arguments,
    paint,
    print_answer,
    prose,
    run_dir,
    signal_number,
    tree_lines,
)
from otp.cli.updates import as_json, node_options
from otp.client.control import view
from otp.client.control.cluster import require_cluster
from otp.client.control.limits import ANSWER_SECONDS_MAX
from otp.client.control.selection import find, find_all, refuse_standbys
from otp.client.control.status import Status, examine, selected_rows
from otp.client.control.updates import describe
from otp.core.errors import Disconnected, NoProcess, NotRunning, OtpError
from otp.core.protocol.paths import is_in_any
from otp.core.requests import KillProcess, NodeInfo, ProcessInfo
from otp.core.status.states import pids_of, recycle_advice
from otp.core.text import aligned
from otp.telemetry.health import NodeWarning

KILL_POLL_SECONDS = 0.02
"""How often `otp kill` asks whether the process has exited."""


def _tree(arguments: argparse.Namespace) -> None:
    rows: list[ProcessInfo] = ask(arguments, NodeInfo())
    if is_terminal(sys.stdout):
        from otp.cli import tables

        lines = tables.tree(rows, time.time())
    else:
        lines = view.tree(rows, time.time(), lines=tree_lines())
    print_answer(arguments, view.nested(view.as_tree(rows)), *lines)


def _ps(arguments: argparse.Namespace) -> None:
    rows, _ = selected_rows(arguments.paths, ask(arguments, NodeInfo()))
    print_answer(arguments, rows, *ps_lines(rows))


def ps_lines(rows: list[ProcessInfo]) -> list[str]:
    """Returns the table of `otp ps` for stdout."""
    if not is_terminal(sys.stdout):
        return view.table(rows, time.time())
    from otp.cli import tables

    return tables.ps(rows, time.time())


# ---------------------------------------------------------------- otp status


def _status(arguments: argparse.Namespace) -> int:
    if arguments.cluster:
        return _cluster_status(arguments)
    options = node_options(arguments)  # before the node is looked up
    arguments.run_dir = run_dir(arguments)
    with connection_to(arguments.run_dir) as control:
        found, facts = examine(control, arguments.paths, strict=arguments.strict)

    if is_terminal(sys.stdout) and not arguments.json:
        from otp.cli import status_screen

        lines = status_screen.lines(found, facts, arguments.run_dir, options)
    else:
        lines = _piped_status(found)
    answer = {
        "ok": found.ok,
        "down": found.down,
        "failed_jobs": found.failed_jobs,
        "updates": [*map(as_json, found.updates)],
        "durable": found.durable,
        "warnings": found.warnings,
    }
    if found.notes:
        answer["notes"] = found.notes
    print_answer(arguments, answer, *lines)
    return OK if found.ok and not (arguments.strict and found.warnings) else DOWN


def _piped_status(found: Status) -> list[str]:
    lines = [f"{row.path}: {view.state_text(row, found.at)}{_why(row)}" for row in found.down]
    if not found.down and found.has_all_shards:
        lines = [f"{row.path}: {view.state_text(row, found.at)}" for row in found.named]
    warnings = [f"{one.path}: {one.text}" for one in found.warnings]
    problems = (view.one_line(f"{one['path']}: {one['problem']}", None) for one in found.durable)
    # A problem of the record store is in both lists.
    lines += [text for text in problems if not any(one.startswith(text) for one in warnings)]
    lines += _without_repeats(found.warnings)
    lines += [describe(info, found.at) for info in found.updates if not info.has_ended]
    lines += [view.one_line(note, None) for note in found.notes]
    if found.is_all_well and not found.named:
        lines.append("all is well")
    return lines


def _cluster_status(arguments: argparse.Namespace) -> int:
    from otp.cluster.status import VERDICT_STYLES, cells, judge_cluster

    if arguments.paths:
        raise UsageError("--cluster checks all children; leave out PATH")
    with connection_to(run_dir(arguments)) as control:
        found = judge_cluster(require_cluster(control))
    headings = ("NODE", "STATUS", "RELEASE", "HOLDS")
    rows = [cells(name, node) for name, node in found.nodes.items()]
    colour = paint()
    coloured = [
        (name, colour(verdict, VERDICT_STYLES[node.verdict]), *rest)
        for (name, verdict, *rest), node in zip(rows, found.nodes.values(), strict=True)
    ]
    heading, *lines = aligned([headings, *coloured])
    lines.insert(0, colour(heading, "bold"))
    if is_terminal(sys.stdout):
        from otp.cli import tables

        if tables.is_too_wide(lines):
            narrow = [headings]
            for name, verdict, release, holds in coloured:
                first, *others = holds.split(", ")  # no path is cut, so each gets a line
                narrow.append((name, verdict, release, first))
                narrow += [("", "", "", path) for path in others]
            lines = tables.narrow(narrow, tables.Layout(optional=["RELEASE"]), "status")

    findings = [*found.problems]
    findings += [f"warning: {text}" for text in found.warnings if text not in found.problems]
    findings += [f"note: {text}" for text in found.notes]
    if found.is_all_well:
        findings.append("all is well")
    answer = msgspec.structs.asdict(found)
    del answer["has_doubts"]
    if not found.notes:
        del answer["notes"]
    print_answer(arguments, answer, *lines, "", *prose(*findings))
    return OK if found.ok and not (arguments.strict and found.warnings) else DOWN


def _without_repeats(warnings: list[NodeWarning]) -> Iterator[str]:
    """Children often share a record store, whose problem and remedy are shown only once."""
    first: dict[str, str] = {}
    for warning in warnings:
        text = warning.text
        if warning.kind == "record_store":
            path = first.setdefault(text.replace(warning.path, ""), warning.path)
            if path != warning.path:
                text = f"its record store has the same problem as that of {path}"
        yield f"{warning.path}: {text}"


def _why(row: ProcessInfo) -> str:
    return f" ({view.one_line(row.last_exit)}){recycle_advice(row)}" if row.last_exit else ""


# ---------------------------------------------------------------- otp stack


def _stack(arguments: argparse.Namespace) -> int:
    from otp.client.control.stack_reader import read_stacks

    with connection_to(run_dir(arguments)) as control:
        found = read_stacks(control, arguments.paths)
    code = OK
    for worker in found:
        title = f"{worker.row.path}, pid {worker.pid} {view.key_text(worker.row)}".rstrip()
        if worker.problem:
            code = complain(FAILURE, f"otp stack: {title}: {worker.problem}")
        else:
            answer = {
                "path": worker.row.path,
                "pid": worker.pid,
                "key": worker.row.key,
                "stack": worker.stack,
            }
            print_answer(arguments, answer, title, worker.stack)
    return code


def _stack_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("paths", metavar="PATH", nargs="+", help=PATH_HELP)


# ---------------------------------------------------------------- otp kill


def _kill(arguments: argparse.Namespace) -> None:
    path, number = arguments.path, arguments.signal
    if not path:
        raise UsageError("PATH is empty; `otp ps` lists all paths")
    arguments.run_dir = run_dir(arguments)
    try:
        pid: int = ask(arguments, KillProcess(path, number))
    except NoProcess:
        address = _address_of(path, ask(arguments, NodeInfo()))
        pid = ask(arguments, KillProcess(address, number))
    if number == signal.SIGKILL:
        _wait_for_exit(arguments, pid)
    print_answer(arguments, {"path": path, "pid": pid, "signal": number}, str(pid))


def _wait_for_exit(arguments: argparse.Namespace, pid: int) -> None:
    """Raises OtpError if a killed process stays, as on a stalled disk or under a debugger."""
    deadline = time.monotonic() + ANSWER_SECONDS_MAX
    with suppress(Disconnected, NotRunning), connection_to(arguments.run_dir) as control:
        while True:  # a node that exits takes its processes with it
            rows = control.ask(NodeInfo(), timeout=ANSWER_SECONDS_MAX)
            row = next((row for row in rows if pid in pids_of(row)), None)
            if row is None:
                return
            if row.state == "unkillable":
                raise OtpError(f"{row.path}, pid {pid}: {row.last_exit}")
            if time.monotonic() > deadline:
                raise OtpError(f"{row.path}, pid {pid}, has not exited yet; see `otp ps`")
            time.sleep(KILL_POLL_SECONDS)


def _signal(arguments: argparse.Namespace) -> None:
    rows: list[ProcessInfo] = ask(arguments, NodeInfo())
    named = [target.row.path for target in find_all(rows, arguments.paths)]
    chosen = [row for row in rows if row.pid and is_in_any(row.path, named)]
    if not chosen:
        refuse_standbys(row for row in rows if is_in_any(row.path, named))
        raise OtpError(f"{' '.join(arguments.paths)}: no process is running there")
    for row in chosen:
        pid = ask(arguments, KillProcess(row.process, arguments.signal))
        answer = {"path": row.path, "pid": pid, "signal": arguments.signal}
        print_answer(arguments, answer, f"{row.path}: {pid}")


def _address_of(path: str, rows: list[ProcessInfo]) -> str:
    """The address of a process from its path in `otp tree`. Raises OtpError."""
    row = find(rows, path).row
    refuse_standbys([row])
    if row.type == "supervisor":
        raise OtpError(f"{path!r} is a supervisor and has no process; kill one of its children")
    if row.type == "node":
        raise OtpError(f"{path!r} is the node itself; stop it with `otp stop`")
    if not row.pid:
        raise OtpError(f"{path!r} is not running; `otp ps` shows its last exit")
    return row.process


def _ps_arguments(parser: argparse.ArgumentParser) -> None:
    text = "show only these processes and their descendants (default: all)"
    parser.add_argument("paths", metavar="PATH", nargs="*", help=text)


def _status_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--jobs", action="store_true", help=argparse.SUPPRESS)  # has no effect
    text = "also exit with code 3 if there is any warning"
    parser.add_argument("--strict", action="store_true", help=text)
    text = "check all nodes of the cluster, and show their releases and singletons"
    parser.add_argument("--cluster", action="store_true", help=text)


def _kill_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("path", metavar="PATH", help=PATH_HELP)
    number = "signal to send: a number, or a name such as TERM (default: KILL)"
    parser.add_argument("--signal", metavar="N", type=signal_number, default=9, help=number)


def _signal_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("paths", metavar="PATH", nargs="+", help=PATH_HELP)
    text = "signal to send: a number, or a name such as HUP"
    parser.add_argument("signal", metavar="SIGNAL", type=_last_word, help=text)


def _last_word(text: str) -> int:
    """An argparse type: the signal after the paths. `kill` and `docker kill` have it before."""
    try:
        return signal_number(text)
    except argparse.ArgumentTypeError as error:
        hint = "the signal comes last, as in `otp signal web HUP`"
        raise argparse.ArgumentTypeError(f"{error}; {hint}") from None


TREE = Command(
    arguments=(node_arguments,),
    run=_tree,
    access="read",
    json="print one JSON object: the node, with its `children`",
    examples="""\
examples:
  otp tree
  watch -c otp tree               refresh it every 2 seconds; see also `otp top`""",
)
STATUS = Command(
    arguments=(_ps_arguments, _status_arguments, node_arguments),
    run=_status,
    access="read",
    json="print one JSON object: ok, down, failed_jobs, updates, durable, warnings; "
    "with --cluster: ok, nodes, singletons, problems, warnings. Both also have notes, if there "
    "are any",
    examples="""\
examples:
  otp status                      check the whole node
  otp status --strict             for alerts: any warning also counts
  otp status --cluster            all nodes, and where each singleton runs

The exit code is 3 if a child should be running but is not, a job's last run has failed, or a
durable shard lacks a writer or a copy. Since copies on other nodes count, one failure would fail
all nodes of a cluster, so use /ready on the port of `metrics` as their health check.

With --cluster, it is also 3 if a node is missing, a singleton runs nowhere, or the record store
is unreachable. A change takes a few seconds to show. Differing Python sources or packages are a
warning.""",
)
PS = Command(
    arguments=(_ps_arguments, node_arguments),
    run=_ps,
    access="read",
    json="print a JSON array with one object per process",
    examples="""\
examples:
  otp ps
  otp ps --json | jq '.[] | select(.restarts > 0)'""",
)
STACK = Command(
    arguments=(_stack_arguments, node_arguments),
    run=_stack,
    access="read",
    json="print one JSON object per line, for each process: path, pid, key, stack",
    examples="""\
examples:
  otp stack model/0               one worker
  otp stack model                 all workers of a pool, or below a supervisor
  otp stack via:rooms:lobby       the process of a key

The workers keep running. If one cannot answer, the exit code is 1.""",
)
KILL = Command(
    arguments=(_kill_arguments, node_arguments),
    run=_kill,
    json="print one JSON object: path, pid, signal",
    examples="""\
examples:
  otp kill counter
  otp kill pool/w1 --signal TERM
  otp kill mailroom               the node also restarts its own processes

The supervisor treats this like any exit. To keep the process down, use `otp stop`.""",
)
SIGNAL = Command(
    arguments=(_signal_arguments, node_arguments),
    run=_signal,
    json="print one JSON object per line, for each process: path, pid, signal",
    examples="""\
examples:
  otp signal web HUP              makes many servers reload their configuration
  otp signal 'pool/*' USR1        all children of `pool`
  otp signal pool USR1            the same, including their descendants""",
)
