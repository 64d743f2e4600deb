"""`otp schema`: prints the JSON Schema of supervisors.yaml, for editors.

The schema is derived from the structs in `spec.tree`, and from the rules beside their fields. Some
errors are only found by `otp check`.
"""

from __future__ import annotations

import json
import types
import typing
from collections.abc import Mapping, Sequence
from typing import Any, Literal

import msgspec

from otp.cli.command import Command, print_answer
from otp.spec import production, tree
from otp.spec.loader import EXTENSION
from otp.spec.rules import DURATION, SIZE, TEXTS, VARIABLE, Schema, rules_of

DIALECT = "https://json-schema.org/draft/2020-12/schema"


def schema() -> Schema:
    """The schema of a YAML document with one tree."""
    definitions: dict[str, Schema] = {}
    root = _of_struct(tree.Supervisor, definitions)
    inner = root | {"properties": {k: v for k, v in root["properties"].items() if k != "node"}}
    definitions["supervisor"] = inner
    definitions["child"] = _of_struct(tree.ChildSpec, definitions)
    definitions["include"] = {
        "type": "object",
        "properties": {"include": TEXTS, "tree": TEXTS},
        "required": ["include"],
        "additionalProperties": False,
    }
    # The key that identifies the kind of a child selects its schema, for precise errors.
    any_child = _ref("supervisor")
    for key, kind in (("command", "child"), ("start", "child"), ("include", "include")):
        any_child = {"if": {"required": [key]}, "then": _ref(kind), "else": any_child}
    definitions["any_child"] = {"type": "object", **any_child}
    return {
        "$schema": DIALECT,
        "title": "otp supervision tree",
        "description": "`otp check` catches errors that this schema cannot.",
        **root,
        "properties": root["properties"] | {production.KEY: _SCALARS[bool] | {"default": False}},
        "patternProperties": {f"^{EXTENSION}": {}},
        "$defs": dict(sorted(definitions.items())),
    }


def _ref(name: str) -> Schema:
    return {"$ref": f"#/$defs/{name}"}


def _of_struct(struct: type, definitions: dict[str, Schema]) -> Schema:
    hints, rules = typing.get_type_hints(struct), rules_of(struct)
    properties: dict[str, Schema] = {}
    for field in msgspec.structs.fields(struct):
        hint, rule = hints[field.name], rules.get(field.name)
        if field.name == "children":
            schema: Schema = {"type": "array", "items": _ref("any_child")}
            schema = {"anyOf": [schema, {"type": "null"}]}
        elif rule is None or rule.schema is None:
            schema = _of_type(hint, definitions)
        elif type(None) in typing.get_args(hint):
            schema = {"anyOf": [rule.schema, {"type": "null"}]}
        else:
            schema = rule.schema
        if isinstance(field.default, bool | int | float | str):
            schema = schema | {"default": field.default}
        properties[field.name] = schema
    required = [field.name for field in msgspec.structs.fields(struct) if field.required]
    whole = {"type": "object", "properties": properties, "additionalProperties": False}
    return whole | ({"required": required} if required else {})


def _of_type(hint: Any, definitions: dict[str, Schema]) -> Schema:
    origin, arguments = typing.get_origin(hint), typing.get_args(hint)
    if origin in (typing.Union, types.UnionType):
        return _of_union(arguments, definitions)
    if origin is Literal:
        return {"anyOf": [{"enum": list(arguments)}, VARIABLE]}
    if isinstance(origin, type) and issubclass(origin, Mapping):
        return {"type": "object", "additionalProperties": _of_type(arguments[1], definitions)}
    if isinstance(origin, type) and issubclass(origin, Sequence):
        return {"type": "array", "items": _of_type(arguments[0], definitions)}
    if isinstance(hint, type) and issubclass(hint, msgspec.Struct):
        if hint.__name__ not in definitions:
            definitions[hint.__name__] = {}  # stops the recursion of nested structs
            definitions[hint.__name__] = _of_struct(hint, definitions)
        return _ref(hint.__name__)
    return _SCALARS.get(hint, {})


_SCALARS: dict[Any, Schema] = {
    bool: {"anyOf": [{"type": "boolean"}, VARIABLE]},
    int: {"anyOf": [{"type": "integer"}, VARIABLE]},
    float: {"anyOf": [{"type": "number"}, VARIABLE]},
    str: TEXTS,
    type(None): {"type": "null"},
}


def _of_union(arguments: tuple[Any, ...], definitions: dict[str, Schema]) -> Schema:
    remaining = list(arguments)
    schemas: list[Schema] = []
    for number, known in ((float, DURATION), (int, SIZE)):
        if number in remaining and str in remaining:
            remaining = [one for one in remaining if one not in (number, str)]
            schemas.append(known)
    if any(isinstance(one, type) and issubclass(one, msgspec.Struct) for one in remaining):
        # A mapping is the alternative to the struct in Python; in YAML both look the same.
        remaining = [one for one in remaining if typing.get_origin(one) is not Mapping]
    schemas += [_of_type(one, definitions) for one in remaining]
    return schemas[0] if len(schemas) == 1 else {"anyOf": schemas}


SCHEMA = Command(
    arguments=(),
    run=lambda arguments: print_answer(arguments, schema(), json.dumps(schema(), indent=2)),
    json="print the schema on one line",
    examples="""\
examples:
  otp schema > supervisors.schema.json

Editors with the YAML language server use the schema if this is the first line of supervisors.yaml:
  # yaml-language-server: $schema=supervisors.schema.json""",
)
