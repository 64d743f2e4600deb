"""The pages of the dashboard: a snapshot of a node becomes HTML."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from functools import cache
from importlib.resources import files

import msgspec
from jinja2 import Environment, PackageLoader, StrictUndefined
from markupsafe import Markup

from otp.client.control.selection import find, root_of
from otp.client.control.snapshot import CallDisplay, NodeSnapshot, summary
from otp.client.control.status import concerning
from otp.client.control.updates import including, title
from otp.client.control.view import (
    Branch,
    as_tree,
    failing,
    one_line,
    release_text,
    span,
    state_text,
    uptime,
)
from otp.core.protocol.paths import is_within
from otp.core.requests import ProcessInfo
from otp.core.status.states import state_name, state_of
from otp.core.text import short_size
from otp.core.tree import is_forgotten
from otp.telemetry.log_format import strip_control_sequences

LINES_MAX = 100
"""Lines of a process's log on its page."""
FAILING_MAX = 10
"""Failing processes above the table, and as many updates. The table has all processes."""
INDENTS_MAX = 6
"""Deeper levels of the tree are not indented further, as a phone has no room for it."""


class Selected(msgspec.Struct, frozen=True):
    """The process that a page shows in detail. `key` makes its buttons work."""

    path: str
    lines: Sequence[str]
    notice: str
    key: str


class ProcessRow(msgspec.Struct, frozen=True):
    """A row of the table, as text.

    `own` marks the processes of otp itself. `wait` is the time until a restart or a scheduled run,
    and `event` says which. `started` and `next_start` are the same as seconds since the epoch.
    """

    path: str
    label: str
    indent: int
    supervisor: bool
    own: bool
    state: str
    event: str
    wait: str
    style: str
    up: str
    restarts: str
    cpu: str
    memory: str
    calls: CallDisplay
    release: str
    other_release: str
    last_exit: str
    started: int
    next_start: int


class Failure(msgspec.Struct, frozen=True):
    """A process in a crash loop or down, or a failed job, with the last line that it wrote."""

    row: ProcessRow
    error: str
    warning: str


class Notice(msgspec.Struct, frozen=True):
    """A warning or an update of `path`. `link` is the child to look at, or "" if it is gone."""

    path: str
    link: str
    text: str
    style: str


class ClusterTable(msgspec.Struct, frozen=True):
    """The cells and the style of each node, and the text and the style of each finding."""

    rows: list[tuple[tuple[str, ...], str]]
    findings: list[tuple[str, str]]


def render(
    snapshot: NodeSnapshot,
    selected: Selected | None,
    now: float,
    last_error: Callable[[str], str] = lambda path: "",
    *,
    is_live: bool = False,
) -> str:
    """Returns the page. `now` is in seconds since the epoch.

    `last_error` returns the last line that a process wrote before its last exit. `is_live`: leaves
    out the times since a start, which browsers count themselves. So the page of idle processes
    stays the same.
    """
    rows = table(snapshot, now)
    row_of = {row.path: row for row in rows}
    failed = [] if selected else failing(snapshot.rows, now)
    warnings = concerning(snapshot.warnings(), [selected.path] if selected else [])
    # A process with a card shows its first warning there. All others get a line of their own.
    cards = {info.path for info in failed[:FAILING_MAX]}
    on_cards = {one.path: one.text for one in reversed(warnings) if one.path in cards}
    failures = [
        Failure(
            row_of[info.path],
            one_line(strip_control_sequences(last_error(info.path), colours=False)),
            on_cards.get(info.path, ""),
        )
        for info in failed[:FAILING_MAX]
    ]
    culprits = {title(one.info): one.info.child for one in snapshot.updates if one.info.has_ended}
    updates = []
    for warning in warnings:
        if on_cards.get(warning.path) != warning.text:
            links = (culprits.get(warning.path, ""), warning.path)
            link = next((one for one in links if one in row_of), "")
            updates.append(Notice(warning.path, link, warning.text, "bad"))
    for update in snapshot.unfinished_updates():
        if selected is None or including([update.info], [selected.path]):
            path = title(update.info)
            link = next((one for one in (update.info.child, path) if one in row_of), "")
            words = update.text.removeprefix(f"{path}: ")
            updates.append(Notice(path, link, words, "busy"))
    infos = {info.path: info for info in snapshot.rows}
    info = infos.get(selected.path) if selected else None
    template = _environment().get_template("page.html")
    return template.render(
        node=snapshot.rows[0].path if snapshot.rows else "otp",
        facts=summary(snapshot, now)[2:] if snapshot.rows else [],
        started=int(snapshot.rows[0].started) if snapshot.rows else 0,
        up=uptime(snapshot.rows[0], now) if snapshot.rows else "",
        now=int(now),
        is_live=is_live,
        problem=snapshot.problem,
        updates=updates[:FAILING_MAX],
        more_updates=max(0, len(updates) - FAILING_MAX),
        cluster=None if selected else _cluster_table(snapshot),
        failures=failures,
        more_failures=max(0, len(failed) - FAILING_MAX),
        groups=[[row for row in rows if not row.own], [row for row in rows if row.own]],
        has_calls=bool(snapshot.calls),
        has_releases=any(row.release and not row.own for row in rows),
        selected=selected,
        info=info,
        row=row_of.get(info.path) if info else None,
        buttons=buttons(snapshot.rows, info) if info else (),
        lines=[log_line(line, selected.path) for line in selected.lines] if selected else [],
    )


def _cluster_table(snapshot: NodeSnapshot) -> ClusterTable | None:
    if snapshot.cluster is None:
        return None
    from otp.cluster.status import ABOUT_NODE, VERDICT_STYLES, cells, judge_cluster

    found = judge_cluster(snapshot.cluster)
    rows = [
        (cells(name, node), str(VERDICT_STYLES[node.verdict])) for name, node in found.nodes.items()
    ]
    findings = [(text, "bad") for text in found.problems]
    findings += [(text, "busy") for text in found.warnings]
    # The page already shows the problems of its own node.
    own_prefix = f"{ABOUT_NODE}{snapshot.cluster.node}: "
    own_texts = tuple(warning.text for warning in snapshot.warnings())
    others = [
        (text, style)
        for text, style in findings
        if not text.startswith(own_prefix)
        and (text.startswith(ABOUT_NODE) or not text.endswith(own_texts))
    ]
    return ClusterTable(rows, others)


def log_line(line: str, path: str) -> str:
    """Returns a log line without control sequences. A `\\r` in it does not remove its beginning.

    The line begins with its time, and on the page of a supervisor with the path of a child.
    """
    beginning = re.match(rf"\d\d:\d\d:\d\d ({re.escape(path)}/[^\s:\x00-\x1f]+: )?", line)
    end = beginning.end() if beginning else 0
    return line[:end] + strip_control_sequences(line[end:], colours=False)


def table(snapshot: NodeSnapshot, now: float) -> list[ProcessRow]:
    """Returns the rows of all processes except for the node itself, in tree order."""
    if not snapshot.rows:
        return []
    root = root_of(snapshot.rows).path
    return [
        _row(branch, indent, root, snapshot, now)
        for child in as_tree(snapshot.rows).children
        for indent, branch in _indented(child)
    ]


def _indented(branch: Branch, indent: int = 0) -> Iterator[tuple[int, Branch]]:
    yield min(indent, INDENTS_MAX), branch
    for child in branch.children:
        yield from _indented(child, indent + 1)


def _row(branch: Branch, indent: int, root: str, snapshot: NodeSnapshot, now: float) -> ProcessRow:
    info = branch.row
    usage = snapshot.usage_of(info)
    is_supervisor = info.type == "supervisor"
    state = "" if is_supervisor and info.state == "running" else state_text(info, now)
    return ProcessRow(
        path=info.path,
        label=branch.label,
        indent=indent,
        supervisor=is_supervisor,
        own=not is_within(info.path, root),
        state=state,
        event="restarts" if info.state == "restarting" else "next run",
        wait=span(info.next_start - now) if info.next_start else "",
        style="standby" if info.holder else state_of(info).style,
        up=uptime(info, now) if info.started else "",
        restarts=str(info.restarts or ""),
        cpu=f"{usage.cpu:.1f}" if usage else "",
        memory=short_size(usage.memory) if usage else "",
        calls=snapshot.calls_of(info),
        release=release_text(info),
        other_release=snapshot.other_release(info),
        last_exit=one_line(info.last_exit),
        started=int(info.started),
        next_start=int(info.next_start),
    )


def buttons(rows: Sequence[ProcessInfo], info: ProcessInfo) -> tuple[str, ...]:
    """Returns what `otp restart`, `otp stop` and `otp start` can do with a process."""
    if info.path == root_of(rows).path:
        return ("restart",)
    if find(rows, info.path).supervisor is None:
        return ()
    if state_name(info) == "standby":
        return ("stop",)
    if state_name(info) == "scheduled":
        return ("start", "stop")
    if info.state == "undefined":
        return ("start",)
    comes_back = not info.dynamic and not is_forgotten(info.restart, info.autostart)
    return ("restart", "stop") if comes_back else ("stop",)


@cache
def _environment() -> Environment:
    templates = Environment(
        loader=PackageLoader("otp.web"),
        autoescape=True,
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
    )
    templates.globals["style"] = Markup(text("style.css"))
    templates.globals["script"] = Markup(text("live.js"))
    return templates


def text(name: str) -> str:
    """Returns the style sheet or the script, which each page contains."""
    return files("otp.web").joinpath("templates", name).read_text(encoding="utf-8")
