"""The protocol of handles with `direct=True`, whose calls take a lane.

A lane is a connection from a caller straight to an actor. It is faster than the way through the
mailroom, but only the mailroom knows which process has an address. So it lends that route to the
caller for a short time:

1. A call through the mailroom is answered. So all earlier messages of its caller have arrived.
2. The caller asks the mailroom for a `Lease`, and opens a lane to the actor that it names.
3. Calls take that lane until the lease ends, or the caller sends something that may be overtaken.

The caller tells the mailroom about slow calls, since drains and warnings depend on who waits for
whom.

The parts are `otp.worker.direct` (caller), `otp.mailroom.direct_calls` and `otp.worker.lanes`
(actor).
"""

from __future__ import annotations

import msgspec

from otp.core.messages import Message, Request

MAILROOM = ":mailroom"
"""The address to which a local process sends the messages below."""
LEASE_SECONDS = 1.0
"""How long a lease lasts, counted from the request."""
IDLE_SECONDS = 2.0
"""The lane of a direct handle is closed when it has been unused for this time, or up to twice."""
SLOW_SECONDS = 0.1
"""The mailroom learns of a direct call that takes this long, or times out."""
CALL_BYTES_MAX = 16 * 1024
"""Longer calls take the mailroom. An actor reads a shorter one together with its cancellation, so a
call that has timed out in a lane cannot begin after a later one."""


class Lease(msgspec.Struct, frozen=True):
    """The actor that has an address, and the node's limit for its replies."""

    pid: str
    message_max: int


class AskForLease(Request[Lease | None], frozen=True, tag="otp.AskForLease"):
    """Returns None if calls to this address have to take the mailroom."""

    to: str


class AwaitExit(Request[None], frozen=True, tag="otp.AwaitExit"):
    """Fails with `ServerDown` once this actor has exited, since a closed lane gives no reason."""

    pid: str


class CallIsSlow(Message, frozen=True, tag="otp.CallIsSlow"):
    """The sender has been waiting for a direct call to `pid`. Both times are in seconds."""

    pid: str
    waited: float
    timeout: float


class SlowCallEnded(Message, frozen=True, tag="otp.SlowCallEnded"):
    """`kind` is that of the answer, REPLY or ERROR, or 0 if the sender has stopped waiting."""

    kind: int
