"""Encodes equal values as equal bytes, in every process and release, for the digest of a call."""

from __future__ import annotations

import dataclasses
from collections.abc import Hashable, Iterable
from typing import Any

import msgspec
from msgspec.msgpack import encode

from otp.core import msgpack_check
from otp.values import models
from otp.values.compare import equal
from otp.values.encode import ValueEncoder
from otp.values.errors import SerializationError
from otp.values.type_info import added, kind_of


def in_order(value: Any) -> bytes:
    """Encodes a value with its sets and maps sorted: their order differs between processes."""
    match kind_of(value.__class__):
        case "model":
            given = _given_fields(value).items()
            value = {name: msgspec.Raw(_model_field(value, name, one)) for name, one in given}
        case "deque":
            value = list(value)
        case "added":
            return in_order(added[type(value)].dump(value))
    if isinstance(value, msgspec.Struct):
        tag = value.__struct_config__.tag  # tells the members of a union apart
        value = _without_defaults(value, msgspec.structs.fields(value))
        value = value if tag is None else [tag, value]
    elif dataclasses.is_dataclass(value):
        value = _without_defaults(value, dataclasses.fields(value))
    if isinstance(value, dict):
        parts = sorted(map(in_order, value.items()))
    elif isinstance(value, set | frozenset):
        parts = sorted(map(in_order, value))
    elif isinstance(value, list | tuple):
        parts = list(map(in_order, value))
    else:
        return msgpack_check.encoded(value) or encode(ValueEncoder().encode(value))
    return encode([isinstance(value, dict), *map(msgspec.Raw, parts)])


def _without_defaults(value: Any, fields: Iterable[Any]) -> dict[str, Any]:
    """A class may get a new field with a default between a call and its retry."""
    given = ((field, getattr(value, field.name)) for field in fields)
    return {field.name: one for field, one in given if not _is_default(one, field)}


def _is_default(value: Any, field: Any) -> bool:
    # `==` would compare each item of an array with the default.
    return kind_of(value.__class__) != "array" and bool(equal(value, _default_of(field)))


def _given_fields(model: Any) -> dict[str, Any]:
    """Leaves out what the class has filled in, such as a random id: a retry would differ in it."""
    fields = models.field_values(model)
    for name in models.unset_fields(model):
        field = type(model).model_fields[name]
        # A default list or model stays unset even if the caller changes it in place.
        is_invented = field.default_factory and isinstance(fields[name], Hashable)
        if is_invented or _is_default(fields[name], field):
            del fields[name]
    return fields


def _model_field(model: Any, name: str, value: Any) -> bytes:
    try:
        return in_order(value)
    except SerializationError:  # only pydantic can write it, such as a URL
        plain = models.serialized(model, name, "json")
        is_set = isinstance(value, set | frozenset) and isinstance(plain, list)
        return in_order(sorted(plain, key=in_order) if is_set else plain)


def _default_of(field: Any) -> Any:
    is_empty = field.default_factory in (list, dict, set, tuple)
    return field.default_factory() if is_empty else field.default
