"""Tells the node that a server is working through its queue, so that no health check kills it.

A `call` probe waits behind all earlier messages, and a GenServer reads a heartbeat only between two
batches. Reading them sooner would reorder calls, and let a shutdown overtake received messages. So
the server reports its progress unasked: see `HealthMonitor.received`.
"""

from __future__ import annotations

import time
from collections.abc import Callable

from otp.core.protocol.frames import PROBE, Envelope, WorkerProgressed
from otp.core.tree import HealthConfig
from otp.worker.mailbox import Mailbox

PAUSE_SHARE = 0.01
"""The least time between two reports, as a share of the shortest timeout of the checks."""


def pause_for(health: HealthConfig | None) -> float | None:
    """Returns the least seconds between two reports, or None if no check needs them."""
    if health is None:
        return None
    timeouts = [health.heartbeat] if health.heartbeat else []
    if health.liveness is not None and health.liveness.how == "call":
        timeouts.append(health.liveness.timeout)
    return min(timeouts) * PAUSE_SHARE if timeouts else None


class ProgressReporter:
    """Reports the progress of one server, at most once in `pause` seconds."""

    def __init__(
        self, mailbox: Mailbox, pause: float, report: Callable[[WorkerProgressed], None]
    ) -> None:
        self._mailbox = mailbox
        self._pause = pause
        self._report = report
        self._next_at = 0.0
        self._probe_handled = 0
        self._probe_begun = 0

    def batch_begins(self) -> None:
        """A probe of the last batch has had its turn, including a reply from `handle_drained`."""
        self._probe_begun = max(self._probe_begun, self._probe_handled)
        if self._mailbox.queue:
            self.handler_returned()

    def handler_returned(self, envelope: Envelope | None = None) -> None:
        """The server loop has handled a message, a timer or a chain of continuations."""
        if self._mailbox.taken:  # an async actor goes on queueing jobs while its methods are stuck
            return
        if envelope is not None and envelope.frm == PROBE:
            self._probe_handled = envelope.ref
        self.work_finished()

    def job_begins(self, call: tuple[str, int] | None) -> None:
        """A method of an actor begins, for this (caller, reference)."""
        if call is not None and call[0] == PROBE:
            self._probe_begun = call[1]

    def work_finished(self) -> None:
        """The server's own code has returned, yielded an item, or refused a call."""
        if (now := time.monotonic()) >= self._next_at:
            self._next_at = now + self._pause
            self._report(WorkerProgressed(self._probe_begun))
