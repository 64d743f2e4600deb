"""Answers a request for a receipt in the name of a pool (pure): see `otp.core.protocol.receipts`.

The pool has spread the casts over its workers. It asks only those that have half a window of
unconfirmed casts, so a worker that is stuck with a few of them stops no sender.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable

import msgspec

from otp.core.protocol.direct_calls import MAILROOM
from otp.core.protocol.frames import CALL, SYSTEM, Envelope
from otp.core.protocol.receipts import PACED_BELOW, REQUEST, WINDOW
from otp.mailroom.endpoint import CALLS_MAX, Endpoint


class _Waiting(msgspec.Struct):
    request: Envelope
    workers: int = 0  # those that have yet to answer


class _Query(msgspec.Struct):
    """The mailroom's own request to one worker. It covers casts of this `weight`."""

    worker: Endpoint
    weight: int
    waiting: list[_Waiting] = []


class PoolReceipts:
    """The requests that wait for workers of this node's pools."""

    def __init__(self) -> None:
        self._refs = itertools.count(PACED_BELOW - 1, -1)
        self._by_ref: dict[int, _Query] = {}
        self._by_worker: dict[Endpoint, _Query] = {}
        self._count = 0

    @property
    def is_full(self) -> bool:
        """Whether further requests have to be refused."""
        return self._count >= CALLS_MAX

    def request_to(self, worker: Endpoint) -> Envelope:
        """Returns a request of the mailroom itself, with a new ref."""
        return Envelope(CALL, worker.process, MAILROOM, next(self._refs), 0, 0, SYSTEM, "", REQUEST)

    def add(self, request: Envelope, workers: Iterable[Endpoint]) -> list[Envelope] | None:
        """Takes a request. Returns the new queries to send, or None if its answer is due now."""
        waiting = _Waiting(request)
        queries = []
        for worker in workers:
            # A worker that casts to its own pool cannot wait for itself.
            if worker.unconfirmed < WINDOW // 2 or worker.process == request.frm:
                continue
            if worker not in self._by_worker:
                queries.append(self.request_to(worker))
                query = _Query(worker, worker.unconfirmed)
                self._by_ref[queries[-1].ref] = self._by_worker[worker] = query
            self._by_worker[worker].waiting.append(waiting)
            waiting.workers += 1

        if not waiting.workers:
            return None
        self._count += 1
        return queries

    def answered(self, ref: int) -> list[Envelope]:
        """Takes the receipt or the exit of a worker. Returns the requests that it completes."""
        if (query := self._by_ref.pop(ref, None)) is None:
            return []
        del self._by_worker[query.worker]
        query.worker.unconfirmed -= query.weight

        for waiting in query.waiting:
            waiting.workers -= 1
        complete = [waiting.request for waiting in query.waiting if not waiting.workers]
        self._count -= len(complete)
        return complete
