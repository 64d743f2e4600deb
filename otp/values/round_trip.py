"""Encodes a value only if its annotation gives it back unchanged."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

import msgspec

from otp.core.msgpack_check import SCALARS, encoded
from otp.core.network.transport import FRAME_BYTES_MAX
from otp.values import models
from otp.values.compare import difference, same
from otp.values.decode import as_serialization_error, converted
from otp.values.encode import ValueEncoder, needs_custom_encoding
from otp.values.errors import SerializationError
from otp.values.type_check import type_problem
from otp.values.type_info import type_info_of

SPARE_ARRAY_BYTES_MAX = 1024 * 1024
"""The arrays in an encoding that accompanies a pickle, and is usually never read."""
_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder().decode


def dump_native(value: Any, annotation: Any, *, exactly: bool = False) -> bytes | None:
    """Returns a value as msgpack, if msgspec alone reads it back. Every version accepts that.

    An `int` may become a `float`, unless `exactly` is set.
    """
    data = encoded(value)
    if data is None or (type(value) is annotation and annotation in SCALARS):
        return data
    try:
        return data if same(value, msgspec.convert(_decode(data), annotation), exactly) else None
    except Exception:  # `__eq__` and `__post_init__` can raise anything
        return None


def dump(value: Any, annotation: Any, room: int = FRAME_BYTES_MAX) -> bytes:
    """Returns msgpack with at most `room` bytes of arrays. Raises SerializationError."""
    native = dump_native(value, annotation)
    # The comparison tolerates two losses that our encoder avoids: `fold` in UTC, zones in attrs.
    if native is not None and _is_complete(value, annotation):
        return native
    encoder = ValueEncoder(room)
    try:
        return _checked(value, annotation, encoder)
    except SerializationError:
        if native is not None:
            return native
        if encoder.has_models:
            with suppress(SerializationError):
                return _checked(value, annotation, _Serializing(room))
        raise


def _is_complete(value: Any, annotation: Any) -> bool:
    """Whether msgspec's encoding of a value has all that the annotation can restore."""
    return (
        type(value) in SCALARS
        or type_info_of(annotation).is_native
        or not needs_custom_encoding([value])
    )


def _checked(value: Any, annotation: Any, encoder: ValueEncoder) -> bytes:
    try:
        data = _encode(encoder.encode(value))
        got = converted(_decode(data), annotation)
        if not same(value, got):
            raise difference(value, got)
    except SerializationError:
        raise
    except RecursionError:
        problem = "it is nested too deeply, or contains itself"
        raise SerializationError(problem, "keep its parts in a flat list or dict") from None
    except Exception as error:  # the user's classes can raise anything
        annotation_error = type_problem(annotation)
        # An unsupported class may belong to a part that this value leaves empty.
        if annotation_error and (
            annotation_error.unknown is None
            or f"{annotation_error.unknown.__name__}`" in str(error)
        ):
            raise annotation_error from None
        raise as_serialization_error(error) from None
    return data


class _Serializing(ValueEncoder):
    """Uses the serialisers of models that cannot read their own attributes, as with `Base64Bytes`.

    Finding those takes a validation of each model, so this is only the second attempt.
    """

    def _model(self, model: Any) -> Any:
        def read(encoding: Any) -> Any:
            return converted(_decode(_encode(encoding)), type(model))

        plain = super()._model(model)
        with suppress(msgspec.ValidationError):
            if same(model, read(plain)):
                return plain
        fields = models.field_values(model)
        written = {}
        for name in fields:
            if (part := models.serialized(model, name, "python")) is not msgspec.UNSET:
                with suppress(SerializationError):
                    written[name] = ValueEncoder(self._room).encode(part)
        if models.is_root(type(model)):
            return written.get("root", plain)
        got = models.field_values(read(plain | written))
        return plain | {n: part for n, part in written.items() if same(fields[n], got.get(n))}


def snapshot(value: Any, annotation: Any) -> object:
    """Returns something that differs once the value has changed, also in place."""
    data = encoded(value)
    try:
        if data is not None and _is_complete(value, annotation):
            return data
        encoder = ValueEncoder()
        return _encode(encoder.encode(value)), encoder.unsaved
    except Exception:  # `dump` explains it
        return data, None
