"""Compares a value with what was read back, and explains the first difference."""

from __future__ import annotations

import datetime
import enum
from collections import defaultdict, deque
from collections.abc import Callable
from itertools import chain, compress, repeat
from operator import attrgetter, eq, is_, itemgetter
from typing import Any

import msgspec

from otp.core.msgpack_check import SCALARS
from otp.values import models, times
from otp.values.errors import SerializationError, field_step, item_step, name_of, unsupported
from otp.values.type_info import added, field_names, is_unknown, kind_of

BULK_MIN = 16
"""Fewer values are compared faster one by one."""
CLASSES_MAX = 16
"""Sorting values by their class takes one pass for each class."""

_MISSING = object()
_PLAIN = SCALARS | {datetime.date, datetime.timedelta}
_PLAIN_NAMES = {("decimal", "Decimal"), ("uuid", "UUID")}  # by name, to spare the imports
_Pair = tuple[list[Any], list[Any]]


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
    if cls is dict and len(sent) >= BULK_MIN:
        values = [*sent.values()], [*got.values()]
        return _all_same([*sent], [*got], exactly) and _all_same(*values, exactly)
    parts = _parts(sent)
    others = _parts(got)
    if parts is None or others is None:
        return bool(sent == got)
    return _all_same(parts, others, exactly)


def _all_same(sent: list[Any], got: list[Any], exactly: bool) -> bool:
    """Applies `same` to each pair. Many values of one class are compared together, in C."""
    if len(sent) != len(got):
        return False
    if len(sent) >= BULK_MIN:
        classes = set(map(type, sent))
        if 1 < len(classes) <= CLASSES_MAX:
            return all(_all_same(*_of_class(cls, sent, got), exactly) for cls in classes)
        if len(classes) == 1 and classes == set(map(type, got)):
            columns = _columns(classes.pop(), sent, got)
            if columns is not None:
                return all(_all_same(*pair, exactly) for pair in columns)
    return all(map(same, sent, got, repeat(exactly)))


def _of_class(cls: type, sent: list[Any], got: list[Any]) -> _Pair:
    chosen = [*map(is_, map(type, sent), repeat(cls))]
    return [*compress(sent, chosen)], [*compress(got, chosen)]


def _columns(cls: Any, sent: list[Any], got: list[Any]) -> list[_Pair] | None:
    """Returns the parts of many objects of one class that are still to compare, such as each field.

    None means that the objects must be compared one by one.
    """

    def column(part: Callable[[Any], Any]) -> _Pair:
        return [*map(part, sent)], [*map(part, got)]

    def joined(parts: Callable[[Any], Any]) -> _Pair:
        return [*chain.from_iterable(map(parts, sent))], [*chain.from_iterable(map(parts, got))]

    kind = kind_of(cls)
    if kind == "added":
        return None
    if cls in _PLAIN or (cls.__module__, cls.__name__) in _PLAIN_NAMES:
        return [] if sent == got else None
    if kind == "time":
        alike = sent == got and eq(*column(attrgetter("fold")))
        return [] if alike and all(map(is_, *column(attrgetter("tzinfo")), strict=False)) else None
    if issubclass(cls, enum.Enum):
        return [] if all(map(is_, sent, got, strict=False)) else None
    if hasattr(cls, "__attrs_attrs__"):
        return [] if equal(sent, got) else None
    if cls is dict:
        return [column(len), joined(iter), joined(dict.values)]
    if cls in (list, tuple):
        return [column(len), joined(iter)]
    if cls in (set, frozenset):
        members = set(map(type, chain(*sent, *got)))
        return [] if members <= {str, int} and sent == got else None
    if kind != "record" or issubclass(cls, list | dict | set | frozenset):
        return None
    if isinstance(sent[0], tuple):
        return [column(itemgetter(place)) for place in range(len(sent[0]))]
    if issubclass(cls, msgspec.Struct):
        return [column(attrgetter(name)) for name in cls.__struct_fields__]
    names = cls.__dataclass_fields__.keys()
    attributes = map(getattr, chain(sent, got), repeat("__dict__"), repeat(()))
    if not names or not names >= set().union(*attributes):
        return None
    try:
        return [column(attrgetter(name)) for name in names]
    except AttributeError:
        return None


def equal(sent: Any, got: Any) -> bool | None:
    """Returns None if `==` has no single answer, as for arrays and tables."""
    try:
        return bool(sent == got)
    except ValueError, TypeError, RuntimeError:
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


def difference(sent: Any, got: Any) -> SerializationError:
    """Explains why two values are not the same. It shows no values, which may be secret."""
    cls = sent.__class__
    if type(sent) is not type(got):
        return _other_class(cls, type(got))
    if cls in added:
        return SerializationError(
            "`load` does not reverse `dump`", "correct the functions of otp.add_type"
        )
    if models.is_secret(cls):
        return unsupported(cls)
    if cls is defaultdict and sent.default_factory is not got.default_factory:
        return SerializationError(
            "its factory is not the annotated class of its values",
            "match them, as in `defaultdict[str, int] = defaultdict(int)`, or use a dict",
        )
    if kind_of(cls) == "time" and sent.tzinfo != got.tzinfo:
        return SerializationError("it would lose its time zone", f"annotate it as {cls.__name__}")
    others = _fields(got)
    for name, part in _fields(sent).items():
        if not same(part, other := others.get(name, _MISSING)):
            is_model = kind_of(cls) == "model"
            if name in (models.field_values(sent) if is_model else field_names(cls) or ()):
                return difference(part, other).inside(field_step(name))
            return SerializationError(
                "it is not a field", "declare it as a public field", field_step(name)
            )
    for step, part, other in _items(sent, got):
        if not same(part, other):
            return difference(part, other).inside(step)
    return SerializationError(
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


def _other_class(sent: type, got: type) -> SerializationError:
    problem = f"its type would change from {name_of(sent)} to {name_of(got)}"
    name = name_of(sent).replace("PosixPath", "Path")
    if kind_of(sent) == "scalar" and got in SCALARS:
        return SerializationError(problem, f"convert it with `.item()`, or annotate it as {name}")
    if is_unknown(sent):
        return SerializationError(problem, f"convert it to {name_of(got)}")
    return SerializationError(
        problem, f"annotate it as exactly {name}, or convert it to {name_of(got)}"
    )
