"""The outcome of a job, and the check of the method that gets it."""

from __future__ import annotations

import typing
from typing import Any

import msgspec

from otp.core.hints.reading import without_alias
from otp.worker.methods import methods_of


class Outcome[T](msgspec.Struct, frozen=True):
    """How a job has ended. The method in `self.otp.later(..., then=method)` gets it.

    `T` is the result type of the job. A result that cannot be saved as a `T` becomes the error.
    """

    result: T | None = None
    """What the job has returned, or None if it has not."""
    error: str = ""
    """Its last error, such as "ValueError: bad page", or "cancelled". Empty if it has returned."""
    cancelled: bool = False
    """Whether it was cancelled, replaced by a job of the same name, or dropped."""
    name: str = ""
    """The `name` of the job, if it has one."""

    @property
    def ok(self) -> bool:
        """Whether the job has returned `result`."""
        return not self.error and not self.cancelled


def name_of_then(then: Any, context: object) -> str:
    """Returns the name of a method of the object with this `self.otp`. Raises TypeError."""
    owner = getattr(then, "__self__", None)
    name = getattr(then, "__name__", "")
    is_own = getattr(owner, "otp", None) is context
    if not is_own or (method := methods_of(type(owner)).get(name)) is None:
        raise TypeError(
            f"later: `then` is {name or then!r}, but only the name of a method can be saved; use "
            "a public method of this object, as in then=self.ended"
        )

    if method.names and method.required <= {method.names[0]}:
        hint = without_alias(method.hints.get(method.names[0], Any))
        if hint is Any or (typing.get_origin(hint) or hint) is Outcome:
            return method.name
    raise TypeError(f"later: {method.title} cannot be a `then`: it must take one otp.Outcome")
