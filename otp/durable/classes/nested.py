"""Compares nested objects with their saved encoding, and preserves fields unknown to their class.

An unknown field stays with the loaded object, wherever a method moves that. All of this runs only
for a value that would be encoded differently from how it was saved.
"""

from __future__ import annotations

import dataclasses
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import lru_cache
from itertools import chain, repeat
from typing import Any, NamedTuple

import msgspec

from otp.core.hints import older_structs
from otp.values import models
from otp.values.compare import same
from otp.values.decode import converted
from otp.values.encode import ITEMS
from otp.values.type_info import TYPES_MAX, TypeInfo, field_names, kind_of, type_info_of

_ANY = type_info_of(Any)
_NO_FACTORY = (None, dataclasses.MISSING, msgspec.NODEFAULT)
_CONSTANT_FACTORIES = (list, dict, set, tuple, frozenset)


class _Part(NamedTuple):
    """A value, its decoded msgpack, and its type."""

    value: Any
    plain: Any
    shape: TypeInfo


class _Extras(NamedTuple):
    record: Any  # keeps its id from being used again
    fields: dict[Any, Any] | list[Any]
    unset: list[str]


class Differences:
    """The fields that were saved but are `unknown`, those that are `new`, and `misread` text."""

    def __init__(self) -> None:
        self.unknown: set[str] = set()
        self.new: set[str] = set()
        self.misread: set[str] = set()
        self._extras: dict[int, _Extras] = {}

    def note(self, title: str, value: Any, plain: Any, hint: Any) -> bool:
        """Compares a loaded field. Returns whether a class has made up a part of it."""
        if older_structs.has_any:
            plain = older_structs.updated(plain, hint)
        is_invented = False
        for part in _walk(value, plain, type_info_of(hint)):
            if type(part.value) is bytes and type(part.plain) is str:
                self.misread.add(title)
            elif _is_record(part):
                is_invented |= self._note_record(part)
        return is_invented

    def _note_record(self, part: _Part) -> bool:
        cls = part.shape.cls
        config = getattr(cls, "__struct_config__", None)
        values = _values_of(part)
        saved = _saved_fields(part)
        if isinstance(part.plain, dict):
            marks = (models.UNSET, config and config.tag_field)
            extra = {n: one for n, one in saved.items() if n not in values and n not in marks}
            if extra:
                unset = [name for name in saved.get(models.UNSET, ()) if name in extra]
                self._extras[id(part.value)] = _Extras(part.value, extra, unset)
                self.unknown.update(f"{cls.__name__}.{name}" for name in extra)
        elif tail := part.plain[_tags_in(cls) + len(values) :]:
            self._extras[id(part.value)] = _Extras(part.value, tail, [])
        missing = {n for n, one in values.items() if n not in saved and one is not msgspec.UNSET}
        if not (config and config.omit_defaults):
            self.new.update(f"{cls.__name__}.{name}" for name in missing)
        defaults = _defaults(cls)
        return any(not same(defaults[name], values[name]) for name in missing & defaults.keys())

    def with_unknown(self, value: Any, data: bytes, hint: Any) -> bytes:
        """Returns an encoded field, in which each loaded record has its unknown fields again."""
        if not self._extras:
            return data
        plain = msgspec.msgpack.decode(data)
        parts = [
            one for one in _walk(value, plain, type_info_of(hint)) if id(one.value) in self._extras
        ]
        for part in parts:
            _, fields, unset = self._extras[id(part.value)]
            if isinstance(fields, dict) and isinstance(part.plain, dict):
                part.plain.update(fields)
                if unset:
                    part.plain[models.UNSET] = [*part.plain.get(models.UNSET, ()), *unset]
            elif isinstance(part.plain, list):
                part.plain.extend(fields)
        complete = msgspec.msgpack.encode(plain)
        # A validator may read an old field after all. Its stale value must not undo this change.
        with suppress(msgspec.ValidationError):
            if parts and same(value, converted(plain, hint)):
                return complete
        return data


# ---------------------------------------------------------------- values and their encodings


def _walk(value: Any, plain: Any, shape: TypeInfo) -> Iterator[_Part]:
    todo = [(value, plain, shape)]
    while todo:
        value, plain, shape = todo.pop()
        if isinstance(plain, dict | list):
            yield (part := _Part(value, plain, _exact_shape(value, shape)))
            todo += _inside(part)
        elif type(value) is bytes:
            yield _Part(value, plain, shape)


def _exact_shape(value: Any, shape: TypeInfo) -> TypeInfo:
    """Chooses the member of a union. Only the annotation tells a TypedDict from a dict."""
    cls: type = type(value)
    is_record = kind_of(cls) in ("record", "model")
    for member in shape.arguments if shape.kind == "union" else [shape]:
        if member.cls is cls:
            return member
        if is_record or member.kind in ("other", "union"):
            continue
        is_typed_dict = member.kind == "record" and issubclass(member.cls, dict)
        if isinstance(value, dict if is_typed_dict else member.cls):
            return member
    return type_info_of(cls)


def _inside(part: _Part) -> Iterable[tuple[Any, Any, TypeInfo]]:
    value, plain, shape = part
    shapes = shape.arguments or [_ANY]
    if _is_record(part):
        saved = _saved_fields(part)
        values = _values_of(part).items()
        return [(one, saved[n], shape.fields.get(n, _ANY)) for n, one in values if n in saved]
    if shape.kind == "model":
        return [(value.root, plain, shape.fields["root"])] if models.is_root(shape.cls) else []
    if isinstance(value, dict) and isinstance(plain, dict):
        keys = _matching(value, plain, shapes[0])
        return [(value[key], plain[saved], shapes[-1]) for key, saved in keys]
    if isinstance(value, deque) and isinstance(plain, dict):
        plain = plain.get(ITEMS)
    if isinstance(value, set | frozenset) and isinstance(plain, list):
        return [(*pair, shapes[0]) for pair in _matching(value, plain, shapes[0])]
    if isinstance(value, list | tuple | deque) and isinstance(plain, list):
        each = chain(shapes, repeat(shapes[-1]))
        return zip(value, plain, each, strict=False) if len(value) == len(plain) else []
    return []


def _matching(
    items: Iterable[Any], encodings: Iterable[Any], shape: TypeInfo
) -> list[tuple[Any, Any]]:
    """Pairs the members of a set, or the keys of a map, with their encodings."""
    own = {item: item for item in items}
    pairs = []
    for encoding in encodings:
        with suppress(KeyError, TypeError, ValueError):  # a validator has changed it
            pairs.append((own[converted(encoding, shape.hint)], encoding))
    return pairs


# ---------------------------------------------------------------- kinds of records


def _is_record(part: _Part) -> bool:
    if part.shape.kind == "model":
        return isinstance(part.plain, dict) and not models.is_root(part.shape.cls)
    return part.shape.kind == "record" and isinstance(part.plain, dict | list)


def _values_of(part: _Part) -> dict[str, Any]:
    """Returns the fields of a record, by their saved names."""
    record = part.value
    if part.shape.kind == "model":
        return models.field_values(record)
    names = field_names(part.shape.cls) or {}
    if isinstance(record, dict):
        return {**dict.fromkeys(names, msgspec.UNSET), **record}
    return {saved: getattr(record, name, msgspec.UNSET) for name, saved in names.items()}


def _saved_fields(part: _Part) -> dict[Any, Any]:
    if isinstance(part.plain, dict):
        return part.plain
    names = (field_names(part.shape.cls) or {}).values()
    return dict(zip(names, part.plain[_tags_in(part.shape.cls) :], strict=False))


def _tags_in(cls: type) -> int:
    config = getattr(cls, "__struct_config__", None)
    return int(config is not None and config.tag is not None)


@lru_cache(TYPES_MAX)
def _defaults(cls: Any) -> dict[str, Any]:
    """Returns the constant default of each field, or a placeholder that equals no value.

    Any other value of a new field may differ at each read, such as an id or a date. It comes from
    a factory, a validator or a hook such as `__post_init__`.
    """
    fields: dict[str, Any] = {}
    if models.is_model(cls) or models.is_dataclass(cls):
        fields = models.declared_fields(cls)
    elif issubclass(cls, msgspec.Struct):
        fields = {field.encode_name: field for field in msgspec.structs.fields(cls)}
    elif hasattr(cls, "__attrs_attrs__"):
        fields = {field.name: field for field in cls.__attrs_attrs__}
    elif dataclasses.is_dataclass(cls):
        fields = {field.name: field for field in dataclasses.fields(cls)}
    return {name: _default_of(field) for name, field in fields.items()}


def _default_of(field: Any) -> Any:
    factory: Any = getattr(field, "default_factory", getattr(field.default, "factory", None))
    if factory in _NO_FACTORY:
        return field.default
    return factory() if factory in _CONSTANT_FACTORIES else msgspec.NODEFAULT
