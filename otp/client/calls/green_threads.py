"""Stops the threads that a fork inherits in a program that gevent has patched."""

from __future__ import annotations

import threading
from typing import NoReturn


def halt_inherited_thread() -> NoReturn:
    """Stops a background thread for good in a forked child.

    A real thread does not survive a fork, but gevent's do. Such a thread must neither use its
    descriptors, whose numbers the child reuses, nor clean up what belongs to the parent.
    """
    while True:
        threading.Event().wait()
