"""Tells a terminal what a slow command is waiting for."""

from __future__ import annotations

import argparse
import math
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress

from otp.cli.command import OK, complain, connection_to, is_terminal
from otp.client.control.last_output import failed_output
from otp.client.control.limits import ANSWER_SECONDS_MAX, NAMES_MAX
from otp.client.control.updates import activity, for_node, list_updates, title
from otp.client.control.view import span
from otp.core.errors import OtpError
from otp.core.requests import NodeInfo, ProcessInfo
from otp.core.status.states import exit_kind, state_name, state_of
from otp.core.text import shell_word

SILENT_SECONDS_MAX = 3.0
"""After this time, and then as often, a command looks at what the node is doing."""
REMINDER_SECONDS = 30.0
"""A child that is still not ready gets another line at this interval."""


@contextmanager
def telling_terminal(
    run_dir: str, node_options: Sequence[str] = (), patience: str = ""
) -> Iterator[None]:
    """Within the block, each thing that the node is busy with gets one line.

    `patience` says how long the command waits, and follows the first of them.
    """
    is_over = threading.Event()

    def tell() -> None:
        told: set[object] = set()
        while not is_over.wait(SILENT_SECONDS_MAX):
            with suppress(OtpError, OSError):  # the command reports a lost node itself
                found = _activities(run_dir, node_options)
                lines = [line for key, line in found.items() if key not in told]
                if lines and patience and not told:
                    lines.append(patience)
                told.update(found)
                if not is_over.is_set():
                    complain(OK, *lines)

    if is_terminal(sys.stderr):
        threading.Thread(target=tell, daemon=True).start()
    try:
        yield
    finally:
        is_over.set()


def _activities(run_dir: str, node_options: Sequence[str]) -> dict[object, str]:
    """Returns lines, by a key that stays the same while the line is no news."""
    with connection_to(run_dir) as control:
        infos = list_updates(control, ANSWER_SECONDS_MAX)
        updates = [f"{title(info)}: {activity(info)}" for info in infos if not info.has_ended]
        if updates:
            return {line: line for line in updates}
        rows = control.ask(NodeInfo(), timeout=ANSWER_SECONDS_MAX)

    lines: dict[object, str] = {}
    for row in rows:
        text = f"{row.path} is still {state_of(row).text}"
        seconds = time.time() - row.started
        if row.pid and state_name(row) == "stopping":
            lines[text] = text
        elif row.pid and state_name(row) in ("starting", "unready") and seconds >= 1:
            logs = for_node(f"`otp logs {shell_word(row.path)}`", node_options)
            lines[text, seconds // REMINDER_SECONDS] = f"{text} after {span(seconds)}; see {logs}"
    return lines


def quoting_failures(
    arguments: argparse.Namespace, began: float, seconds: float
) -> Callable[[ProcessInfo], None]:
    """Returns what shows a terminal the first failure of each child, during a wait of `seconds`."""
    attempt = arguments.attempt
    ends = time.monotonic() + seconds
    told: set[str] = set()

    def show(row: ProcessInfo) -> None:
        has_failed = exit_kind(row) not in ("", "shutdown") and not row.waits
        is_retried = state_name(row) in ("restarting", "starting", "unready")
        if not (has_failed and is_retried and is_terminal(sys.stderr)):
            return
        if row.path in told or len(told) >= NAMES_MAX:
            return
        told.add(row.path)
        from otp.cli.failure import QUOTED_EARLY_MAX, Failure

        path, output = failed_output(attempt.run_dir, row.path, began)
        left = max(ends - time.monotonic(), 0.0)
        limit = f" for up to {span(left)}" if left < math.inf else ""
        failure = Failure(
            [f"{row.path} has failed, and will be retried ({row.last_exit})"],
            label="warning",
            output=[] if output in attempt.quoted else output,
            state=[f"this command keeps waiting{limit}; Ctrl-C leaves the node running"],
            log=path,
        )
        attempt.quoted.append(output)
        lines = failure.lines(sys.stderr, attempt.node_options, QUOTED_EARLY_MAX)
        print(*lines, sep="\n", file=sys.stderr)

    return show
