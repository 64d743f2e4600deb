"""Encodes a value only if its annotation gives it back unchanged."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

import msgspec

from otp.core.msgpack_check import SCALARS, encoded
from otp.core.transport import FRAME_BYTES_MAX
from otp.values import models
from otp.values.compare import difference, same
from otp.values.decode import as_refusal, converted
from otp.values.encode import Flattener, needs_forms
from otp.values.errors import SerializationError
from otp.values.type_check import type_problem
from otp.values.type_info import shape_of

SPARE_ARRAY_BYTES_MAX = 1024 * 1024
"""The arrays in a form that accompanies a pickle, and is usually never read."""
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
    """Returns a value as msgpack, with at most `room` bytes of arrays. Raises SerializationError."""
    native = dump_native(value, annotation)
    # The comparison tolerates two losses that a form avoids: `fold` in UTC, and zones in attrs.
    if native is not None and _is_complete(value, annotation):
        return native
    flattener = Flattener(room)
    try:
        return _checked(value, annotation, flattener)
    except SerializationError:
        if native is not None:
            return native
        if flattener.has_models:
            with suppress(SerializationError):
                return _checked(value, annotation, _Serializing(room))
        raise


def _is_complete(value: Any, annotation: Any) -> bool:
    """Whether msgspec's encoding of a value has all that the annotation can restore."""
    return type(value) in SCALARS or shape_of(annotation).is_native or not needs_forms([value])


def _checked(value: Any, annotation: Any, flattener: Flattener) -> bytes:
    try:
        data = _encode(flattener.flatten(value))
        got = converted(_decode(data), annotation)
        if not same(value, got):
            raise difference(value, got)
    except SerializationError:
        raise
    except RecursionError:
        problem = "it is nested too deeply, or contains itself"
        raise SerializationError(problem, "keep its parts in a flat list or dict") from None
    except Exception as error:  # the user's classes can raise anything
        flaw = type_problem(annotation)
        # An unsupported class may belong to a part that this value leaves empty.
        if flaw and (flaw.unknown is None or f"{flaw.unknown.__name__}`" in str(error)):
            raise flaw from None
        raise as_refusal(error) from None
    return data


class _Serializing(Flattener):
    """Uses the serialisers of models that cannot read their own attributes, as with `Base64Bytes`.

    Finding those takes a validation of each model, so this is only the second attempt.
    """

    def _model(self, model: Any) -> Any:
        def read(form: Any) -> Any:
            return converted(_decode(_encode(form)), type(model))

        plain = super()._model(model)
        with suppress(msgspec.ValidationError):
            if same(model, read(plain)):
                return plain
        fields = models.field_values(model)
        written = {}
        for name in fields:
            if (part := models.serialized(model, name, "python")) is not msgspec.UNSET:
                with suppress(SerializationError):
                    written[name] = Flattener(self._room).flatten(part)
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
        flattener = Flattener()
        return _encode(flattener.flatten(value)), flattener.unsaved
    except Exception:  # `dump` explains it
        return data, None
