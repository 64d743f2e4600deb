"""Worker pools: each call goes to a free worker, or waits in a queue until there is one.

A worker gets one call at a time, so a slow call delays only its own caller. If the worker exits,
only this call fails. With `hash_by`, all calls with the same value of a field go to one worker.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterator
from math import inf
from typing import Any, NamedTuple

import msgspec

from otp.core import codec, pickled
from otp.core.frames import PICKLE, Envelope, Failure, OpenPool
from otp.core.large import LARGE_QUEUE_BYTES_MAX, LargeFrame, MemoryFile
from otp.core.messages import replica_number
from otp.mailroom.endpoint import QUEUE_BYTES_MAX, CallKey, Endpoint

ANY = -1
"""The queue of calls that any worker may take."""


class WaitingCall(NamedTuple):
    """A call that waits for a worker; `deadline` is when its caller stops waiting."""

    envelope: Envelope
    frame: bytes
    deadline: float

    @property
    def key(self) -> CallKey:
        return self.envelope.frm, self.envelope.ref


class WorkerPool:
    """The workers of one pool that can take calls, and the calls that wait for them."""

    def __init__(self, options: OpenPool) -> None:
        self.options = options
        self._workers: dict[int, Endpoint] = {}
        self._free: dict[int, None] = {}
        """The number of each free worker. The one that has been free for longest comes first."""
        self._calls: dict[str, tuple[int, CallKey]] = {}
        """By the pid of the worker that handles it."""
        self._queues: dict[int, OrderedDict[CallKey, WaitingCall]] = {}
        """By the number of the worker, or `ANY`."""
        self._waiting = self._bytes = 0
        self._expires = inf  # the first of their deadlines, or an earlier time

    def change(self, options: OpenPool) -> None:
        """Applies new options. With another size, keys can have other workers."""
        queues, self._queues = self._queues, {}
        self.options, self._waiting, self._bytes = options, 0, 0
        for call in [call for queue in queues.values() for call in queue.values()]:
            self._put(call)

    def join(self, number: int, worker: Endpoint) -> None:
        """A worker has started."""
        worker.pool = self
        self._workers[number] = worker
        self._free[number] = None

    def leave(self, worker: Endpoint) -> None:
        """A worker has exited, or shuts down after its current call."""
        worker.pool = None
        self._calls.pop(worker.process, None)
        for number in [number for number, one in self._workers.items() if one is worker]:
            del self._workers[number]
            self._free.pop(number, None)

    def finished(self, worker: Endpoint, key: CallKey) -> None:
        """A worker has replied to a call, or forwarded it. Its caller may have timed out before."""
        number, current = self._calls.get(worker.process, (ANY, None))
        if current == key:
            del self._calls[worker.process]
            self._free[number] = None

    def add(self, call: WaitingCall, now: float) -> Failure | None:
        """Adds a call to its queue. Returns the error if that is not possible."""
        limit = self.options.queue_max
        if self._waiting >= limit and self._expires <= now:
            self.remove_expired(now)
        if self._waiting >= limit:
            return Failure("overloaded", f"{limit} calls wait for a worker (queue_max)")
        if self._bytes > QUEUE_BYTES_MAX:
            return Failure("overloaded", f"{QUEUE_BYTES_MAX} bytes")
        if isinstance(call.frame, LargeFrame) and MemoryFile.open_bytes > LARGE_QUEUE_BYTES_MAX:
            return Failure("overloaded", f"{LARGE_QUEUE_BYTES_MAX} bytes in large messages")
        return self._put(call)

    def _put(self, call: WaitingCall) -> Failure | None:
        number = ANY
        if self.options.hash_by:
            value = self._key(call.envelope)
            if value is None:
                text = f"the pool chooses a worker by the field {self.options.hash_by!r}"
                return Failure("undecodable", f"{text}, which the request does not have")
            number = replica_number(value, self.options.size)
        queue = self._queues.setdefault(number, OrderedDict())
        self._remove(queue, call.key)  # its caller has used the number twice
        queue[call.key] = call
        self._waiting += 1
        self._bytes += len(call.frame)
        self._expires = min(self._expires, call.deadline)
        return None

    def _key(self, envelope: Envelope) -> str | None:
        """Returns the value of the field `hash_by`. A pickled request has it as msgpack, too."""
        if envelope.codec == PICKLE:
            plain: Any = pickled.plain_part(envelope.body, pickled.KEYS, pickled.WHOLE)
        else:
            plain = codec.contents(envelope.body)
        try:
            fields = msgspec.msgpack.decode(plain or b"")
        except (ValueError, RecursionError):
            return None
        value = fields.get(self.options.hash_by) if isinstance(fields, dict) else None
        return None if value is None else str(value)

    def _remove(self, queue: dict[CallKey, WaitingCall], key: CallKey) -> WaitingCall | None:
        if (call := queue.pop(key, None)) is not None:
            self._waiting -= 1
            self._bytes -= len(call.frame)
        return call

    def cancel(self, key: CallKey) -> list[Endpoint]:
        """Removes a call that waits. Otherwise returns the worker that has it."""
        if any(self._remove(queue, key) for queue in self._queues.values()):
            return []
        return [self._workers[number] for number, one in self._calls.values() if one == key]

    def assign(self, now: float) -> Iterator[tuple[Endpoint, WaitingCall]]:
        """Yields each waiting call that a free worker can handle, with this worker."""
        for number in list(self._free):
            if not self._waiting:
                return
            if not self._workers[number].open:  # killed, and the node has not reported it yet
                continue
            if (call := self._take(number, now)) is not None:
                worker = self._workers[number]
                del self._free[number]
                self._calls[worker.process] = number, call.key
                yield worker, call

    def _take(self, number: int, now: float) -> WaitingCall | None:
        """Removes the next call for a worker, and those whose callers have timed out."""
        queue = self._queues.get(number if self.options.hash_by else ANY)
        while queue:
            call = self._remove(queue, next(iter(queue)))
            if call is not None and call.deadline > now:
                return call
        return None

    def remove_expired(self, now: float) -> None:
        """Forgets the calls whose callers have timed out, so that they do not fill the queue."""
        self._expires = inf
        for queue in self._queues.values():
            for key, call in list(queue.items()):
                if call.deadline > now:
                    self._expires = min(self._expires, call.deadline)
                else:
                    self._remove(queue, key)

    def next_worker(self) -> Endpoint | None:
        """Returns the worker for a cast, in turn. A cast has no reply, so nobody knows its end."""
        number = next((number for number, one in self._workers.items() if one.open), None)
        if number is None:
            return None
        self._workers[number] = worker = self._workers.pop(number)
        return worker

    def close(self) -> list[Envelope]:
        """Removes all workers. Returns the calls that still wait."""
        for worker in list(self._workers.values()):
            self.leave(worker)
        queues, self._queues = self._queues, {}
        self._waiting = self._bytes = 0
        return [call.envelope for queue in queues.values() for call in queue.values()]
