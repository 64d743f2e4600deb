"""Finds the keys under which pydantic expects fields, which are saved by their names.

pydantic's `by_name=True` cannot replace this: it needs version 2.11, and a validator that reads the
input expects the aliases.
"""

from __future__ import annotations

from typing import Any

from otp.values import models

Paths = dict[str, list[Any]]
"""For each field with an alias, the keys that lead to its value."""


def of_fields(cls: Any) -> Paths:
    """Returns the aliases of a model or a pydantic dataclass."""
    if models.config_of(cls).get("validate_by_alias") is False:
        return {}
    paths: Paths = {}
    if models.is_dataclass(cls):  # pydantic 2.7 has generated aliases only in the schema
        names = frozenset(models.declared_fields(cls))
        paths = of_records(cls).get(names, {})
    for name, field in models.declared_fields(cls).items():
        if (alias := field.validation_alias) is not None:
            first = getattr(alias, "choices", [alias])[0]
            paths[name] = getattr(first, "path", [first])
    return paths


def of_records(cls: Any) -> dict[frozenset[str], Paths]:
    """Returns the required aliases of the dataclasses and TypedDicts in a class, by their fields.

    They depend on the enclosing class, so only its core schema has them. In older versions of
    pydantic, that schema does not name the class of a TypedDict.
    """
    found: dict[frozenset[str], Paths] = {}
    todo: list[tuple[Any, Any]] = [(cls.__pydantic_core_schema__, {})]
    for schema, outer_config in todo:  # grows meanwhile, so the nearest record comes first
        if isinstance(schema, list | tuple):
            todo += [(part, outer_config) for part in schema]
        elif isinstance(schema, dict) and not isinstance(schema.get("type"), str):
            todo += [(part, outer_config) for part in schema.values()]
        elif isinstance(schema, dict):
            config = schema.get("config", outer_config)
            todo += [(schema[key], config) for key in schema if key not in ("default", "metadata")]
            if schema["type"] in ("dataclass-args", "typed-dict"):
                fields = schema["fields"]
                if isinstance(fields, list):
                    fields = {field["name"]: field for field in fields}
                takes_names = config.get("populate_by_name") or config.get("validate_by_name")
                found.setdefault(frozenset(fields), {} if takes_names else _paths_in(fields))
    return {names: paths for names, paths in found.items() if paths}


def _paths_in(fields: dict[str, Any]) -> Paths:
    paths = {}
    for name, field in fields.items():
        alias = field.get("validation_alias", name)
        if isinstance(alias, list):
            paths[name] = alias[0] if isinstance(alias[0], list) else alias
        elif alias != name:
            paths[name] = [alias]
    return paths


def applied(fields: dict[Any, Any], paths: Paths) -> dict[Any, Any]:
    """Returns fields under their aliases."""
    given = {
        models.input_name(name, paths): part for name, part in fields.items() if name not in paths
    }
    for name in paths.keys() & fields.keys():
        place = given
        for step in paths[name][:-1]:
            place = place.setdefault(step, {})
        place[paths[name][-1]] = fields[name]
    return given
