"""Turns an endless loop in a simulated process into a failure."""

from __future__ import annotations

import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from tests.simulation.history import Violation

CPU_SECONDS = 2.0
"""Far more than any moment of a simulation takes. A busy machine does not use it up."""


@contextmanager
def clock_must_advance(clock: Callable[[], float]) -> Iterator[None]:
    """Raises Violation inside the block if the simulated clock stands still for `CPU_SECONDS`."""
    if threading.current_thread() is not threading.main_thread():  # only that one gets signals
        yield
        return

    seen = None

    def look(*_: object) -> None:
        nonlocal seen
        if clock() == seen:
            raise Violation(f"an endless loop at {seen:.4f} s")
        seen = clock()

    handler = signal.signal(signal.SIGVTALRM, look)
    timer = signal.setitimer(signal.ITIMER_VIRTUAL, CPU_SECONDS, CPU_SECONDS)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, *timer)
        signal.signal(signal.SIGVTALRM, handler)
