"""Writes the node's state files in a thread, so that a slow disk never blocks its event loop."""

from __future__ import annotations

import errno
import os
import threading
import time
from collections.abc import Callable

import msgspec

from otp.core.loop.containment import Contained, contained
from otp.core.loop.reactor import Descriptor, Reactor
from otp.core.system.descriptors import is_readable
from otp.core.system.folder_writes import watched

SAVE_SECONDS_MAX = 30.0
"""The timeout for callers that wait for a write. The write itself goes on."""
FINISH_SECONDS_MAX = 5.0
"""How long a node waits for unfinished writes at its exit."""

Saved = Callable[[OSError | None], None]
"""Called in the event loop: with None if the content is on the disk, else with the error."""


class _Write(msgspec.Struct):
    work: Callable[[], None]
    folder: str = ""
    waiters: list[Saved] = []
    error: OSError | None = None
    mistake: Exception | None = None


class StateWriter:
    """Runs one write at a time. A newer write of a file replaces one that has not begun."""

    def __init__(self, reactor: Reactor) -> None:
        self._reactor = reactor
        self._queued: dict[str, _Write] = {}
        self._running: _Write | None = None
        self._done, self._signal_done = os.pipe()
        reactor.read(Descriptor(self._done), self._ended)

    def submit(self, path: str, work: Callable[[], None], then: Saved, warns: bool = True) -> None:
        """Queues `work`, which writes the whole content of `path`. Calls `then` once.

        With `warns`, the status names the folder if the write fails or stalls.
        """
        write = self._queued.setdefault(path, _Write(work))
        write.work = work
        if warns:
            write.folder = os.path.dirname(path)

        def answer(error: OSError | None) -> None:
            timer.cancel()
            write.waiters.remove(answer)
            Contained(then)(error)

        late = OSError(errno.ETIMEDOUT, f"the disk took more than {SAVE_SECONDS_MAX:g} s", path)
        timer = self._reactor.after(SAVE_SECONDS_MAX, lambda: answer(late))
        write.waiters.append(answer)
        self._start_next()

    def finish(self) -> None:
        """Waits for the remaining writes, after the event loop has ended. Calls no waiters."""
        deadline = time.monotonic() + FINISH_SECONDS_MAX
        while self._running is not None and is_readable(self._done, deadline - time.monotonic()):
            self._running.waiters.clear()
            self._ended()

    def _start_next(self) -> None:
        if self._running is not None or not self._queued:
            return
        self._running = self._queued.pop(next(iter(self._queued)))
        try:
            threading.Thread(target=self._run, args=(self._running,), daemon=True).start()
        except RuntimeError:
            # At the limit of tasks, it must still be possible to keep the culprit stopped.
            self._run(self._running)

    def _run(self, write: _Write) -> None:
        write.error = OSError("an unexpected error; see the node's output")
        try:
            with watched(write.folder):
                write.work()
            write.error = None
        except OSError as error:
            write.error = error
        except Exception as error:  # only the event loop may record it
            write.mistake = error
        finally:
            os.write(self._signal_done, b".")

    def _ended(self) -> None:
        os.read(self._done, 1)
        write = self._running
        assert write is not None
        if write.mistake is not None:
            with contained():
                raise write.mistake
        for answer in [*write.waiters]:
            answer(write.error)
        self._running = None
        self._start_next()
