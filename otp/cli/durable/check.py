"""Tries a class against the data of a running child."""

from __future__ import annotations

import argparse
import os
import sys
from contextlib import closing
from functools import partial
from typing import Any

from otp.cli.command import UsageError, print_answer
from otp.cli.durable.child import chosen_child, warn
from otp.client.control import durable
from otp.client.control.node_code import searching, usable_origin
from otp.client.control.older_nodes import declared_by
from otp.client.control_connection import ControlConnection
from otp.core import importer
from otp.core.errors import OtpError
from otp.core.text import one_line
from otp.durable.checks.checking import check_running


def check(arguments: argparse.Namespace) -> None:
    with closing(ControlConnection.of(arguments.run_dir)) as control:
        children, stopped = durable.all_children(control)
        declared = declared_by(control, as_started=False)[0]
        origin = usable_origin(control, declared)
    with chosen_child(arguments) as child, searching(origin.path if origin else ()):
        cls = _imported(arguments.check)
        call = partial(child.client.call, timeout=child.seconds)
        report = check_running(cls, child.target.address, children, call)
    for path in stopped:
        warn(f"{path} is not running, so its calls were not checked")
    lines = [*map(str, report.problems), *(f"note: {note}" for note in report.notes)]
    counts = f"states: {report.states}, deferred calls: {report.calls}"
    if not report.errors:
        lines.append(f"{arguments.check} fits all data ({counts})")
    print_answer(arguments, report, *(one_line(line, None) for line in lines))
    if report.errors:
        raise OtpError(f"{arguments.check} does not fit (errors: {report.errors}, {counts})")


def _imported(name: str) -> Any:
    sys.path.insert(0, folder := os.getcwd())
    try:
        cls = importer.look_up(name)
    except LookupError as error:
        advice = "`otp deploy --dry-run` runs this check in the node's own environment"
        raise OtpError(f"{error}. {advice}") from None
    finally:
        sys.path.remove(folder)
    if not importer.is_durable(cls):
        raise UsageError(f"{name} is not a subclass of otp.Durable")
    for problem in cls._otp_durable_problems():
        raise OtpError(problem)
    return cls
