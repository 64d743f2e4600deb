"""Fallbacks for a node that was started before `otp` was upgraded, and knows no updates."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from functools import cache
from typing import Any

import msgspec

from otp.client.control.inherit_env import knows_field, stating
from otp.client.control.limits import ANSWER_SECONDS_MAX, STABLE_SECONDS
from otp.client.control.selection import Selection
from otp.client.control.updates import OLDER_NODE, OnEvent, carry_out, new_update, warnings_of
from otp.client.control_connection import ControlConnection
from otp.core import phrases
from otp.core.errors import Disconnected, OtpError, SupervisorError, Undecodable
from otp.core.messages import Request
from otp.core.paths import is_within
from otp.core.requests import (
    ChildInfo,
    ChildNews,
    Declared,
    KillProcess,
    NodeInfo,
    ProcessInfo,
    Reload,
    Reloaded,
    RestartChild,
    TerminateChild,
    UpdateCode,
)
from otp.core.states import state_name
from otp.core.tree import WireChild, WireSupervisor, has_singleton, walk
from otp.spec.diff import digest
from otp.spec.groups import uses_update_group


def stop_and_start(
    control: ControlConnection,
    groups: Sequence[Sequence[Selection]],
    *,
    rolling: bool,
    pause: float,
    seconds: float,
    on_event: OnEvent,
) -> None:
    """Restarts children as `Update` does, but without trials and rollbacks. Raises OtpError."""
    deadline = time.monotonic() + seconds

    def ask(request: object, child: Selection) -> Any:
        path, left = child.row.path, max(deadline - time.monotonic(), 0.001)
        try:
            return control.ask(request, to=child.supervisor or "/", timeout=left)
        except SupervisorError as error:
            why = error.detail or error.reason
            problem = f"{path} {phrases.DID_NOT_START}: {why}; see `otp logs {path}`"
            raise OtpError(problem) from error
        except OtpError as error:
            text = f"{error}; if {path} is stopped, `otp start {path}` starts it"
            raise OtpError(text) from error

    for number, group in enumerate(groups):
        time.sleep(pause if number else 0.0)
        row, is_over = group[0].row, False
        if rolling and row.reload_signal and row.pid:
            control.ask(KillProcess(row.process, row.reload_signal))
            on_event(ChildNews(row.path, "reloading", row.pid))
        else:
            for child in reversed(group):
                ask(TerminateChild(child.id), child)
                on_event(ChildNews(child.row.path, "stopped"))
            for child in group:
                info: ChildInfo = ask(RestartChild(child.id), child)
                is_over = info.state == "undefined"
                on_event(ChildNews(child.row.path, "finished" if is_over else "started", info.pid))
        if rolling and not is_over:
            _watch_programs(control, row.path)
        deadline += pause + STABLE_SECONDS


def _watch_programs(control: ControlConnection, path: str) -> None:
    """Raises OtpError if a program at this path or below exits soon, as a broken one does."""

    def programs() -> list[ProcessInfo]:
        rows = control.ask(NodeInfo(), timeout=ANSWER_SECONDS_MAX)
        return [r for r in rows if r.type == "program" and is_within(r.path, path)]

    time.sleep(STABLE_SECONDS if programs() else 0.0)
    for row in programs():
        name = state_name(row)
        is_new = name == "running" and time.time() - row.started < STABLE_SECONDS
        has_ended = name == "finished" and row.path == path
        if (is_new and not row.next_start) or has_ended or name in ("restarting", "failed"):
            raise OtpError(f"{row.path} exited again: {row.last_exit}; see `otp logs {row.path}`")


class _GetBytes(Request[msgspec.Raw], frozen=True, tag="otp.GetDeclared"):
    """`GetDeclared`, whose reply is not decoded."""

    as_started: bool


class _Sent(msgspec.Struct, frozen=True):
    """The tree in a reply to `GetDeclared`, still encoded."""

    tree: msgspec.Raw


def declared_by(control: ControlConnection, *, as_started: bool) -> tuple[Declared, msgspec.Raw]:
    """Returns what `GetDeclared` does, and the tree in the bytes of the node.

    Only these have the digest that the node expects: its version may know other fields.
    """
    reply = control.ask(_GetBytes(as_started), timeout=ANSWER_SECONDS_MAX)
    decode = msgspec.msgpack.decode
    return decode(reply, type=Declared), decode(reply, type=_Sent).tree


def change_tree(
    control: ControlConnection,
    sent: msgspec.Raw,
    new: WireSupervisor,
    seconds: float,
    on_cancel: Callable[[], None],
    scale: tuple[str, int] | None = None,
    *,
    new_code: bool = False,
    skip_data_check: bool = False,
    on_note: Callable[[str], None] = lambda note: None,
) -> Reloaded:
    """Changes the tree that the node has `sent` to the new one, perhaps only by a `scale`."""
    try:
        update = new_update(scale=scale) if scale else new_update(tree=new, seen=digest(sent))
        request = UpdateCode(update, skip_data_check) if new_code else update
        end = carry_out(control, request, seconds, on_cancel=on_cancel)
        for note in warnings_of(end):
            on_note(note)
        return Reloaded(end.changes, end.done, end.problem)
    except Undecodable:
        return _reload_at_once(control, Reload(new, digest(sent)), seconds)


def _reload_at_once(control: ControlConnection, request: Reload, seconds: float) -> Reloaded:
    """Reloads with the one request that such a node has for it. Raises OtpError."""
    try:
        result: Reloaded = control.ask(request, timeout=seconds)
        return result
    except Disconnected as error:
        raise OtpError("the node exited during the reload") from error
    except OtpError as error:
        text = (
            f"not finished after {seconds:g} s; the node continues, and `otp diff` shows the "
            "remaining changes"
        )
        raise OtpError(text) from error


def has_updates(sent: msgspec.Raw) -> bool:
    """Returns whether the node that has sent this tree knows updates."""
    return "update" in msgspec.msgpack.decode(sent, type=dict[str, msgspec.Raw])


class _RowBytes(Request[msgspec.Raw], frozen=True, tag="otp.NodeInfo"):
    """`NodeInfo`, whose reply is not decoded."""


def require_known_fields(
    control: ControlConnection, tree: WireSupervisor, sent: msgspec.Raw
) -> None:
    """Raises OtpError if the node that has `sent` its own tree would ignore a field of this one."""
    require_withholding(control, tree)
    unknown = set(unknown_fields(tree, sent))
    if any(isinstance(spec, WireChild) and spec.fork is not None for _, spec, _ in walk(tree)):
        # The node's tree may have no child that shows the field. `start_method` came with it.
        rows = msgspec.msgpack.decode(control.ask(_RowBytes(), timeout=ANSWER_SECONDS_MAX))
        if "start_method" not in rows[0]:
            unknown.add("fork")
    if has_singleton(tree) and "singleton" not in msgspec.msgpack.decode(sent):
        unknown.add("singleton")
    unknown -= {"group", "recycle", "retries", "inherit_env"}  # a node omits them while unset
    if would_ignore_recycle(control, tree):
        unknown.add("recycle")
    if uses_update_group(tree) and not declared_by(control, as_started=False)[0].has_update_groups:
        unknown.add("update.group")
    if unknown:
        raise OtpError(f"the node would ignore {', '.join(sorted(unknown))}: {OLDER_NODE}")


def require_withholding(control: ControlConnection, tree: WireSupervisor) -> None:
    """Raises OtpError if a child has `inherit_env: false`, and the node would ignore that."""
    if stating(tree, False) and not knows_field(declared_by(control, as_started=False)[0]):
        raise OtpError(
            "the node would ignore `inherit_env: false`, since it is older than the command; "
            "upgrade or restart it first, and write `inherit_env: true` until then"
        )


def would_ignore_recycle(control: ControlConnection, tree: WireSupervisor) -> bool:
    """Returns whether a child of this tree has `recycle`, and the node does not know that field."""
    if not any(getattr(spec, "recycle", None) is True for _, spec, _ in walk(tree)):
        return False
    return not declared_by(control, as_started=False)[0].has_recycle


def unknown_fields(tree: WireSupervisor, sent: msgspec.Raw) -> list[str]:
    """Returns the fields of a tree that a node would ignore. `sent` is the tree that it has sent.

    A node sends all fields that it knows, also with their defaults, except those of an env file.
    """
    known: dict[str, set[str]] = {}
    for name, fields in _structs(msgspec.msgpack.decode(sent), ""):
        known.setdefault(name, set()).update(fields)
    known.pop("env_file", None)
    if not has_updates(sent):  # its tree may have no child that shows the others
        known.setdefault("child", {*WireChild.__struct_fields__} - {"socket", "update"})
        known["env_file"] = {"path", "values"}
    return sorted({*_unknown(tree, "", known)})


_fields_of = cache(msgspec.structs.fields)


def _structs(value: Any, field: str) -> Iterator[tuple[str, list[str]]]:
    """The names of the fields in each map, with its tag, or else the field that has it."""
    if isinstance(value, list):
        for item in value:
            yield from _structs(item, field)
    elif isinstance(value, dict) and field not in ("env", "values", "rlimits"):
        yield value.get("type", field), [*value]
        for name, inner in value.items():
            yield from _structs(inner, name)


def _unknown(value: Any, field: str, known: dict[str, set[str]]) -> Iterator[str]:
    if isinstance(value, tuple):
        for item in value:
            yield from _unknown(item, field, known)
    elif isinstance(value, msgspec.Struct):
        fields = known.get(str(value.__struct_config__.tag or field))
        for field_info in _fields_of(type(value)):
            inner = getattr(value, field_info.name)
            if fields is None or field_info.name in fields:
                yield from _unknown(inner, field_info.name, known)
            elif inner not in (field_info.default, {}):
                yield f"{field} as a list" if field == "env_file" else field_info.name
