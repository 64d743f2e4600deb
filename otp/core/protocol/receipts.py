"""The protocol that tells a sender how far the receiver of its casts has come.

1. A cast or `send` of a program is paced: its `ref` names the sender's window for the address.
   Queues take it even above their limits, since the window is its limit.
2. After half a window, the sender asks for a receipt. The request is a call of `otp.sys` that
   queues behind the casts. So it follows them through restarts, keys and other nodes, and fails
   like any call if the receiver is gone. The answer says that all casts before it have begun.
3. A slow receiver may need minutes for half a window. Meanwhile it sends credits: an INFO with the
   encoding SYSTEM, the window in `ref`, and the weight of the casts that it has begun in `ttl`.

All these messages have a `ref` below PACED_BELOW, which no other message has.

The parts are `otp.worker.windows` (decisions), `otp.worker.pacing` (waiting), and
`otp.mailroom.pool_receipts`.
"""

from __future__ import annotations

from typing import Any

from msgspec.msgpack import encode

from otp.core.protocol.frames import CALL, INFO, SYSTEM, Envelope

PACED_BELOW = -1
"""Calls count up from 1, and other casts have 0 or -1."""
WINDOW = 1024 * 1024
"""The weight of the casts that one process may have waiting at one address."""
CAST_WEIGHT = 512
"""Each cast weighs this much more than its body, so a window takes about 2,000 small ones."""
FULL_BYTES, DISCOUNT = 16 * 1024, 16
"""Beyond the first bytes of a body, only one in so many counts. Long casts would otherwise each
need a receipt."""
PACED_BYTES_MAX = 2 * 1024 * 1024 * 1024
"""Paced casts that a queue takes above its limit. Only a crowd of senders can reach this."""
REQUEST = encode({"type": "otp.Receipt"})
"""The body of a request. An error as its answer, as from `previous_release`, serves as well."""
RECEIPT = encode(None)
"""The body of the answer."""


def weight_of(body: Any) -> int:
    """Returns what a cast counts against its window. `body` is `bytes` or a `LargeBody`."""
    size = len(body)
    if size <= FULL_BYTES and type(body) is bytes:
        return size + CAST_WEIGHT

    weight = size if size <= FULL_BYTES else FULL_BYTES + (size - FULL_BYTES) // DISCOUNT
    # Many casts may bring the same shared value, so each counts little.
    if type(body) is not bytes and hasattr(body, "file"):
        weight += min(sum(file.size for file in body.file.shared), WINDOW) // DISCOUNT
    return weight + CAST_WEIGHT


def is_paced(envelope: Envelope) -> bool:
    """Whether a message belongs to this protocol."""
    return envelope.ref < PACED_BELOW


def request_frame(to: str, frm: str, ref: int) -> bytes:
    """Returns a request for a receipt. It has no timeout, since no single cast owns it."""
    return encode(Envelope(CALL, to, frm, ref, 0, 0, SYSTEM, "", REQUEST))


def is_request(envelope: Envelope) -> bool:
    """Whether a message asks for a receipt."""
    return envelope.codec == SYSTEM and envelope.kind == CALL and envelope.body == REQUEST


def credit_frame(to: str, frm: str, window: int, weight: int) -> bytes:
    """Returns the message that casts of this weight have begun."""
    return encode(Envelope(INFO, to, frm, window, weight, 0, SYSTEM))


def is_credit(envelope: Envelope) -> bool:
    """Whether a message is from `credit_frame`."""
    return envelope.codec == SYSTEM and envelope.kind == INFO and envelope.ref < PACED_BELOW
