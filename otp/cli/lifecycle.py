"""`otp start`, `otp stop` and `otp restart`: control the children of a node, or stop the node.

They have the semantics of OTP: a stopped child stays stopped, the strategy is not applied, and
`max_restarts` does not count them. A restart is an update, which the node carries out.

PATH: see `otp.client.control.selection`.
"""

from __future__ import annotations

import argparse
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from typing import Any

from msgspec.structs import replace

from otp.cli.command import (
    PATH_HELP,
    Attempt,
    Command,
    UsageError,
    add_notes,
    complain,
    connection_to,
    duration,
    node_arguments,
    print_answer,
    prose,
    run_dir,
    timeout_argument,
    wait_arguments,
)
from otp.cli.retries import explaining_start, rows_below
from otp.cli.signal_output import quote_errors
from otp.cli.updates import new_code_argument, node_options, report_cancel
from otp.cli.waiting import quoting_failures, telling_terminal
from otp.client.control.lifecycle import (
    Lifecycle,
    problem_with,
    stop_distant_node,
    wait_until_stable,
)
from otp.client.control.selection import Selection
from otp.client.control.start_check import retry_notes
from otp.client.control.updates import for_node
from otp.client.nodes.control_connection import ControlConnection
from otp.core import phrases
from otp.core.errors import OtpError, SupervisorError, WrongVersion
from otp.core.requests import (
    ChildNews,
)


def _stop(arguments: argparse.Namespace) -> None:
    if arguments.paths:
        _stop_children(arguments)
        return
    if arguments.keep:
        raise UsageError("--keep requires a PATH: specify the child that should stay stopped")

    try:
        with _lifecycle(arguments) as lifecycle:
            pid = lifecycle.stop_node()
    except WrongVersion:
        with closing(ControlConnection.of(arguments.run_dir, any_version=True)) as control:
            pid = stop_distant_node(control, arguments.timeout)
    print_answer(arguments, {"path": "", "state": "stopped", "pid": pid}, f"stopped, pid {pid}")


def _stop_children(arguments: argparse.Namespace) -> None:
    options = node_options(arguments)  # before the node is looked up
    with _lifecycle(arguments) as lifecycle:
        if arguments.keep and len(arguments.paths) == 1 and lifecycle.keep_absent(*arguments.paths):
            return
        for target in lifecycle.find_all(arguments.paths):
            note = lifecycle.stop_note(target)
            (lifecycle.keep_stopped if arguments.keep else lifecycle.stop)(target)
            if note and arguments.json:
                complain(0, f"otp stop: {note}")
            elif note:
                print_answer(arguments, None, *prose(note))
        add_notes(arguments, *(for_node(text, options) for text in lifecycle.held_up()))


def _start(arguments: argparse.Namespace) -> None:
    with _lifecycle(arguments) as lifecycle, _noting_edits(arguments, lifecycle):
        targets = lifecycle.find_all(arguments.paths)
        for target in targets:
            if missing := lifecycle.missing_for(target):
                text = (
                    f"{target.row.path} depends on children that are "
                    f"not running: {', '.join(missing)}"
                )
                complain(0, f"otp start: {text}")
            _start_one(arguments, lifecycle, target)
        _confirm(arguments, lifecycle, targets)


def _start_one(arguments: argparse.Namespace, lifecycle: Lifecycle, target: Selection) -> None:
    began = time.time()
    try:
        lifecycle.start(target)
    except OtpError as error:
        refusal = error.__cause__
        if isinstance(refusal, SupervisorError) and refusal.reason == "start_failed":
            cause = f"{target.row.path} {phrases.DID_NOT_START}: {refusal.detail}"
            arguments.attempt.record(target.row.path, cause, began)
        raise


def _restart(arguments: argparse.Namespace) -> None:
    if problem := problem_with(arguments.paths, rolling=arguments.rolling, pause=arguments.pause):
        raise UsageError(problem)
    with (
        _lifecycle(arguments, new_code=arguments.new_code) as lifecycle,
        _noting_edits(arguments, lifecycle),
    ):
        try:
            targets = lifecycle.restart_paths(
                arguments.paths,
                rolling=arguments.rolling,
                pause=arguments.pause if arguments.has_pause else None,
                on_note=lambda note: add_notes(arguments, note),
            )
        except OtpError:
            if lifecycle.failed is not None and lifecycle.failed.cause:
                arguments.attempt.update = lifecycle.failed
                arguments.attempt.notes = lifecycle.failed.notes
            raise
        quote_errors(arguments.run_dir, lifecycle.signalled)
        _confirm(arguments, lifecycle, targets)


def _confirm(
    arguments: argparse.Namespace, lifecycle: Lifecycle, targets: Sequence[Selection]
) -> None:
    with explaining_start(arguments, lifecycle.began):
        lifecycle.confirm(allow_retries=arguments.wait)
    for target in targets if arguments.wait else ():
        with arguments.attempt.watching(target.row.path):
            show = quoting_failures(arguments, lifecycle.began, arguments.timeout)
            wait_until_stable(arguments.run_dir, target.row.path, arguments.timeout, show)


@contextmanager
def _noting_edits(arguments: argparse.Namespace, lifecycle: Lifecycle) -> Iterator[None]:
    """Says if the tree's file has changed. If a start then fails, repeating it would not help."""
    attempt = arguments.attempt
    if note := lifecycle.edit_note():
        add_notes(arguments, for_node(note, attempt.node_options))
    try:
        yield
    except OtpError:
        if note and attempt.update is not None:
            remedy = "this start has used the old tree; apply your edit with `otp reload`"
            attempt.update = replace(attempt.update, remedies=(remedy,))
        raise


@contextmanager
def _lifecycle(arguments: argparse.Namespace, *, new_code: bool = False) -> Iterator[Lifecycle]:
    if problem := problem_with(arguments.paths):
        raise UsageError(problem)
    options = node_options(arguments)  # before the node is looked up
    arguments.run_dir = run_dir(arguments)
    arguments.attempt = Attempt(arguments.run_dir, options)
    with connection_to(arguments.run_dir) as control, telling_terminal(control.run_dir, options):

        def show(event: ChildNews) -> None:
            path = event.path
            state = event.state
            pid = event.pid
            line = f"{path}: {state}{f', pid {pid}' if pid else ''}"
            if event.why and state == "standby":
                line += f" ({event.why})"
            elif event.why:
                complain(0, f"otp {arguments.command}: {path}: {event.why}")
            if state == "started" and not pid and arguments.wait:  # a supervisor
                add_notes(arguments, *retry_notes(rows_below(arguments.run_dir, [path])))
            print_answer(arguments, {"path": path, "state": state, "pid": pid}, line)

        yield Lifecycle(
            control,
            arguments.timeout,
            show,
            report_cancel,
            new_code=new_code,
            skip_data_check=new_code and arguments.skip_data_check,
        )


def _stop_arguments(parser: argparse.ArgumentParser) -> None:
    text = f"{PATH_HELP} (default: the whole node)"
    parser.add_argument("paths", metavar="PATH", nargs="*", help=text)
    keep = "keep the child stopped until `otp start`, even if its supervisor or the node restarts"
    parser.add_argument("--keep", action="store_true", help=keep)


def _start_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("paths", metavar="PATH", nargs="+", help=PATH_HELP)


def _restart_arguments(parser: argparse.ArgumentParser) -> None:
    rolling = "restart a supervisor's children one at a time, and stop at the first failure"
    parser.add_argument("--rolling", action="store_true", help=rolling)
    pause = "with --rolling, the wait between children (default: their `pause`)"
    parser.add_argument(
        "--pause", metavar="TIME", type=duration, default=0.0, action=_Pause, help=pause
    )
    parser.set_defaults(has_pause=False)


class _Pause(argparse.Action):
    """Records that --pause was given, since `--pause 0` overrides the tree, too."""

    def __call__(self, parser: Any, arguments: Any, value: Any, option: Any = None) -> None:
        arguments.pause = value
        arguments.has_pause = True


_JSON = "print one JSON object per started or stopped child: path, state, pid"
STOP = Command(
    arguments=(_stop_arguments, timeout_argument, node_arguments),
    run=_stop,
    json=_JSON,
    examples="""\
examples:
  otp stop                        the whole node; returns when it has exited
  otp stop pool/w1                one child; `otp start pool/w1` starts it again
  otp stop pool                   a supervisor and its children, in reverse start order
  otp stop 'pool/w*'              all children of `pool` whose names begin with w
  otp stop --keep importer        stays stopped until `otp start importer`

Without --keep, the child starts again whenever its supervisor restarts. A singleton moves to
another node, so stop its standbys first to stop it everywhere. The shutdown continues after
--timeout.""",
)
START = Command(
    arguments=(_start_arguments, wait_arguments, node_arguments),
    run=_start,
    json=_JSON,
    examples="""\
examples:
  otp start pool/w1
  otp start migrate               a job with `ready: exit`; returns when it has finished
  otp start backup --wait         any other job; the exit code is 1 if its run fails

The command fails unless the child becomes ready, and each new program except a job runs for its
`stable_for`. Edits of the tree need `otp reload`.""",
)
RESTART = Command(
    arguments=(
        _start_arguments,
        wait_arguments,
        node_arguments,
        _restart_arguments,
        new_code_argument,
    ),
    run=_restart,
    json=_JSON,
    examples="""\
examples:
  otp restart counter pool/w1     two children, in this order
  otp restart pool                a supervisor and all its children
  otp restart pool --rolling      its children one at a time, waiting for each to be ready
  otp restart web --rolling --pause 11s
                                  behind nginx, which avoids a failed server for 10 s
  otp restart root                all children of the root
  otp restart counter --new-code  with the code on disk; `otp deploy` does that for all

Siblings restart too if the `strategy` says so. Edits of the tree need `otp reload`. The restart
fails if a new program exits within its `stable_for`. With --rolling or `socket`, its previous
version then returns. Ctrl-C cancels the restart after the current process.

With --rolling, a program that has a `reload_signal` gets that signal, and must stay up and pass
its probe. To notice a rejected configuration, give it a `check`. The program restarts instead if
its variables have changed, or if its folder has, unless an argument leads there through a link.""",
)
