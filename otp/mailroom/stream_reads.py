"""The readers that wait for an item of a stream, so that their exit can close the stream (pure).

A subscriber waits with a very long timeout. If it dies, the router cancels the read in its name.
Actors of all versions then close the stream. The reader's other calls run on.

Between two reads, only `stream_timeout` applies. A closed connection proves nothing then: each
thread of a client has its own, and another thread may read the next item.
"""

from __future__ import annotations

from collections.abc import Callable

from otp.core.codec import encode
from otp.core.messages import CLOSE, NEXT
from otp.core.protocol.frames import CAST, MSGPACK, SYSTEM, Envelope
from otp.mailroom.endpoint import CallKey

_READ = encode({"type": NEXT, "stream": 0})[:-1]
"""The body of a read, up to the number of its stream: see `otp.worker.streams.StreamStep`."""
_CLOSE = encode({"type": CLOSE, "stream": 0})[:-1]


def is_read(call: Envelope) -> bool:
    """Returns whether a call asks for the next item of a stream."""
    return call.codec == MSGPACK and type(call.body) is bytes and call.body.startswith(_READ)


def is_stream_step(message: Envelope) -> bool:
    """Returns whether a message reads or closes a stream, which only its own process can serve."""
    return message.codec == MSGPACK and message.body.startswith((_READ, _CLOSE))


class StreamReads:
    """Recent reads. Answered ones stay until `forget_answered`, so that replies cost nothing."""

    def __init__(self, is_pending: Callable[[CallKey, str], bool]) -> None:
        self._is_pending = is_pending
        self._by_reader: dict[str, dict[int, str]] = {}  # the actor's pid by the call's number

    def note(self, call: Envelope) -> None:
        """Remembers a call if it is a read."""
        if is_read(call):
            self._by_reader.setdefault(call.frm, {})[call.ref] = call.to

    def readers(self) -> list[str]:
        """Returns the pids of those that may be waiting."""
        return list(self._by_reader)

    def forget_answered(self) -> None:
        """Keeps only the reads that still wait."""
        for reader in self.readers():
            if reads := self._take(reader):
                self._by_reader[reader] = reads

    def cancellations(self, reader: str) -> list[Envelope]:
        """Forgets a reader that has gone. Returns the messages that close its streams."""
        reads = self._take(reader)
        return [Envelope(CAST, actor, reader, ref, codec=SYSTEM) for ref, actor in reads.items()]

    def _take(self, reader: str) -> dict[int, str]:
        reads = self._by_reader.pop(reader, {})
        return {ref: to for ref, to in reads.items() if self._is_pending((reader, ref), to)}
