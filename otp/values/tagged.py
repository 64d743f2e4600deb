"""Encodes the attributes of exceptions with their class names, since they have no annotations.

A scalar stands for itself, and anything else is `[module, class, content]`. Since the data chooses
the class, reading it imports none of the user's modules, and runs no constructor or validator of a
record: it only sets the declared fields.
"""

from __future__ import annotations

import enum
import importlib
import sys
from collections import defaultdict, deque
from copy import copy
from typing import Any

import msgspec

from otp.core.msgpack_check import SCALARS, loaded
from otp.values import arrays, models, times
from otp.values.type_info import added, field_names, kind_of

DEPTH_MAX = 50
PARTS_MAX = 100_000
"""Larger values are refused. These limits also end the search of a value that contains itself."""
_STANDARD_MODULES = ("decimal", "ipaddress", "pathlib", "pathlib._local", "uuid")
_SIMPLE = (
    "builtins.bytearray",
    "datetime.date",
    "datetime.timedelta",
    "decimal.Decimal",
    "uuid.UUID",
)
_FACTORY_MODULES = ("builtins", "collections", "decimal")
_IMPLICIT_METHODS = ("__del__", "__reduce__", "__reduce_ex__", "__setstate__")
_RECORD_LIBRARIES = (
    "builtins",
    "dataclasses",
    "attr._make",
    "pydantic.main",
    "pydantic.root_model",
)


def dump(value: Any, room: int) -> bytes | None:
    """Returns None if a value has no encoding, or needs more than `room` bytes."""
    try:
        data = msgspec.msgpack.encode(_Writer(room).encode(value, 0))
    except Exception:  # the user's classes can raise anything
        return None
    return data if len(data) <= room else None


def load(data: bytes) -> Any:
    """Returns UNSET if this process lacks a class, or the data does not fit it."""
    try:
        return _read(msgspec.msgpack.decode(data))
    except Exception:  # another node can send anything
        return msgspec.UNSET


def _kind(cls: type) -> str:
    """Refines `kind_of`. "other" means that the class has no encoding."""
    kind = kind_of(cls)
    if issubclass(cls, enum.Enum):
        return "enum"
    if f"{cls.__module__}.{cls.__name__}" in _SIMPLE:
        return "simple"
    if cls.__module__ == "pydantic.networks" and hasattr(cls, "unicode_string"):
        return "text"
    if kind == "text" and cls.__module__ not in _STANDARD_MODULES:
        return "other"
    return "other" if kind in ("record", "model") and not _is_passive(cls) else kind


def _is_passive(cls: type) -> bool:
    """Whether forged fields stay harmless when the exception is collected, or pickled onwards."""
    if cls.__module__.startswith("otp.") and cls.__module__ != "otp.core.messages":
        return False
    if issubclass(cls, msgspec.Struct) and hasattr(cls, "__post_init__"):
        return False  # msgspec cannot create a struct without running it
    methods = (getattr(cls, name, None) for name in _IMPLICIT_METHODS)
    return all(getattr(one, "__module__", "builtins") in _RECORD_LIBRARIES for one in methods)


class _Writer:
    """Converts one value, and gives up as soon as it is too large."""

    def __init__(self, room: int) -> None:
        self._room = room
        self._parts = 0

    def encode(self, value: Any, depth: int) -> Any:
        cls = type(value)
        self._parts += 1
        if cls in (str, bytes, bytearray):
            self._room -= len(value)
        elif arrays.is_array(cls):
            self._room -= value.nbytes
        if self._room < 0 or self._parts > PARTS_MAX or depth > DEPTH_MAX:
            raise ValueError("the value is too large")
        if cls in SCALARS:
            return value
        content = self._content(value, depth + 1)
        if models.is_model(cls):  # `Page[int]` is not in its module, so `_model` looks below `Page`
            cls = cls.__pydantic_generic_metadata__["origin"] or cls
        return cls.__module__, cls.__qualname__, content

    def _content(self, value: Any, depth: int) -> Any:
        def named(fields: dict[str, Any]) -> dict[str, Any]:
            return {name: self.encode(part, depth) for name, part in fields.items()}

        cls: type = type(value)
        match _kind(cls):
            case "simple":
                return value
            case "text":
                return str(value)
            case "time":
                return times.to_text(value)
            case "enum":
                return value.value if isinstance(value, enum.Flag) else value.name
            case "array" | "scalar":
                return arrays.to_plain(value)
            case "added":
                return self.encode(added[cls].dump(value), depth)
            case "items" | "tuple" | "deque":
                return [self.encode(item, depth) for item in value], getattr(value, "maxlen", None)
            case "map" | "special map":
                pairs = [[self.encode(one, depth) for one in pair] for pair in value.items()]
                factory = getattr(value, "default_factory", None)
                is_class = isinstance(factory, type)
                return pairs, (
                    factory.__module__,
                    factory.__name__,
                ) if factory and is_class else None
            case "record":
                return named({name: getattr(value, name) for name in field_names(cls) or ()})
            case "model":
                return (
                    named(models.field_values(value)),
                    sorted(value.model_fields_set),
                    cls.__name__,
                )
        raise TypeError(f"{cls} has no form")


def _read(encoding: Any) -> Any:
    if type(encoding) in SCALARS:
        return encoding
    module, name, content = encoding
    if module in _STANDARD_MODULES:
        module = module.partition(".")[0]  # only Python 3.13 has `pathlib._local`
        importlib.import_module(module)
    cls = loaded(module, name)
    match _kind(cls):
        case "simple":
            return msgspec.convert(content, cls)
        case "text":
            return cls(msgspec.convert(content, str))
        case "time":
            return times.from_text(cls, content)
        case "enum":
            return cls(int(content)) if issubclass(cls, enum.Flag) else cls[content]
        case "array":
            return arrays.read_array(content, cls)
        case "scalar":
            return arrays.read_scalar(content, cls)
        case "added":
            return added[cls].load(_read(content))
        case "items" | "tuple" | "deque":
            items = map(_read, content[0])
            return deque(items, content[1]) if cls is deque else cls(items)
        case "map" | "special map":
            entries = {_read(key): _read(part) for key, part in content[0]}
            return (
                defaultdict(_factory(content[1]), entries) if cls is defaultdict else cls(entries)
            )
        case "record":
            return _record(cls, {name: _read(content[name]) for name in field_names(cls) or ()})
        case "model":
            return _model(cls, *content)
    raise TypeError(f"{cls} has no form")


def _factory(name: list[str] | None) -> Any:
    """A `defaultdict` calls its factory, so the data may only choose a standard type."""
    cls = loaded(*name) if name and name[0] in _FACTORY_MODULES else None
    return cls if isinstance(cls, type) and (cls in SCALARS or _kind(cls) != "other") else None


def _record(cls: Any, fields: dict[str, Any]) -> Any:
    if issubclass(cls, tuple):
        return tuple.__new__(cls, fields.values())
    if issubclass(cls, msgspec.Struct):
        return cls(**fields)
    record = object.__new__(cls)
    for name, value in fields.items():
        object.__setattr__(record, name, value)
    return record


def _model(cls: Any, encodings: dict[str, Any], fields_set: list[str], title: str) -> Any:
    """`model_construct` would run `model_post_init`, and take names for aliases."""
    if title != cls.__name__:
        variants = filter(_is_passive, cls.__subclasses__())
        cls = next((one for one in variants if one.__name__ == title), cls)
    fields = {name: _read(encoding) for name, encoding in encodings.items()}
    model = object.__new__(cls)
    vars(model).update({name: fields.pop(name) for name in cls.model_fields})
    object.__setattr__(model, "__pydantic_fields_set__", set(fields_set))
    if not models.is_root(cls):
        fields = {models.input_name(name, cls.model_fields): part for name, part in fields.items()}
        extra = fields if cls.model_config.get("extra") == "allow" else None
        undefined = sys.modules["pydantic_core"].PydanticUndefined
        declared = cls.__private_attributes__.items()
        private = {
            name: copy(one.default) for name, one in declared if one.default is not undefined
        }
        object.__setattr__(model, "__pydantic_extra__", extra)
        object.__setattr__(model, "__pydantic_private__", private if declared else None)
    return model
