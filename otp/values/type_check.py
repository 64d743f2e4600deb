"""Finds the parts of an annotation whose values can never be saved."""

from __future__ import annotations

import datetime
import typing
from typing import Any

import msgspec

from otp.values import models
from otp.values.errors import SerializationError, name_of, record_as_key, unsupported
from otp.values.type_info import TypeInfo, for_msgspec, is_unknown, type_info_of

_PLAIN: tuple[Any, ...] = (0, 0.0, "", b"", [], {}, datetime.datetime.min)
"""msgspec accepts decoded data for any class that it is an instance of, such as `Iterable`."""


def type_problem(annotation: Any) -> SerializationError | None:
    """Returns the first problem of an annotation. Subclasses and validators show only in values."""
    try:
        return None if annotation in (typing.NoReturn, typing.Never) else _first_error(annotation)
    except Exception as error:  # annotations are code, and a warning must not prevent a start
        return SerializationError(
            f"its annotation raises {type(error).__name__}: {error}", "correct it"
        )


def _first_error(annotation: Any) -> SerializationError | None:
    if problem := _undecodable_part(annotation):
        return problem
    info = type_info_of(annotation)
    for path, part in info.walk(into_models=False, into_pydantic_dataclasses=False):
        if part.kind == "other" and _has_no_values(part.cls):
            return unsupported(part.cls).inside(path)
        if part.kind in ("map", "special map") and _is_map(part.arguments[0]):
            return record_as_key().inside(path)
    for path, part in info.walk():
        if (part.kind == "model" or part.is_pydantic_dataclass) and (problem := _secret_in(part)):
            return problem.inside(path)
    return None


def _undecodable_part(annotation: Any) -> SerializationError | None:
    """Returns why msgspec refuses an annotation, whatever the value."""
    # An error spoils all the types around it, so the innermost one is to blame.
    parts = list(type_info_of(annotation).walk(into_models=False, into_pydantic_dataclasses=False))
    for path, part in reversed(parts):
        try:
            msgspec.msgpack.Decoder(for_msgspec(part.hint))
        except NameError as error:
            return SerializationError(
                str(error), "define or import it at the top level of its module", path
            )
        except TypeError as error:
            if part.kind != "union":
                return SerializationError(str(error), "use a supported type", path)
            members = " | ".join(name_of(one.cls) for one in part.arguments)
            return SerializationError(
                f"the members of {members.replace('NoneType', 'None')} cannot be told apart",
                "use only one of them, or a msgspec.Struct with `tag=True` for each",
                path,
            )
    return None


def _has_no_values(cls: Any) -> bool:
    if not isinstance(cls, type) or not is_unknown(cls):
        return cls is typing.Self
    try:
        return not any(isinstance(value, cls) for value in _PLAIN)
    except TypeError:  # a protocol that cannot be checked
        return True


def _is_map(info: TypeInfo) -> bool:
    if info.kind != "record":
        return info.kind == "model" and not models.is_root(info.cls)
    config = getattr(info.cls, "__struct_config__", None)
    return not (config.array_like if config else issubclass(info.cls, tuple))


def _secret_in(model: TypeInfo) -> SerializationError | None:
    """A serialiser may reveal a secret, so only fields without one are certain to fail."""
    decorators = model.cls.__pydantic_decorators__
    if decorators.field_serializers or decorators.model_serializers:
        return None
    for name, field in model.fields.items():
        for path, part in field.walk(into_models=False):
            is_hidden = part.kind == "other" and models.is_secret(part.cls)
            if is_hidden and not models.declared_fields(model.cls)[name].metadata:
                return unsupported(part.cls).inside(f".{name}{path}")
    return None
