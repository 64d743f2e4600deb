"""Encodes and decodes numpy arrays and scalars. A program that has one has imported numpy."""

from __future__ import annotations

import math
import re
import struct
import sys
import typing
from contextvars import ContextVar
from typing import Any, Literal

import msgspec

from otp.core.hints.reading import without_alias
from otp.values.errors import SerializationError

DTYPE = "otp.dtype"
PADDING_BYTES_MAX = 64 * 1024 * 1024
"""The memory that a list of strings may gain as an array, in which all have the same width."""
is_trusted = ContextVar("is_trusted", default=False)
"""Lifts that limit for one conversion, and for those nested in it."""
_PORTABLE = r"[<>|]([biuf][1248]|c8|c16|[SU]\d+|[mM]8(\[\w+\])?)"
"""The dtypes whose bytes are their whole value, and mean the same on every machine."""
_STRUCT_CODES = {
    "b1": "?", "i1": "b", "i2": "h", "i4": "i", "i8": "q", "u1": "B", "u2": "H", "u4": "I",
    "u8": "Q", "f2": "e", "f4": "f", "f8": "d",
}  # fmt: skip
_SOURCES = {"b": "b", "i": "iuf", "u": "iuf", "f": "iuf", "c": "iuf", "U": "U"}
"""For a kind of dtype, the kinds of plain items that may be converted to it."""


class _Array(msgspec.Struct, rename={"dtype": DTYPE}):
    """The stored encoding of an array."""

    dtype: str
    shape: list[int]
    order: Literal["C", "F"]
    data: bytes


def is_array(cls: type) -> bool:
    """Whether this is `ndarray` itself. A subclass may have more, such as a mask."""
    return cls is getattr(sys.modules.get("numpy"), "ndarray", None)


def is_scalar(cls: type) -> bool:
    """Whether this is a class such as `numpy.float32`."""
    return issubclass(cls, getattr(sys.modules.get("numpy"), "generic", ()))


def to_plain(value: Any) -> Any:
    """Returns the encoding of an array or a scalar. Raises SerializationError."""
    if not re.fullmatch(_PORTABLE, value.dtype.str):
        raise SerializationError(
            f"its dtype {value.dtype} is not supported",
            "use one array per field" if value.dtype.names else "convert it with `.astype(...)`",
        )
    if is_scalar(type(value)) and value.dtype.kind in "biufSU":
        return value.item()
    order: Literal["C", "F"] = "F" if value.flags.fnc else "C"
    return _Array(value.dtype.str, list(value.shape), order, value.tobytes(order))


def read_array(plain: Any, annotation: Any) -> Any:
    """Reads an array from its encoding, or from the nested lists of `otp call`."""
    dtypes = map(without_alias, typing.get_args(annotation)[1:])
    return _read(plain, next((item for one in dtypes for item in typing.get_args(one)), None))


def read_scalar(plain: Any, cls: type) -> Any:
    """Reads a scalar. The caller checks its class."""
    return _read(plain, cls)[()]


def _read(plain: Any, item: Any) -> Any:
    numpy = sys.modules["numpy"]
    if type(plain) is dict:
        encoding = msgspec.convert(plain, _Array)
        if not re.fullmatch(_PORTABLE, encoding.dtype):
            raise ValueError(f"the dtype {encoding.dtype!r} is not supported")
        flat = numpy.frombuffer(encoding.data, encoding.dtype)
        view = flat.reshape(encoding.shape, order=encoding.order)
        return view.copy(encoding.order)  # a copy is writable
    if not is_trusted.get():
        _check_padding(plain)
    found = numpy.array(plain)
    if found.dtype.hasobject:
        raise ValueError("expected numbers or strings")
    if item not in numpy.sctypeDict.values() or item is numpy.object_:
        return found
    kind = numpy.dtype(item).kind
    if not found.size or found.dtype.kind in _SOURCES.get(kind, "iSU"):
        array = numpy.array(plain, item)
        if kind not in "iu" or array.tolist() == plain:  # numpy truncates 1.5 silently
            return array
    raise ValueError(f"expected values of the dtype {numpy.dtype(item)}")


def _check_padding(plain: Any) -> None:
    """Raises ValueError before numpy allocates a huge array for a short message."""
    sizes = []
    width = 1
    todo = [plain]
    for part in todo:  # grows meanwhile
        if type(part) in (list, tuple):
            todo += part
        else:
            sizes.append(len(part) if type(part) in (str, bytes) else 0)
            if type(part) is str:
                width = 4  # UTF-32
    padding = width * (len(sizes) * max(sizes, default=0) - sum(sizes))
    if padding > PADDING_BYTES_MAX:
        raise ValueError(
            f"an array pads each string to the longest, which would add {padding} bytes, but the "
            f"limit is {PADDING_BYTES_MAX} (list[str] needs no padding)"
        )


def as_lists(plain: dict[Any, Any]) -> Any:
    """Returns the encoding of an array as nested lists, if JSON has its items. Needs no numpy."""
    try:
        encoding = msgspec.convert(plain, _Array)
        items = _items(encoding)
    except msgspec.ValidationError, KeyError, ValueError, struct.error:
        return plain
    if len(items) != math.prod(encoding.shape) or min(encoding.shape, default=0) < 0:
        return plain
    return _nested(items, encoding.shape, encoding.order) if items else []


def _items(encoding: _Array) -> list[Any]:
    is_big = encoding.dtype.startswith(">")
    if encoding.dtype[1:2] == "U":
        text = encoding.data.decode("utf-32-be" if is_big else "utf-32-le")
        width = int(encoding.dtype[2:])
        return [text[at : at + width].rstrip("\0") for at in range(0, len(text), width)]
    code = (">" if is_big else "<") + _STRUCT_CODES[encoding.dtype[1:]]
    return [item for (item,) in struct.iter_unpack(code, encoding.data)]


def _nested(items: list[Any], shape: list[int], order: str) -> Any:
    if len(shape) <= 1:
        return items if shape else items[0]
    count = shape[0]
    size = len(items) // count
    rows = (
        items[at::count] if order == "F" else items[at * size : (at + 1) * size]
        for at in range(count)
    )
    return [_nested(row, shape[1:], order) for row in rows]
