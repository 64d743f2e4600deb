"""Reads data that earlier versions wrote for a Struct that was sent by value.

In their workers, such a class had lost `rename`, `field(name=)` and `tag=False`. Durable actors
saved its fields under their Python names, which msgspec would now silently replace by defaults.
"""

from __future__ import annotations

import functools
from typing import Any
from weakref import WeakSet

import msgspec
from msgspec import inspect as types

from otp.core.hints.class_caches import recent

ANNOTATIONS_MAX = 1024

_affected: WeakSet[type] = WeakSet()
has_any = False
"""Whether this process has such a class. Almost none has, so check this before `updated`."""


def note(cls: Any) -> None:
    """Registers a Struct that has arrived by value, if its encoding was different."""
    global has_any  # noqa: PLW0603 - it is a fact about this process
    if cls.__struct_encode_fields__ != cls.__struct_fields__ or _dropped_tags(cls):
        _affected.add(cls)
        has_any = True


def _dropped_tags(cls: Any) -> list[tuple[str, Any]]:
    """Returns the field and the value of each tag of a base class that `tag=False` has removed."""
    own, *bases = (one.__struct_config__ for one in cls.__mro__ if issubclass(one, msgspec.Struct))
    if own.tag is not None:
        return []
    return [(base.tag_field, base.tag) for base in bases if base.tag is not None]


def updated(plain: Any, annotation: Any) -> Any:
    """Returns decoded msgpack with these Structs in their current encoding."""
    try:
        info = _type_info(annotation)
    except TypeError, NameError:  # no earlier version could save it
        return plain
    return _updated(plain, info)


_type_info = recent(ANNOTATIONS_MAX)(types.type_info)


def _updated(plain: Any, info: types.Type | None) -> Any:
    if not isinstance(plain, dict | list):
        return plain
    if isinstance(info, types.StructType):
        if not _is_instance(plain, info):
            return plain
        if (cls := getattr(info.cls, "__origin__", info.cls)) in _affected:
            plain = _current_encoding(plain, cls)
    match info, plain:
        case types.Metadata(type=inner), _:
            return _updated(plain, inner)
        case types.UnionType(types=members), _:
            return functools.reduce(_updated, members, plain)
        case types.CollectionType(item_type=inner), list():
            return [_updated(item, inner) for item in plain]
        case types.DictType(value_type=inner), dict():
            return {key: _updated(item, inner) for key, item in plain.items()}
        case types.TupleType(item_types=members), list():
            return [*map(_updated, plain, members, strict=False), *plain[len(members) :]]
        case types.StructType(fields=fields) | types.NamedTupleType(fields=fields), list():
            start = int(getattr(info, "tag", None) is not None)
            by_index = {index: field.type for index, field in enumerate(fields, start)}
            return [_updated(item, by_index.get(index)) for index, item in enumerate(plain)]
        case (
            types.StructType(fields=fields)
            | types.DataclassType(fields=fields)
            | types.TypedDictType(fields=fields),
            dict(),
        ):
            by_name = {field.encode_name: field.type for field in fields}
            return {key: _updated(item, by_name.get(key)) for key, item in plain.items()}
    return plain


def _is_instance(plain: Any, info: types.StructType) -> bool:
    """Tells the members of a union apart."""
    if isinstance(plain, list):
        return info.array_like and (info.tag is None or plain[:1] == [info.tag])
    return not info.array_like and plain.get(info.tag_field, info.tag) == info.tag


def _current_encoding(plain: Any, cls: type[msgspec.Struct]) -> Any:
    tags = _dropped_tags(cls)
    if isinstance(plain, list):
        is_longer = len(plain) > len(cls.__struct_fields__)
        return plain[1:] if is_longer and any(plain[0] == tag for _, tag in tags) else plain
    encoded = cls.__struct_encode_fields__
    plain = {key: item for key, item in plain.items() if key in encoded or (key, item) not in tags}
    names = dict(zip(cls.__struct_fields__, encoded, strict=True))
    # One field's Python name may be the encoded name of another, so only the rest is evidence.
    if any(key in names and key not in encoded for key in plain):
        return {names.get(key, key): item for key, item in plain.items()}
    return plain
