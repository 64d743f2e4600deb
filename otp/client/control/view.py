"""Process trees and tables as text."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Any

import msgspec

from otp.core.protocol.paths import is_below
from otp.core.requests import ProcessInfo
from otp.core.status.states import (
    STATES,
    has_failed_run,
    is_down,
    is_in_crash_loop,
    state_name,
    state_of,
)
from otp.core.text import aligned, width_of
from otp.core.text import one_line as one_line  # noqa: PLC0414 (part of every view)

Paint = Callable[[str, str], str]
"""(text, style) -> text with colours; a style is a key of STYLES."""

STYLES = {"good": "32", "busy": "33", "bad": "31", "faint": "2", "bold": "1"}
"""ANSI codes."""
HEADINGS: tuple[str, ...] = ("PATH", "TYPE", "STATE", "PID", "UP", "RESTARTS", "LAST EXIT")
_RIGHT = tuple(map(HEADINGS.index, ("PID", "UP", "RESTARTS")))
LAST_EXIT_CHARS = 30
"""A longer last exit moves only the release in its own line, so that the others do not wrap."""
UNICODE_LINES = ("├─ ", "└─ ", "│  ", "   ")
ASCII_LINES = ("|- ", "`- ", "|  ", "   ")


def plain(text: str, style: str) -> str:
    """Text without colour."""
    return text


def coloured(text: str, style: str) -> str:
    """Text in ANSI colours."""
    return f"\033[{STYLES[style]}m{text}\033[0m" if text else text


class Branch(msgspec.Struct):
    """A process with its children; `label` is the part of its path below its parent."""

    row: ProcessInfo
    label: str
    children: list[Branch] = []


def as_tree(rows: Sequence[ProcessInfo]) -> Branch:
    """Builds the tree from rows of `NodeInfo`, where each parent comes before its children."""
    root = Branch(rows[0], rows[0].path)
    parents: list[Branch] = []
    for row in rows[1:]:
        while parents and not is_below(row.path, parents[-1].row.path):
            parents.pop()
        parent = parents[-1] if parents else root
        label = row.path[len(parent.row.path) + 1 :] if parents else row.path
        branch = Branch(row, label)
        parent.children.append(branch)
        parents.append(branch)
    return root


def nested(branch: Branch) -> dict[str, Any]:
    """For JSON: the fields of the row, and `children`."""
    fields: dict[str, Any] = msgspec.to_builtins(branch.row)
    return fields | {"children": [nested(child) for child in branch.children]}


def tree(
    rows: Sequence[ProcessInfo],
    now: float,
    paint: Paint = plain,
    lines: Sequence[str] = ASCII_LINES,
) -> list[str]:
    """The lines of `otp tree`; `now` is seconds since the epoch."""
    return ["  ".join(cells.values()).rstrip() for cells in tree_cells(rows, now, paint, lines)]


def tree_cells(
    rows: Sequence[ProcessInfo], now: float, paint: Paint, lines: Sequence[str], names_max: int = 0
) -> list[dict[str, str]]:
    """The parts of each line of `otp tree`. Names are padded to at most `names_max`, if given."""
    drawn = list(with_stems(as_tree(rows), lines))
    width = max(len(stem) + len(branch.label) for stem, branch in drawn)
    width = min(width, names_max or width)
    return [_tree_line(stem, branch, width, now, paint) for stem, branch in drawn]


def with_stems(
    branch: Branch, lines: Sequence[str], stem: str = "", indent: str = ""
) -> Iterator[tuple[str, Branch]]:
    """Each branch, depth first, with the characters that connect it to its parent."""
    tee, corner, bar, blank = lines
    yield stem, branch
    for child in branch.children:
        last = child is branch.children[-1]
        yield from with_stems(
            child, lines, indent + (corner if last else tee), indent + (blank if last else bar)
        )


def _tree_line(stem: str, branch: Branch, width: int, now: float, paint: Paint) -> dict[str, str]:
    row = branch.row
    name = paint(branch.label, "bold") + " " * (width - len(stem) - len(branch.label))
    state, style = state_text(row, now), state_of(row).style
    if row.type in ("supervisor", "node", "zygote") and state_name(row) != "standby":
        state, style = row.type, ""
    cells = {
        "name": paint(stem, "faint") + name,
        "state": paint(state, style) if style else state,
        "pid": f"pid {row.pid}" if row.pid else "",
        "up": f"up {uptime(row, now)}" if row.started else "",
        "restarts": paint(f"restarts {row.restarts}", "busy") if row.restarts else "",
        "last exit": row.last_exit and paint(f"last exit: {one_line(row.last_exit)}", "faint"),
        "second pid": second_text(row),
        "key": key_text(row),
    }
    return {kind: text for kind, text in cells.items() if text}


def table(rows: Sequence[ProcessInfo], now: float, paint: Paint = plain) -> list[str]:
    """The lines of `otp ps`: headings, then one line per child.

    A second process, a key and the release come last, since scripts read columns by position.
    """
    cells = [HEADINGS]
    for row in rows:
        pid, up = str(row.pid or ""), uptime(row, now) if row.started else ""
        state, rest = state_text(row, now), f"{one_line(row.last_exit)} {second_text(row)}".strip()
        rest = f"{rest} {key_text(row)}".strip()
        if style := state_of(row).style:
            state = paint(state, style)
        cells.append((row.path, row.type, state, pid, up, str(row.restarts), rest))
    if any(release_text(row) for row in rows if row.type != "zygote"):
        width = min(max(width_of(line[-1]) for line in cells), LAST_EXIT_CHARS)
        for index, release in enumerate(("RELEASE", *map(release_text, rows))):
            *first, last = cells[index]
            padding = " " * (width - width_of(last))
            cells[index] = (*first, f"{last}{padding}  {release}")
    heading, *lines = aligned(cells, _RIGHT)
    return [paint(heading, "bold"), *lines]


def state_text(row: ProcessInfo, now: float) -> str:
    """The state of a process in words, with the time until its restart or its next run."""
    state = state_of(row)
    if state is STATES["scheduled"]:
        if row.skips_runs:
            return "no runs until siblings start"
        return f"next run in {span(row.next_start - now)}"
    if row.next_start and state is STATES["restarting"]:
        return f"{state.text} in {max(0.0, row.next_start - now):.1f} s"
    if row.waits_for and state is STATES["waiting"]:
        return f"{state.text} for {one_line(', '.join(row.waits_for))}"
    if row.holder:
        return f"{state.text} ({holder_text(row)})"
    return state.text


def holder_text(row: ProcessInfo) -> str:
    """Says where a singleton on standby runs; "" if that is not known."""
    return f"runs on {one_line(row.holder)}" if row.holder else ""


def standby_problem(row: ProcessInfo) -> str:
    """Explains why a command finds no process for a singleton; "" unless it is on standby."""
    if state_name(row) != "standby":
        return ""
    advice = "run this command there" if row.holder else "see `otp status --cluster`"
    return f"{row.path} is on {state_text(row, 0.0)}; {advice}"


def release_text(row: ProcessInfo) -> str:
    """Names the release of a process, or else its release folder; "" if it has neither."""
    return one_line(row.release or row.release_folder.rpartition("/")[2])


def key_text(row: ProcessInfo) -> str:
    """Names the key that a process serves; "" if there is none."""
    return "" if row.key is None else f"(key {row.key!r})"


def second_text(row: ProcessInfo) -> str:
    """Names the other process that a child has during an update; "" if there is none."""
    return f"(second pid {row.second_pid})" if row.second_pid else ""


def failing(rows: Sequence[ProcessInfo], now: float) -> list[ProcessInfo]:
    """Returns the processes that an operator must look at: crash loops, the longest one first.

    Then follow those that are down after a failure, and jobs whose last run has failed.
    Somebody may have stopped the others, and a child that waits for another one is not the cause.
    """
    loops, down = [], []
    for row in rows:
        state = state_name(row)
        if state == "waiting":
            continue
        if state == "restarting" or is_in_crash_loop(row, now):
            loops.append(row)
        elif (state in ("failed", "unkillable") and is_down(row)) or has_failed_run(row):
            down.append(row)
    return [*sorted(loops, key=lambda row: -row.restarts), *down]


def uptime(row: ProcessInfo, now: float) -> str:
    """Time since the start."""
    return span(now - row.started)


def span(duration: float) -> str:
    """A time in its two largest units: 7s, 3m12s, 2h05m, 4d03h."""
    seconds = max(0, int(duration))
    minutes, hours, days = seconds // 60, seconds // 3600, seconds // 86400
    if days:
        return f"{days}d{hours % 24:02}h"
    if hours:
        return f"{hours}h{minutes % 60:02}m"
    return f"{minutes}m{seconds % 60:02}s" if minutes else f"{seconds}s"
