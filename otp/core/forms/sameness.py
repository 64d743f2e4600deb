"""Compares a value with what was read back, and explains the first difference."""

from __future__ import annotations

import datetime
from collections import defaultdict, deque
from itertools import repeat
from typing import Any

import msgspec

from otp.core.forms import models, times
from otp.core.forms.refusal import Refusal, field_step, item_step, name_of, unsupported
from otp.core.forms.shapes import added, field_names, is_unknown, kind_of
from otp.core.values import SCALARS

_MISSING = object()


def same(sent: Any, got: Any, exactly: bool = False) -> bool:
    """Whether two values are equal, with the same types in all their parts.

    An `int` may have become a `float`, unless `exactly` is set.
    """
    cls = sent.__class__
    if type(sent) is not type(got):
        return not exactly and cls is int and type(got) is float and sent == got
    if cls in SCALARS:
        return bool(sent == got or sent != sent)
    if isinstance(sent, set | frozenset):
        twins = {member: member for member in got}
        return sent == got and all(same(member, twins[member], exactly) for member in sent)
    if isinstance(sent, datetime.datetime | datetime.time):
        return times.same_time(sent, got, exactly)
    if hasattr(cls, "__attrs_attrs__") and equal(sent, got):
        return True
    if cls in added and equal(sent, got) is False and cls.__eq__ is not object.__eq__:
        return False
    parts = _parts(sent)
    others = _parts(got)
    if parts is None or others is None:
        return bool(sent == got)
    return len(parts) == len(others) and all(map(same, parts, others, repeat(exactly)))


def equal(sent: Any, got: Any) -> bool | None:
    """Returns None if `==` has no single answer, as for arrays and tables."""
    try:
        return bool(sent == got)
    except (ValueError, TypeError, RuntimeError):
        return None


def _parts(value: Any) -> list[Any] | None:
    """Returns what a container or a record consists of; None for other values."""
    cls: type = type(value)
    match kind_of(cls):
        case "added":
            return [added[cls].dump(value)]
        case "array" | "scalar":
            return [value.dtype.str, value.shape, value.tobytes()]
        case "deque":
            return [value.maxlen, *value]
        case "model":
            fields = _fields(value)
            return [*fields, *fields.values(), *models.unset_fields(value)]
    if isinstance(value, list | tuple):
        return list(value)
    if isinstance(value, dict):
        return [*value, *value.values(), getattr(value, "default_factory", None)]
    if isinstance(value, msgspec.Struct):
        return list(msgspec.structs.astuple(value))
    fields = _fields(value)
    return [*fields, *fields.values()] if fields else None


def _fields(value: Any) -> dict[str, Any]:
    """Returns the attributes of a record or model, including those that are not saved."""
    cls: type = type(value)
    if kind_of(cls) == "model":
        private = sorted((value.__pydantic_private__ or {}).items())
        return models.field_values(value) | dict(private)
    if not (declared := getattr(value, "__dataclass_fields__", None) or field_names(cls)):
        return {}
    names = sorted({*declared, *getattr(value, "__dict__", ())})
    return {name: getattr(value, name, None) for name in names}


def difference(sent: Any, got: Any) -> Refusal:
    """Explains why two values are not the same. It shows no values, which may be secret."""
    cls = sent.__class__
    if type(sent) is not type(got):
        return _other_class(cls, type(got))
    if cls in added:
        return Refusal("`load` does not reverse `dump`", "correct the functions of otp.add_type")
    if models.is_secret(cls):
        return unsupported(cls)
    if cls is defaultdict and sent.default_factory is not got.default_factory:
        return Refusal(
            "its factory is not the annotated class of its values",
            "match them, as in `defaultdict[str, int] = defaultdict(int)`, or use a dict",
        )
    if kind_of(cls) == "time" and sent.tzinfo != got.tzinfo:
        return Refusal("it would lose its time zone", f"annotate it as {cls.__name__}")
    others = _fields(got)
    for name, part in _fields(sent).items():
        if not same(part, other := others.get(name, _MISSING)):
            is_model = kind_of(cls) == "model"
            if name in (models.field_values(sent) if is_model else field_names(cls) or ()):
                return difference(part, other).inside(field_step(name))
            return Refusal("it is not a field", "declare it as a public field", field_step(name))
    for step, part, other in _items(sent, got):
        if not same(part, other):
            return difference(part, other).inside(step)
    return Refusal(
        "it has another value after decoding",
        "make validators and `__post_init__` leave a valid value as it is",
    )


def _items(sent: Any, got: Any) -> list[tuple[str, Any, Any]]:
    if isinstance(sent, dict):
        keys = zip(repeat(".keys()"), sent, got)
        return [*keys, *zip(map(item_step, sent), sent.values(), got.values(), strict=False)]
    if isinstance(sent, list | tuple | deque):
        return list(zip(map(item_step, range(len(sent))), sent, got, strict=False))
    if isinstance(sent, set | frozenset) and got:
        twins = {member: member for member in got}
        changed = next(iter(got - sent or got))
        return [("[...]", member, twins.get(member, changed)) for member in sent]
    return []


def _other_class(sent: type, got: type) -> Refusal:
    problem = f"its type would change from {name_of(sent)} to {name_of(got)}"
    name = name_of(sent).replace("PosixPath", "Path")
    if kind_of(sent) == "scalar" and got in SCALARS:
        return Refusal(problem, f"convert it with `.item()`, or annotate it as {name}")
    if is_unknown(sent):
        return Refusal(problem, f"convert it to {name_of(got)}")
    return Refusal(problem, f"annotate it as exactly {name}, or convert it to {name_of(got)}")
