"""Decodes plain data into the type that an annotation names.

The parts that have custom encodings become objects first. msgspec, or the enclosing model, accepts
these objects as they are, and converts and checks everything else.
"""

from __future__ import annotations

import datetime
import typing
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterable
from itertools import chain, repeat
from typing import Any

import msgspec

from otp.core.hints import older_structs
from otp.values import arrays, models, times
from otp.values.encode import ITEMS, MAXLEN
from otp.values.errors import SerializationError, field_step, item_step, mismatch
from otp.values.type_info import TypeInfo, added, type_info_of

_ANY = type_info_of(Any)


def converted(plain: Any, annotation: Any) -> Any:
    """Returns decoded msgpack as the type of an annotation. Raises ValidationError."""
    if older_structs.has_any:
        plain = older_structs.updated(plain, annotation)
    try:
        try:
            # msgspec comes first, so the data of earlier versions keeps its meaning.
            return msgspec.convert(plain, annotation)
        except msgspec.ValidationError:
            if (info := type_info_of(annotation)).is_native:
                raise
        return msgspec.convert(_decode(plain, info, False), annotation)
    except (TypeError, NameError) as error:  # msgspec does not support the annotation
        raise msgspec.ValidationError(str(error)) from None
    except SerializationError as error:
        place = f" - at `${error.path}`" if error.path else ""
        raise msgspec.ValidationError(error.problem + place) from None


def as_serialization_error(error: Exception) -> SerializationError:
    """Turns an error of `converted` into a SerializationError with the same path."""
    if not isinstance(error, msgspec.ValidationError | ValueError):
        return mismatch(f"{type(error).__name__}: {error}")
    problem, _, path = str(error).partition(" - at `$")
    return mismatch(problem, path.removesuffix("`"))


def _decode(plain: Any, info: TypeInfo, in_model: bool) -> Any:
    """Data of the wrong kind stays as it is, for the final conversion to refuse."""
    if info.is_native or not _fits(plain, info):
        return plain
    try:
        return _built(plain, info, in_model)
    except SerializationError:
        raise
    except Exception as error:  # validators and `load` can raise anything
        raise as_serialization_error(error) from error


def _fits(plain: Any, info: TypeInfo) -> bool:
    """Whether data has the outline of this type's encoding."""
    is_list = type(plain) in (list, tuple)
    match info.kind:
        case "items" | "tuple":
            return is_list
        case "deque":
            return is_list or (type(plain) is dict and plain.keys() == {MAXLEN, ITEMS})
        case "array":
            return is_list or type(plain) is dict
        case "map" | "special map":
            return type(plain) is dict
        case "record":
            return _fits_record(plain, info.cls)
        case "time" | "text":
            return type(plain) is str
        case "other":
            return type(plain) is (str if info.is_model_time else info.cls)
    return True


def _fits_record(plain: Any, cls: type) -> bool:
    config = getattr(cls, "__struct_config__", None)
    tag = config.tag if config else None
    if config.array_like if config else issubclass(cls, tuple):
        return type(plain) in (list, tuple) and (tag is None or tag in plain[:1])
    if type(plain) is not dict:
        return False
    return config is None or tag is None or plain.get(config.tag_field, tag) == tag


def _built(plain: Any, info: TypeInfo, in_model: bool) -> Any:
    match info.kind:
        case "union":
            return _member(plain, info, in_model)
        case "items":
            return _items(plain, repeat(info.arguments[0]), in_model)
        case "tuple":
            return _items(plain, info.arguments, in_model)
        case "deque":
            return _deque(plain, info, in_model)
        case "map":
            return _map(plain, info, in_model)
        case "special map":
            return _special_map(plain, info, in_model)
        case "record":
            return _record(plain, info, in_model)
        case "model":
            return _model(plain, info)
        case "time" | "other":
            return times.from_text(datetime.datetime if info.is_model_time else info.cls, plain)
        case "text":
            return info.cls(plain)
        case "array":
            return arrays.read_array(plain, info.hint)
        case "scalar":
            return arrays.read_scalar(plain, info.cls)
        case "added":
            return added[info.cls].load(converted(plain, added[info.cls].encoded_as))


def _part(plain: Any, info: TypeInfo, in_model: bool, step: Callable[[Any], str], at: Any) -> Any:
    try:
        return _decode(plain, info, in_model)
    except SerializationError as error:
        raise error.inside(step(at)) from None


def _items(plain: Any, infos: Iterable[TypeInfo], in_model: bool) -> Any:
    pairs = enumerate(zip(plain, chain(infos, repeat(_ANY)), strict=False))
    return type(plain)(_part(item, info, in_model, item_step, at) for at, (item, info) in pairs)


def _map(plain: dict[Any, Any], info: TypeInfo, in_model: bool) -> dict[Any, Any]:
    keys, values = info.arguments
    return {
        _decode(key, keys, in_model): _part(value, values, in_model, item_step, key)
        for key, value in plain.items()
    }


def _fields(plain: dict[Any, Any], infos: dict[str, TypeInfo], in_model: bool) -> dict[Any, Any]:
    return {
        name: _part(value, infos.get(name, _ANY), in_model, field_step, name)
        for name, value in plain.items()
    }


def _record(plain: Any, info: TypeInfo, in_model: bool) -> Any:
    if type(plain) is dict:
        return _fields(plain, info.fields, in_model)
    config = getattr(info.cls, "__struct_config__", None)
    tag = [_ANY] if config and config.tag is not None else []
    return _items(plain, [*tag, *info.fields.values()], in_model)


def _like(container: Any, info: TypeInfo) -> Any:
    """Returns `list[int]` for `deque[int]`, and so on: msgspec does not look inside the latter."""
    return container[(*typing.get_args(info.hint), Any, Any)[: len(info.arguments)]]


def _deque(plain: Any, info: TypeInfo, in_model: bool) -> deque[Any]:
    encoding = plain if type(plain) is dict else {MAXLEN: None, ITEMS: plain}
    items = _items(msgspec.convert(encoding[ITEMS], list), repeat(info.arguments[0]), in_model)
    return deque(items if in_model else msgspec.convert(items, _like(list, info)), encoding[MAXLEN])


def _special_map(plain: dict[Any, Any], info: TypeInfo, in_model: bool) -> Any:
    entries = _map(plain, info, in_model)
    if in_model:
        return entries
    entries = msgspec.convert(entries, _like(dict, info))
    if info.cls is Counter:
        entries = msgspec.convert(entries, dict[Any, int | float])
    if info.cls is not defaultdict:
        return info.cls(entries)
    values = info.arguments[1]
    has_factory = isinstance(values.cls, type) and values.cls is not Any and values.kind != "union"
    return defaultdict(values.cls if has_factory else None, entries)


def _model(plain: Any, info: TypeInfo) -> Any:
    if models.is_root(info.cls):
        return models.validated(info.cls, _decode(plain, info.fields["root"], True))
    if type(plain) is not dict:
        return models.validated(info.cls, plain)
    infos = info.fields
    if paths := info.input_paths:  # `otp call` may use the aliases
        infos = {path[0]: infos[name] for name, path in paths.items() if len(path) == 1} | infos
    return models.from_fields(info.cls, _fields(plain, infos, True), paths)


def _member(plain: Any, union: TypeInfo, in_model: bool) -> Any:
    """Reads the closest member of a union. Only within a model can several of them fit."""
    fitting = [member for member in union.arguments if _fits(plain, member)]
    if len(fitting) > 1:
        fitting.sort(key=lambda member: _distance(plain, member))
    errors = []
    for member in fitting:
        try:
            return _decode(plain, member, in_model)
        except SerializationError as error:
            errors.append(error)
            if _tags(plain, member) == {True}:  # trying the others could take exponential time
                raise
    others = [one for one in union.arguments if one not in fitting and one.cls is not type(None)]
    if errors and not (in_model and others):  # pydantic may read a string as an enum, say
        raise errors[0]
    return plain


def _distance(plain: Any, member: TypeInfo) -> tuple[bool, float]:
    if type(plain) is dict and member.fields:
        differing = (plain.keys() - {models.UNSET}) ^ member.fields.keys()
        return False in _tags(plain, member), len(differing)
    # A plain `dict` comes after a record with exactly these fields, and before other records.
    return False, 0.5 if member.cls is type(plain) else 1


def _tags(plain: Any, member: TypeInfo) -> set[bool]:
    """Returns whether data matches, for each field of a record that is a `Literal`."""
    return {
        plain[name] in [getattr(one, "value", one) for one in typing.get_args(field.hint)]
        for name, field in member.fields.items()
        if field.cls is typing.Literal and type(plain) is dict and name in plain
    }
