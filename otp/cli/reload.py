"""`otp diff`, `otp reload` and `otp scale`."""

from __future__ import annotations

import argparse
import os
import shlex
import sys
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, suppress
from itertools import takewhile
from typing import Any, Literal

import msgspec
import psutil

from otp.cli.command import (
    ANSWER_SECONDS_MAX,
    CHANGES,
    FAILURE,
    OK,
    Command,
    UsageError,
    complain,
    node_arguments,
    paint,
    print_answer,
    print_json,
    print_lines,
    run_dir,
    timeout_argument,
)
from otp.cli.older_nodes import declared_by, has_updates, reload_at_once, unknown_fields
from otp.cli.run import Variables, project_arguments
from otp.cli.tree_file import check_folder, connect, tree_for
from otp.cli.updates import OLDER_NODE, carry_out, new_update
from otp.cli.view import Paint, one_line, plain
from otp.client import start
from otp.client.control_connection import ControlConnection
from otp.client.start import with_paths
from otp.core import pickling
from otp.core.errors import OtpError, Problem, SpecError, Undecodable
from otp.core.importer import restore_python_path
from otp.core.requests import Declared, NodeInfo, ProcessInfo, Reload, Reloaded
from otp.core.tree import (
    EnvFile,
    HealthConfig,
    LogFile,
    ProcessLimits,
    UpdateConfig,
    WireChild,
    WireProbe,
    WireSupervisor,
)
from otp.spec import encode
from otp.spec.diff import (
    Add,
    Adjust,
    AnyChange,
    Path,
    Remove,
    Reorder,
    Replace,
    SupervisorFields,
    Template,
    differing,
    digest,
    is_restarted,
    only_replicas_differ,
    plan,
    scaled,
    spec_at,
)
from otp.spec.replicas import COUNT, expanded
from otp.spec.rules import REPLICAS_MAX
from otp.spec.tree import NodeOptions

Kind = Literal[
    "add", "remove", "restart", "later", "adjust", "flags", "template", "reorder", "unchanged"
]
_INNER: dict[str, type[ProcessLimits | HealthConfig]] = {
    "limits": ProcessLimits,
    "health": HealthConfig,
}
"""Structs of the wire format whose fields are written directly in a child's YAML."""
VALUE_CHARS_MAX = 40
"""Longer values are cut."""
SAME_CHARS_MAX = 16
"""How much of a long value is shown before the first difference."""
_HIDDEN = ("payload", "modules", "children", "id")
"""Fields that are not written in YAML, or shown elsewhere."""
_SHOWN: dict[Kind, tuple[str, str, str]] = {
    "add": ("+", "good", "added"),
    "remove": ("-", "bad", "stopped and removed"),
    "restart": ("~", "busy", "restarted"),
    "later": ("~", "busy", "changed for its next start"),
    "adjust": ("~", "busy", "changed in place"),
    "flags": ("~", "busy", "changed in place"),
    "template": ("~", "busy", "template changed, for new children"),
    "reorder": ("~", "busy", "start order changed in place"),
    "unchanged": (" ", "faint", "unchanged"),
}
"""The sign, the style and the words for each kind of change."""


class DiffLine(msgspec.Struct, frozen=True):
    """The change of one child; `fields` maps each changed field to "old -> new".

    Values of `env` and `args` are never included: they may be secret.
    """

    path: str
    change: Kind
    fields: dict[str, str] = {}


def lines(
    old: WireSupervisor,
    new: WireSupervisor,
    changes: Sequence[AnyChange],
    restarts: Callable[[Replace], bool] = lambda change: True,
) -> list[DiffLine]:
    """The changes in the order in which the node applies them, then the unchanged children."""
    changed = [_line(old, change, restarts) for change in changes]
    seen = {line.path for line in changed}
    whole = tuple(f"{line.path}/" for line in changed if line.change in ("add", "restart", "later"))
    rest = [path for path in _paths(new, new.id) if path not in seen and not path.startswith(whole)]
    return changed + [DiffLine(path, "unchanged") for path in rest]


def _paths(tree: WireSupervisor, path: str) -> Iterator[str]:
    yield path
    for child in tree.children:
        if isinstance(child, WireSupervisor):
            yield from _paths(child, f"{path}/{child.id}")
        else:
            yield f"{path}/{child.id}"


def _line(old: WireSupervisor, change: AnyChange, restarts: Callable[[Replace], bool]) -> DiffLine:
    path = change.supervisor
    match change:
        case Remove(_, id):
            return DiffLine(_joined(old, *path, id), "remove")
        case Add(_, _, spec):
            return DiffLine(_joined(old, *path, spec.id), "add")
        case Replace(_, spec):
            kind: Kind = "restart" if restarts(change) else "later"
            return _compared(old, (*path, spec.id), kind, spec)
        case Adjust(_, spec):
            return _compared(old, (*path, spec.id), "adjust", spec)
        case SupervisorFields(_, spec):
            return _compared(old, path, "flags", spec)
        case Template(_, spec):
            return _compared(old, (*path, spec.id), "template", spec)
        case Reorder(_, ids):
            return DiffLine(_joined(old, *path), "reorder", {"order": ", ".join(ids)})


def _joined(tree: WireSupervisor, *ids: str) -> str:
    return "/".join((tree.id, *ids))


def _compared(old: WireSupervisor, path: Path, kind: Kind, new: Any) -> DiffLine:
    try:
        before = spec_at(old, path)
    except KeyError:  # a template of another id
        return DiffLine(_joined(old, *path), kind)
    names = [name for name in differing(before, new) if name not in _HIDDEN]
    fields: dict[str, str] = {}
    for name in names:
        fields |= _field(name, getattr(before, name), getattr(new, name))
    if "payload" in differing(before, new):
        fields["start or args"] = "changed"
    return DiffLine(_joined(old, *path), kind, fields)


def _field(name: str, before: Any, after: Any) -> dict[str, str]:
    """One changed field by its YAML name; a struct in _INNER gives several."""
    if name in _INNER:
        kind = _INNER[name]
        old, new = before or kind(), after or kind()
        return {one: _values(getattr(old, one), getattr(new, one)) for one in differing(old, new)}
    if name == "env_file":
        old_file, new_file = before or EnvFile("", {}), after or EnvFile("", {})
        if old_file.files != new_file.files:
            paths = (" ".join(one.path for one in each.files) for each in (old_file, new_file))
            return {name: _difference(*paths)}
        return {name: _values(old_file.values, new_file.values)}
    if name == "env" and only_replicas_differ(before, after):
        return {"replicas": f"{before[COUNT]} -> {after[COUNT]}"}
    return {name: _values(before, after)}


def _values(before: Any, after: Any) -> str:
    kind = type(after if before is None else before)
    if kind in (LogFile, UpdateConfig):
        before, after = before or kind(), after or kind()
    if isinstance(before, msgspec.Struct) and type(before) is type(after):
        shown = (
            f"{field} {_difference(getattr(before, field), getattr(after, field))}"
            for field in differing(before, after)
        )
        return ", ".join(shown)
    if isinstance(before, dict) or isinstance(after, dict):
        keys = {key for key in {*before, *after} if before.get(key) != after.get(key)}
        return f"changed: {', '.join(sorted(map(str, keys)))}"
    return _difference(before, after)


def _difference(before: Any, after: Any) -> str:
    """Both values. Long ones are cut so that the first difference is visible."""
    old, new = _text(before), _text(after)
    if old == new:
        return "changed: spaces or control characters"
    same = sum(1 for _ in takewhile(lambda pair: pair[0] == pair[1], zip(old, new, strict=False)))
    cut = same - SAME_CHARS_MAX if max(len(old), len(new)) > VALUE_CHARS_MAX else 0
    start = "..." if cut > 0 else ""
    shown = (one_line(start + text[max(cut, 0) :], VALUE_CHARS_MAX) for text in (old, new))
    return " -> ".join(shown)


def _text(value: Any) -> str:
    if isinstance(value, WireProbe):
        value = f"{value.how} {value.target or shlex.join(value.command)}".strip()
    text = shlex.join(value) if isinstance(value, tuple) else str(value)
    return one_line(text, None) if value not in (None, "") else "none"


def render(diff: Sequence[DiffLine], paint: Paint = plain) -> list[str]:
    """The diff as text; the last line is a summary."""
    width = max(len(line.path) for line in diff)
    shown = []
    for line in diff:
        sign, style, words = _SHOWN[line.change]
        fields = ", ".join(f"{name} {text}" for name, text in line.fields.items())
        text = one_line(f"{words}: {fields}" if fields else words, None)
        shown.append(paint(f"{sign} {line.path.ljust(width)}  {text}", style))
    return [*shown, summary(diff)]


def summary(diff: Sequence[DiffLine]) -> str:
    """The number of changes of each kind."""
    count = Counter(line.change for line in diff)
    in_place = sum(count[kind] for kind in ("later", "adjust", "flags", "template", "reorder"))
    return (
        f"{count['add']} to add, {count['remove']} to remove, {count['restart']} to restart, "
        f"{in_place} in place, {count['unchanged']} unchanged"
    )


def align(old: WireSupervisor, new: WireSupervisor) -> WireSupervisor:
    """The new tree, with the old payload of each child whose `start` and `args` are equal.

    Equal values can have different pickles, which would restart the child. This unpickles both
    payloads, so only the command may do it, never the node.
    """
    before = {child.id: child for child in old.children}
    children: list[WireChild | WireSupervisor] = []
    for child in new.children:
        match before.get(child.id), child:
            case WireSupervisor() as was, WireSupervisor() as now:
                children.append(align(was, now))
            case WireChild() as was, WireChild() as now if _equal_payload(was, now):
                children.append(msgspec.structs.replace(now, payload=was.payload))
            case _:
                children.append(child)
    return msgspec.structs.replace(new, children=tuple(children))


def _equal_payload(old: WireChild, new: WireChild) -> bool:
    if old.payload == new.payload or not (old.payload and new.payload):
        return False
    try:
        return bool(pickling.loads(old.payload)[:2] == pickling.loads(new.payload)[:2])
    except Exception:  # from the user's classes, while unpickling or comparing
        return False


class _Diff(msgspec.Struct):
    """The tree that the node runs, the tree in the file, and their differences."""

    sent: msgspec.Raw
    new: WireSupervisor
    lines: list[DiffLine]
    notes: list[str]

    @property
    def changes(self) -> list[DiffLine]:
        return [line for line in self.lines if line.change != "unchanged"]


def _diff(arguments: argparse.Namespace) -> int:
    with closing(connect(arguments)) as control:
        diff = _compare(arguments, control)
    if arguments.json:
        print_json(_as_json(diff))
    return CHANGES if diff.changes else OK


def _reload(arguments: argparse.Namespace) -> int:
    restore_python_path()  # after SIGHUP, the node runs this command
    with closing(connect(arguments)) as control:
        diff = _compare(arguments, control)
        # Also without changes: a file that was put right again ends the failure in `otp status`.
        result = _apply(control, diff.sent, diff.new, arguments.timeout)
        result = result if diff.changes else Reloaded(0, 0)
    if arguments.json:
        print_json(_as_json(diff) | msgspec.to_builtins(result))
    elif not result.problem:
        print_lines(f"done: {result.changes} changes" if result.changes else "no changes")
    if result.problem:
        rest = f"; {result.done} of {result.changes} changes applied; `otp diff` shows the rest"
        return complain(FAILURE, f"otp reload: {result.problem}{rest if result.changes else ''}")
    return OK


def _scale(arguments: argparse.Namespace) -> int:
    if not 1 <= arguments.count <= REPLICAS_MAX:
        raise UsageError(f"{arguments.count}: use 1 to {REPLICAS_MAX} processes")
    with closing(ControlConnection.of(run_dir(arguments))) as control:
        declared, sent = declared_by(control, as_started=False)
        old = expanded(declared.tree)
        path = tuple(arguments.path.strip("/").removeprefix(f"{old.id}/").split("/"))
        try:
            new = scaled(old, path, arguments.count)
            before = len(spec_at(old, path).children)
        except LookupError as error:
            raise OtpError(f"{arguments.path}: {error} (`otp tree` shows all)") from None
        result = _apply(control, sent, new, arguments.timeout, ("/".join(path), arguments.count))
    if result.problem:
        return complain(FAILURE, f"otp scale: {result.problem}")
    shown = "/".join((old.id, *path))
    answer = {"path": shown, "before": before, "processes": arguments.count}
    noun = "process" if arguments.count == 1 else "processes"
    print_answer(arguments, answer, f"{shown}: {arguments.count} {noun} (was {before})")
    return OK


def _apply(
    control: ControlConnection,
    sent: msgspec.Raw,
    new: WireSupervisor,
    seconds: float,
    scale: tuple[str, int] | None = None,
) -> Reloaded:
    """Changes the tree that the node has `sent` to the new one, perhaps only by a `scale`."""
    try:
        request = new_update(scale=scale) if scale else new_update(tree=new, seen=digest(sent))
        end = carry_out(control, request, seconds)
        return Reloaded(end.changes, end.done, end.problem)
    except Undecodable:
        return reload_at_once(control, Reload(new, digest(sent)), seconds)


def _compare(arguments: argparse.Namespace, control: ControlConnection) -> _Diff:
    """Compares the file with the tree of the node. Prints the differences, unless with --json."""
    declared, sent = declared_by(control, as_started=True)
    rows: list[ProcessInfo] = control.ask(NodeInfo(), timeout=ANSWER_SECONDS_MAX)
    node, variables = rows[0], Variables(os.environ)
    with suppress(psutil.Error):  # this user may not read the environment of the node
        variables.update(psutil.Process(node.pid).environ())
    tree = tree_for(arguments, variables, declared)
    notes = [
        f"{name} has a different value in this shell; the value in the node's environment is used"
        for name in sorted(variables.used)
        if variables[name] != os.environ.get(name, variables[name])
    ]
    old = expanded(declared.tree)
    new = align(old, expanded(encode.tree(tree)))
    if unknown := unknown_fields(new, sent):
        raise OtpError(f"the node would ignore {', '.join(unknown)}: {OLDER_NODE}")
    try:
        changes = plan(old, new)
    except ValueError as error:
        text = f"{error}; stop the node with `otp stop`, then start the file with `otp run`"
        raise SpecError([Problem(text)]) from None
    notes += check_folder(arguments, node.path, declared, new)
    by_path, is_older = {row.path: row for row in rows}, not has_updates(sent)

    def restarts(change: Replace) -> bool:
        path = _joined(old, *change.supervisor, change.spec.id)
        row = by_path.get(path)
        runs = row is not None and row.state != "undefined"
        stays, finished = row is not None and (row.kept or row.waits), path in declared.finished
        return is_older or is_restarted(old, change, runs=runs, finished=finished, stays=stays)

    notes += _finished_jobs(old, changes, restarts)
    shown = lines(old, new, changes, restarts)
    diff = _Diff(sent, new, shown, notes + _notes(declared, tree.node))
    for note in diff.notes:
        print(f"otp {arguments.command}: {note}", file=sys.stderr)
    if not arguments.json:
        print_lines(*render(diff.lines, paint()))
    return diff


def _finished_jobs(
    old: WireSupervisor, changes: Sequence[AnyChange], restarts: Callable[[Replace], bool]
) -> Iterator[str]:
    """A note for each changed job that the reload would run only with `ready: exit`."""
    awaited = HealthConfig(ready=WireProbe("exit"))
    for change in changes:
        if not isinstance(change, Replace) or restarts(change):
            continue
        spec = change.spec
        if not isinstance(spec, WireChild) or spec.kind == "server":  # it cannot have this probe
            continue
        if restarts(Replace(change.supervisor, msgspec.structs.replace(spec, health=awaited))):
            yield (
                f"{_joined(old, *change.supervisor, spec.id)} has finished, so a reload does not "
                "run it again; add `ready: exit` to run it whenever it changes"
            )


def _notes(declared: Declared, written: NodeOptions | None) -> list[str]:
    """Changes in `node:` of the file; a reload cannot apply them."""
    options = start.merge(written or NodeOptions(), {})
    runs = {"listen": declared.listen, "peers": declared.peers, "preload": declared.preload}
    wanted = {"listen": options.listen, "peers": options.peers, "preload": tuple(options.preload)}
    changed = [field for field, value in wanted.items() if value and value != runs[field]]
    # Nodes store absolute paths, but older ones store them as given.
    forms = [options, with_paths(options, os.path.abspath), with_paths(options, os.path.realpath)]
    fixed = [start.fixed_options(form) for form in forms]
    known = [field for field in fixed[0] if field in declared.fixed]  # an older node lacks some
    changed += [name for name in known if all(one[name] != declared.fixed[name] for one in fixed)]
    return [f"node.{field} has changed; restart the node to apply it" for field in changed]


def _as_json(diff: _Diff) -> dict[str, object]:
    unchanged = [line.path for line in diff.lines if line.change == "unchanged"]
    return {"changes": diff.changes, "unchanged": unchanged, "notes": diff.notes}


def _scale_arguments(parser: argparse.ArgumentParser) -> None:
    text = (
        "path of a child with `replicas` or `pool`, such as thumbs, or root/thumbs as "
        "shown by `otp tree`"
    )
    parser.add_argument("path", metavar="PATH", help=text)
    parser.add_argument("count", metavar="N", type=int, help="the new number of processes")


DIFF = Command(
    arguments=(project_arguments, node_arguments),
    run=_diff,
    json="print one JSON object: changes, unchanged, notes",
    examples="""\
examples:
  otp diff                        supervisors.yaml in this folder or a parent folder
  otp diff supervisors.yaml
  otp diff supervisors.yaml --json | jq '.changes[].path'

The file is compared with the tree that the node was started from. Children that programs added at
run time are not shown, and `otp reload` keeps them.

exit codes: 0 no changes; 3 changes; 1 failure; 2 invalid arguments or an error in the file""",
)
RELOAD = Command(
    arguments=(project_arguments, timeout_argument, node_arguments),
    run=_reload,
    json="print one JSON object: changes, unchanged, notes, done, problem",
    examples="""\
examples:
  otp reload supervisors.yaml     `otp diff supervisors.yaml` shows the changes first

Removed children are shut down in reverse start order. New children are started and changed children
are restarted in start order. Each new program is on trial for its `stable_for` time (default: 1s).
A running job is allowed to finish, and a child stopped with `otp stop --keep` stays stopped.

Supervisor options (such as `strategy` and `max_restarts`) and child options such as `restart` and
`shutdown` change without a restart. Python code that the node has preloaded is not reloaded.
`${NAME}` in the file is taken from the node's environment, as it is on SIGHUP.

If --timeout expires, the node continues the reload; use `otp wait` to follow it. Ctrl-C cancels the
reload after the current process.

exit codes: 0 success; 2 the file has an error, and nothing was changed; 1 a child did not start. In
that case, the child is rolled back to its previous version, earlier changes stay applied and later
ones are skipped. The code is also 1 if FILE is not in the folder that the node was started from and
would remove a child; add --name to confirm that you mean this node. This is not needed for two
releases: folders side by side whose names are versions or timestamps, such as 41 and 42.""",
)
SCALE = Command(
    arguments=(_scale_arguments, timeout_argument, node_arguments),
    run=_scale,
    json="print one JSON object: path, before, processes",
    examples="""\
examples:
  otp scale thumbs 8              start or stop workers until the pool has 8

The remaining workers keep running. Before a worker is stopped, it has its `shutdown` time to finish
its current call. The next `otp reload` restores the number in the file.""",
)
