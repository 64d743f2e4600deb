"""Collects the fields, choices and defaults of a JSON Schema or an OpenAPI description."""

import json
from collections.abc import Iterator
from typing import Any

from tests.compat.surface.files import Name, Surface
from tests.otp.programs import run_otp

IGNORED = ("description", "title", "summary", "operationId", "info", "examples", "pattern")
"""Wording, and regular expressions: a comparison cannot tell whether one accepts less."""


def tree_fields() -> Surface:
    done = run_otp("schema")
    assert done.returncode == 0, done.stderr
    return schema_surface(("tree",), json.loads(done.stdout))


def schema_surface(name: Name, schema: dict[str, Any]) -> Surface:
    """Fields get a dot before their name, since one may be called like a keyword."""
    found: Surface = {name: {}}
    for key, value in schema.items():
        if key in IGNORED or key == "required":
            continue
        if key == "properties":
            for field, part in value.items():
                found |= schema_surface((*name, f".{field}"), part)
        elif key == "parameters":
            for part in value:
                found |= schema_surface((*name, f"({part['name']})"), part)
        elif key in ("anyOf", "oneOf"):
            found[name]["accepts"] = sorted(set(_alternatives(value)))
        elif isinstance(value, dict) and key != "default":
            found |= schema_surface((*name, key), value)
        else:
            found[name][key] = value
    required = schema.get("required")
    if required is True:
        found[name]["required"] = True
    elif required:
        for field in required:
            word = f".{field}" if field in schema.get("properties", ()) else f"has {field}"
            found.setdefault((*name, word), {})["required"] = True
    return found


def _alternatives(part: Any) -> Iterator[str]:
    """Yields all types, references and choices, however the alternatives are nested."""
    if isinstance(part, list):
        for one in part:
            yield from _alternatives(one)
    elif isinstance(part, dict):
        for key, value in part.items():
            values = value if isinstance(value, list) else [value]
            if isinstance(value, dict) or key not in ("type", "$ref", "const", "enum"):
                yield from _alternatives(value)
            else:
                yield from map(repr if key in ("const", "enum") else str, values)
