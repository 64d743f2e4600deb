"""The output of the benchmarks: a table, or one line of JSON.

Each row has a measured figure and, if there is one, its floor and its target. The floor is the time
that the operating system needs for the same work, measured in the same run. The JSON also has all
other figures and describes the machine.
"""

from __future__ import annotations

import argparse
import os
import platform
import sys
import sysconfig
import tempfile
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext

import msgspec

from benchmarks.guards import guard_limit

HEADINGS = ("benchmark", "measured", "floor", "ratio", "target", "met")
GUARD_HEADINGS = ("guard", "held")
VERDICTS = {None: "", True: "yes", False: "NO"}
LOG_BYTES_MAX = 20_000
"""A benchmark that fails shows so much of the end of its logs."""

_missing: list[str] = []
_notes: list[str] = []
_once = False


class Machine(msgspec.Struct, frozen=True):
    """The machine of a run; with a high load, other programs have affected the figures."""

    cores: int
    python: str
    kernel: str
    load_1min: float
    optimised: bool = False
    """Whether Python was built with `--enable-optimizations`, or with a profile in another way."""

    def __str__(self) -> str:
        return f"{self.setup}, load {self.load_1min:.1f}"

    @property
    def setup(self) -> str:
        """What stays the same during a run."""
        build = "optimised build" if self.optimised else "build without optimisations"
        python = f"Python {self.python} ({build})"
        return f"{self.cores} cores, {python}, Linux {self.kernel}"


class Row(msgspec.Struct, frozen=True):
    """One line of the table; `question` is its title. Without a target, `ok` is None."""

    question: str
    unit: str
    figure: float
    floor: float | None = None
    target: str = ""
    ok: bool | None = None
    guard: str = ""
    """A looser limit, for a target that is known to be missed. It has no effect on `ok`."""
    guard_ok: bool | None = None

    @property
    def fails(self) -> bool:
        """Whether the row is past its guard or, if it has none, misses its target."""
        return (self.guard_ok if self.guard else self.ok) is False

    def cells(self) -> tuple[str, ...]:
        """Returns the cells as text."""
        floor = f"{number(self.floor)} {self.unit}" if self.floor else ""
        ratio = f"{self.figure / self.floor:.2f} x" if self.floor else ""
        return (
            self.question,
            f"{number(self.figure)} {self.unit}".strip(),
            floor,
            ratio,
            self.target,
            VERDICTS[self.ok],
        )


Results = tuple[Mapping[str, object], Sequence[Row]]
"""All figures of a benchmark for its JSON line, and the rows of its table."""


def repeats(usual: int) -> int:
    """Returns how often to repeat a measurement: `usual` times, or once with `--once`."""
    return 1 if _once else usual


def not_installed(program: str) -> None:
    """Names a missing program at the end of the output."""
    _missing.append(program)


def note(sentence: str) -> None:
    """Adds a line to the end of the output, such as the reason for a missing row."""
    _notes.append(sentence)


def last_lines(missing: Iterable[str], notes: Iterable[str]) -> list[str]:
    """The lines below the tables: each note once, then one line for all missing programs."""
    names = ", ".join(dict.fromkeys(missing))
    return [*dict.fromkeys(notes), *([f"Not installed, so not measured: {names}."] * bool(names))]


def number(value: float) -> str:
    """Formats a number with at least three digits."""
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def _judged(row: Row, target: float, judge: Callable[[float], tuple[str, bool]]) -> Row:
    """Adds the target and any guard. `judge` returns a limit's text, and whether it is kept."""
    text, ok = judge(target)
    limit = guard_limit(row.question)
    guard, guard_ok = ("", None) if limit is None else judge(limit)
    return msgspec.structs.replace(row, target=text, ok=ok, guard=guard, guard_ok=guard_ok)


def at_most_times(question: str, unit: str, figure: float, floor: float, most: float) -> Row:
    """A row with the target `figure <= most * floor`."""
    row = Row(question, unit, figure, floor)
    return _judged(row, most, lambda limit: (f"<= {limit:g} x", figure <= limit * floor))


def at_least_times(question: str, unit: str, figure: float, floor: float, least: float) -> Row:
    """A row with the target `figure >= least * floor`."""
    row = Row(question, unit, figure, floor)
    return _judged(row, least, lambda limit: (f">= {limit:g} x", figure >= limit * floor))


def between_times(
    question: str, unit: str, figure: float, floor: float, least: float, most: float
) -> Row:
    """A row with the target `least * floor <= figure <= most * floor`."""
    is_met = least * floor <= figure <= most * floor
    return Row(question, unit, figure, floor, f"{least:g} to {most:g} x", is_met)


def at_most_more(question: str, unit: str, figure: float, floor: float, most: float) -> Row:
    """A row with the target `figure <= floor + most`."""
    row = Row(question, unit, figure, floor)
    return _judged(row, most, lambda limit: (f"<= +{limit:g} {unit}", figure - floor <= limit))


def at_most(question: str, unit: str, figure: float, most: float) -> Row:
    """A row with the target `figure <= most`."""
    row = Row(question, unit, figure)
    return _judged(row, most, lambda limit: (f"<= {number(limit)} {unit}".strip(), figure <= limit))


def at_least(question: str, unit: str, figure: float, least: float) -> Row:
    """A row with the target `figure >= least`."""
    row = Row(question, unit, figure)
    return _judged(row, least, lambda limit: (f">= {number(limit)} {unit}", figure >= limit))


def table(rows: Iterable[Row]) -> str:
    """Formats rows as a Markdown table. It has columns for guards only if a row has one."""
    rows = list(rows)
    if not any(row.guard for row in rows):
        return markdown([HEADINGS, *(row.cells() for row in rows)])
    cells = [(*row.cells(), row.guard, VERDICTS[row.guard_ok]) for row in rows]
    return markdown([HEADINGS + GUARD_HEADINGS, *cells])


def failures(rows: Iterable[Row]) -> list[str]:
    """A line for each row that fails with `--strict`."""
    return [
        f"a {'guard is broken' if row.guard else 'target is missed'}: {row.question}"
        for row in rows
        if row.fails
    ]


def markdown(cells: Sequence[Sequence[str]]) -> str:
    """Formats a table whose first row has the headings."""
    widths = [max(map(len, column)) for column in zip(*cells, strict=True)]
    lines = [_line(row, widths) for row in cells]
    return "\n".join([lines[0], _line(["-" * width for width in widths], widths), *lines[1:]])


def _line(row: Sequence[str], widths: Sequence[int]) -> str:
    padded = (cell.ljust(width) for cell, width in zip(row, widths, strict=True))
    return "| " + " | ".join(padded) + " |"


def machine() -> Machine:
    """Describes this machine; `cores` counts the cores that this process may use."""
    return Machine(
        cores=len(os.sched_getaffinity(0)),
        python=platform.python_version(),
        kernel=platform.release(),
        load_1min=round(os.getloadavg()[0], 2),
        optimised=_is_optimised(),
    )


def _is_optimised() -> bool:
    # Debian's program `python3` is built with a profile, but its sysconfig describes the library.
    is_debians = os.path.realpath(sys.executable).startswith("/usr/bin/") and os.path.exists(
        "/etc/debian_version"
    )
    flags = " ".join(map(str, sysconfig.get_config_vars("CONFIG_ARGS", "PY_CORE_CFLAGS")))
    return is_debians or "--enable-optimizations" in flags or "-fprofile-use" in flags


def percentile(values: Sequence[float], share: float) -> float:
    """Returns a percentile by nearest rank; `share` is 0.5 for the median.

    Raises ValueError without values, or if `share` is not between 0 and 1.
    """
    if not values or not 0 <= share <= 1:
        raise ValueError(
            f"percentile {share} of {len(values)} values: needs values and a share from 0 to 1"
        )
    ordered = sorted(values)
    return ordered[min(len(ordered) - 1, int(len(ordered) * share))]


def spread(values: Sequence[float], *, scale: float, digits: int = 3) -> dict[str, float]:
    """Returns p50, p99 and the number of values; `scale` converts seconds to another unit."""
    p50, p99 = (round(percentile(values, share) * scale, digits) for share in (0.5, 0.99))
    return {"p50": p50, "p99": p99, "times": len(values)}


def spreads_ms(times: Mapping[str, Sequence[float]]) -> dict[str, object]:
    """The figures for series of seconds: the spread of each one, as `NAME_ms`."""
    return {f"{name}_ms": spread(seconds, scale=1e3) for name, seconds in times.items()}


def medians_ms(times: Mapping[str, Sequence[float]]) -> dict[str, float]:
    """The median of each series of seconds, in milliseconds."""
    return {name: percentile(seconds, 0.5) * 1e3 for name, seconds in times.items()}


def line(question: str, figures: Mapping[str, object], rows: Sequence[Row] = ()) -> str:
    """Returns the JSON line of a benchmark."""
    output = {"benchmark": question, **figures, "rows": rows, "machine": machine()}
    return msgspec.json.encode(output | {"missing": _missing, "notes": _notes}).decode()


def parser(program: str, description: str | None) -> argparse.ArgumentParser:
    """Parser with the options of all benchmarks."""
    options = argparse.ArgumentParser(prog=f"python -m {program}", description=description)
    options.add_argument(
        "--quick", action="store_true", help="shorter run with less precise figures"
    )
    options.add_argument(
        "--once", action="store_true", help="as --quick, but one round: only shows that it runs"
    )
    options.add_argument(
        "--json", action="store_true", help="print one line of JSON instead of a table"
    )
    options.add_argument(
        "--logs", action="store_true", help="show the logs of nodes also if nothing fails"
    )
    return options


@contextmanager
def hidden_logs() -> Iterator[None]:
    """Hides the standard error of this process and of new ones. Shows its end after an error."""
    with tempfile.TemporaryFile("a+b") as log:
        shown = os.dup(2)
        os.dup2(log.fileno(), 2)
        try:
            yield
        except BaseException:
            start = max(0, os.fstat(2).st_size - LOG_BYTES_MAX)
            os.write(shown, os.pread(2, LOG_BYTES_MAX, start))
            raise
        finally:
            os.dup2(shown, 2)
            os.close(shown)


def run(
    question: str,
    description: str | None,
    measure: Callable[[bool], Results] | Mapping[str, Callable[[bool], Results]],
) -> None:
    """Runs one benchmark from the command line.

    `measure(quick)` returns its results. A benchmark of several parts has a name for each of them;
    `--part NAME` runs one alone, and `--skip NAME` all others.
    """
    global _once  # noqa: PLW0603 - a process runs one benchmark
    arguments = parser(f"benchmarks.{question}", description)
    arguments.add_argument(
        "--strict",
        action="store_true",
        help="fail if a guard is broken, or a target without a guard is missed",
    )
    parts = measure if isinstance(measure, Mapping) else {question: measure}
    if len(parts) > 1:
        arguments.add_argument("--part", choices=parts, help="measure only this (default: all)")
        arguments.add_argument("--skip", choices=parts, help="measure all but this")
    options = arguments.parse_args(namespace=argparse.Namespace(part=None, skip=None))
    _once = options.once
    if options.once:
        note("With --once, the figures are mostly noise.")
    figures: dict[str, object] = {}
    rows: list[Row] = []
    with nullcontext() if options.logs else hidden_logs():
        for name, part in parts.items():
            if options.part in (None, name) and name != options.skip:
                more_figures, more_rows = part(options.quick or options.once)
                figures |= more_figures
                rows += more_rows
    show(question, figures, rows, as_json=options.json)
    if options.strict and (failed := failures(rows)):
        sys.exit("\n".join(failed))


def show(
    question: str, figures: Mapping[str, object], rows: Sequence[Row], *, as_json: bool
) -> None:
    """Prints the results of a benchmark."""
    if as_json:
        print(line(question, figures, rows))
    else:
        parts_of_text = [table(rows) if rows else "", f"Measured with {machine()}."]
        parts_of_text += last_lines(_missing, _notes)
        print("\n\n".join(filter(None, parts_of_text)))
    sys.stdout.flush()
