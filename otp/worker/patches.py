"""Keeps a process working after gevent has patched the standard library."""

from __future__ import annotations

import os
import select
import signal
import sys
from typing import Any, cast

MONKEY = "gevent.monkey"
"""The module that applies the patches."""

set_signal_handler = signal.signal
"""Is bound before the patches: gevent's reports SIGCHLD only while its own loop runs."""


def _is_patched(module: str) -> bool:
    return module in getattr(sys.modules.get(MONKEY), "saved", ())


def has_removed_epoll() -> bool:
    """Whether the patches have taken away what the node's own processes wait with."""
    return _is_patched("select") and not hasattr(select, "epoll")


def is_green_thread() -> bool:
    """Whether gevent has replaced threads by greenlets, and this is not the first of them."""
    return _is_patched("_thread") and sys.modules["greenlet"].getcurrent().parent is not None


def has_loop_in_each_thread() -> bool:
    """Whether threads are real, but wait with gevent, as after `patch_all(thread=False)`."""
    return (_is_patched("select") or _is_patched("socket")) and not _is_patched("_thread")


def unwatched_fork() -> int:
    """Forks. gevent's `os.fork` would also take over SIGCHLD, and so hide the child's exit."""
    if not _is_patched("os"):
        return os.fork()
    return int(sys.modules["gevent.os"].fork_gevent())


def blocking_poll() -> select.poll:
    """Returns the kernel's poll object. No other greenlet runs while it waits."""
    if not _is_patched("select"):
        return select.poll()
    poll: select.poll = sys.modules[MONKEY].get_original("select", "poll")()
    return poll


def new_poll() -> select.poll:
    """Returns a poll object that reports the same events with and without gevent.

    Later patches do not change it: programs rely on their greenlets pausing while it waits.
    """
    monkey = sys.modules.get(MONKEY)
    if monkey is None or not monkey.is_object_patched("select", "poll"):
        return select.poll()
    return cast("select.poll", _GeventPoll(monkey))


class _GeventPoll:
    """Waits with gevent's poll, so that other greenlets run, and then asks the kernel's.

    gevent's own never reports POLLHUP, returns its events in any order, and works only in the
    real thread that has created it.
    """

    def __init__(self, monkey: Any) -> None:
        self._native: select.poll = monkey.get_original("select", "poll")()
        self._real_thread = monkey.get_original("_thread", "get_ident")
        self._events: dict[int, int] = {}
        self._waiting = select.poll()
        self._waiting_thread = self._real_thread()

    def register(self, file: Any, events: int) -> None:
        self._native.register(file, events)
        self._waiting.register(file, events)
        self._events[_descriptor(file)] = events

    def modify(self, file: Any, events: int) -> None:
        self._native.modify(file, events)
        self._waiting.modify(file, events)
        self._events[_descriptor(file)] = events

    def unregister(self, file: Any) -> None:
        self._native.unregister(file)
        self._waiting.unregister(file)
        del self._events[_descriptor(file)]

    def poll(self, milliseconds: float | None = None) -> list[tuple[int, int]]:
        if self._waiting_thread != self._real_thread():
            self._waiting = select.poll()
            self._waiting_thread = self._real_thread()
            for fd, events in self._events.items():
                self._waiting.register(fd, events)

        arrived = self._waiting.poll(milliseconds)
        if arrived and len(self._events) == 1:  # saves each call a system call
            return arrived
        return self._native.poll(0)


def _descriptor(file: Any) -> int:
    return file if isinstance(file, int) else int(file.fileno())
