"""Pickles calls and results: `by_name` if that is possible, and otherwise `by_value`."""

import pickle
lazy from typing import Any

from otp.pools import by_name

ATOMS = frozenset({int, float, str, bytes, bool, type(None)})
"""Values of these types need no `ForkingPickler`, which takes longer to make than a small call."""


def dumps(
    value: Any, buffers: list[memoryview] | None = None, *, main_by_value: bool = False
) -> bytes:
    """Returns a pickle. Large writable buffers, such as those of arrays, go to `buffers` instead.

    With `main_by_value`, the receiver does not have the definitions of `__main__`.
    """
    if type(value) in ATOMS:
        return pickle.dumps(value)
    data = by_name.dumps(value, buffers, main_by_value=main_by_value)
    if data is not None:
        return data

    from otp.pools import by_value

    if buffers:
        buffers.clear()
    return by_value.dumps(value, main_by_value=main_by_value)
