"""Lets a pickle call a function that a running node of an older version does not have."""

from __future__ import annotations

import importlib
import operator
from collections.abc import Callable
from functools import partial
from typing import Any

from otp.core import script
from otp.core.pickled import Reduced


def reduce_newer(
    function: Callable[..., Any], arguments: tuple[Any, ...], *, older: partial[Any]
) -> tuple[Any, ...]:
    """Returns what `__reduce__` would, to call `function`. Versions up to 0.5 call `older` instead.

    A pickle that refers to a function fails to load in a receiver that lacks it. So this one
    carries the name only as text, in an attribute of `older`. The receiver looks for `call_newer`
    in `otp.core.pickling`, which every version has. If it finds none, it calls `older`.
    """
    vars(older)["newer"] = function.__module__, function.__name__, arguments
    module = Reduced(script.imported, ("otp.core.pickling",))
    return operator.call, (Reduced(getattr, (module, "call_newer", operator.call)), older)


def call_newer(older: partial[Any]) -> Any:
    """Calls the function that was given to `reduce_newer`."""
    module, name, arguments = vars(older)["newer"]
    return getattr(importlib.import_module(module), name)(*arguments)
