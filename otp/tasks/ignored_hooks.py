"""Tells a subclass that its overrides of a standard pool's private methods have no effect."""

import functools
import inspect
import sys
from contextlib import suppress


def mention(pool: object, standard: type, ours: type) -> None:
    """Writes a line on stderr for each such method of this pool."""
    for name in vars(standard):
        is_hook = name.startswith("_") and not name.startswith("__")
        if is_hook and inspect.getattr_static(pool, name) is not inspect.getattr_static(ours, name):
            _mention_once(f"otp.{ours.__name__}", f"{type(pool).__name__}.{name}")


@functools.cache
def _mention_once(who: str, hook: str) -> None:
    text = f"{who} never calls {hook}; if your results depend on it, keep the standard pool"
    with suppress(AttributeError, OSError, ValueError):  # stderr is missing or closed
        sys.stderr.write(f"otp: {text}\n")
