"""`otp bench`: measures how fast a tree recovers from kills, and prints the result."""

from __future__ import annotations

import argparse
import os
import signal
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager, redirect_stdout

import msgspec

from otp.bench import plot, results
from otp.bench.benchmark import Benchmark
from otp.bench.pace import forecast
from otp.bench.plan import short
from otp.bench.results import BenchResult, names, time_text
from otp.cli.bench.progress import ProgressBar
from otp.cli.command import (
    DOWN,
    FAILURE,
    OK,
    Command,
    UsageError,
    complain,
    count,
    duration,
    is_terminal,
    print_answer,
    print_json,
    prose,
)
from otp.cli.run import enter_project, node_name, project_arguments, tree_of
from otp.client.nodes.run_dir import running
from otp.client.projects import other_copies, project
from otp.core.errors import OtpError
from otp.core.system.files import write_output
from otp.core.text import shell_word
from otp.spec.tree import Supervisor

SIGNAL_EXIT = 128
"""After a signal, the exit code is its number plus this one, as in a shell."""


def _bench(arguments: argparse.Namespace) -> int:
    picture = _writable(arguments.plot) if arguments.plot is not None else ""
    if arguments.file is not None and _is_child(arguments.file):
        arguments.file, arguments.path = None, [arguments.file, *arguments.path]
    enter_project(arguments)
    with redirect_stdout(sys.stderr):  # modules of the tree may print when they are imported
        tree = tree_of(arguments)
        try:
            benchmark = Benchmark(
                tree,
                arguments.path,
                kills=arguments.kills,
                settle=arguments.settle,
                timeout=arguments.timeout,
                observe=arguments.observe,
            )
        except ValueError as error:
            raise UsageError(str(error)) from None
    _require_not_running(arguments.file, tree)
    benchmark.require_alone()
    if not (arguments.yes or (sys.stdin and sys.stdin.isatty())):
        raise UsageError(
            "this command runs and kills your real programs on their real data, and cannot ask "
            "for confirmation without a terminal; add --yes"
        )
    complain(OK, *_announcement(arguments, benchmark))
    if not (arguments.yes or _agrees()):
        return complain(FAILURE, "otp bench: nothing was started")
    with _interrupting(benchmark) as signals:
        try:
            with closing(ProgressBar()) as bar:
                result = benchmark.run(bar.show)
        except OtpError as error:
            if arguments.json:
                print_json(_answer(benchmark.result(), [str(error)]))
            return complain(FAILURE, *f"otp bench: {error}".split("\n    "))
        problems = result.problems(arguments.max)
        print_answer(arguments, _answer(result, problems), *_lines(result))
        if picture:
            write_output(picture, plot.svg(result, f"Recovery of {tree.id}", arguments.max))
    in_table = [] if arguments.json else result.problems()  # the table has them
    complain(OK, *(f"otp bench: {problem}" for problem in problems if problem not in in_table))
    return SIGNAL_EXIT + signals[0] if signals else DOWN if problems else OK


def _lines(result: BenchResult) -> list[str]:
    """Returns the text of the result. No column is dropped, since a second run would take long."""
    lines = str(result).split("\n")
    if not is_terminal(sys.stdout):
        return lines
    from otp.cli import tables

    headings, *rows = results.table_cells(result)
    height = len(rows) + 1 if rows else 0
    table = lines[:height]
    if tables.is_too_wide(table):
        numbers = [row[:-1] for row in (headings, *rows)]
        table = tables.narrow(numbers, tables.Layout(right=headings[1:]), "bench")
        for path, *_, remark in rows:
            if remark:
                label = "" if remark.startswith("(") else f"{headings[-1]}: "
                table += prose(f"{path}: {label}{remark}")

    for line in lines[height:]:
        is_output = line.startswith(" ")  # a program's own line
        table += [line] if is_output else prose(line)
    return table


def _answer(result: BenchResult, problems: list[str]) -> dict[str, object]:
    """Returns the object of --json, which has the same keys however the benchmark has ended."""
    ok = not (problems or result.interrupted)
    return {"ok": ok, "problems": problems, **msgspec.structs.asdict(result)}


def _is_child(word: str) -> bool:
    """Whether the first argument is a PATH in a project, and no FILE."""
    is_file = os.path.exists(word) and not os.path.isdir(word)
    looks_like_file = ":" in word or word.endswith((".yaml", ".yml", ".json", ".py"))
    return not (is_file or looks_like_file) and bool(project.find())


def _writable(file: str) -> str:
    """Returns the absolute path for --plot. A mistake must not show only after all kills."""
    path = os.path.abspath(file)
    if not file.lower().endswith(".svg"):
        raise UsageError(f"--plot writes SVG, and {file!r} does not end in .svg")
    existing = path if os.path.exists(path) else os.path.join(os.path.dirname(path), "")
    if os.path.isdir(path) or not os.access(existing, os.W_OK):
        raise UsageError(f"cannot write {file}; for --plot, choose a file in an existing folder")
    return path


def _require_not_running(file: str, tree: Supervisor) -> None:
    """Two copies of a tree would work on the same data, even if no port shows it."""
    node = project.node_of(os.path.abspath(file)) if os.path.exists(file) else None
    node = node or next((one for one in running() if one.name == node_name(tree)), None)
    if node is not None:
        raise OtpError(
            f"this tree is already running as node {node.name}, and a second copy would use the "
            f"same data; stop it with `otp stop --name {shell_word(node.name)}`, or "
            "measure on another machine"
        )
    remedy = "measure on another machine"
    warnings = other_copies.check_start(file, "", is_project=True, remedy=remedy)
    complain(OK, *(f"otp bench: warning: {warning}" for warning in warnings))


def _announcement(arguments: argparse.Namespace, benchmark: Benchmark) -> Iterator[str]:
    plan, kills = benchmark.plan, arguments.kills
    times = "once" if kills == 1 else f"{kills} times"
    yield f"otp bench runs the real programs of {arguments.file}, on their real data."
    yield (
        f"It kills each of these children {times} with kill -9: {names(map(short, plan.targets))}."
    )
    expected = forecast(plan, kills, arguments.settle, benchmark.observe)
    if expected.waiting:
        yield f"Between kills, it waits about {time_text(expected.waiting)} in total because of:"
        yield from (f"- {reason}" for reason in expected.reasons[: results.NAMES_MAX])
    if expected.seconds >= 1:
        yield f"This will take about {time_text(round(expected.seconds))}, plus the recovery times."


def _agrees() -> bool:
    print("Continue? [y/N] ", end="", file=sys.stderr, flush=True)
    return sys.stdin.readline().strip().lower() in ("y", "yes")


@contextmanager
def _interrupting(benchmark: Benchmark) -> Iterator[list[int]]:
    """Yields the signals that arrive. They raise nothing, so none can cut the cleanup short."""
    received: list[int] = []

    def handle(number: int, _: object) -> None:
        received.append(number)
        benchmark.interrupt()

    hangup = [] if signal.getsignal(signal.SIGHUP) == signal.SIG_IGN else [signal.SIGHUP]
    before = {one: signal.signal(one, handle) for one in (signal.SIGINT, signal.SIGTERM, *hangup)}
    try:
        yield received
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


def _arguments(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    text = "kill only these children and their descendants (default: all)"
    add("path", metavar="PATH", nargs="*", help=text)
    text = f"how many times to kill each child (default: {results.KILLS})"
    add("--kills", metavar="N", type=count, default=results.KILLS, help=text)
    text = "exit with code 3 if a recovery takes longer than this, such as 500ms or 2s"
    add("--max", metavar="TIME", type=duration, help=text)
    add("--plot", metavar="FILE", help="plot every measurement in this SVG file")
    text = f"how long the tree must stay ready after a kill (default: {results.SETTLE_SECONDS:g}s)"
    add("--settle", metavar="TIME", type=duration, default=results.SETTLE_SECONDS, help=text)
    text = (
        "how long to watch for late crashes after the last kill of each child "
        f"(default: {results.OBSERVE_SECONDS:g}s, or its `stable_for` if that is longer)"
    )
    add("--observe", metavar="TIME", type=duration, help=text)
    text = (
        "timeout for starting the tree and for each "
        f"recovery (default: {results.TIMEOUT_SECONDS:g}s)"
    )
    add("--timeout", metavar="TIME", type=duration, default=results.TIMEOUT_SECONDS, help=text)
    add(
        "-y",
        "--yes",
        action="store_true",
        help="do not ask for confirmation before starting the programs",
    )


BENCH = Command(
    arguments=(project_arguments, _arguments),
    run=_bench,
    json="print one JSON object, with times in seconds: ok, problems, children, left_out and more",
    examples="""\
examples:
  otp bench                                all children in the nearest supervisors.yaml
  otp bench shop.yaml db web --kills 20    only these two
  otp bench shop.yaml --plot recovery.svg
  otp bench shop.yaml --yes --max 2s       in CI

This command starts a separate node, and runs your real programs on their real data. It skips
jobs and children that are not meant to restart. `median` and `slowest` are the times from kill
-9 until the last child is ready again. `otp's share` is the time until the first new process
starts, excluding the time siblings take to stop.

exit codes: 1 the tree did not start or is already running; 3 a child did not recover or was
slower than --max, or a process was left behind""",
)
