"""Describes the election file and node.yaml, from the structs into which they are read."""

from __future__ import annotations

import types
import typing
from collections.abc import Iterable
from typing import Any, Final

import msgspec

import otp
from ballot.cluster.node import NodeFile, SiteOptions
from ballot.cluster.records import EtcdOptions
from ballot.election.messages import Rules
from ballot.election.validation import PRESCRIBED_RULES
from ballot.office.draft import election_file
from docs.references import markdown as md
from docs.references import source

SECTIONS: Final[dict[type, str]] = {
    Rules: "[rules](#rules)",
    election_file.Person: "[candidate](#candidates)",
    election_file.PaperQuestion: "[questions](#questions)",
    SiteOptions: "[mapping](#web)",
    EtcdOptions: "[mapping](#etcd)",
    otp.TlsFiles: "[mapping](#tls)",
}
"""Links to the sections that describe nested structs."""
_AUTOMATIC_RULES: Final = frozenset(
    ["duplicate", "winner", "blank", "transfer", "strength", "casting_vote", "bloc", "vacant_seats"]
)
"""Nobody needs to set these rules, so the page lists only their values."""
_SIMPLE: Final = {str: "string", int: "integer", float: "number", bool: "`true` or `false`"}


def election_regions() -> dict[str, str]:
    """Returns the tables of the election file."""
    question = election_file.FileQuestion.__struct_fields__
    rules = list(source.fields(Rules))
    automatic = [(f"`{f.name}`", _type(f.type)) for f in rules if f.name in _AUTOMATIC_RULES]
    methods = [
        (f"`{method}`", ", ".join(f"`{rule}: {_yaml(value)}`" for rule, value in own.items()))
        for method, own in PRESCRIBED_RULES.items()
        if own
    ]
    return {
        "file with people": _table(source.fields(election_file.PaperFile)),
        "file with credentials": _table(source.fields(election_file.ElectionFile, omit=question)),
        "question": _table(source.fields(election_file.PaperQuestion)),
        "candidate": _table(source.fields(election_file.Person)),
        "methods": md.table(("method", "defaults that differ"), methods),
        "rules": _table(f for f in rules if f.name not in _AUTOMATIC_RULES),
        "automatic rules": md.table(("field", "type"), automatic),
    }


def node_regions() -> dict[str, str]:
    """Returns the tables of node.yaml."""
    tls = source.docstring(otp.TlsFiles)  # its fields are described in sentences
    if missing := [name for name in otp.TlsFiles.__struct_fields__ if f"`{name}`" not in tls]:
        raise md.Incomplete(f"the docstring of otp.TlsFiles does not describe `{missing[0]}`")
    return {
        "node": _table(source.fields(NodeFile)),
        "tls": source.prose(tls),
        "etcd": _table(source.fields(EtcdOptions)),
        "web": _table(source.fields(SiteOptions)),
    }


def _table(fields: Iterable[source.Field]) -> str:
    rows = [(f"`{f.name}`", _type(f.type), _default(f), md.escape(f.meaning)) for f in fields]
    return md.table(("field", "type", "default", "meaning"), rows)


def _type(kind: Any) -> str:
    """Describes a type in the terms of YAML."""
    origin, parts = typing.get_origin(kind), typing.get_args(kind)
    if origin in (typing.Union, types.UnionType):
        return md.one_of([_type(p) for p in parts if p not in (types.NoneType, msgspec.UnsetType)])
    if origin is typing.Literal:
        return md.one_of([f"`{part}`" for part in parts])
    if origin is tuple:
        return "list of strings" if parts[0] is str else f"list of {_type(parts[0])}"
    if origin is dict:
        return "mapping" if parts[1] is str else f"mapping; each value is a {_type(parts[1])}"
    if (known := _SIMPLE.get(kind) or SECTIONS.get(kind)) is None:
        raise md.Incomplete(f"{kind} has no section: add one to the page, and to {__name__}")
    return known


def _default(field: source.Field) -> str:
    if field.default is msgspec.NODEFAULT:
        return "required"
    is_empty = field.default in (None, msgspec.UNSET, "", (), {})
    return "" if is_empty or type(field.default) in SECTIONS else f"`{_yaml(field.default)}`"


def _yaml(value: object) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)
