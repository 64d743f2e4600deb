"""Finds out whether msgpack would change a value.

msgpack has few types, so the receiver decodes a value by its annotation. An object of a subclass
then becomes one of the declared class, and a `datetime` loses its time zone. Under `Any`, a tuple
becomes a list, and a `Decimal` text. This module judges requests by their types; `otp.values`
handles the values of actors.
"""

from __future__ import annotations

import datetime
import numbers
import sys
import typing
from collections.abc import Callable, Iterable, Iterator, Sized
from typing import Any

import msgspec
from msgspec import inspect as types

SCALARS = frozenset({int, float, str, bytes, bool, type(None)})
KEY_BYTES_MAX = 4096
"""The longest field by which a pool can choose a worker, if the request is pickled."""
SMALL_PARTS_MAX = 64
SMALL_PART_BYTES_MAX = 1024
"""The limits of `is_small`: checking more would cost more than it saves."""

Check = Callable[[Any], bool]
_encode = msgspec.msgpack.Encoder().encode
_SEQUENCES = (list, tuple, set, frozenset)
_TIMES = (types.DateTimeType, types.TimeType)
_RECORDS = (types.DataclassType, types.NamedTupleType, types.StructType)

_Parts = Callable[[Any], Iterable[Any]]
"""Returns the parts of a value that a check looks at."""
_Own = Callable[[types.Type, bool], Check | None]
"""Returns the check of a type itself, without its parts. The flag: its values are keys."""
_Outer = dict[int, list[Check | None]]
"""A place for the check of each record that contains a type, since it may contain itself."""


def encoded(value: Any) -> bytes | None:
    """Returns a value as msgpack, or None if msgpack cannot encode it."""
    try:
        return _encode(value)
    except TypeError, ValueError, OverflowError, RecursionError:
        return None


def is_plain(value: Any) -> bool:
    """Whether a value consists of scalars, lists, tuples and dictionaries with scalar keys."""
    if type(value) in (list, tuple):
        return all(map(is_plain, value))
    if type(value) is dict:
        return SCALARS.issuperset(map(type, value)) and all(map(is_plain, value.values()))
    return type(value) in SCALARS


def is_small(value: Any) -> bool:
    """Whether a value consists of a few short scalars, lists, tuples and dictionaries.

    Encoding such a value runs no code of the program, and needs no file.
    """
    parts = [value]
    for part in parts:
        cls = type(part)
        if cls is dict or cls is list or cls is tuple:
            if len(parts) + len(part) > SMALL_PARTS_MAX:
                return False
            parts += part
            if cls is dict:
                parts += part.values()
        elif cls not in SCALARS or part.__sizeof__() > SMALL_PART_BYTES_MAX:
            return False
    return True


def loaded(module: str, name: str) -> Any:
    """Returns the object with this name if this process has imported it, and otherwise None."""
    found: Any = sys.modules.get(module)
    for part in name.split("."):  # `getattr` could import a module
        found = getattr(found, "__dict__", {}).get(part)
    return found


def short_fields(fields: Iterable[tuple[str, Any]]) -> bytes:
    """Returns fields as msgpack, for `hash_by`. Those that cannot be a key are None."""
    return _encode({name: _as_key(value) for name, value in fields})


def _as_key(value: Any) -> msgspec.Raw | None:
    is_built_in = type(value).__module__ == "builtins"
    if is_built_in and isinstance(value, Sized) and len(value) > KEY_BYTES_MAX:
        return None
    data = encoded(value)
    if data is None and isinstance(value, numbers.Integral | str):  # such as those of numpy
        data = encoded(str.__str__(value) if isinstance(value, str) else int(value))
    return None if data is None or len(data) > KEY_BYTES_MAX else msgspec.Raw(data)


# ---------------------------------------------------------------- checks of requests and replies


def type_check(annotation: Any, *, is_exact: bool = False) -> Check | None:
    """Returns a function that says whether a part of a value would arrive with another type.

    Returns None if no value of this type can, so that most messages cost nothing. `is_exact`: the
    values are of this very class.
    """
    if (info := _info_of(annotation)) is None:
        return None
    untyped = _check(info, _own_untyped, {}) if any(map(_is_untyped, _all_in(info))) else None
    subclass = (_fields_check if is_exact else _check)(info, _own_subclass, {})
    if subclass is None:
        return untyped
    # Few classes have any subclass. Asking them is faster than looking at each part of a value.
    classes = [_class_of(part) for part in _all_in(info) if isinstance(part, _RECORDS)]
    return _any_of([untyped, lambda v: any(map(type.__subclasses__, classes)) and subclass(v)])


def zone_check(annotation: Any) -> Check | None:
    """Like `type_check`, for a time that would arrive in UTC instead of its own zone."""
    info = _info_of(annotation)
    if info is None or not any(isinstance(part, _TIMES) for part in _all_in(info)):
        return None
    return _check(info, _own_zone, {})


def _info_of(annotation: Any) -> types.Type | None:
    try:
        return types.type_info(annotation)
    except TypeError, NameError:  # its values are pickled, or cannot be decoded at all
        return None


def _own_zone(info: types.Type, is_key: bool) -> Check | None:
    if not isinstance(info, _TIMES):
        return None
    return lambda value: getattr(value, "tzinfo", None) not in (None, datetime.UTC)


def _own_subclass(info: types.Type, is_key: bool) -> Check | None:
    # A subclass of a struct with a tag has another tag, which the receiver refuses.
    if not isinstance(info, _RECORDS) or getattr(info, "tag", None) is not None:
        return None
    cls = _class_of(info)
    return lambda value: type(value) is not cls and isinstance(value, cls)


def _own_untyped(info: types.Type, is_key: bool) -> Check | None:
    if not _is_untyped(info):
        return None
    return _changes_as_key if is_key else _changes_untyped


def _is_untyped(info: types.Type) -> bool:
    return isinstance(info, types.AnyType) or getattr(info, "cls", None) is object


def _changes_untyped(value: Any) -> bool:
    cls = type(value)
    if cls in SCALARS or cls is msgspec.Raw or value is msgspec.UNSET:
        return False
    if cls is list:
        return not SCALARS.issuperset(map(type, value)) and any(map(_changes_untyped, value))
    if cls is dict:
        has_plain_keys = SCALARS.issuperset(map(type, value))
        keys_change = not has_plain_keys and any(map(_changes_as_key, value))
        return keys_change or _changes_untyped(list(value.values()))
    return cls is not datetime.datetime or value.tzinfo is not datetime.UTC


def _changes_as_key(value: Any) -> bool:
    """An array is decoded as a tuple where it must be hashable."""
    return any(map(_changes_as_key, value)) if type(value) is tuple else _changes_untyped(value)


def _all_in(info: types.Type) -> Iterator[types.Type]:
    """Yields a type, and once each type that it contains."""
    todo: list[Any] = [info]
    seen: set[int] = set()
    while todo:
        if isinstance(part := todo.pop(), tuple):
            todo += part
        elif isinstance(part, types.Type | types.Field) and id(part) not in seen:
            seen.add(id(part))
            todo += msgspec.structs.astuple(part)
            if isinstance(part, types.Type):
                yield part


def _class_of(record: Any) -> type:
    cls: type = typing.get_origin(record.cls) or record.cls
    return cls


def _check(info: types.Type, own: _Own, outer: _Outer, is_key: bool = False) -> Check | None:
    """Returns the check of a type and of all its parts."""
    match info:
        case types.Metadata():
            return _check(info.type, own, outer, is_key)
        case types.UnionType():
            return _any_of([_check(member, own, outer, is_key) for member in info.types])
        case types.CollectionType():
            is_set = isinstance(info, types.SetType | types.FrozenSetType)
            return _each(_check(info.item_type, own, outer, is_key or is_set), _SEQUENCES, iter)
        case types.TupleType():
            items = enumerate(_check(item, own, outer, is_key) for item in info.item_types)
            return _any_of([_each(check, (tuple, list), _item(at)) for at, check in items])
        case types.DictType():
            keys = _each(_check(info.key_type, own, outer, is_key=True), dict, iter)
            return _any_of([keys, _each(_check(info.value_type, own, outer), dict, dict.values)])
    if (known := outer.get(id(info))) is not None:
        return lambda value: known[0] is not None and known[0](value)
    place: list[Check | None] = [None]
    place[0] = _any_of([_fields_check(info, own, {**outer, id(info): place}), own(info, is_key)])
    return place[0]


def _fields_check(info: types.Type, own: _Own, outer: _Outer) -> Check | None:
    cls: Any
    if isinstance(info, types.TypedDictType):
        cls, read = dict, _entry
    elif isinstance(info, _RECORDS):
        cls, read = _class_of(info), _attribute
    else:
        return None
    checks = {one.name: _check(one.type, own, outer) for one in info.fields}
    return _any_of([_each(check, cls, read(name)) for name, check in checks.items()])


def _item(index: int) -> _Parts:
    return lambda value: value[index : index + 1]


def _entry(name: str) -> _Parts:
    return lambda value: (value.get(name),)


def _attribute(name: str) -> _Parts:
    return lambda value: (getattr(value, name, None),)


def _each(check: Check | None, cls: Any, parts: _Parts) -> Check | None:
    """Returns a check of the parts of a value, if it has this class."""
    if check is None:
        return None
    return lambda value: isinstance(value, cls) and any(map(check, parts(value)))


def _any_of(checks: list[Check | None]) -> Check | None:
    found = [check for check in checks if check is not None]
    if len(found) > 1:
        return lambda value: any(check(value) for check in found)
    return found[0] if found else None


def never_arrives(annotation: Any) -> str:
    """Returns why no value of this type can be decoded, such as a union of two dataclasses.

    Returns "" also if its values may be pickled, since these need no decoding.
    """
    try:
        msgspec.msgpack.Decoder(annotation)
    except (TypeError, NameError) as error:
        return "" if _may_be_pickled(annotation) else str(error)
    return ""


def _may_be_pickled(annotation: Any) -> bool:
    try:
        info = types.type_info(annotation)
    except TypeError, NameError:
        parts = typing.get_args(annotation)
        return not parts or any(map(_may_be_pickled, parts))
    return any(isinstance(part, types.AnyType | types.CustomType) for part in _all_in(info))
