"""Sends the generators behind `random` and `numpy.random` as references to the receiver's own.

`from random import randint` names a method of such a generator, and a frozen distribution of SciPy
holds one. With a copy, all workers would draw the same numbers, and `seed` would have no effect.
"""

from __future__ import annotations

import operator
import sys
from contextlib import suppress
from typing import Any

from otp.core import script
from otp.core.pickled import Reduced

GENERATORS = {
    "Random": ("random", "_inst"),
    "RandomState": ("numpy.random.mtrand", "_rand"),
    "MT19937": ("numpy.random.mtrand", "_rand._bit_generator"),
}
"""The module and the attribute of each generator, by the name of its class."""


def reduce_generator(value: Any) -> Any:
    """Returns how to pickle a module's own generator, or None for any other one."""
    module, path = GENERATORS[type(value).__name__]
    find = operator.attrgetter(path)
    with suppress(AttributeError):  # the module is not imported, or is another of that name
        if find(sys.modules.get(module)) is value:
            return find, (Reduced(script.imported, (module,)),)
    return None
