"""Describes an output by its keys and their types."""

import json
from collections import defaultdict
from typing import Any

from tests.compat.surface.files import Name, Surface

TYPES = {type(None): "null", bool: "bool", int: "number", float: "number", str: "text"}
NESTED = "nested"


def shape(name: Name, value: Any) -> Surface:
    """The items of a list share the name `[]`, or `[TYPE]` if they have the key "type"."""
    seen = defaultdict(set)

    def visit(path: Name, part: Any) -> None:
        seen[path].add(TYPES.get(type(part), NESTED))
        if isinstance(part, dict):
            for key, one in part.items():
                visit((*path, key), one)
        elif isinstance(part, list):
            for one in part:
                kind = one.get("type", "") if isinstance(one, dict) else ""
                visit((*path, f"[{kind}]"), one)

    visit(name, value)
    # Whether an optional object is also null in some item depends on the moment.
    return {
        path: {"prints": sorted(types - {"null"} if NESTED in types else types)}
        for path, types in seen.items()
    }


def json_lines(text: str) -> list[Any]:
    return [json.loads(line) for line in text.splitlines() if line.strip()]
