"""Copies context variables for a stream or a task, so that its changes reach no other caller."""

from __future__ import annotations

import sys
from contextvars import Context


def private_copy(context: Context) -> Context:
    """Returns a copy that also has its own `decimal` context.

    `getcontext().prec = 5` changes an object in place, which a plain copy would share.
    """
    copy = context.copy()
    if copy and (decimal := sys.modules.get("decimal")) is not None:
        copy.run(decimal.setcontext, copy.run(decimal.getcontext).copy())
    return copy
