"""Gives a pickle 5 buffer to the arrays in a shared value that numpy would pickle as a copy.

These are slices with gaps, arrays of dates, and subclasses such as `memmap`. The pickles name only
numpy, so every version of `otp` reads them.
"""

from __future__ import annotations

import operator
import sys
from collections.abc import Callable
from typing import Any

_PICKLE_METHODS = ("__reduce__", "__reduce_ex__", "__setstate__")


def array_reducers(numpy: Any) -> dict[type, Callable[[Any], Any]]:
    """Returns a pickler's `dispatch_table` for the array classes that have no pickle methods."""
    classes = [numpy.ndarray]
    for cls in classes:  # grows meanwhile
        classes += cls.__subclasses__()
    methods_of = operator.attrgetter(*_PICKLE_METHODS)
    return {cls: _reduce for cls in classes if methods_of(cls) == methods_of(numpy.ndarray)}


def _reduce(array: Any) -> Any:
    numpy = sys.modules["numpy"]
    dtype = array.dtype
    if dtype.hasobject or not array.nbytes or _has_buffer(array):
        return array.__reduce_ex__(5)
    order = "F" if array.flags.fnc else "C"
    # A read-only buffer would arrive read-only.
    whole = numpy.require(array, requirements=[order, "WRITEABLE", "ENSUREARRAY"])
    data = whole.reshape(-1, order=order).view(numpy.uint8)
    return numpy.ndarray.__new__, (type(array), array.shape, dtype, data, 0, None, order)


def _has_buffer(array: Any) -> bool:
    if type(array) is not sys.modules["numpy"].ndarray or not array.flags.forc:
        return False
    try:
        memoryview(array).release()
    except ValueError:  # the buffer protocol has no format for dates
        return False
    return True
