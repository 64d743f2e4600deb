"""Runs all benchmarks, each in its own process.

The output is the table of restart and recovery, then a table of all other rows and targets. With
`--json`, it is one line for each benchmark instead.
"""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Final

import msgspec

from benchmarks.recovery.table import SOURCES, recovery_table
from benchmarks.report import Machine, Row, last_lines, parser, table

BENCHMARKS: Final = (
    *SOURCES,
    *("spawn_many", "call", "actors", "large", "tasks", "overload", "orphans", "dashboard"),
    *("logs", "elections", "cluster", "count", "web", "votes", "hall", "office"),
    *(
        "vote_page",
        "readers",
        "envelopes",
        "verifiers",
        "site_jobs",
        "server",
        "deploys",
        "upgrades",
        "releases",
        "durable",
        "singletons",
        "alerts",
        "on_demand",
        "cost",
        "executor_cost",
        "forks",
        "pools",
        "all_workers",
        "restart_cost",
        "reloads",
        "sizes",
        "age",
    ),
)
OPTIONS: Final = {"durable": ("--skip", "kills")}  # `recovery` has measured these
BENCHMARK_S_MAX, BENCHMARK_S_MAX_QUICK = 7_200, 900


class Output(msgspec.Struct, frozen=True):
    """The fields of a benchmark's JSON line that the table needs."""

    benchmark: str
    rows: list[Row]
    machine: Machine
    missing: list[str] = []
    notes: list[str] = []


def run_benchmarks(names: Sequence[str], options: list[str]) -> Iterator[bytes]:
    """Yields the JSON line of each benchmark that runs to its end, and names those that do not."""
    seconds = BENCHMARK_S_MAX_QUICK if {"--quick", "--once"} & {*options} else BENCHMARK_S_MAX
    for number, name in enumerate(names, 1):
        _show_progress(f"measuring {name} ({number} of {len(names)})")
        command = [sys.executable, "-m", f"benchmarks.{name}", "--json", *options]
        command += OPTIONS.get(name, ())
        try:
            done = subprocess.run(command, check=True, stdout=subprocess.PIPE, timeout=seconds)
        except subprocess.SubprocessError as error:
            print(f"The benchmark `{name}` has failed: {error}", file=sys.stderr)
            continue
        _show_progress("")
        yield done.stdout.strip()


def _show_progress(text: str) -> None:
    if sys.stderr.isatty():
        print(f"\x1b[K{text}", end="\r", file=sys.stderr, flush=True)


def recovery_figures(lines: Sequence[bytes]) -> dict[str, Any]:
    """The figures for the table of restart and recovery, from the JSON lines of a run."""
    outputs = [each for each in map(msgspec.json.decode, lines) if each["benchmark"] in SOURCES]
    return {name: value for output in outputs for name, value in output.items()}


def machine_of(lines: Sequence[bytes]) -> Machine:
    """The machine of a run, as its first benchmark has found it."""
    return msgspec.json.decode(lines[0], type=Output).machine


def text(lines: Sequence[bytes]) -> str:
    """Formats the JSON lines of a run."""
    outputs = [msgspec.json.decode(line, type=Output) for line in lines]
    rows = [row for output in outputs for row in output.rows]
    met = [row.ok for row in rows if row.ok is not None]
    missing = (name for output in outputs for name in output.missing)
    notes = (sentence for output in outputs for sentence in output.notes)
    parts = [
        recovery_table(recovery_figures(lines)),
        f"Measured with {machine_of(lines)}.",
        table(rows),
    ]
    summary = f"{sum(met)} of {len(met)} targets are met."
    if held := [row.guard_ok for row in rows if row.guard_ok is not None]:
        unguarded = sum(row.fails for row in rows if not row.guard)
        summary += f" {sum(held)} of {len(held)} guards hold."
        summary += f" Missed targets without a guard: {unguarded}."
    parts += [summary, *last_lines(missing, notes)]
    return "\n\n".join(parts)


def saved_lines(file: Path) -> list[bytes]:
    """The JSON lines in a file with the output of `--json`. Exits if there are none."""
    try:
        lines = [line for line in file.read_bytes().splitlines() if line.startswith(b"{")]
    except OSError as error:
        sys.exit(f"cannot read {file}: {error.strerror}")
    return lines or sys.exit(f"{file} has no results; write it with `--json`")


def main() -> int:
    """Returns 1 if a benchmark failed to run; a missed target is no failure."""
    arguments = parser("benchmarks", __doc__)
    arguments.add_argument("--recovery", action="store_true", help="only restart and recovery")
    arguments.add_argument(
        "--show", type=Path, metavar="FILE", help="print the tables for the output of --json"
    )
    options = arguments.parse_args()
    if options.show:
        print(text(saved_lines(options.show)))
        return 0
    names = SOURCES if options.recovery else BENCHMARKS
    flags = [f"--{name}" for name in ("quick", "once", "logs") if getattr(options, name)]
    lines = []
    for line in run_benchmarks(names, flags):
        lines.append(line)
        if options.json:
            print(line.decode(), flush=True)
    if lines and not options.json:
        print(text(lines))
    return 0 if len(lines) == len(names) else 1


if __name__ == "__main__":
    sys.exit(main())
