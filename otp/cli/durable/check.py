"""Checks whether a class fits a running child's data, and reports or accepts a mismatch."""

from __future__ import annotations

import argparse
import os
import sys
from collections.abc import Iterable
from contextlib import closing
from functools import partial
from typing import Any

from otp.cli.command import UsageError, connection_to, print_answer, prose
from otp.cli.durable.child import SHARD_SECONDS, Child, chosen_child, client_of, warn
from otp.client.control import durable
from otp.client.control.declared_tree import declared_by
from otp.client.control.node_code import searching, usable_origin
from otp.core.errors import OtpError
from otp.core.imports import importer
from otp.core.text import one_line, shell_word
from otp.durable.checks.running import check_running, local_stats
from otp.durable.requests import AcceptClass
from otp.telemetry.durable_health import MISMATCH_ADVICE, GetHealth, Health

VERDICT_SECONDS_MAX = 10.0
"""How long a command waits for the shards' own check."""
POLL_SECONDS = 0.05


def check(arguments: argparse.Namespace) -> None:
    with connection_to(arguments.run_dir) as control:
        children, stopped = durable.all_children(control)
        declared = declared_by(control, as_started=False)[0]
        origin = usable_origin(control, declared)
    with chosen_child(arguments) as child, searching(origin.path if origin else ()):
        cls = _imported(arguments.check)
        call = partial(child.client.call, timeout=child.seconds)
        report = check_running(cls, child.address, children, call).report
        mismatch = "" if report.errors else child.ask(GetHealth()).misfit
    if mismatch:  # calls that have saved the defaults hide a rename from this check
        warn(one_line(f"the warning about the running class still stands: {mismatch}", None))
    for path in stopped:
        warn(f"{path} is not running, so its calls were not checked")
    lines = [*map(str, report.problems), *(f"note: {note}" for note in report.notes)]
    counts = f"states: {report.states}, deferred calls: {report.calls}"
    if not report.errors:
        lines.append(f"{arguments.check} fits all data ({counts})")
    print_answer(arguments, report, *prose(*(one_line(line, None) for line in lines)))
    if report.errors:
        raise OtpError(f"{arguments.check} does not fit (errors: {report.errors}, {counts})")


def accept(arguments: argparse.Namespace) -> None:
    """Overrides the check for the class on this node, and for no other."""
    with chosen_child(arguments) as child:
        call = partial(child.client.call, timeout=child.seconds)
        shards = child.shards()
        stats = local_stats(call, [f"{child.address}/{number}" for number in shards])
        classes = {one.cls for one in stats}
        if len(classes) != 1:
            problem = "runs several classes" if classes else "has no copy"
            raise OtpError(f"{arguments.path} {problem} on this node; see `otp status`")
        failures = []
        for number in shards:
            try:
                child.ask(AcceptClass(number, stats[0].cls, overrides=True))
            except OtpError as error:  # the other shards can still return to service
                failures.append(f"shard {number} has not accepted the class: {error}")
        if failures:
            raise OtpError(f"{failures[0]}; repeat this command")
        health = child.await_health(
            lambda health: not _complaint(health),
            timeout=VERDICT_SECONDS_MAX,
            poll_seconds=POLL_SECONDS,
        )
    if problem := _complaint(health):
        raise OtpError(f"another node runs a different class, so continue there: {problem}")
    print_answer(arguments, {"accepted": True}, *prose(f"{arguments.path} has accepted its class"))


def warn_of_mismatches(arguments: argparse.Namespace, children: Iterable[str]) -> None:
    """Reports the check that shards begin after an import. The data stays, whatever it finds."""
    with closing(client_of(arguments)) as client:
        for child in children:
            try:
                health = Child(client, child, SHARD_SECONDS).await_health(
                    _is_checked, timeout=VERDICT_SECONDS_MAX, poll_seconds=POLL_SECONDS
                )
            except OtpError as error:
                warn(f"{child}: the check of its class has no result ({error}); see `otp status`")
                continue
            if problem := _complaint(health):
                advice = (
                    f". {MISMATCH_ADVICE.format(shell_word(child))}"
                    if problem == health.misfit
                    else ""
                )
                warn(one_line(f"{child}: {problem}{advice}", None))
            elif not _is_checked(health):
                warn(f"{child} is still checking its class; `otp status` will show the result")


def _is_checked(health: Health) -> bool:
    return not any(shard.checking for shard in health.shards)


def _complaint(health: Health) -> str:
    return next((shard.refusal for shard in health.shards if shard.refusal), health.misfit)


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
