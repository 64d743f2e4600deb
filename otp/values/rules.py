"""Finds the rules of pydantic dataclasses that a value breaks.

Reading such a dataclass keeps its values even if they are invalid, since the durable states that
0.3.0 saved were not validated. So the rules are checked separately, before a change is saved.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator
from typing import Any

import msgspec

from otp.core.hints.class_caches import recent
from otp.core.msgpack_check import SCALARS, encoded
from otp.values import models
from otp.values.decode import built_by_pydantic
from otp.values.encode import ValueEncoder
from otp.values.errors import SerializationError, field_step, item_step
from otp.values.round_trip import dump
from otp.values.type_info import TYPES_MAX, TypeInfo, field_names, type_info_of

_COLLECTIONS = (list, tuple, set, frozenset, deque)


class Baseline:
    """Remembers the dataclasses of a loaded state, to tell which ones a method has made invalid."""

    def __init__(self, values: Iterable[Any]) -> None:
        self._records = _dataclasses_in(values)  # keeps their ids from being reused
        self._encodings = {id(record): encoded(record) for record in self._records}

    def violations(self, value: Any) -> list[tuple[type, SerializationError]]:
        """Returns the class and the error of each dataclass that is changed or new, and invalid."""
        changed = filter(self._may_have_changed, _dataclasses_in([value]))
        if not any(map(_error_of, changed)):
            return []
        return [
            (type(record), error)
            for record, error in _broken_rules(value)
            if id(record) in self._encodings or not _may_be_converted(record)
        ]

    def _may_have_changed(self, record: Any) -> bool:
        before = self._encodings.get(id(record))
        return before is None or before != encoded(record)


def invalid_classes(value: Any) -> set[type]:
    """Returns the classes of the invalid dataclasses in a value that can be saved."""
    return {type(record) for record, _ in _broken_rules(value)}


def _dataclasses_in(values: Iterable[Any]) -> list[Any]:
    found = []
    seen = set()  # `__post_init__` may link a part to its parent
    todo = list(values)
    for value in todo:  # grows meanwhile
        if isinstance(value, dict):
            todo += value.values()
        elif isinstance(value, _COLLECTIONS):
            todo += value
        else:
            is_dataclass, names = _layout_of(value.__class__)
            if is_dataclass:
                found.append(value)
            if names and id(value) not in seen:
                seen.add(id(value))
                todo += [getattr(value, name, None) for name in names]
    return found


@recent(TYPES_MAX)
def _layout_of(cls: Any) -> tuple[bool, list[str]]:
    """Returns whether a class is a pydantic dataclass, and its fields that are no scalars."""
    fields = type_info_of(cls).fields
    scalars = {saved for saved, field in fields.items() if field.cls in SCALARS}
    names = [name for name, saved in (field_names(cls) or {}).items() if saved not in scalars]
    return models.is_dataclass(cls), names


def _may_be_converted(record: Any) -> bool:
    """Whether the rejected part of a dataclass may be the result of its own validation.

    Rules describe the input. A validator that hashes a password, say, may return what they refuse.
    """
    cls = type(record)
    error = _error_of(record)
    if error is None or models.has_hooks(cls):
        return True
    paths = type_info_of(cls).input_paths
    place = error.path.replace("[", ".") + "."
    return any(
        place.startswith(field_step(paths.get(name, [name])[0]) + ".")
        for name in models.declared_fields(cls)
        if models.has_validator(cls, name)
    )


def _broken_rules(value: Any, path: str = "") -> Iterator[tuple[Any, SerializationError]]:
    """Yields each invalid dataclass in a value, with its error."""
    cls: type = type(value)
    parts: Any
    if isinstance(value, dict):
        parts = value.items()
        step = item_step
    elif isinstance(value, _COLLECTIONS):
        parts = enumerate(value)
        step = item_step
    else:
        parts = [(name, getattr(value, name, None)) for name in field_names(cls) or ()]
        step = field_step
    is_valid = True
    for place, part in parts:
        if type(part) not in SCALARS:
            for broken in _broken_rules(part, path + step(place)):
                is_valid = False
                yield broken
    # An invalid part would also fail each dataclass around it.
    if is_valid and models.is_dataclass(cls) and (error := _error_of(value)):
        yield value, error.inside(path)


def _error_of(record: Any) -> SerializationError | None:
    info = type_info_of(type(record))
    plain = msgspec.msgpack.decode(_encoding_of(record, info))
    try:
        built_by_pydantic(plain, info)
    except SerializationError as error:
        return None if models.accepts_own_dump(record) else error
    except Exception:  # no verdict: a validator takes only raw input, such as a text to split
        return None
    return None


def _encoding_of(record: Any, info: TypeInfo) -> bytes:
    if info.is_native and (data := encoded(record)):
        return data
    try:
        return dump(record, info.hint)
    except SerializationError:  # the class of a generic lacks its arguments
        return msgspec.msgpack.encode(ValueEncoder().encode(record))
