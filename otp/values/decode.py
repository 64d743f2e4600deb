"""Reads plain data as the type of an annotation.

The parts that have forms of ours become objects first. msgspec, or the enclosing model, accepts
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
from otp.values.type_info import Shape, added, shape_of

_ANY = shape_of(Any)


def converted(plain: Any, annotation: Any) -> Any:
    """Returns decoded msgpack as the type of an annotation. Raises ValidationError."""
    if older_structs.has_any:
        plain = older_structs.updated(plain, annotation)
    try:
        try:
            # msgspec comes first, so the data of earlier versions keeps its meaning.
            return msgspec.convert(plain, annotation)
        except msgspec.ValidationError:
            if (shape := shape_of(annotation)).is_native:
                raise
        return msgspec.convert(_revived(plain, shape, False), annotation)
    except (TypeError, NameError) as error:  # msgspec does not support the annotation
        raise msgspec.ValidationError(str(error)) from None
    except SerializationError as refusal:
        place = f" - at `${refusal.path}`" if refusal.path else ""
        raise msgspec.ValidationError(refusal.problem + place) from None


def as_refusal(error: Exception) -> SerializationError:
    """Turns an error of `converted` into a refusal with the same path."""
    if not isinstance(error, msgspec.ValidationError | ValueError):
        return mismatch(f"{type(error).__name__}: {error}")
    problem, _, path = str(error).partition(" - at `$")
    return mismatch(problem, path.removesuffix("`"))


def _revived(plain: Any, shape: Shape, in_model: bool) -> Any:
    """Data of the wrong kind stays as it is, for the final conversion to refuse."""
    if shape.is_native or not _fits(plain, shape):
        return plain
    try:
        return _built(plain, shape, in_model)
    except SerializationError:
        raise
    except Exception as error:  # validators and `load` can raise anything
        raise as_refusal(error) from error


def _fits(plain: Any, shape: Shape) -> bool:
    """Whether data has the outline of this type's form."""
    is_list = type(plain) in (list, tuple)
    match shape.kind:
        case "items" | "tuple":
            return is_list
        case "deque":
            return is_list or (type(plain) is dict and plain.keys() == {MAXLEN, ITEMS})
        case "array":
            return is_list or type(plain) is dict
        case "map" | "special map":
            return type(plain) is dict
        case "record":
            return _fits_record(plain, shape.cls)
        case "time" | "text":
            return type(plain) is str
        case "other":
            return type(plain) is (str if shape.is_model_time else shape.cls)
    return True


def _fits_record(plain: Any, cls: type) -> bool:
    config = getattr(cls, "__struct_config__", None)
    tag = config.tag if config else None
    if config.array_like if config else issubclass(cls, tuple):
        return type(plain) in (list, tuple) and (tag is None or tag in plain[:1])
    if type(plain) is not dict:
        return False
    return config is None or tag is None or plain.get(config.tag_field, tag) == tag


def _built(plain: Any, shape: Shape, in_model: bool) -> Any:
    match shape.kind:
        case "union":
            return _member(plain, shape, in_model)
        case "items":
            return _items(plain, repeat(shape.arguments[0]), in_model)
        case "tuple":
            return _items(plain, shape.arguments, in_model)
        case "deque":
            return _deque(plain, shape, in_model)
        case "map":
            return _map(plain, shape, in_model)
        case "special map":
            return _special_map(plain, shape, in_model)
        case "record":
            return _record(plain, shape, in_model)
        case "model":
            return _model(plain, shape)
        case "time" | "other":
            return times.from_text(datetime.datetime if shape.is_model_time else shape.cls, plain)
        case "text":
            return shape.cls(plain)
        case "array":
            return arrays.read_array(plain, shape.hint)
        case "scalar":
            return arrays.read_scalar(plain, shape.cls)
        case "added":
            return added[shape.cls].load(converted(plain, added[shape.cls].form))


def _part(plain: Any, shape: Shape, in_model: bool, step: Callable[[Any], str], at: Any) -> Any:
    try:
        return _revived(plain, shape, in_model)
    except SerializationError as refusal:
        raise refusal.inside(step(at)) from None


def _items(plain: Any, shapes: Iterable[Shape], in_model: bool) -> Any:
    pairs = enumerate(zip(plain, chain(shapes, repeat(_ANY)), strict=False))
    return type(plain)(_part(item, shape, in_model, item_step, at) for at, (item, shape) in pairs)


def _map(plain: dict[Any, Any], shape: Shape, in_model: bool) -> dict[Any, Any]:
    keys, values = shape.arguments
    return {
        _revived(key, keys, in_model): _part(value, values, in_model, item_step, key)
        for key, value in plain.items()
    }


def _fields(plain: dict[Any, Any], shapes: dict[str, Shape], in_model: bool) -> dict[Any, Any]:
    return {
        name: _part(value, shapes.get(name, _ANY), in_model, field_step, name)
        for name, value in plain.items()
    }


def _record(plain: Any, shape: Shape, in_model: bool) -> Any:
    if type(plain) is dict:
        return _fields(plain, shape.fields, in_model)
    config = getattr(shape.cls, "__struct_config__", None)
    tag = [_ANY] if config and config.tag is not None else []
    return _items(plain, [*tag, *shape.fields.values()], in_model)


def _like(container: Any, shape: Shape) -> Any:
    """Returns `list[int]` for `deque[int]`, and so on: msgspec does not look inside the latter."""
    return container[(*typing.get_args(shape.hint), Any, Any)[: len(shape.arguments)]]


def _deque(plain: Any, shape: Shape, in_model: bool) -> deque[Any]:
    form = plain if type(plain) is dict else {MAXLEN: None, ITEMS: plain}
    items = _items(msgspec.convert(form[ITEMS], list), repeat(shape.arguments[0]), in_model)
    return deque(items if in_model else msgspec.convert(items, _like(list, shape)), form[MAXLEN])


def _special_map(plain: dict[Any, Any], shape: Shape, in_model: bool) -> Any:
    entries = _map(plain, shape, in_model)
    if in_model:
        return entries
    entries = msgspec.convert(entries, _like(dict, shape))
    if shape.cls is Counter:
        entries = msgspec.convert(entries, dict[Any, int | float])
    if shape.cls is not defaultdict:
        return shape.cls(entries)
    values = shape.arguments[1]
    has_factory = isinstance(values.cls, type) and values.cls is not Any and values.kind != "union"
    return defaultdict(values.cls if has_factory else None, entries)


def _model(plain: Any, shape: Shape) -> Any:
    if models.is_root(shape.cls):
        return models.validated(shape.cls, _revived(plain, shape.fields["root"], True))
    if type(plain) is not dict:
        return models.validated(shape.cls, plain)
    shapes = shape.fields
    if paths := shape.input_paths:  # `otp call` may use the aliases
        shapes = {path[0]: shapes[name] for name, path in paths.items() if len(path) == 1} | shapes
    return models.from_fields(shape.cls, _fields(plain, shapes, True), paths)


def _member(plain: Any, union: Shape, in_model: bool) -> Any:
    """Reads the closest member of a union. Only within a model can several of them fit."""
    fitting = [member for member in union.arguments if _fits(plain, member)]
    if len(fitting) > 1:
        fitting.sort(key=lambda member: _distance(plain, member))
    refusals = []
    for member in fitting:
        try:
            return _revived(plain, member, in_model)
        except SerializationError as refusal:
            refusals.append(refusal)
            if _tags(plain, member) == {True}:  # trying the others could take exponential time
                raise
    others = [one for one in union.arguments if one not in fitting and one.cls is not type(None)]
    if refusals and not (in_model and others):  # pydantic may read a string as an enum, say
        raise refusals[0]
    return plain


def _distance(plain: Any, member: Shape) -> tuple[bool, float]:
    if type(plain) is dict and member.fields:
        differing = (plain.keys() - {models.UNSET}) ^ member.fields.keys()
        return False in _tags(plain, member), len(differing)
    # A plain `dict` comes after a record with exactly these fields, and before other records.
    return False, 0.5 if member.cls is type(plain) else 1


def _tags(plain: Any, member: Shape) -> set[bool]:
    """Returns whether data matches, for each field of a record that is a `Literal`."""
    return {
        plain[name] in [getattr(one, "value", one) for one in typing.get_args(field.hint)]
        for name, field in member.fields.items()
        if field.cls is typing.Literal and type(plain) is dict and name in plain
    }
