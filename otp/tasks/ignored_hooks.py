"""Tells a subclass that its overrides of a standard pool's private methods have no effect."""

from __future__ import annotations

import functools
import inspect


def mention(pool: object, standard: type, who: str) -> None:
    """Writes a line on stderr for each such method of this pool."""
    for name in _hooks(standard):
        if inspect.getattr_static(pool, name) is not vars(standard)[name]:
            mention_once(who, f"{type(pool).__name__}.{name}")


@functools.cache
def mention_once(who: str, hook: str) -> None:
    """Writes the line, unless this program has done so before."""
    from otp.core.module_objects import say_once  # few programs need it

    say_once(f"{who} never calls {hook}; if your results depend on it, keep the standard pool")


@functools.cache
def _hooks(standard: type) -> list[str]:
    private = [name for name in vars(standard) if name.startswith("_") or name == "Process"]
    return [name for name in private if not name.startswith("__")]
