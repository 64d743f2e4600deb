"""`otp wait` and `otp cancel`: follow or abort a running deploy, restart or reload."""

from __future__ import annotations

import argparse
import math
import sys
import time
from typing import TYPE_CHECKING, Any

import msgspec

from otp.cli.command import (
    FAILURE,
    OK,
    PATH_HELP,
    Command,
    add_notes,
    connection_to,
    duration,
    node_arguments,
    print_answer,
    run_dir,
)
from otp.cli.waiting import telling_terminal
from otp.client.control.limits import ANSWER_SECONDS_MAX
from otp.client.control.selection import find_all
from otp.client.control.updates import (
    describe,
    follow,
    including,
    next_step_of,
    notes_of,
    title,
)
from otp.core.requests import (
    CancelUpdate,
    ListUpdates,
    NodeInfo,
    UpdateInfo,
)
from otp.telemetry.health import noun_for

if TYPE_CHECKING:
    from otp.client.nodes.control_connection import ControlConnection


def report_cancel() -> None:
    """Tells the user what Ctrl-C has done to an update."""
    print("the update will stop after the current process", file=sys.stderr)


def node_options(arguments: argparse.Namespace) -> list[str]:
    """Returns the options with which a suggested command reaches the same node."""
    if arguments.run_dir:
        return ["--run-dir", arguments.run_dir]
    return ["--name", arguments.name] if arguments.name else []


def as_json(info: UpdateInfo) -> dict[str, Any]:
    """An update in the output of --json."""
    names = ("paths", "state", "changes", "done", "child", "phase", "since", "problem")
    fields = msgspec.structs.asdict(info)
    deploy = {"deploy": info.deploy} if info.deploy else {}
    return {"path": title(info), **{name: fields[name] for name in names}, **deploy}


# ---------------------------------------------------------------- the commands


def _chosen(arguments: argparse.Namespace, control: ControlConnection) -> list[UpdateInfo]:
    rows = control.ask(NodeInfo(), timeout=ANSWER_SECONDS_MAX)
    infos = control.ask(ListUpdates(), timeout=ANSWER_SECONDS_MAX)
    return including(infos, [one.row.path for one in find_all(rows, arguments.paths)])


def _wait(arguments: argparse.Namespace) -> int:
    code, begun = OK, time.monotonic()
    options = node_options(arguments)
    with connection_to(run_dir(arguments)) as control, telling_terminal(control.run_dir):
        infos = _chosen(arguments, control)
        for info in [one for one in infos if not one.has_ended] or infos[-1:]:
            seconds = max(arguments.timeout - int(time.monotonic() - begun), 0.0)
            end = follow(control, info, seconds, lambda event: None)
            end = _confirmed(control, end)
            # The notes follow a line of text, but must be known before an object.
            if not arguments.json:
                print_answer(arguments, None, describe(end, time.time()))
            last = [] if info.has_ended else next_step_of(end, options)  # or it may be out of date
            add_notes(arguments, *notes_of(end, options), *last)
            print_answer(arguments, as_json(end))
            code = code if end.state == "done" else FAILURE
    if not (infos or arguments.json):
        print_answer(arguments, None, "no update has run")
    return code


def _confirmed(control: ControlConnection, end: UpdateInfo) -> UpdateInfo:
    """Makes the check with which `otp restart` or `otp reload` would have ended."""
    if end.state != "done" or noun_for(end) != "update" or not end.began:
        return end
    # Late, since `otp status` uses this module, and health checks must start fast.
    from otp.client.control.start_check import NotUp, confirm_start

    try:
        confirm_start(control, end.paths, end.began)
    except NotUp as error:
        return msgspec.structs.replace(end, state="failed", problem=str(error))
    return end


def _cancel(arguments: argparse.Namespace) -> None:
    with connection_to(run_dir(arguments)) as control:
        infos = [one for one in _chosen(arguments, control) if not one.has_ended]
        for info in reversed(infos):  # those that wait must not begin meanwhile
            end: UpdateInfo = control.ask(CancelUpdate(info.id), timeout=ANSWER_SECONDS_MAX)
            line = f"{title(end)}: the update will stop after {end.child or 'the current change'}"
            if end.deploy and not end.deploy.committed and noun_for(end) != "update":
                line = f"{title(end)}: the {noun_for(end)} will be undone"
            print_answer(arguments, as_json(end), describe(end, 0.0) if end.has_ended else line)
    if not (infos or arguments.json):
        print_answer(arguments, None, "no update is running")


def _paths_argument(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("paths", metavar="PATH", nargs="*", help=f"{PATH_HELP} (default: all)")


def new_code_argument(parser: argparse.ArgumentParser) -> None:
    """Adds --new-code."""
    text = "give the code on disk to the Python workers that start"
    parser.add_argument("--new-code", action="store_true", help=text)
    data_check_argument(parser)


def data_check_argument(parser: argparse.ArgumentParser) -> None:
    """Adds --skip-data-check."""
    text = "load the code without trying its durable classes against the saved data"
    parser.add_argument("--skip-data-check", action="store_true", help=text)


def open_timeout_argument(parser: argparse.ArgumentParser) -> None:
    """Adds a --timeout without a default limit: the node limits each step of an update."""
    text = "stop waiting after this long, such as 5m (default: never)"
    parser.add_argument("--timeout", metavar="TIME", type=duration, default=math.inf, help=text)


_JSON = (
    "print one JSON object per update: path, paths, state, changes, done, child, "
    "phase, since, problem, and deploy if it loads code"
)
WAIT = Command(
    arguments=(_paths_argument, open_timeout_argument, node_arguments),
    run=_wait,
    access="read",
    json=_JSON,
    examples="""\
examples:
  otp wait                        until all deploys, restarts and reloads have finished
  otp wait worker                 only those that include this child

If no update is running, the command reports the last one's result. Ctrl-C stops the waiting, not
the update.""",
)
CANCEL = Command(
    arguments=(_paths_argument, node_arguments),
    run=_cancel,
    json=_JSON,
    examples="""\
examples:
  otp cancel                      all deploys, restarts and reloads that are running or queued
  otp cancel worker               only those that include this child

A restart or reload still replaces the current process, so no child stays down. The command
returns at once; see `otp wait`.""",
)
