"""The protocol that tells a sender how far the receiver of its casts has come.

A request for a receipt is a call of `otp.sys` that queues behind the casts. So it follows them
through restarts, keys and other nodes, and fails like any call if the receiver is gone.
"""

from __future__ import annotations

from otp.core.codec import encode
from otp.core.protocol.frames import CALL, SYSTEM, Envelope

REQUEST = encode({"type": "otp.Receipt"})
"""The body of a request. Versions up to 0.9.0 answer it with an error, which serves as well."""


def request_frame(to: str, frm: str, ref: int) -> bytes:
    """Returns a request for a receipt. It has no timeout, since no single cast owns it."""
    return encode(Envelope(CALL, to, frm, ref, 0, 0, SYSTEM, "", REQUEST))


def is_request(envelope: Envelope) -> bool:
    """Whether a message asks for a receipt."""
    return envelope.codec == SYSTEM and envelope.kind == CALL and envelope.body == REQUEST
