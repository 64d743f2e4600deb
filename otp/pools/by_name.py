"""Pickles as the standard pools do: with `ForkingPickler`, and code by its name."""

import io
import pickle
import sys
from multiprocessing.reduction import ForkingPickler
lazy from typing import Any

from otp.pools.wire import SMALL_BYTES_MAX

HAS_NO_NAME = (pickle.PicklingError, AttributeError)
"""The errors of pickling a lambda, or for a local function or class."""
_GENERATORS = (("random", "_inst"), ("numpy.random.mtrand", "_rand"))


def dumps(
    value: Any, buffers: list[memoryview] | None = None, *, main_by_value: bool = False
) -> bytes | None:
    """Returns None if the value has a function or class that the receiver could not look up."""

    def stays_inside(buffer: pickle.PickleBuffer) -> bool:
        view = buffer.raw()
        if buffers is None or view.readonly or len(view) <= SMALL_BYTES_MAX:
            return True
        buffers.append(view)
        return False

    file = io.BytesIO()
    try:
        new_pickler(file, 5, True, stays_inside).dump(value)
    except HAS_NO_NAME:
        return None
    data = file.getvalue()
    if main_by_value and b"__main__" in data:
        return None
    return data


def new_pickler(file: io.BytesIO, *arguments: Any) -> pickle.Pickler:
    """Returns a `ForkingPickler` that never copies the generator of a module."""
    pickler: Any = ForkingPickler(file, *arguments)
    for module, name in _GENERATORS:
        generator = getattr(sys.modules.get(module), name, None)
        if generator is not None:
            pickler.dispatch_table[type(generator)] = _reduce_generator
    return pickler  # type: ignore[no-any-return]


def _reduce_generator(value: Any) -> Any:
    """With a copy of the generator, every `submit(random.random)` would draw the same number."""
    for module, name in _GENERATORS:
        if getattr(sys.modules.get(module), name, None) is value:
            return _own_generator, (module, name)
    return value.__reduce_ex__(pickle.DEFAULT_PROTOCOL)


def _own_generator(module: str, name: str) -> Any:
    return getattr(__import__(module, fromlist=[name]), name)
