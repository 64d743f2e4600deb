"""Reports how long a `per_key` actor has been idle. `otp.mailroom.key_table` has the protocol."""

from __future__ import annotations

import time
from collections.abc import Callable

from otp.actor.scheduler import Scheduler
from otp.core.protocol.frames import CALL, IDLE, PROBE, Envelope
from otp.worker.process import Process

Handler = Callable[[Envelope], None]


def key_handlers(
    process: Process, scheduler: Scheduler, handle_call: Handler
) -> dict[int, Handler]:
    """Returns the handlers, by kind of message, that differ for the process of a key."""

    def call(envelope: Envelope) -> None:
        handle_call(envelope)
        if envelope.frm != PROBE:  # most blocking calls run without a job that would note this
            scheduler.served_at = time.monotonic()

    def answer(query: Envelope) -> None:
        seconds = 0.0 if scheduler.has_messages else time.monotonic() - scheduler.served_at
        process.post(IDLE, "", query.ref, b"", ttl=int(seconds * 1000))

    return {CALL: call, IDLE: answer}
