"""Finds the rules of pydantic dataclasses that a value breaks.

Reading such a dataclass keeps its values even if they are invalid, since 0.3.0 saved them without
validation. So the rules are checked separately, before a change is saved.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from typing import Any

import msgspec

from otp.core.msgpack_check import SCALARS, encoded
from otp.values import models
from otp.values.decode import built_by_pydantic
from otp.values.encode import ValueEncoder
from otp.values.errors import SerializationError, field_step, item_step
from otp.values.round_trip import dump
from otp.values.type_info import TypeInfo, field_names, type_info_of


def broken_rules(value: Any, path: str = "") -> Iterator[tuple[type, SerializationError]]:
    """Yields the class and the error of each invalid dataclass in a value that can be saved."""
    cls: type = type(value)
    parts: Any
    if isinstance(value, dict):
        parts = value.items()
        step = item_step
    elif isinstance(value, list | tuple | set | frozenset | deque):
        parts = enumerate(value)
        step = item_step
    else:
        parts = [(name, getattr(value, name, None)) for name in field_names(cls) or ()]
        step = field_step
    is_valid = True
    for place, part in parts:
        if type(part) not in SCALARS:
            for broken in broken_rules(part, path + step(place)):
                is_valid = False
                yield broken
    # An invalid part would also fail each dataclass around it.
    if is_valid and models.is_dataclass(cls) and (error := _error_of(value)):
        yield cls, error.inside(path)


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
