"""Changes the tree of a running node: compare, reload and scale."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from contextlib import suppress

import msgspec
import psutil

from otp.client.control.diff import (
    DiffLine,
    finished_jobs,
    joined,
    lines,
)
from otp.client.control.limits import ANSWER_SECONDS_MAX
from otp.client.control.node_code import searching, usable_origin
from otp.client.control.older_nodes import change_tree, declared_by, has_updates, unknown_fields
from otp.client.control.run_options import RunOptions
from otp.client.control.running_code import has_workers, notes_for_start
from otp.client.control.selection import declared_entries
from otp.client.control.spelling import spelled_like
from otp.client.control.updates import OLDER_NODE, carry_out, new_update
from otp.client.control.variables import Variables
from otp.client.control_connection import ControlConnection
from otp.core import pickling
from otp.core.errors import OtpError, Problem, SpecError, Undecodable
from otp.core.requests import Declared, NodeInfo, ProcessInfo, Reloaded
from otp.core.tree import (
    WireChild,
    WireSupervisor,
)
from otp.spec import encode
from otp.spec.code_path import worker_folders
from otp.spec.diff import (
    Replace,
    is_restarted,
    parse_count,
    plan,
    scaled,
    spec_at,
)
from otp.spec.paths import SCALE, select_one
from otp.spec.replicas import expanded
from otp.spec.tree import NodeOptions, Supervisor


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


class Diff(msgspec.Struct):
    """The tree that the node runs, the tree in the file, and their differences."""

    sent: msgspec.Raw
    new: WireSupervisor
    lines: list[DiffLine]
    notes: list[str]
    declared: Declared
    options: NodeOptions | None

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
) -> Scaled:
    """Sets the number of processes of a child with `replicas` or `pool`. Raises OtpError.

    Text with a sign, such as "+2", changes the number that the child has when it is its turn.
    """
    try:
        number, is_change = parse_count(count)
    except ValueError as error:
        raise OtpError(str(error)) from None
    declared, sent = declared_by(control, as_started=False)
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
    try:
        end = carry_out(control, request, seconds, on_cancel=on_cancel)
        problem = end.problem
        before, after = end.scaled or (before, after)
    except Undecodable:  # an older node takes only the final number, and not 0
        if after == 0:
            raise OtpError(f"cannot scale to 0: {OLDER_NODE}") from None
        try:
            new = scaled(old, ids, count)
        except ValueError as error:
            raise OtpError(f"{joined(old, *ids)}: {error}") from None
        problem = change_tree(control, sent, new, seconds, on_cancel, (address, after)).problem
    if problem:
        raise OtpError(problem)
    return Scaled(joined(old, *ids), before, after)


def reload(
    control: ControlConnection,
    diff: Diff,
    seconds: float,
    on_cancel: Callable[[], None] = lambda: None,
    *,
    new_code: bool = False,
    skip_data_check: bool = False,
) -> Reloaded:
    """Applies the result of `compare`. A failed change is returned as `problem`, not raised."""
    # Also without changes: a file that was put right again ends the failure in `otp status`.
    result = change_tree(
        control,
        diff.sent,
        diff.new,
        seconds,
        on_cancel,
        new_code=new_code,
        skip_data_check=skip_data_check,
    )
    return result if diff.changes else Reloaded(0, 0)


def code_notes(control: ControlConnection, diff: Diff, *, new_code: bool) -> list[str]:
    """Returns a note if the reload does not load the code that the user may expect."""
    started = [line.path for line in diff.lines if line.change in ("add", "restart")]
    starts_workers = has_workers(diff.new, started)
    if new_code and not starts_workers:
        return ["this reload starts no Python worker; `otp deploy` gives new code to all of them"]
    if new_code or not starts_workers:
        return []
    rows = control.ask(NodeInfo(), timeout=ANSWER_SECONDS_MAX)
    return notes_for_start(control, diff.new, rows, started)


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
    with suppress(psutil.Error):  # this user may not read the environment of the node
        variables.update(psutil.Process(node.pid).environ())
    origin = usable_origin(control, declared)
    old = expanded(declared.tree)
    with searching(origin.path if origin else ()):
        tree = RunOptions.of(declared.fixed).applied_to(load(variables))
        new = align(old, expanded(encode.tree(tree)))
        if origin and (folders := worker_folders(tree, origin.release)):
            text = f"the node does not look for modules in {folders[0]}"
            raise SpecError([Problem(f"{text}; restart the node to add this folder")])
    notes = variables.notes(os.environ)
    new = spelled_like(old, new, declared.folder)
    if unknown := unknown_fields(new, sent):
        raise OtpError(f"the node would ignore {', '.join(unknown)}: {OLDER_NODE}")
    try:
        changes = plan(old, new)
    except ValueError as error:
        text = f"{error}; stop the node with `otp stop`, then start the file with `otp run`"
        raise SpecError([Problem(text)]) from None
    notes += check(node.path, declared, new)
    by_path, is_older = {row.path: row for row in rows}, not has_updates(sent)

    def restarts(change: Replace) -> bool:
        path = joined(old, *change.supervisor, change.spec.id)
        row = by_path.get(path)
        runs = row is not None and row.state != "undefined"
        stays, finished = row is not None and (row.kept or row.waits), path in declared.finished
        return is_older or is_restarted(old, change, runs=runs, finished=finished, stays=stays)

    notes += finished_jobs(old, changes, restarts)
    shown = lines(old, new, changes, restarts)
    return Diff(sent, new, shown, notes, declared, tree.node)
