"""Computes how much longer than usual the imports of a tree may take.

A worker with a long `start_timeout` or `ready` timeout may load its model on import. Every process
that imports the code of that worker needs this time too.
"""

from __future__ import annotations

from collections.abc import Iterable

from otp.core.tree import WireChild, WireSupervisor, walk

LONG_SECONDS = 120.0
"""Only a worker that may take longer than this to start extends the limit."""
EXTENSION_SECONDS_MAX = 86_400.0
"""Keeps the limit within the range of poll(2)."""


def extension(timeouts: Iterable[float]) -> float:
    """Returns the additional seconds for workers that may take this long to start."""
    total = sum(seconds for seconds in timeouts if seconds > LONG_SECONDS)
    return min(total, EXTENSION_SECONDS_MAX)


def extension_for(tree: WireSupervisor) -> float:
    """Returns the additional seconds for a tree. Workers with the same modules count once."""
    timeouts: dict[tuple[str, ...], float] = {}
    for _, spec, _ in walk(tree):
        if isinstance(spec, WireChild) and spec.modules and spec.health is not None:
            seconds = spec.health.start_timeout
            if spec.health.ready is not None:
                seconds += spec.health.ready.timeout
            timeouts[spec.modules] = max(seconds, timeouts.get(spec.modules, 0.0))
    return extension(timeouts.values())
