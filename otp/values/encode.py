"""Encodes as plain data the parts of a value that msgspec would refuse or change."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import chain, repeat
from typing import Any

import msgspec

from otp.core.msgpack_check import SCALARS, encoded
from otp.core.network.transport import FRAME_BYTES_MAX
from otp.values import arrays, models, times
from otp.values.errors import SerializationError, field_step, item_step, record_as_key, unsupported
from otp.values.type_info import NATIVE, added, field_names, kind_of

MAXLEN, ITEMS = "otp.maxlen", "items"
"""The fields of a deque with a maximum length. Other deques are lists."""


def needs_custom_encoding(values: list[Any]) -> bool:
    """Whether values that msgspec can encode have a part with a custom encoding.

    Each call of a durable actor runs this, so it examines all objects of a class together.
    """
    classes: set[Any] = set(map(type, values))
    for cls in classes - SCALARS:
        group = values if len(classes) == 1 else [one for one in values if type(one) is cls]
        match kind_of(cls):
            case "time":
                found = any(map(times.needs_text, group))
            case "items" | "tuple":
                found = needs_custom_encoding([*chain.from_iterable(group)])
            case "map":
                found = needs_custom_encoding([*chain(*group, *map(dict.values, group))])
            case "record":
                names = field_names(cls) or ()
                columns = ([*map(getattr, group, repeat(n), repeat(None))] for n in names)
                found = any(map(needs_custom_encoding, columns))
            case kind:
                found = kind != "other"
        if found:
            return True
    return False


class ValueEncoder:
    """Converts one value to data that msgspec can encode, with at most `room` bytes of arrays.

    `unsaved` collects what the encodings leave out, so that a change to it can be noticed.
    """

    def __init__(self, room: int = FRAME_BYTES_MAX) -> None:
        self._room = room
        self._array_bytes = 0
        self.has_models = False
        self.unsaved: list[Any] = []

    def encode(self, value: Any) -> Any:
        """Returns plain data. Raises SerializationError, RecursionError and the user's errors."""
        cls: type = type(value)
        if cls in SCALARS:
            return self._leaf(value)
        kind = kind_of(cls)
        if kind not in NATIVE:
            self.unsaved.append(cls)
        match kind:
            case "items" | "tuple":
                return self._items(value)
            case "deque":
                items = self._items(value)
                return items if value.maxlen is None else {MAXLEN: value.maxlen, ITEMS: items}
            case "map" | "special map":
                self.unsaved.append(getattr(value, "default_factory", None))
                return self._map(value)
            case "record":
                return self._record(value)
            case "model":
                return self._model(value)
            case "time":
                return self._time(value) if times.needs_text(value) else value
            case "text":
                return self._leaf(str(value))
            case "array" | "scalar":
                return self._array(value)
            case "added":
                return self.encode(added[cls].dump(value))
        return self._leaf(value)

    def _leaf(self, value: Any) -> Any:
        if encoded(value) is not None:
            return value
        if type(value) is int:
            raise SerializationError("it has more than 64 bits", "use a Decimal")
        if type(value) is str:
            raise SerializationError("it is not valid Unicode", "use bytes")
        raise unsupported(type(value))

    def _time(self, value: Any) -> Any:
        return times.to_text(value)

    def _array(self, value: Any) -> Any:
        self._array_bytes += value.nbytes
        if self._array_bytes > self._room:
            problem = f"arrays are limited to {self._room} bytes in total"
            raise SerializationError(problem, "split the data across several calls")
        return arrays.to_plain(value)

    def _each(self, parts: Iterable[tuple[Any, Any]], step: Callable[[Any], str]) -> list[Any]:
        encoded = []
        for place, part in parts:
            try:
                encoded.append(self.encode(part))
            except SerializationError as error:
                raise error.inside(step(place)) from None
        return encoded

    def _items(self, items: Iterable[Any]) -> tuple[Any, ...]:
        return tuple(self._each(enumerate(items), item_step))  # a tuple can be a key

    def _map(self, value: dict[Any, Any]) -> dict[Any, Any]:
        keys = self._each(enumerate(value), lambda _: ".keys()")
        parts = self._each(value.items(), item_step)
        try:
            return dict(zip(keys, parts, strict=True))
        except TypeError:
            raise record_as_key() from None

    def _record(self, record: Any) -> Any:
        names = field_names(record.__class__) or {}
        found = ((name, getattr(record, name, msgspec.UNSET)) for name in names)
        fields = {name: part for name, part in found if part is not msgspec.UNSET}
        if models.is_dataclass(type(record)):
            parts = list(self._model_fields(record, fields).values())
        else:
            parts = self._each(fields.items(), field_step)
        plain = dict(zip(map(names.get, fields), parts, strict=True))
        config = getattr(record, "__struct_config__", None)
        if config and config.tag is not None:
            plain = {config.tag_field: config.tag, **plain}
        is_array = config.array_like if config else isinstance(record, tuple)
        return tuple(plain.values()) if is_array else plain

    def _model(self, model: Any) -> Any:
        self.has_models = True
        self.unsaved.append(repr(model.__pydantic_private__))
        plain = self._model_fields(model, models.field_values(model))
        if unset := models.unset_fields(model):
            plain[models.UNSET] = unset
        return plain["root"] if models.is_root(type(model)) else plain

    def _model_fields(self, model: Any, fields: dict[str, Any]) -> dict[str, Any]:
        plain = {}
        for name, part in fields.items():
            try:
                plain[name] = self._model_field(model, name, part)
            except SerializationError as error:
                raise error.inside(field_step(name)) from None
        return plain

    def _model_field(self, model: Any, name: str, value: Any) -> Any:
        """Serialisers come second, since many are meant for display, and round or omit data."""
        try:
            return self.encode(value)
        except SerializationError as error:
            # pydantic knows more types, such as URLs. It would use up an iterator, though.
            may_help = error.unknown is not None and not issubclass(error.unknown, Iterator)
            written = models.serialized(model, name, "json") if may_help else msgspec.UNSET
            if written is msgspec.UNSET:
                raise
            return self.encode(written)
