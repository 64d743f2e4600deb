"""Changes the tree of a running node: compare, reload and scale."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress

import msgspec
from msgspec.structs import replace

from otp.client.control.declared_tree import (
    declared_by,
    require_known_fields,
)
from otp.client.control.diff import (
    DiffLine,
    finished_jobs,
    joined,
    lines,
)
from otp.client.control.inherit_env import withheld_notes
from otp.client.control.last_output import with_check_output
from otp.client.control.limits import ANSWER_SECONDS_MAX, NAMES_MAX
from otp.client.control.node_code import node_environ, searching, usable_origin
from otp.client.control.production import production_notes
from otp.client.control.run_options import RunOptions
from otp.client.control.running_code import has_workers, notes_for_start
from otp.client.control.selection import declared_entries
from otp.client.control.singletons import (
    encode_for,
    removal_notes,
    scale_notes,
    standby_paths,
    untested_notes,
)
from otp.client.control.start_check import NodeExited, NotUp, confirm_start
from otp.client.control.updates import carry_out, new_update, warnings_of
from otp.client.control.variables import Variables
from otp.client.nodes.control_connection import ControlConnection
from otp.client.starting.fixed_options import cluster_of
from otp.core import pickling
from otp.core.errors import OtpError, Problem, SpecError
from otp.core.protocol.release import CodeError
from otp.core.requests import Declared, NodeInfo, ProcessInfo, Reloaded, UpdateCode
from otp.core.system.typed_paths import absolute, rebased
from otp.core.tree import (
    WireChild,
    WireSupervisor,
    walk,
)
from otp.releases.folders import are_releases
from otp.spec.code_path import worker_folders
from otp.spec.diff import (
    Replace,
    changes_placement,
    digest,
    is_restarted,
    merged,
    parse_count,
    plan,
    scaled,
    spec_at,
)
from otp.spec.paths import SCALE, select_one, with_parents
from otp.spec.replicas import INDEX, expanded
from otp.spec.tree import NodeOptions, Supervisor


def align(old: WireSupervisor, new: WireSupervisor) -> WireSupervisor:
    """The new tree, with the old payload of each child whose `start` and `args` are equal.

    Equal values can have different pickles, which would restart the child. This unpickles both
    payloads, so only the command may do it, never the node.
    """

    def child(was: WireChild, now: WireChild) -> WireChild:
        return replace(now, payload=was.payload) if _equal_payload(was, now) else now

    return merged(old, new, child)


def _equal_payload(old: WireChild, new: WireChild) -> bool:
    if old.payload == new.payload or not (old.payload and new.payload):
        return False
    try:
        return bool(pickling.loads(old.payload)[:2] == pickling.loads(new.payload)[:2])
    except Exception:  # from the user's classes, while unpickling or comparing
        return False


class Diff(msgspec.Struct):
    """The tree that the node runs, the tree in the file, and their differences."""

    sent: msgspec.Raw
    new: WireSupervisor
    lines: list[DiffLine]
    notes: list[str]
    declared: Declared
    options: NodeOptions | None
    changes_production: bool = False

    @property
    def changes(self) -> list[DiffLine]:
        return [line for line in self.lines if line.change != "unchanged"]


class Scaled(msgspec.Struct, frozen=True):
    """The full path of a scaled child, and its number of processes before and now."""

    path: str
    before: int
    processes: int


def scale(
    control: ControlConnection,
    path: str,
    count: int | str,
    seconds: float,
    on_cancel: Callable[[], None] = lambda: None,
    on_note: Callable[[str], object] = lambda note: None,
) -> Scaled:
    """Sets the number of processes of a child with `replicas` or `pool`. Raises OtpError.

    Text with a sign, such as "+2", changes the number that the child has when it is its turn.
    """
    try:
        number, is_change = parse_count(count)
    except ValueError as error:
        raise OtpError(str(error)) from None
    declared, _ = declared_by(control, as_started=False)
    old = expanded(declared.tree)
    rows: list[ProcessInfo] = control.ask(NodeInfo(), timeout=ANSWER_SECONDS_MAX)
    try:
        if (found := select_one(path, declared_entries(old, rows), SCALE)) is None:
            raise LookupError("the declared tree has no such child")
        ids = tuple(found.short.split("/")) if found.short else ()
        scaled(old, ids, 1)  # only to check the path
        before = len(spec_at(old, ids).children)
    except LookupError as error:
        raise OtpError(f"{path}: {error} (`otp tree` shows all)") from None
    address = "/".join(ids)
    request = new_update(scale=(address, count if is_change else number or "0"))
    after = before + number if is_change else number
    began = time.time()
    end = carry_out(control, request, seconds, on_cancel=on_cancel)
    if end.problem:
        raise OtpError(end.problem)

    before, after = end.scaled or (before, after)
    added = [joined(old, *ids, str(index)) for index in range(before, after)]
    confirm_start(control, added, began)
    for note in scale_notes(declared, rows, joined(old, *ids)):
        on_note(note)
    return Scaled(joined(old, *ids), before, after)


def reload(
    control: ControlConnection,
    diff: Diff,
    seconds: float,
    on_cancel: Callable[[], None] = lambda: None,
    *,
    new_code: bool = False,
    skip_data_check: bool = False,
    on_note: Callable[[str], None] = lambda note: None,
) -> Reloaded:
    """Applies the result of `compare`. A failed change is returned as `problem`, not raised."""
    began = time.time()
    # Also without changes: a file that was put right again ends the failure in `otp status`.
    update = new_update(tree=diff.new, seen=digest(diff.sent))
    request = UpdateCode(update, skip_data_check) if new_code else update
    end = carry_out(control, request, seconds, on_cancel=on_cancel)
    for note in warnings_of(end):
        on_note(note)

    result = Reloaded(end.changes, end.done, with_check_output(end.problem, end))
    if not result.problem:
        # The node has tried the programs that it has replaced one by one, but no others.
        specs = walk(expanded(diff.new), f"{diff.new.id}/")
        groups = {path for path, spec, _ in specs if isinstance(spec, WireSupervisor)}
        started = [
            line.path
            for line in diff.changes
            if line.change == "add" or (line.change == "restart" and line.path in groups)
        ]
        try:
            confirm_start(control, started, began)
        except (NotUp, NodeExited) as error:
            result = replace(result, problem=str(error))
    if diff.changes and not result.problem and cluster_of(diff.declared) is not None:
        rows = control.ask(NodeInfo(), timeout=ANSWER_SECONDS_MAX)
        for note in untested_notes(rows, (line.path for line in diff.changes)):
            on_note(note)
    return result if diff.changes else Reloaded(0, 0)


def extent_of(failed: Reloaded) -> str:
    """Says how much a failed reload has applied, or returns ""."""
    if not failed.changes:
        return ""
    text = f"{failed.done} of {failed.changes} changes applied"
    return text if failed.done == failed.changes else f"{text}; `otp diff` shows the rest"


def code_notes(control: ControlConnection, diff: Diff, *, new_code: bool) -> list[str]:
    """Returns a note if the reload does not load the code that the user may expect."""
    started = [line.path for line in diff.lines if line.change in ("add", "restart")]
    starts_workers = has_workers(diff.new, started)
    if new_code and not starts_workers:
        return ["this reload starts no Python worker; `otp deploy` gives new code to all of them"]
    if new_code or not starts_workers:
        return []
    rows = control.ask(NodeInfo(), timeout=ANSWER_SECONDS_MAX)
    added = [line.path for line in diff.lines if line.change == "add"]
    return notes_for_start(control, diff.new, rows, started, adds=has_workers(diff.new, added))


def compare(
    control: ControlConnection,
    load: Callable[[Mapping[str, str]], Supervisor],
    check: Callable[[str, Declared, WireSupervisor], list[str]] = lambda *_: [],
) -> Diff:
    """Compares the node's tree with the one that `load` builds from the node's environment.

    `check` gets the node's name and both trees, and returns more notes or raises.
    Raises OtpError, or SpecError for a tree that the node cannot change to.
    """
    declared, sent = declared_by(control, as_started=True)
    rows: list[ProcessInfo] = control.ask(NodeInfo(), timeout=ANSWER_SECONDS_MAX)
    node, variables = rows[0], Variables(os.environ)
    with suppress(CodeError):  # this user may not read the environment of the node
        variables.update(node_environ(control))
    origin = usable_origin(control, declared)
    old = expanded(declared.tree)
    with searching(origin.path if origin else ()):
        tree = RunOptions.of(declared.fixed).applied_to(load(variables))
        new = align(old, encode_for(declared, tree))
        if origin and (folders := worker_folders(tree, origin.release)):
            text = f"the node does not look for modules in {folders[0]}"
            raise SpecError([Problem(f"{text}; restart the node to add this folder")])
    about_production = production_notes(declared, tree)
    notes = variables.notes(os.environ) + about_production + withheld_notes(declared, tree)
    new = spelled_like(old, new, declared.folder)
    require_known_fields(declared, new, sent)
    try:
        changes = plan(old, new)
    except ValueError as error:
        text = f"{error}; stop the node with `otp stop`, then start the file with `otp run`"
        raise SpecError([Problem(text)]) from None
    notes += check(node.path, declared, new)
    notes += removal_notes(declared, new)
    by_path = {row.path: row for row in rows}
    standbys = standby_paths(rows)

    def restarts(change: Replace) -> bool:
        path = joined(old, *change.supervisor, change.spec.id)
        if standbys.intersection(with_parents(path)):
            was = spec_at(old, (*change.supervisor, change.spec.id))
            if not changes_placement(was, change.spec):
                return False
        row = by_path.get(path)
        runs = row is not None and row.state != "undefined"
        stays, finished = row is not None and (row.kept or row.waits), path in declared.finished
        return is_restarted(old, change, runs=runs, finished=finished, stays=stays)

    notes += finished_jobs(old, changes, restarts)
    running = {row.path for row in rows if row.state != "undefined"}
    diff_lines = lines(old, new, changes, restarts, running.__contains__)
    return Diff(sent, new, diff_lines, notes, declared, tree.node, bool(about_production))


# ---------------------------------------------------------------- spelling
# A project's folder may be reached with or without a link. That is no change of its tree.


def spelled_like(old: WireSupervisor, new: WireSupervisor, folder: str) -> WireSupervisor:
    """Returns `new` with the paths of `old`, where they differ only in the way to the project.

    `folder` is that of the node's file. This shell may have come there by another link, or by
    none.
    """
    ways = {folder} if folder else set()
    with suppress(FileNotFoundError):  # the current folder was deleted
        ways.add(absolute())
    real = {way: os.path.realpath(way) for way in ways}

    def variants(path: str) -> set[str]:
        return {path, *(rebased(path, way, target) for way, target in real.items())}

    def is_same(path: str, other: str) -> bool:
        return bool(variants(path) & variants(other))

    def child(was: WireChild, now: WireChild) -> WireChild:
        if is_same(was.cwd, now.cwd):
            now = replace(now, cwd=was.cwd)
        if was.limits and now.limits and is_same(was.limits.stdin, now.limits.stdin):
            now = replace(now, limits=replace(now.limits, stdin=was.limits.stdin))
        if was.env_file and now.env_file and len(was.env_file.files) == len(now.env_file.files):
            pairs = zip(was.env_file.files, now.env_file.files, strict=True)
            if all(a.required == b.required and is_same(a.path, b.path) for a, b in pairs):
                now = replace(now, env_file=replace(was.env_file, values=now.env_file.values))
        return now

    return merged(old, new, child)


# ---------------------------------------------------------------- other project
# Keeps a reload with the file of another project from removing a node's children.


def check_project(
    file: str, node: str, declared: Declared, new: WireSupervisor, remedy: str
) -> list[str]:
    """Returns a note if the file is not in the folder of the node's own file.

    It may be a new release, or another project. With a `remedy`, raises OtpError if the reload
    would remove a child, unless the names of the folders show that it is a release.
    """
    if not declared.folder or not os.path.exists(file):
        return []
    folder = os.path.dirname(os.path.abspath(file))
    if os.path.realpath(folder) == os.path.realpath(declared.folder):
        return []
    note = f"node {node} was started from {declared.folder}, but this file is in {folder}"
    if new.id == declared.tree.id and are_releases(folder, declared.folder):
        return [note]
    staying = {*_children(new, new.id)}
    removed = [path for path in _children(declared.tree, new.id) if path not in staying]
    if removed and remedy:
        names = ", ".join(removed[:NAMES_MAX]) + (", .." if removed[NAMES_MAX:] else "")
        raise OtpError(f"{note} and would remove {names}; if you mean this node, {remedy}")
    return [note]


def _children(tree: WireSupervisor, path: str) -> Iterator[str]:
    """The paths below a supervisor. The replicas of a child count as one."""
    for below, child, _ in walk(tree, f"{path}/"):
        if isinstance(child, WireSupervisor) or INDEX not in child.env:
            yield below
