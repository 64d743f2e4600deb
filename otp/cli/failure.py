"""Lays out a failure for a terminal. A command imports this only if it writes to one.

The parts are what has failed, the program's own last lines, how things stand, and what to type::

    error: shop/web did not start: exit code 1
      | ModuleNotFoundError: No module named 'requests'
    state: everything runs a@dd42af77 again
    next:  fix the cause, and repeat `otp deploy releases/b`
    more:  `otp logs shop/web`
"""

from __future__ import annotations

import argparse
import math
import re
import shlex
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import groupby, islice
from typing import TextIO

from otp.cli.command import Attempt, connection_to, paint, prose, tree_lines
from otp.client.control import view
from otp.client.control.last_output import failed_output, old_one_runs
from otp.client.control.limits import ANSWER_SECONDS_MAX
from otp.client.control.notes import stopped_conditions
from otp.client.control.updates import for_node
from otp.core.errors import OtpError, SpecError
from otp.core.requests import NodeInfo, ProcessInfo, UpdateInfo
from otp.core.status.states import state_name
from otp.core.system.terminal import columns_of, width_of
from otp.core.text import one_line, shell_word, without_controls

QUOTED_MAX = 13
"""So many rows with a program's lines leave room for the rest on a screen of 24 lines."""
QUOTED_EARLY_MAX = 10
"""The same while a command still waits, whose error may follow."""
LINE_CHARS_MAX = 300
INDENTED_MAX = 5
"""Of more indented lines in a row, the middle ones are left out."""
RETRY = "fix the cause, and repeat"
_STYLES = {"error": "bad", "warning": "busy", "next": "bold"}


@dataclass
class Failure:
    """The parts of one failure. `log` is the path of the child whose output says more."""

    what: list[str]
    label: str = "error"
    output: list[str] = field(default_factory=list)
    state: list[str] = field(default_factory=list)
    next: list[str] = field(default_factory=list)
    log: str = ""
    notes: list[str] = field(default_factory=list)
    is_past: bool = False

    def lines(
        self, stream: TextIO, node_options: Sequence[str] = (), quoted_max: int = QUOTED_MAX
    ) -> list[str]:
        """Returns the lines of the screen. `node_options` make `otp logs` reach the same node."""
        logs = f"`otp logs {shell_word(self.log)}`"
        steps = [step for step in self.next if step != f"see {logs}"]
        if node_options:  # the command that the user has typed needs no change
            is_complete = (f"{node_options[0]} ", RETRY, "--offline")
            steps = [
                step if any(part in step for part in is_complete) else for_node(step, node_options)
                for step in steps
            ]
        is_named = any(logs[:-1] in step for step in steps)
        more = [for_node(logs, node_options)] if self.log and not is_named else []
        notes = [note for note in self.notes if note not in steps]

        bar = paint(stream)(tree_lines(stream)[2][0], "faint")
        return [
            *labelled(self.label, self.what, stream),
            *(f"  {bar} {line}" for line in excerpt(self.output, quoted_max, columns_of(stream))),
            *labelled("then" if self.is_past else "state", self.state, stream),
            *labelled("next", steps, stream),
            *labelled("more", more, stream),
            *labelled("note", notes, stream),
        ]


def labelled(label: str, texts: Sequence[str], stream: TextIO) -> list[str]:
    """Wraps each of these sentences once, behind the label."""
    start = f"{label}:".ljust(len("error:")) + " "
    lines = []
    for text in dict.fromkeys(texts):
        first, *rest = prose(start + one_line(text, None), stream=stream, hanging=len(start))
        lines += [paint(stream)(start, _STYLES.get(label, "faint")) + first[len(start) :], *rest]
    return lines


def excerpt(output: Sequence[str], rows_max: int, columns: int) -> list[str]:
    """Returns as many of a program's last lines as fit into these rows, but at least one.

    Node.js and Java print the cause before a long stack, so indented lines are the first to go.
    """

    def rows(lines: Sequence[str]) -> int:
        return rows_of([f"  | {line}" for line in lines], columns)

    if len(output) <= rows_max and rows(lines := [*map(_safe, output)]) <= rows_max:
        return lines

    # From the end, since a program may have written a thousand lines, of which two are shown.
    shown: list[str] = []
    latest_first = map(_safe, reversed(output))
    for is_indented, group in groupby(latest_first, lambda line: line.startswith(" ")):
        run = [*islice(group, None if is_indented else rows_max)][::-1]
        if is_indented and len(run) > INDENTED_MAX:
            left_out = len(run) - INDENTED_MAX + 1
            run[1 : 1 + left_out] = [f"  [{left_out} more lines]"]
        shown = run + shown
        if len(shown) >= rows_max:
            break

    shown = shown[-rows_max:]
    while len(shown) > 1 and rows(shown) > rows_max:
        del shown[0]
    return shown


def rows_of(lines: Sequence[str], columns: int) -> int:
    """Returns how many rows these lines take, since the terminal breaks the long ones."""
    if not columns:
        return len(lines)
    return sum(max(math.ceil(width_of(line) / columns), 1) for line in lines)


def _safe(line: str) -> str:
    """Makes a program's line safe for a terminal. It keeps its indentation, but no colours."""
    last_drawn = line.rstrip().rpartition("\r")[2]  # a progress bar writes over itself
    plain = re.sub(r"\x1b\[[0-9;?]*[A-Za-z]", "", last_drawn).expandtabs(4)
    printable = without_controls(plain)
    return printable if len(printable) <= LINE_CHARS_MAX else f"{printable[:LINE_CHARS_MAX]}..."


def of_update(info: UpdateInfo, run_dir: str, retry: str, *, is_recent: bool = True) -> Failure:
    """Explains an update that has a `cause`. `retry` says how to try it again."""
    failure = Failure([info.cause], state=[*info.outcome], next=[*info.remedies])
    failure.is_past = not is_recent
    if info.state != "failed":
        return failure
    if info.check_output is not None:
        failure.output = [*info.check_output]
        failure.next.insert(0, retry)
        return failure

    if info.child:
        until = 0.0 if is_recent else info.ended
        path, failure.output = failed_output(run_dir, info.child, info.began, until)
        failure.log = path if failure.output else ""
    if all(step.startswith("see `") for step in failure.next):
        failure.next.insert(0, retry)

    if is_recent and info.child:
        with suppress(OtpError, OSError), connection_to(run_dir) as control:
            if failure.output and old_one_runs(control, info.child, info.began):
                failure.notes.append("some of the quoted lines may be from the old process")
            rows = control.ask(NodeInfo(), timeout=ANSWER_SECONDS_MAX)
            # The cause may be a database that somebody has stopped.
            others = [row for row in rows if row.path != info.child]
            failure.notes += [one.text for one in stopped_conditions(others, ())]
            for row in () if info.deploy else rows:
                if row.path == (failure.log or info.child) and state_name(row) != "running":
                    failure.state.append(state_sentence(row))
    return failure


def state_sentence(row: ProcessInfo) -> str:
    """Says what becomes of a child that has failed."""
    if state_name(row) == "failed":
        return "it stays stopped"
    if state_name(row) in ("starting", "unready"):
        return "another attempt is under way"
    if state_name(row) == "running":
        age = view.uptime(row, time.time())
        return f"it has been running for {age}; a minute without a crash ends this warning"
    return f"it is {view.state_text(row, time.time())}"


def show(arguments: argparse.Namespace, error: Exception | str, remedies: Sequence[str]) -> None:
    """Prints why this command has failed, with what it has recorded in its `Attempt`."""
    attempt: Attempt = arguments.attempt
    retry = f"{RETRY} `{shlex.join(['otp', *arguments.typed])}`"
    if isinstance(error, SpecError):
        failure = Failure([*map(str, error.problems)], next=[retry])
    elif attempt.update is not None and attempt.update.cause:
        failure = of_update(attempt.update, attempt.run_dir, retry)
    else:
        failure = Failure([str(error).removesuffix(f"; {attempt.outcome}")])
        has_advice = "`otp " in str(error) or (remedies and arguments.command == "upgrade")
        if attempt.outcome and arguments.command != "rollback" and not has_advice:
            failure.next.append(retry)

    if failure.output in attempt.quoted:
        failure.output = []
    failure.state += filter(None, [attempt.outcome])
    if remedies and attempt.update and attempt.update.deploy:  # a child is down, so act at once
        failure.next = [*remedies, *(step for step in failure.next if step != retry)]
    else:
        failure.next += remedies
    failure.notes += attempt.notes
    print(*failure.lines(sys.stderr, attempt.node_options), sep="\n", file=sys.stderr)
