"""Lays out the screen of `otp top`, and maps key presses to actions.

Keys of `otp top`:

    up, down, page up, page down, home (g), end (G)     select a process
    r       restart it
    s       stop it, after a confirmation
    S       start it, if it is stopped
    k       kill it (SIGKILL), after a confirmation; its supervisor restarts it
    l, t, enter     show or hide its log
    /       filter by path: enter keeps the filter, escape removes it
    q       quit
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Literal, TypeAlias

import msgspec

from otp.client.control.snapshot import NodeSnapshot, summary
from otp.client.control.view import (
    as_tree,
    key_text,
    one_line,
    release_text,
    span,
    state_text,
    uptime,
    with_stems,
)
from otp.core.requests import ProcessInfo
from otp.core.status.states import state_of
from otp.core.text import short_size

FILTER_CHARS_MAX = 60


class Row(msgspec.Struct, frozen=True):
    """A row of the table: a process, its label, and the lines that connect it to its parent."""

    info: ProcessInfo
    stem: str
    label: str


class Action(msgspec.Struct, frozen=True):
    """Requested by a key: quit, or change the process at `path`."""

    name: Literal["restart", "stop", "start", "kill", "quit"]
    path: str = ""


class State(msgspec.Struct):
    """Everything that the screen shows, except for its size."""

    tree_lines: tuple[str, ...]
    snapshot: NodeSnapshot = NodeSnapshot(0.0)
    selected: str = ""
    position: int = 0
    filter: str = ""
    mode: Literal["list", "filter", "kill", "stop"] = "list"
    to_confirm: str = ""
    """In the modes "kill" and "stop": the path that the question is about."""
    message: str = ""
    log_of: str = ""
    """The path whose log is shown; "" hides the log pane."""
    log: list[str] = []

    def rows(self) -> list[Row]:
        """The rows of the table; with a filter, each shows its whole path."""
        infos = self.snapshot.rows
        if not infos:
            return []
        if self.filter:
            return [Row(info, "", info.path) for info in infos if self.filter in info.path]
        branches = with_stems(as_tree(infos), self.tree_lines)
        return [Row(branch.row, stem, branch.label) for stem, branch in branches]

    @property
    def selected_type(self) -> str:
        """Type of the selected process."""
        return next((row.type for row in self.snapshot.rows if row.path == self.selected), "")

    def update(self, snapshot: NodeSnapshot) -> None:
        """Shows a new snapshot. A snapshot with a problem keeps the old rows."""
        if snapshot.problem:
            snapshot = msgspec.structs.replace(
                self.snapshot, problem=snapshot.problem, at=snapshot.at
            )
        self.snapshot = snapshot
        self.select_visible()

    def select_visible(self) -> None:
        """Keeps the selected process, or selects the row at its position if it has disappeared."""
        paths = [row.info.path for row in self.rows()]
        if self.selected in paths:
            self.position = paths.index(self.selected)
        elif paths:
            self.position = min(self.position, len(paths) - 1)
            self.selected = paths[self.position]
        else:
            self.position, self.selected = 0, ""

    def move(self, by: int) -> None:
        """Selects the row that is `by` rows below, within the table."""
        paths = [row.info.path for row in self.rows()]
        if paths:
            self.position = max(0, min(len(paths) - 1, self.position + by))
            self.selected = paths[self.position]


# ---------------------------------------------------------------- keys of `otp top`

MOVES = {
    **{"up": -1, "down": 1, "pageup": -10, "pagedown": 10},
    **{"home": -(10**6), "g": -(10**6), "end": 10**6, "G": 10**6},
}


def press(state: State, key: str) -> Action | None:
    """Handles a key: changes the state, or returns an action to carry out.

    A key is a character, or up, down, pageup, pagedown, home, end, enter, escape, backspace.
    """
    state.message = ""
    if state.mode == "filter":
        _edit_filter(state, key)
        return None
    if state.mode in ("kill", "stop"):
        name, state.mode = state.mode, "list"
        if key == "y":  # the selection may have changed since the question
            return Action(name, state.to_confirm)
        state.message = f"not {'killed' if name == 'kill' else 'stopped'}"
        return None
    if key == "q":
        return Action("quit")
    if key in ("r", "S") and state.selected:
        return Action("restart" if key == "r" else "start", state.selected)
    if key == "k" and state.selected_type in ("supervisor", "node"):
        state.message = f"{state.selected} is a {state.selected_type}; kill one of its children"
    elif key in ("k", "s") and state.selected:
        state.mode, state.to_confirm = ("kill" if key == "k" else "stop"), state.selected
    elif key in MOVES:
        state.move(MOVES[key])
    elif key == "/":
        state.mode = "filter"
    elif key in ("l", "t", "enter") and state.selected:
        state.log_of = "" if state.log_of == state.selected else state.selected
        state.log = []
    elif key == "escape":
        state.log_of, state.filter = "", ""
        state.select_visible()
    return None


def _edit_filter(state: State, key: str) -> None:
    if key in ("enter", "escape"):
        state.mode = "list"
        state.filter = state.filter if key == "enter" else ""
    elif key == "backspace":
        state.filter = state.filter[:-1]
    elif len(key) == 1 and key.isprintable() and len(state.filter) < FILTER_CHARS_MAX:
        state.filter += key
    state.select_visible()


# ---------------------------------------------------------------- the screen

Text: TypeAlias = tuple[str, str]
"""(text, style); a style is a key of view.STYLES, or head, mark, plain, title."""
Line: TypeAlias = list[Text]

KEYS_LINE = "arrows select  r restart  s stop  S start  k kill -9  l log  / filter  q quit"
HEADINGS = ("STATE", "PID", "UP", "RST", "CPU%", "MEM")
WIDTHS = (10, 7, 6, 4, 5, 6)
"""Widths of all columns except the first and the last."""
CALL_HEADINGS = ("CALLS/S", "WAITING", "OLDEST")
CALL_COLUMNS_MIN = 100
"""In a narrower terminal, the stats of calls share the last column."""
RELEASE_COLUMNS_MIN = 120
"""In a narrower terminal, the last column names a release that differs from the title's."""
RELEASE_CHARS_MAX = 24
NAME_CHARS_MIN, LAST_CHARS_MIN = 14, 8
NAME_CHARS_MAX = 60
LINES_MIN, COLUMNS_MIN = 6, 40
NOTICES_MIN = 3
"""Updates and warnings get so many lines, even if the table must scroll for it."""


def render(state: State, columns: int, lines: int, now: float) -> list[Line]:
    """The whole screen: `lines` lines of at most `columns` characters."""
    if lines < LINES_MIN or columns < COLUMNS_MIN:
        problem = f"terminal too small: needs {COLUMNS_MIN} x {LINES_MIN}"
        return [[(problem[:columns], "plain")]][:lines]
    snapshot = state.snapshot
    title = f"otp top  {snapshot.problem or 'connecting...'}"
    if snapshot.rows:
        title = "  ".join(summary(snapshot, now))
    pane = _log_pane(state, columns, lines)
    height = lines - 3 - len(pane)
    below = _notice_lines(state, columns, height)
    body = [*_body(state, columns, height - len(below), now), *below]
    screen = [[(_fit(f" {title}", columns), "title")], *body, *pane, *_foot(state, columns)]
    return [list(_cut(line, columns)) for line in screen]


def _cut(line: Line, columns: int) -> Iterator[Text]:
    for text, style in line:
        if columns > 0:
            yield text[:columns], style
        columns -= len(text)


def _fit(text: str, width: int, *, right: bool = False) -> str:
    cut = text if len(text) <= width else f"{text[: width - 1]}~" if width > 0 else ""
    return cut.rjust(width) if right else cut.ljust(width)


def notices(snapshot: NodeSnapshot) -> list[Text]:
    """One line for each unfinished update and each warning."""
    return [
        *((update.text, "busy") for update in snapshot.unfinished_updates()),
        *((f"{one.path}: {one.text}", "bad") for one in snapshot.warnings()),
    ]


def _notice_lines(state: State, columns: int, height: int) -> list[Line]:
    """The notices that fit into `height`, of which the table keeps its headings and one row."""
    texts = notices(state.snapshot)
    room = min(max(NOTICES_MIN, height - 1 - len(state.snapshot.rows)), height - 2)
    if len(texts) > room > 1:
        texts[room - 1 :] = [(f"and {len(texts) - room + 1} more; see `otp status`", "faint")]
    return [[(_fit(f" {text}", columns), style)] for text, style in texts[:room]]


def _foot(state: State, columns: int) -> list[Line]:
    """The line for messages and questions, and the line of keys."""
    text, style = state.message, "bold"
    if state.mode == "filter":
        text = f"filter: {state.filter}_   (enter: keep, escape: remove)"
    elif state.mode in ("kill", "stop"):
        action = "kill -9" if state.mode == "kill" else "stop"
        text, style = f"{action} {state.to_confirm}? y/n", "busy"
    elif not text and state.snapshot.problem:
        text, style = state.snapshot.problem, "bad"
    elif not text and state.filter:
        text = f"filter: {state.filter!r} (escape: remove)"
    keys = _fit(f" {KEYS_LINE}", columns)
    return [[(_fit(f" {one_line(text)}", columns), style)], [(keys, "faint")]]


def _log_pane(state: State, columns: int, lines: int) -> list[Line]:
    if not state.log_of:
        return []
    # A third of the screen, but the table, the title and the foot keep 5 lines.
    rows = min(max(3, lines // 3), lines - 5) - 1
    visible = state.log[-rows:] if rows else []
    texts = [_fit(f" {one_line(text, None)}", columns) for text in visible]
    empty = [""] * (rows - len(texts))
    title = _fit(f" log of {state.log_of}", columns)
    return [[(title, "head")], *([(text, "plain")] for text in [*texts, *empty])]


def _body(state: State, columns: int, height: int, now: float) -> list[Line]:
    rows = state.rows()
    of_calls = _call_headings(state, columns)
    release = _release_width(state, columns)
    optional = [*of_calls, *([_fit("RELEASE", release)] if release else [])]
    name, last = _widths(rows, columns - sum(len(title) + 1 for title in optional))
    head = [_fit(" PROCESS", name)]
    for title, width in zip(HEADINGS, WIDTHS, strict=True):
        head.append(_fit(title, width, right=title != "STATE"))
    is_shared = state.snapshot.calls and not of_calls
    head += [*optional, _fit("CALLS, LAST EXIT" if is_shared else "LAST EXIT", last)]
    lines: list[Line] = [[(_fit(" ".join(head), columns), "head")]]
    first = max(0, min(state.position - (height - 2) // 2, len(rows) - (height - 1)))
    for row in rows[first : first + height - 1]:
        lines.append(_row(state, row, (name, release, last), columns, now))
    return [*lines, *([("", "plain")] for _ in range(height - len(lines)))]


def _call_headings(state: State, columns: int) -> tuple[str, ...]:
    return CALL_HEADINGS if state.snapshot.calls and columns >= CALL_COLUMNS_MIN else ()


def _release_width(state: State, columns: int) -> int:
    """The width of the column of releases, or 0 if there is none."""
    children = (row for row in state.snapshot.rows if row.type != "zygote")
    longest = max((len(release_text(row)) for row in children), default=0)
    if not longest or columns < RELEASE_COLUMNS_MIN:
        return 0
    return max(len("RELEASE"), min(longest, RELEASE_CHARS_MAX))


def _widths(rows: list[Row], columns: int) -> tuple[int, int]:
    """Widths of the first and the last column, which share the remaining space."""
    remaining = columns - sum(WIDTHS) - len(WIDTHS) - 1
    needed = max((len(row.stem) + len(row.label) + 1 for row in rows), default=0)
    widest = max(NAME_CHARS_MIN, min(NAME_CHARS_MAX, remaining - LAST_CHARS_MIN))
    name = max(NAME_CHARS_MIN, min(needed, widest))
    return name, max(0, remaining - name)


def _row(state: State, row: Row, widths: tuple[int, int, int], columns: int, now: float) -> Line:
    name, release, last = widths
    info = row.info
    usage = state.snapshot.usage_of(info)
    label = _fit(f" {row.stem}{row.label}", name)
    text = f"in {span(info.next_start - now)}" if info.next_start else state_text(info, now)
    if info.type == "supervisor" and info.state == "running":
        text = ""
    status = _fit(text, WIDTHS[0])
    numbers = (
        str(info.pid or ""),
        uptime(info, now) if info.started else "",
        str(info.restarts or ""),
        f"{usage.cpu:.1f}" if usage else "",
        short_size(usage.memory) if usage else "",
    )
    rest = " ".join(
        _fit(number, w, right=True) for number, w in zip(numbers, WIDTHS[1:], strict=True)
    )
    if info.holder or info.waits_for:  # it has no process, so its state can use these columns
        status = _fit(text, len(status) + len(rest))
        rest = ""
    notes = [f"+pid {info.second_pid}" if info.second_pid else "", key_text(info), info.last_exit]
    calls = state.snapshot.calls_of(info)
    if of_calls := _call_headings(state, columns):
        for cell, title in zip(calls, of_calls, strict=True):
            rest += f" {_fit(cell, len(title), right=True)}"
    else:
        notes.insert(0, calls.in_brief())
    if release:
        rest += f" {_fit(release_text(info), release)}"
    elif other := state.snapshot.other_release(info):
        notes.insert(0, f"[{other}]")
    last_exit = _fit(one_line(" ".join(filter(None, notes))), last)
    if info.path == state.selected:
        return [(_fit(" ".join((label, status, rest, last_exit)), columns), "mark")]
    stem = len(row.stem) + 1
    return [
        (label[:stem], "faint"),
        (label[stem:], "bold" if info.type in ("supervisor", "node") else "plain"),
        (" ", "plain"),
        (status, state_of(info).style or "plain"),
        (f" {rest} ", "plain"),
        (last_exit, "faint"),
    ]
