"""Tells when the thread or greenlet that uses a connection has finished.

`Thread.is_alive` cannot: it stays true for whatever `threading` has not started. A caller is
therefore whatever has its own values in a `threading.local`. That is a thread, a greenlet under
gevent, or a single callback from a thread of a C library.
"""

from __future__ import annotations

import os
import sys
import threading
import weakref


class _Token:
    """Lives as long as the thread-local values of a caller."""


class Caller:
    """The current user of `local`. `thread_id` is the kernel's id of the thread that runs it."""

    def __init__(self, local: threading.local) -> None:
        self.thread_id = threading.get_native_id()
        self._token = weakref.ref(vars(local).setdefault("token", _Token()))
        self._greenlet = None
        is_patched = type(local).__module__ != "_thread"
        is_native = not is_patched and type(threading.current_thread()).__name__ == "_DummyThread"
        self._ends_with_thread = not (is_patched or is_native)
        if is_patched and "greenlet" in sys.modules:
            # Its thread-local values may stay until it is collected.
            self._greenlet = weakref.ref(sys.modules["greenlet"].getcurrent())

    @property
    def has_finished(self) -> bool:
        """Whether the caller can send no further message."""
        if self._token() is None:
            return True
        return self._greenlet is not None and getattr(self._greenlet(), "dead", True)

    @property
    def may_have_successor(self) -> bool:
        """Whether its thread may still run another greenlet or callback."""
        if self._ends_with_thread:
            return False
        try:
            os.getpriority(os.PRIO_PROCESS, self.thread_id)  # unlike /proc, it needs no descriptor
        except OSError:
            return False
        return True
