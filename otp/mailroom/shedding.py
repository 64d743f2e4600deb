"""Load shedding: decides which waiting calls an overloaded pool skips (pure).

Under lasting overload, the oldest call in a queue is always about to time out. A pool that starts
it anyway is fully busy, and answers nobody. Serving the newest call first would also avoid that,
but would break the order of calls.
"""

from __future__ import annotations

from collections import deque

import msgspec

from otp.core import pickled
from otp.core.protocol.frames import PICKLE, Envelope
from otp.mailroom.endpoint import has_timed_out

DURATIONS_MAX = 32
"""How many recent durations are kept for each method."""
DURATIONS_MIN = 3
"""Fewer durations predict nothing: the first call may have loaded a model."""
METHODS_MAX = 256
"""How many methods of one queue have their durations kept."""
FRESH_SHARE = 0.1
"""A call that has waited for less than this share of its timeout always starts. So the pool keeps
measuring, and notices when calls become faster."""
PATIENCE_FACTOR = 2.0
"""Callers of one pool may have very different timeouts, and losing a call of 0.1 s says nothing
about calls that can wait a minute. So after a loss, the pool counts as overloaded only for calls
whose timeout is at most this factor times that of the lost call."""
SLOW_QUANTILE = 0.9
MARGIN_FACTOR = 1.2
"""A call is likely to finish if it has this multiple of the duration at `SLOW_QUANTILE`."""
CUT_SHORT_FACTOR = 1.5
"""An `async def` is cancelled at its timeout, so its full duration is a guess. This factor raises
the estimate until calls finish again."""
REPLY_SECONDS = 0.05
"""The allowance for the way from the caller and back, apart from the network."""
DECODED_BYTES_MAX = 16 * 1024
"""Searching a longer request for its method would slow down the mailroom."""


class _RequestTag(msgspec.Struct, gc=False):
    """The field of a request that names its method or class."""

    type: str = ""


_decode_tag = msgspec.msgpack.Decoder(_RequestTag).decode


def _method_of(call: Envelope) -> str:
    """Returns the name of a call's method. Long and untagged requests share the name ""."""
    if len(call.body) > DECODED_BYTES_MAX:
        return ""
    plain = call.body
    try:
        if call.codec == PICKLE:
            plain = bytes(pickled.plain_part(plain, *pickled.KINDS) or b"")
        return _decode_tag(plain).type
    except ValueError, RecursionError:
        return ""


StartedCall = tuple[str, float, float, float]
"""The method, timeout, deadline and start time of a call. Its body must not stay in memory."""


def started_call(call: Envelope, deadline: float, now: float) -> StartedCall:
    """Returns what `LoadShedder.finished` needs to know about a call that starts now."""
    return _method_of(call), call.ttl / 1000, deadline, now


class LoadShedder:
    """Tracks whether one queue is overloaded, and how long its calls take."""

    def __init__(self) -> None:
        self._overloaded_until = 0.0
        self._longest_lost = (0.0, 0.0)  # the longest recent timeout, and until when it counts
        self._durations: dict[str, deque[float]] = {}

    def lost(self, timeout: float, now: float) -> None:
        """Notes that waiting has cost a call its answer. The overload lasts for its timeout."""
        self._overloaded_until = max(self._overloaded_until, now + timeout)
        longest, until = self._longest_lost
        if timeout >= longest or now >= until:
            self._longest_lost = timeout, now + timeout

    def is_overloaded(self, timeout: float, now: float) -> bool:
        """Whether calls with such a timeout are being lost, and not only impatient ones."""
        return now < self._overloaded_until and timeout <= self._longest_lost[0] * PATIENCE_FACTOR

    def finished(self, call: StartedCall, now: float, *, is_error: bool) -> None:
        """Notes that a worker has finished a call, in time or not."""
        method, timeout, deadline, started = call
        if (durations := self._durations.get(method)) is None:
            if len(self._durations) >= METHODS_MAX:
                del self._durations[next(iter(self._durations))]
            durations = deque(maxlen=DURATIONS_MAX)
            self._durations[method] = durations
        seconds = now - started
        # Cancellations free async workers so fast that no call may ever expire in the queue.
        has_waited = deadline - started < timeout * (1 - FRESH_SHARE)
        # Shortly before the deadline, an error confirms a cancellation, but a result is in time.
        left = deadline - now
        is_lost = left <= 0 or (is_error and has_timed_out(timeout=timeout, left=left))
        if has_waited and is_lost and seconds < timeout:
            self.lost(timeout, now)
            if abs(left) < REPLY_SECONDS:
                seconds = min(seconds * CUT_SHORT_FACTOR, timeout * (1 - FRESH_SHARE))
        durations.append(seconds)

    def time_needed(self, call: Envelope, round_trip: float = 0.0) -> tuple[float, float]:
        """Returns the seconds that a call needs to have any chance, and to be likely to finish.

        Its deadline counts from its arrival, so both ways of a `round_trip` are still to be paid.
        """
        timeout = call.ttl / 1000
        # A caller with a short timeout expects one of the short durations.
        recent = self._durations.get(_method_of(call), ())
        durations = sorted(seconds for seconds in recent if seconds < timeout)
        if len(durations) < DURATIONS_MIN:
            return 0.0, 0.0
        slow = durations[int(SLOW_QUANTILE * (len(durations) - 1))]
        limit = timeout * (1 - FRESH_SHARE)
        least = durations[0] + round_trip
        enough = slow * MARGIN_FACTOR + REPLY_SECONDS + round_trip
        return min(least, limit), min(enough, limit)
