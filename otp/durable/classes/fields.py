"""Finds the saved fields of a durable class, and checks their declarations."""

from __future__ import annotations

import dataclasses
import inspect
import typing
from collections.abc import Iterator
from copy import deepcopy
from typing import Any, ClassVar

import msgspec

from otp.core.hints.class_caches import ClassCache
from otp.core.text import format_value
from otp.values.errors import SerializationError
from otp.values.round_trip import dump
from otp.worker.methods import Hints

NOT_FIELDS = frozenset({"otp", "call_timeout"})
"""The annotated attributes of the base class."""

_DESCRIPTIONS = (dataclasses.Field, type(msgspec.field()))
_MISSING = object()


@ClassCache
def _fields(cls: type) -> Hints:
    return {
        name: hint
        for name, hint in typing.get_type_hints(cls, include_extras=True).items()
        if name not in NOT_FIELDS and ClassVar not in (hint, typing.get_origin(hint))
    }


def fields_of(cls: type, hints: Hints | None = None) -> Hints:
    """Returns the type of each field. Raises NameError for an annotation that cannot be resolved.

    `hints` are these types, for a class whose script this process does not have.
    """
    return _fields[cls] if hints is None else _fields.put(cls, hints)


def default_of(cls: type, name: str) -> Any:
    """Returns a copy of the default of a field. Raises TypeError if the field has none."""
    default = getattr(cls, name, _MISSING)
    if default is _MISSING or isinstance(default, _DESCRIPTIONS):
        raise TypeError(_without_default(cls, name, default))
    return deepcopy(default)


def _without_default(cls: type, name: str, default: Any) -> str:
    """Factories are refused: each call makes a new object, so each read could see another value."""
    title = f"{cls.__name__}.{name}"
    if default is _MISSING:
        return f"{title} has no default for new keys to start with: add one"
    text = f"{title} cannot use `field(...)`"
    if default.default not in (dataclasses.MISSING, msgspec.NODEFAULT):
        return f"{text}: write `= {format_value(default.default)}`"
    if (factory := default.default_factory) in (list, dict, set):
        return f"{text}: write `= {factory()!r}`; each key gets its own copy"
    return (
        f"{text}: write the default directly, and each key gets its own copy; set values such as "
        "the time or a random id in a method"
    )


def field_problems(cls: type) -> Iterator[str]:
    """Yields why the fields of a class cannot be saved."""
    try:
        fields = fields_of(cls)
    except (NameError, TypeError) as error:
        yield f"the annotations of {cls.__name__} cannot be resolved: {error}"
        return
    for name, hint in fields.items():
        default = getattr(cls, name, _MISSING)
        if default is _MISSING or isinstance(default, _DESCRIPTIONS):
            yield _without_default(cls, name, default)
            continue
        try:
            dump(default, hint)
        except SerializationError as refusal:
            yield refusal.not_saved(f"the default of {cls.__name__}.{name}")
    annotated = {name for base in cls.__mro__ for name in inspect.get_annotations(base)}
    for name, value in inspect.getmembers_static(cls):
        if name[0] != "_" and name not in {*annotated, *fields} and _is_mutable(value):
            text = (
                f"{cls.__name__}.{name} is not a field, so it would be shared by all "
                "keys and never saved"
            )
            yield f"{text}: annotate it with its type, or with `ClassVar` if it is a constant"


def _is_mutable(value: Any) -> bool:
    """Lists, sets, maps, and dataclasses and structs that are not frozen have no hash."""
    try:
        hash(value)
    except TypeError:
        return not callable(value)
    return False
