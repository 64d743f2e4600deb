"""Makes tables fit a terminal. Commands import this only if they write to one.

A table that fits already is printed as in a pipe.
"""

from __future__ import annotations

import shlex
import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING

import msgspec

from otp.cli.command import paint, prose, tree_lines
from otp.client.control import view
from otp.core.requests import ProcessInfo
from otp.core.status.states import state_of
from otp.core.system.terminal import columns_of, shorten, width_of, wrap
from otp.core.text import short_size

if TYPE_CHECKING:
    from otp.client.control.snapshot import NodeSnapshot

GAP = "  "
CELL_COLUMNS_MIN = 20
"""No cell is shortened further than this, so that numbers and times stay whole."""

Row = dict[str, str]
"""The cells of a line by their headings. They may have colours."""


class Layout(msgspec.Struct, frozen=True):
    """Says by their headings which columns may give way, the most important one first.

    `minor` columns are dropped before anything is shortened. `optional` ones are shortened, and
    dropped if that is not enough. All others stay whole. `right` ones are aligned to the right.
    """

    optional: Sequence[str] = ()
    minor: Sequence[str] = ()
    right: Sequence[str] = ()


_PS = Layout(
    optional=("LAST EXIT", "RESTARTS", "UP", "KEY", "RELEASE"),
    minor=("TYPE",),
    right=("PID", "UP", "RESTARTS"),
)
_TREE = Layout(optional=("restarts", "key", "last exit"), minor=("up",))


def fit(rows: Sequence[Row], columns: int, layout: Layout) -> tuple[list[str], bool]:
    """Returns the lines of a table of at most this width, and whether they show everything."""
    needed = {name: max(width_of(row[name]) for row in rows) for name in rows[0]}
    widths = _widths(needed, columns, layout)

    lines = []
    for row in rows:
        cells = []
        for name, width in widths.items():
            cell = shorten(row[name], width) if name in layout.optional else row[name]
            padding = " " * (width - width_of(cell))
            cells.append(padding + cell if name in layout.right else cell + padding)
        line = GAP.join(cells).rstrip()
        if width_of(line) <= columns:
            lines.append(line)
            continue
        # As in `df`, a long path gets a line of its own.
        rest = GAP.join(cells[1:]).strip()
        indent = min(next(iter(widths.values())) + len(GAP), columns - width_of(rest))
        parts = [cells[0].rstrip(), *wrap(" " * max(indent, len(GAP)) + rest, columns)]
        lines += [part for part in parts if part.strip()]

    is_whole = widths.keys() == needed.keys() and all(
        widths.get(name) == needed.get(name) for name in layout.optional
    )
    return lines, is_whole


def _widths(needed: dict[str, int], columns: int, layout: Layout) -> dict[str, int]:
    """Chooses the columns and their widths. A cell that must stay whole may exceed its width."""
    spare = (*layout.optional, *layout.minor)
    widths = {name: width for name, width in needed.items() if name not in spare}

    def room() -> int:
        return columns - sum(widths.values()) - len(GAP) * (len(widths) - 1)

    while room() < 0 and any(widths.values()):
        widths[max(widths, key=widths.__getitem__)] -= 1

    def add(names: Sequence[str], width_max: int) -> None:
        for name in names:
            if name in needed and len(GAP) + min(needed[name], width_max) <= room():
                widths[name] = min(needed[name], width_max)

    add(layout.optional, CELL_COLUMNS_MIN)
    while room() > 0:
        cut = [name for name in layout.optional if name in widths and widths[name] < needed[name]]
        if not cut:
            break
        widths[min(cut, key=widths.__getitem__)] += 1
    if all(name in widths for name in layout.optional if name in needed):
        add(layout.minor, columns)
    return {name: widths[name] for name in needed if name in widths}


def is_too_wide(lines: Sequence[str]) -> bool:
    """Returns whether the terminal would break one of these lines."""
    return 0 < columns_of(sys.stdout) < max(map(width_of, lines), default=0)


def narrow(cells: Sequence[Sequence[str]], layout: Layout, command: str) -> list[str]:
    """Fits a table, which begins with its headings, to the terminal. Leaves out empty columns."""
    headings, *body = cells
    rows = [dict(zip(headings, row, strict=True)) for row in body]
    filled = [name for name in headings if any(row[name] not in ("", "-") for row in rows)]
    rows = [{name: row[name] for name in filled} for row in rows]
    titles = {name: paint()(name, "bold") for name in filled}
    lines, is_whole = fit([titles, *rows], columns_of(sys.stdout), layout)
    return lines if is_whole else [*lines, *hint(command)]


def hint(command: str) -> list[str]:
    """Says where the whole table is. The user's arguments choose the node and the rows."""
    words = sys.argv[1:] if command in sys.argv[1:2] else [command]
    lines = prose(f"shortened to fit; see all with `otp {shlex.join(words)} | cat`")
    return [paint()(line, "faint") for line in lines]


def ps(rows: Sequence[ProcessInfo], now: float) -> list[str]:
    """Returns the lines of `otp ps`."""
    lines = view.table(rows, now, paint())
    return narrow(_process_cells(rows, now), _PS, "ps") if is_too_wide(lines) else lines


def top(snapshot: NodeSnapshot, now: float) -> list[str]:
    """Returns a narrow table for `otp top --once`. That of the live view would cut paths."""
    headings, *body = _process_cells(snapshot.rows, now)
    cells = [(*headings, "CPU%", "MEM")]
    for row, line in zip(snapshot.rows, body, strict=True):
        usage = snapshot.usage_of(row)
        cells.append(line + ((f"{usage.cpu:.1f}", short_size(usage.memory)) if usage else ("", "")))
    numbers = ("CPU%", "MEM")
    layout = Layout((*numbers, *_PS.optional), _PS.minor, (*numbers, *_PS.right))
    return narrow(cells, layout, "top")


def _process_cells(rows: Sequence[ProcessInfo], now: float) -> list[tuple[str, ...]]:
    colour = paint()
    cells = [(*view.HEADINGS, "KEY", "RELEASE")]
    has_releases = any(view.release_text(row) for row in rows if row.type != "zygote")
    for row in rows:
        state, style = view.state_text(row, now), state_of(row).style
        cells.append(
            (
                row.path,
                row.type,
                colour(state, style) if style else state,
                ",".join(str(pid) for pid in (row.pid, row.second_pid) if pid),
                view.uptime(row, now) if row.started else "",
                str(row.restarts),
                view.one_line(row.last_exit),
                "" if row.key is None else repr(row.key),
                view.release_text(row) if has_releases else "",
            )
        )
    return cells


def tree(rows: Sequence[ProcessInfo], now: float) -> list[str]:
    """Returns the lines of `otp tree`. Their facts are not aligned, so each fits by itself."""
    lines = view.tree(rows, now, paint(), tree_lines())
    if not is_too_wide(lines):
        return lines

    columns = columns_of(sys.stdout)
    fitted = [
        fit([row], columns, _TREE)
        for row in view.tree_cells(rows, now, paint(), tree_lines(), names_max=columns // 2)
    ]
    lines = [line for parts, _ in fitted for line in parts]
    return lines if all(is_whole for _, is_whole in fitted) else [*lines, *hint("tree")]
