"""The way to a remote record store: each node runs the production `RecordQueue`.

Every answer is checked against the three rules of that queue.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

from otp.copies.copy_requests import CasRecord, ReadRecord, RegisterCopy
from otp.copies.record_queue import Answer, Forward, Outcome, RecordQueue, Stored, Transaction
from otp.replication.messages import Record
from tests.simulation.history import Violation

if TYPE_CHECKING:
    from tests.simulation.world import World

SLOTS = 8
"""As many as with etcd. A Lease has one."""
STORE_SECONDS = 0.002
TIMEOUT_SECONDS = 0.1
SILENCE_SECONDS = 2.0
"""A node that is cut off from the store gets no refusal, and waits so long."""

Request = ReadRecord | CasRecord | RegisterCopy
Then = Callable[[Any], None]


class Coordinators:
    """The coordinators of all nodes. They use the clock, the network and the faults of `world`."""

    def __init__(self, world: World, slots: int = SLOTS) -> None:
        self.world = world
        self.slots = slots
        self.logs: dict[str, World] = {}  # each has the record of one key
        self.queues: dict[str, RecordQueue] = {}
        self._versions: dict[str, list[Record | None]] = {}
        self._granted: set[RegisterCopy] = set()
        self._timers: set[tuple[str, float]] = set()

    def ask(self, node: str, request: Request, then: Then) -> None:
        """Calls `then` with the answer, or with an exception."""
        since = self._stored(request.key).revision
        self._add(node, request, partial(self._check, request, since, then))

    def _stored(self, key: str) -> Stored:
        """Also notices changes that did not pass through a queue, such as a recovery."""
        record = self.logs[key].record
        versions = self._versions.setdefault(key, [None])
        if versions[-1] != record:
            versions.append(record)
        return Stored(record, len(versions) - 1)

    def _check(self, request: Request, since: int, then: Then, answer: Any) -> None:
        if isinstance(answer, Exception):
            then(answer)
            return

        self._stored(request.key)
        recent = self._versions[request.key][since:]
        if isinstance(request, ReadRecord):
            if answer not in recent:
                raise Violation("a read got a record that was replaced before it began")
        elif not answer[0]:
            if answer[1] not in recent:
                raise Violation("a refusal did not come from the store")
        elif isinstance(request, RegisterCopy):
            if request in self._granted:
                raise Violation(f"two lives of the copy on {request.node} share an incarnation")
            self._granted.add(request)
        then(answer)

    # --- what `Coordinator` does ---------------------------------------------------------------

    def _add(self, node: str, request: Any, then: Then) -> None:
        queue = self.queues.setdefault(node, RecordQueue(node, self.slots))
        queue.add(request, then, self.world.now)
        self._run(node)

    def _run(self, node: str, answers: list[Answer] | None = None) -> None:
        for waiter, value in answers or ():
            waiter.caller(value)

        queue = self.queues[node]
        for effect in queue.start(self.world.now):
            if isinstance(effect, Forward):
                self._forward(node, effect)
            else:
                self._send(node, effect)

        timer = (node, queue.due_at)
        if queue.due_at < math.inf and timer not in self._timers:
            self._timers.add(timer)
            self.world.at(queue.due_at, partial(self._run, node))

    def _forward(self, node: str, forward: Forward) -> None:
        world = self.world
        world.count("registration forwarded")
        has_ended = False

        def end(answer: Any) -> None:
            nonlocal has_ended
            if has_ended:
                return
            has_ended = True
            if isinstance(answer, Exception):
                self.queues[node].take_back(forward.waiter)
                self._run(node)
            else:
                forward.waiter.caller(answer)

        def travel(then: Callable[[], None]) -> None:
            if not world.is_cut(node, forward.node) and not self._is_lost():
                world.after(world.network.one_way(node, forward.node), then)

        def answered(answer: Any) -> None:
            travel(partial(end, answer))

        travel(partial(self._add, forward.node, forward.waiter.request, answered))
        world.after(forward.seconds, partial(end, TimeoutError()))

    # --- the store -----------------------------------------------------------------------------

    def _is_lost(self) -> bool:
        return self.world.rng.random() < self.world.conditions.loss

    def _send(self, node: str, transaction: Transaction) -> None:
        world, queue = self.world, self.queues[node]

        def fail() -> None:
            self._run(node, queue.failed(transaction, TimeoutError()))

        def answer(outcome: Outcome) -> None:
            self._run(node, queue.answered(transaction, outcome, world.now))

        def take_effect() -> None:
            outcome = self._transact(transaction)
            if not world.reaches_store(node) or self._is_lost():
                world.after(back + TIMEOUT_SECONDS, fail)
            else:
                world.after(back + STORE_SECONDS, partial(answer, outcome))

        if not world.reaches_store(node):
            world.after(TIMEOUT_SECONDS if world.store_down else SILENCE_SECONDS, fail)
            return
        there, back = world.network.ask_store(node, "swap" if transaction.swaps else "read")
        world.after(there + STORE_SECONDS, take_effect)

    def _transact(self, transaction: Transaction) -> Outcome:
        outcome = Outcome()
        for key, (basis, record) in transaction.swaps.items():
            if basis.record is not None and self.logs[key].change_record(basis.record, record):
                outcome.swapped.add(key)
        for key in (*transaction.reads, *transaction.swaps):
            outcome.found[key] = self._stored(key)
        return outcome
