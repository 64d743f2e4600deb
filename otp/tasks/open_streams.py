"""Keeps the shutdown of an executor from waiting for a generator whose results nobody reads.

A shutdown waits for all calls, and the call of a generator waits for its reader. So while it waits,
it asks the worker of each abandoned stream to stop. A worker does that only if it is blocked at
that moment, and the results that it has sent stay readable.

Python cannot say whether some thread will read an iterator later. So streams count as abandoned
only in a deadlock: when every other thread of the program waits for another one, without a timeout.
"""

from __future__ import annotations

import gc
import os
import socket
import sys
import threading
import time
from collections.abc import Collection
from concurrent.futures import Future
from contextlib import suppress
from typing import Protocol, runtime_checkable

from otp.client.tasks import CallThread
from otp.core.system.descriptors import is_writable

UNREAD_SECONDS_MAX = 10.0
"""How long a deadlock must last. A thread that was just woken still looks as if it were waiting."""
ASK_SECONDS = 0.05
"""The pause between two requests to stop."""

_streams: set[Stream] = set()


@runtime_checkable
class Engine(Protocol):
    """The owner of the thread that serves an executor or a pool, with or without a node."""

    def expects_result(self, generators: Collection[object]) -> bool:
        """Whether a call other than these futures can run now."""


class Stream:
    """An iterator of `Executor.generate`. It is open inside its `with` block."""

    def __init__(self, executor: object) -> None:
        self.executor = executor
        self.connection: socket.socket | None = None
        self.future: Future[str | None] | None = None
        self.read_at = 0.0

    def __enter__(self) -> None:
        self._pid = os.getpid()
        _streams.add(self)

    def __exit__(self, *_: object) -> None:
        _streams.discard(self)
        if self.connection is None:
            return
        with self.connection:
            if os.getpid() == self._pid:  # a forked child's copy must not keep the worker waiting
                self.connection.shutdown(socket.SHUT_RDWR)

    def note_result(self) -> None:
        """Remembers that the reader gets its result now."""
        self.read_at = time.monotonic()

    def ask_to_stop(self) -> None:
        """Asks the worker to end the generator, if it is waiting for a reader now."""
        if self.connection is None:
            return
        with suppress(OSError, ValueError):  # the worker has exited, or a reader has just left
            # A worker that never waits never reads these bytes.
            if is_writable(self.connection.fileno()):
                self.connection.send(b"?", socket.MSG_NOSIGNAL)


def join(threads: Collection[threading.Thread], executor: object | None) -> None:
    """Waits for the threads of an executor that accepts no more calls.

    With None, they are those of all executors, and the program is exiting.
    """
    active_at = time.monotonic()
    for thread in threads:
        while thread.is_alive() and (streams := _streams_of(executor)):
            thread.join(ASK_SECONDS)
            others = _other_threads()
            now = time.monotonic()

            # Greenlets are not listed among the threads.
            if not others <= {*threads} or "gevent" in sys.modules:
                active_at = max(active_at, *(stream.read_at for stream in streams))
                if any(map(_can_go_on, others)):
                    active_at = now
                if now <= active_at + UNREAD_SECONDS_MAX:
                    continue
                if _has_other_greenlets():  # last, since the search is slow
                    active_at = now
                    continue

            for stream in streams:
                stream.ask_to_stop()
        thread.join()


def _streams_of(executor: object | None) -> list[Stream]:
    return [one for one in _streams.copy() if executor is None or one.executor is executor]


def _other_threads() -> set[threading.Thread]:
    """Returns the other threads, without those that only forward logs or redraw progress bars."""
    return {
        thread
        for thread in threading.enumerate()
        if thread is not threading.current_thread()
        if not thread.name.startswith("otp-log-") and type(thread).__module__ != "tqdm._monitor"
    }


def _can_go_on(thread: threading.Thread) -> bool:
    """Whether a thread may run on without the help of another. In doubt, it may."""
    frame = sys._current_frames().get(thread.ident or 0)
    owner = getattr(getattr(thread, "_target", None), "__self__", None)
    if isinstance(owner, Engine | CallThread):
        while frame is not None and frame.f_code.co_name != "_invoke_callbacks":
            frame = frame.f_back
        is_in_callback = frame is not None
        return is_in_callback or _expects_result(owner)

    if frame is None:
        return True

    module = frame.f_globals.get("__name__")
    function = frame.f_code.co_name
    if module == "threading" and function in ("wait", "join", "_wait_for_tstate_lock"):
        return frame.f_locals.get("timeout") not in (None, -1)
    return (module, function) != ("concurrent.futures.thread", "_worker")


def _expects_result(owner: Engine | CallThread) -> bool:
    """Whether a call other than a generator is running. Its result may wake a reader."""
    if isinstance(owner, Engine):
        return owner.expects_result({stream.future for stream in _streams.copy()} - {None})
    return bool(owner._unfinished)  # it serves tasks, and none of those is a generator


def _has_other_greenlets() -> bool:
    """Whether gevent has an unfinished greenlet that is neither this one nor a thread."""
    gevent = sys.modules.get("gevent")
    if gevent is None:
        return False

    known = {id(gevent.getcurrent()), *(thread.ident for thread in threading.enumerate())}
    greenlets = [one for one in gc.get_objects() if issubclass(type(one), gevent.Greenlet)]
    return any(one for one in greenlets if id(one) not in known)


if hasattr(os, "register_at_fork"):  # Windows cannot fork
    os.register_at_fork(after_in_child=_streams.clear)
