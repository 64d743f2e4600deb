"""Collects the items of a stream with `prefetch`, so that one reply carries many of them.

Any step of a generator may block the main thread, which then sees no new read. So items are only
collected for a read that already waits, and a thread answers that read if a step takes too long.
The item of that step is held for the next read. No further step begins until then, unless the
generator awaits: the event loop then answers reads during its steps.
"""

from __future__ import annotations

import _thread
import time
from collections.abc import Callable
from contextlib import suppress
from math import inf

from otp.core.errors import OtpError
from otp.core.protocol.frames import MSGPACK, REPLY
from otp.worker.process import NodeGone, Process
from otp.worker.streams import SEPARATE, Encoded, dump_batch

BATCH_BYTES_MAX = 256 * 1024
"""A batch is sent when it reaches this size. A larger item travels separately."""
LINGER_SECONDS = 0.002
"""How long an item waits for more items. A step that takes longer counts as slow."""


class Prefetch:
    """The unsent items of one stream. They are encoded, so the generator may reuse its objects."""

    def __init__(
        self,
        process: Process,
        *,
        limit: int,
        asked_as: int,
        send_later: Callable[[Callable[[], None]], None],
    ) -> None:
        self._process = process
        self._limit = limit
        self._asked_as = asked_as
        self._send_later = send_later
        self._lock = _thread.RLock()
        self._items: list[Encoded] = []
        self._bytes = 0
        self._due_at = inf
        self._step_began_at = 0.0
        self._is_slow = False
        self._sent_count = 0
        self.may_hold = False
        """Whether steps may begin although items are unsent and no read waits."""
        self.read: tuple[str, int] | None = None
        """The read that has no answer yet."""
        self.separate: Encoded | Exception | None = None
        """The item behind the mark SEPARATE, or the reason why it cannot travel."""
        self.finish: Callable[[], None] | None = None
        """Reports an end or an error for which no read was waiting."""

    def begin_turn(self, read: tuple[str, int] | None) -> None:
        """Starts a batch, with the held item if there is one."""
        with self._lock:
            self.read = read
            self._step_began_at = time.monotonic()
            if self._is_slow or self._is_full():
                self.send()
            elif self._items:
                self._linger()

    def add(self, item: Encoded | Exception) -> bool:
        """Takes an item. Returns whether the generator may make another step in this turn."""
        now = time.monotonic()
        with self._lock:
            self._is_slow = now - self._step_began_at > LINGER_SECONDS
            self._step_began_at = now
            if isinstance(item, Exception) or not _fits_batch(item[1]):
                self.separate = item
                self._items.append(SEPARATE)
                return False
            self._items.append(item)
            self._bytes += len(item[1])
            if self.read is None:
                # The reader has taken at least one item of the last batch.
                ahead = self._sent_count - 1 + len(self._items)
                return self.may_hold and ahead < self._limit and not self._is_full()
            if self._is_slow or (self.may_hold and now >= self._due_at):
                self.send()  # the next step overlaps with the reader's work
                return True
            if self._is_full() or now >= self._due_at:
                return False
            if self._due_at == inf:
                self._linger()
            return True

    @property
    def has_items(self) -> bool:
        """Whether anything is unsent."""
        return bool(self._items)

    def send(self) -> None:
        """Answers the waiting read, if there are items."""
        with self._lock:
            if self.read is None or not self._items:
                return
            encoding, body = dump_batch(self._items, self._asked_as)
            self._process.post(REPLY, *self.read, body, codec=encoding)
            self.read = None
            self._sent_count = len(self._items)
            self._items = []
            self._bytes = 0
            self._due_at = inf

    def send_end(self) -> bool:
        """Sends the last items and END. Returns False if no read waits."""
        with self._lock:
            if self.read is None:
                return False
            self._items.append((MSGPACK, b""))
            self.send()
            return True

    def _is_full(self) -> bool:
        return len(self._items) >= self._limit or self._bytes >= BATCH_BYTES_MAX

    def _linger(self) -> None:
        due_at = time.monotonic() + LINGER_SECONDS
        self._due_at = due_at

        def send_when_due() -> None:
            if self._due_at == due_at:
                time.sleep(max(0.0, due_at - time.monotonic()))
                with self._lock:
                    if self._due_at == due_at:
                        self.send()

        self._send_later(send_when_due)


def _fits_batch(body: bytes) -> bool:
    return type(body) is bytes and len(body) < BATCH_BYTES_MAX  # a subclass refers to a file


class Sender:
    """The thread that sends an actor's batches while its generators are busy."""

    def __init__(self) -> None:
        # Most actors need neither module, and `threading` makes every fork slower.
        import threading
        from queue import SimpleQueue

        self._sends: SimpleQueue[Callable[[], None]] = SimpleQueue()
        threading.Thread(target=self._run, name="otp-prefetch", daemon=True).start()

    def submit(self, send: Callable[[], None]) -> None:
        """Runs a function in the thread."""
        self._sends.put(send)

    def _run(self) -> None:
        while True:
            # The items stay, so the main thread tries again and handles the error.
            with suppress(OtpError, OSError, NodeGone):
                self._sends.get()()
