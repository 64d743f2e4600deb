"""Lets a follower notice a writer that waits for a hung disk.

Such a process survives even SIGKILL, so no monitor fires. Followers therefore ask it for a sign of
life. A wrong suspicion is safe: each take-over has an epoch of its own.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import suppress

from otp.copies.copy_requests import GetCopy
from otp.copies.log_copy import LogCopy
from otp.core.errors import Overloaded
from otp.replication.events import CopyDown
from otp.worker.gen_server import GenServer

POLL_SECONDS = 2.0
"""The time between two requests for a sign of life. A writer may always be silent for 3 s."""
SAVES_MAX = 6
"""The writer also gets the time that so many saves take on the follower's own disk."""


class FailureDetector:
    """Reports a writer as down after `patience` seconds of silence, unless all disks are slow."""

    def __init__(
        self,
        server: GenServer,
        copy: LogCopy,
        patience: float,
        address_on: Callable[[str], str],
        log: Callable[[str], None],
    ) -> None:
        self._server = server
        self._copy = copy
        self._address_on = address_on
        self._log = log
        # A writer that replies at once has been silent for one interval at the next poll.
        self._patience = max(patience, 1.5 * POLL_SECONDS)
        self._writer = ""
        self._silent_seconds = 0.0
        self._polled_at = time.monotonic()

    def poll(self) -> None:
        """Call it every `POLL_SECONDS`, in any role. Raises `StoreError`."""
        now = time.monotonic()
        # Time in which this process itself stood still does not count against the writer.
        self._silent_seconds += min(now - self._polled_at, POLL_SECONDS)
        self._polled_at = now
        copy = self._copy
        writer = copy.followed_writer
        if writer != self._writer:
            self._writer = writer
            self._silent_seconds = 0.0
        if not writer:
            return
        timeout = self._patience + SAVES_MAX * copy.store.save_seconds
        with suppress(Overloaded):
            address = self._address_on(writer)
            self._server.send_request(address, GetCopy(copy.key), self._heard, timeout=timeout)
        if self._silent_seconds < self._patience:
            return
        copy.store.time_a_save()  # all disks may have become slow together
        if self._silent_seconds >= self._patience + SAVES_MAX * copy.store.save_seconds:
            self._log(f"the writer on {writer} has been silent for {self._silent_seconds:.0f} s")
            copy.take(CopyDown(writer))

    def _heard(self, reply: object, error: Exception | None) -> None:
        if error is None:
            self._silent_seconds = 0.0
