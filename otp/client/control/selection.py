"""Resolves a PATH (see `otp.spec.paths`) among the processes of a running node."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import msgspec

from otp.client.control.view import standby_problem
from otp.core.errors import OtpError
from otp.core.messages import Via, all_keys, parse_via
from otp.core.protocol.paths import is_below
from otp.core.requests import ProcessInfo
from otp.core.text import KEY_DISPLAY_CHARS, format_value, shell_word
from otp.core.tree import WireSupervisor
from otp.spec.paths import (
    ONE_PROCESS,
    PROCESSES,
    Entry,
    entries_of,
    is_pattern,
    select,
    select_one,
    suggestion,
)


class Selection(msgspec.Struct, frozen=True):
    """The process or supervisor that PATH selects.

    `supervisor` is the address of its supervisor, None for the root and for the node's own
    processes. `id` is its id there. `by_pattern`: nobody has typed its name. `is_due`: a restart
    takes it all the same, although it is stopped.
    """

    row: ProcessInfo
    supervisor: str | None
    id: str
    by_pattern: bool = False
    is_due: bool = False

    @property
    def address(self) -> str:
        """The path below the root; "/" for the root itself."""
        return self.row.path.partition("/")[2] or "/"


def find(rows: Sequence[ProcessInfo], path: str) -> Selection:
    """Returns the single target of PATH. Raises OtpError, which suggests a similar path."""
    entries = _entries(rows)
    try:
        found = select_one(path or "/", entries, ONE_PROCESS)
    except LookupError as error:
        raise OtpError(str(error)) from None
    if found is None:
        if via := parse_via(path):
            if path == all_keys(via.group):  # must not select the empty key
                raise OtpError(f"{path!r} names no key; write {path}:KEY")
            return _find_key(rows, via)
        # The children of a singleton have rows only on its holder.
        refuse_standbys(
            row
            for row in rows
            if path.startswith((f"{row.path}/", f"{row.path.partition('/')[2]}/"))
        )
        if path == "all":  # as in supervisorctl and PM2
            root = root_of(rows).path
            raise OtpError(
                f"no process 'all'; write '*' in quotes for each child, or {root} for the root, "
                f"as in `otp restart {shell_word(root)}`"
            )
        guess = suggestion(path, entries)
        raise OtpError(f"no process {path!r}{guess} (`otp ps` lists all processes)")
    return _selection(rows, entries[found])


def refuse_standbys(rows: Iterable[ProcessInfo]) -> None:
    """Raises OtpError if any of these is a singleton that this node does not hold."""
    for row in rows:
        if problem := standby_problem(row):
            raise OtpError(problem)


def _find_key(rows: Sequence[ProcessInfo], via: Via) -> Selection:
    """Returns the current process of a key of a child with `per_key`. Raises OtpError."""
    group = find(rows, via.group).row.path
    advice = f"choose a path from `otp ps {shell_word(group)}`"
    if len(via.key) > KEY_DISPLAY_CHARS:  # rows have only its beginning, which others may share
        raise OtpError(f"the key {format_value(via.key)} is too long to look up; {advice}")
    for row in rows:
        if row.key == via.key and row.path.rpartition("/")[0] == group:
            return _selection(rows, row)
    raise OtpError(f"the key {format_value(via.key)} has no process of its own; {advice}")


def _entries(rows: Sequence[ProcessInfo]) -> dict[Entry, ProcessInfo]:
    """The root comes first, because the node may have the same name."""
    root = root_of(rows)
    prefix = f"{root.path}/"
    entries = {Entry(root.path, "", (root.name, root.process), "root"): root}
    for row in rows:
        if row is not root:
            short = row.path[len(prefix) :] if row.path.startswith(prefix) else ""
            entry = Entry(
                row.path, short, (row.name, row.process), "child" if short else "internal"
            )
            entries[entry] = row
    return entries


def _selection(rows: Sequence[ProcessInfo], row: ProcessInfo) -> Selection:
    supervisors = (other.path for other in reversed(rows) if other.type == "supervisor")
    parent = next((path for path in supervisors if is_below(row.path, path)), None)
    if parent is None or not row.path.startswith(f"{root_of(rows).path}/"):
        return Selection(row, None, row.path)
    return Selection(row, parent.partition("/")[2] or "/", row.path[len(parent) + 1 :])


def declared_entries(tree: WireSupervisor, rows: Sequence[ProcessInfo]) -> list[Entry]:
    """Returns the entries of a declared tree, with the names and pids that they have in `rows`."""
    running = {row.path: (row.name, row.process) for row in rows}
    return [
        msgspec.structs.replace(entry, names=entry.names + running.get(entry.path, ()))
        for entry in entries_of(tree)
    ]


def root_of(rows: Sequence[ProcessInfo]) -> ProcessInfo:
    """The root supervisor; the node's own processes come before it."""
    return [row for row in rows if "/" not in row.path][-1]


def children_of(rows: Sequence[ProcessInfo], supervisor: Selection) -> list[Selection]:
    """The children of a supervisor, in start order."""
    below = [_selection(rows, row) for row in rows if is_below(row.path, supervisor.row.path)]
    return [child for child in below if child.supervisor == supervisor.address]


def find_all(rows: Sequence[ProcessInfo], paths: Sequence[str]) -> list[Selection]:
    """The targets of several PATHs, each once, in this order. Raises OtpError."""
    found: dict[str, Selection] = {}
    for path in paths:
        if not isinstance(path, str):
            raise TypeError(f"{path!r} is not a path; pass each path as a separate string")
        if not is_pattern(path) or parse_via(path):  # a key has no wildcards
            target = find(rows, path)
            found[target.row.path] = target
            continue
        entries = _entries(rows)
        if not (matches := select(path, entries, PROCESSES)):
            raise OtpError(f"no process matches {path!r} (`otp ps` lists all processes)")
        for entry in matches:
            target = _selection(rows, entries[entry])
            found.setdefault(entry.path, msgspec.structs.replace(target, by_pattern=True))
    return [*found.values()]
