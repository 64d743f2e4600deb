"""Reads the tree that a node runs, and finds the fields of a new tree that it would ignore."""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache
from typing import Any

import msgspec

from otp.client.control import previous_release
from otp.client.control.limits import ANSWER_SECONDS_MAX
from otp.client.nodes.control_connection import ControlConnection
from otp.core.errors import OtpError
from otp.core.messages import Request
from otp.core.requests import (
    Declared,
)
from otp.core.tree import WireSupervisor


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


def require_known_fields(declared: Declared, tree: WireSupervisor, sent: msgspec.Raw) -> None:
    """Raises OtpError if the node that has `sent` its own tree would ignore a field of this one."""
    previous_release.require_withholding(declared, tree)
    previous_release.require_checking(declared, tree)
    if unknown := unknown_fields(tree, sent):
        raise OtpError(
            f"the node would ignore {', '.join(unknown)}, since it is older than the command; "
            "upgrade or restart it first"
        )


def unknown_fields(tree: WireSupervisor, sent: msgspec.Raw) -> list[str]:
    """Returns the fields of a tree that a node would ignore. `sent` is the tree that it has sent.

    A node sends all fields that it knows, also with their defaults. It leaves out only those of an
    env file, and those that are `UNSET`.
    """
    known: dict[str, set[str]] = {}
    for name, fields in _structs(msgspec.msgpack.decode(sent), ""):
        known.setdefault(name, set()).update(fields)
    known.pop("env_file", None)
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
            if fields is None or field_info.name in fields or field_info.default is msgspec.UNSET:
                yield from _unknown(inner, field_info.name, known)
            elif inner not in (field_info.default, {}):
                yield field_info.name
