"""Takes pydantic 2 models apart for `encode`, and rebuilds them for `decode`.

Encoding starts in `ValueEncoder._model`. This module never imports pydantic, since any program that
has a model has already done so.

A model is a map by field name, like a dataclass, so aliases can change without affecting saved
data. Each nested model has its own map, which is complete by itself.
"""

from __future__ import annotations

import sys
from typing import Any

import msgspec

from otp.core.msgpack_check import encoded
from otp.values.errors import field_step, item_step, mismatch

UNSET = "otp.unset"
"""Lists the fields that nobody has set. Without it, a partial update would overwrite data."""


def is_model(cls: type) -> bool:
    """Whether this is the class of a model."""
    return hasattr(cls, "__pydantic_root_model__")


def is_root(cls: Any) -> bool:
    """Whether a model is a `RootModel`, whose encoding is that of its only field."""
    return bool(cls.__pydantic_root_model__)


def is_secret(cls: Any) -> bool:
    """Whether this is a class such as `SecretStr`, which pydantic serialises as asterisks."""
    return hasattr(cls, "get_secret_value")


def field_types(cls: Any) -> dict[str, Any]:
    """Returns the annotations of a model's fields."""
    cls.model_rebuild(raise_errors=False)  # resolves classes that were defined after it
    return {name: field.annotation for name, field in cls.model_fields.items()}


def field_values(model: Any) -> dict[str, Any]:
    """Returns the declared and the extra fields, without cached properties."""
    own = vars(model)
    declared = {name: own[name] for name in type(model).model_fields if name in own}
    return declared | (model.model_extra or {})


def unset_fields(model: Any) -> list[str]:
    """Returns the fields that `exclude_unset` would leave out."""
    given = model.model_fields_set
    cls = type(model)
    return [] if is_root(cls) else [name for name in cls.model_fields if name not in given]


def serialized(model: Any, name: str, mode: str) -> Any:
    """Returns a field as the model's serialisers write it, or UNSET of msgspec if they do not."""
    options = {"mode": mode, "by_alias": False, "round_trip": True, "warnings": False}
    try:
        if is_root(type(model)):
            return model.model_dump(**options)
        return model.model_dump(include={name}, **options)[name]
    except (ValueError, TypeError, KeyError):
        return msgspec.UNSET


def input_paths(cls: Any) -> dict[str, list[Any]]:
    """Returns where validation looks for each field that has an alias."""
    if cls.model_config.get("validate_by_alias") is False:
        return {}
    paths = {}
    for name, field in cls.model_fields.items():
        if (alias := field.validation_alias) is not None:
            first = getattr(alias, "choices", [alias])[0]
            paths[name] = getattr(first, "path", [first])
    return paths


def from_fields(cls: Any, fields: dict[Any, Any], paths: dict[str, list[Any]]) -> Any:
    """Builds a model from its map, whose parts have been decoded. Raises SerializationError."""
    unset = msgspec.convert(fields.pop(UNSET, []), list[str])
    declared = cls.model_fields
    for name in declared.keys() & fields.keys() & set(unset):
        # pydantic does not validate defaults, and some would fail or change.
        default = encoded(declared[name].default)
        if default is not None and default == encoded(fields[name]):
            del fields[name]
    given = {name: value for name, value in fields.items() if name not in paths}
    for name in paths.keys() & fields.keys():
        place = given
        for step in paths[name][:-1]:
            place = place.setdefault(step, {})
        place[paths[name][-1]] = fields[name]
    model = validated(cls, given)
    model.model_fields_set.difference_update(unset)
    return model


def validated(cls: Any, given: Any) -> Any:
    """Runs a model's validation. Raises SerializationError, whose text leaves out the input."""
    try:
        return cls.model_validate(given, strict=False)  # a tuple arrives as a list, for example
    except sys.modules["pydantic_core"].ValidationError as error:
        first = error.errors()[0]
        steps = (item_step(at) if type(at) is int else field_step(at) for at in first["loc"])
        raise mismatch(first["msg"], "".join(steps)) from None
