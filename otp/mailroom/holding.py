"""Messages that wait in the mailroom while their receiver is replaced or started (pure).

The queue knows nothing about its receiver. Its owner decides when to hold and when to release.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Container, Iterator
from typing import NamedTuple

from otp.core.codec import encode_frame
from otp.core.large import LARGE_QUEUE_BYTES_MAX, QueueLoad, large_sizes, size_of, weight
from otp.core.protocol.frames import CALL, Envelope, Failure
from otp.core.protocol.receipts import PACED_BYTES_MAX, is_paced
from otp.mailroom.endpoint import CALLS_MAX, QUEUE_BYTES_MAX, CallKey, call_deadline

FRAMING_BYTES = 4
"""The length before each frame. Counting it ensures that a full queue fits a new connection."""


class HeldMessage(NamedTuple):
    """A message, its encoding, and the time when its sender stops waiting."""

    envelope: Envelope
    frame: bytes
    deadline: float


class HeldMessages:
    """The messages for one receiver, in order of arrival and within the limits of a connection.

    A call leaves early only if it times out or is cancelled. The exit of a sender changes nothing,
    just as if its messages had been delivered at once. Other messages expire after `cast_seconds`.
    """

    def __init__(self, cast_seconds: float = math.inf) -> None:
        self._cast_seconds = cast_seconds
        self.expired_casts = 0
        self._messages: dict[CallKey | int, HeldMessage] = {}  # calls by key, others by number
        self._numbers = itertools.count()
        self._calls = 0
        self._bytes = 0
        self._load = QueueLoad()
        self._expires = math.inf  # no deadline is earlier

    def __len__(self) -> int:
        return len(self._messages)

    def envelopes(self) -> Iterator[Envelope]:
        """Yields the messages in order."""
        return (message.envelope for message in self._messages.values())

    def add(self, envelope: Envelope, frame: bytes, now: float) -> Failure | None:
        """Appends a message. Returns the error if there is no room for it."""
        if self._exceeded_limit(envelope, frame):
            self.remove_expired(now)
        if limit := self._exceeded_limit(envelope, frame):
            return Failure("overloaded", limit)
        if envelope.kind == CALL:
            call = envelope.frm, envelope.ref
            self.cancel(call)  # in case its caller has used the number twice
            message = HeldMessage(envelope, frame, call_deadline(envelope, now))
            self._messages[call] = message
        else:
            message = HeldMessage(envelope, frame, now + self._cast_seconds)
            self._messages[next(self._numbers)] = message
        self._expires = min(self._expires, message.deadline)
        self._calls += envelope.kind == CALL
        self._load.add(frame)
        self._bytes += size_of(frame)
        return None

    def cancel(self, call: CallKey) -> bool:
        """Removes a call. Returns False if it is not here."""
        message = self._messages.pop(call, None)
        if message is not None:
            self._subtract(message)
        return message is not None

    def remove_expired(self, now: float) -> None:
        """Removes the calls whose callers have timed out."""
        if now < self._expires:
            return
        for name in [name for name, one in self._messages.items() if one.deadline <= now]:
            self._subtract(self._messages.pop(name))
            self.expired_casts += isinstance(name, int)
        self._expires = self.first_deadline()

    def first_deadline(self) -> float:
        """Returns when the next call times out."""
        return min((one.deadline for one in self._messages.values()), default=math.inf)

    def release(
        self, now: float, senders: Container[str] | None = None, to: Container[str] | None = None
    ) -> list[HeldMessage]:
        """Takes out all messages, or those of `senders`, or those for the addresses in `to`.

        Each call has the rest of its timeout.
        """
        self.remove_expired(now)
        released = []
        for name, message in list(self._messages.items()):
            if senders is not None and message.envelope.frm not in senders:
                continue
            if to is not None and message.envelope.to not in to:
                continue
            del self._messages[name]
            self._subtract(message)
            envelope, frame, deadline = message
            if envelope.kind == CALL and envelope.ttl:
                envelope.ttl = min(envelope.ttl, math.ceil((deadline - now) * 1000))
                frame = encode_frame(envelope)
            released.append(HeldMessage(envelope, frame, deadline))
        return released

    def _exceeded_limit(self, envelope: Envelope, frame: bytes) -> str:
        if envelope.kind == CALL and self._calls >= CALLS_MAX:
            return f"{CALLS_MAX} calls"
        if is_paced(envelope) and self._bytes + size_of(frame) <= PACED_BYTES_MAX:
            return ""
        held = self._load.weight + FRAMING_BYTES * len(self._messages)
        if held and held + weight(frame) > QUEUE_BYTES_MAX:
            return f"{QUEUE_BYTES_MAX} bytes"
        if not self._load.large.has_room_for(large_sizes(frame)):
            return f"{LARGE_QUEUE_BYTES_MAX} bytes in large messages"
        return ""

    def _subtract(self, message: HeldMessage) -> None:
        self._calls -= message.envelope.kind == CALL
        self._load.remove(message.frame)
        self._bytes -= size_of(message.frame)
