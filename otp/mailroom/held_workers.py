"""Holds the messages for workers that are being replaced.

The node leads through three steps, and repeats them for a new mailroom:

1. `HoldMessages`: messages for the worker's addresses wait here.
2. `DrainWorker`: the mailroom reports when the worker has finished its earlier messages. Meanwhile
   it lets through what the worker may need for that, always in the order of each sender.
3. `ReleaseMessages`: the messages are routed again, now to the successor.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping

from otp.core.codec import encode, encode_frame
from otp.core.protocol.frames import (
    CALL,
    CAST,
    INFO,
    SYSTEM,
    DrainWorker,
    Dropped,
    Envelope,
    Failure,
    HoldMessages,
    ReleaseMessages,
    WorkerDrained,
)
from otp.mailroom.draining import DrainWatch, awaited_by
from otp.mailroom.endpoint import Endpoint, Outbox
from otp.mailroom.holding import HeldMessage, HeldMessages
from otp.mailroom.pools import WorkerPool
from otp.mailroom.stats.meters import CallMeters
from otp.mailroom.stream_reads import is_stream_step

URGENT_SECONDS = 2.0
"""When a held call has so little time left, the old process gets it after all, if it has room.
Otherwise one endless stream would make all other callers time out."""
FORWARD_SECONDS = 5.0
"""For how long the pid of a replaced group member leads to its successor. A sender may have looked
it up just before."""


class _Hold:
    """The state of one order to hold back a worker's messages."""

    def __init__(self, order: HoldMessages) -> None:
        self.order = order
        self.messages = HeldMessages()
        self.senders: set[str] = set()
        """Includes all who have a message here. Their later messages must not overtake it."""


class HeldWorkers:
    """Buffers messages while their receivers are replaced. All arguments belong to the router."""

    def __init__(
        self,
        outbox: Outbox,
        meters: CallMeters,
        local: Mapping[str, Endpoint],
        pools: Mapping[str, WorkerPool],
        *,
        route: Callable[[Envelope, bytes, None], None],
        deliver: Callable[[Envelope, bytes, Endpoint], None],
        fail: Callable[[Envelope, Failure], None],
    ) -> None:
        self._outbox = outbox
        self._meters = meters
        self._local = local
        self._pools = pools
        self._route = route
        self._deliver = deliver
        self._fail = fail
        self.is_active = False
        """Unless this is set, the router skips `takes`."""
        self._holds: dict[str, _Hold] = {}  # by the pid of the old process, as are the next two
        self._drains: dict[str, DrainWatch] = {}
        self._forwards: dict[str, tuple[str, float]] = {}  # the successor, and until when
        self._by_address: dict[str, _Hold] = {}
        self._dropped: Counter[str] = Counter()  # by path

    # ------------------------------------------------------------ orders of the node

    def hold(self, order: HoldMessages) -> None:
        """Begins a hold, or adds addresses to one."""
        self.is_active = True
        hold = self._holds.setdefault(order.process, _Hold(order))
        self._by_address.update(dict.fromkeys(order.addresses, hold))
        worker = self._local.get(order.process)
        if worker is not None and worker.pool is not None:
            worker.pool.leave(worker)

    def drain(self, order: DrainWorker) -> None:
        """Begins to watch a worker. If it has exited, the node learns that from the zygote."""
        if (worker := self._local.get(order.process)) is None:
            return
        self.is_active = True
        self._pass_urgent()
        self._drains[order.process] = DrainWatch(worker, order.goal, self._outbox.now())
        self._ask(self._drains[order.process])

    def release(self, order: ReleaseMessages) -> None:
        """Ends a hold. Without a successor, its messages fare like any to a missing process."""
        self._drains.pop(order.process, None)
        if (hold := self._holds.pop(order.process, None)) is None:
            return
        now = self._outbox.now()
        self._by_address = {to: one for to, one in self._by_address.items() if one is not hold}
        if order.forwards:
            self._forwards[order.process] = order.successor, now + FORWARD_SECONDS
        for envelope, frame, _ in hold.messages.release(now):
            # The successor has another pid, and may not have registered its keys yet.
            is_gone = envelope.to in order.lost_addresses
            if order.successor and is_gone:
                self._forward(envelope, order.successor)
            else:
                self._route(envelope, frame, None)

    def _forward(self, envelope: Envelope, successor: str) -> None:
        envelope.to = successor
        self._route(envelope, encode_frame(envelope), None)

    # ------------------------------------------------------------ messages

    def takes(self, envelope: Envelope, frame: bytes) -> bool:
        """Returns False if the router should deliver this message as usual."""
        if self._drains:  # any call or reply can change who waits for whom
            self._outbox.at_end_of_round(self._check_progress)
        if envelope.kind not in (CALL, CAST, INFO) or is_stream_step(envelope):
            return False
        if envelope.kind == CAST and envelope.codec == SYSTEM:
            return self._cancel(envelope, frame)
        if envelope.to in self._forwards and envelope.frm != envelope.to:
            self._forward(envelope, self._forwards[envelope.to][0])
            return True
        if (hold := self._hold_for(envelope)) is None:
            return False
        drain = self._drains.get(hold.order.process)
        receiver = self._local.get(envelope.to)
        if receiver is not None and receiver.process == envelope.frm:  # a message to itself
            if drain is not None:
                drain.delivered(envelope)
            return False
        is_in_order = envelope.frm not in hold.senders
        if drain is not None and is_in_order and _may_need(drain, envelope, self._outbox.now()):
            self._pass(drain, [HeldMessage(envelope, frame, 0.0)])
        else:
            self._keep(hold, envelope, frame)
        return True

    def covers(self, envelope: Envelope) -> bool:
        """Whether the receiver of a message is being replaced."""
        return self.is_active and self._hold_for(envelope) is not None

    def is_replacing(self, worker: Endpoint) -> bool:
        """Whether a worker is held or drains."""
        return worker.process in self._holds or worker.process in self._drains

    def waits_changed(self) -> None:
        """A process waits for another one, although no message has passed here."""
        if self._drains:
            self._outbox.at_end_of_round(self._check_progress)

    def _hold_for(self, envelope: Envelope) -> _Hold | None:
        if (hold := self._by_address.get(envelope.to)) is not None:
            return hold
        if envelope.to.startswith("via:"):
            hold = self._by_address.get(envelope.to.split(":", 2)[1])
            return hold if hold is not None and hold.order.with_keys else None
        if (pool := self._pools.get(envelope.to)) is not None:
            for hold in self._holds.values():
                parent, _, number = hold.order.path.rpartition("/")
                if parent == pool.options.address and pool.needs(int(number), envelope):
                    return hold
        elif envelope.via:  # a topology may have chosen a child with `per_key`
            return self._by_address.get(f"via:{envelope.to}:{envelope.via.split(':', 2)[-1]}")
        return None

    def _keep(self, hold: _Hold, envelope: Envelope, frame: bytes) -> None:
        if envelope.kind == CALL:
            self._meters.queued(envelope, hold.order.series)
        if (failure := hold.messages.add(envelope, frame, self._outbox.now())) is None:
            hold.senders.add(envelope.frm)
            return
        self._fail(envelope, failure)
        if envelope.kind != CALL:
            self._dropped[hold.order.display_path] += 1

    def _cancel(self, envelope: Envelope, frame: bytes) -> bool:
        call = envelope.frm, envelope.ref
        if any(hold.messages.cancel(call) for hold in self._holds.values()):
            return True
        for pid in (*self._holds, *self._drains):  # their pools no longer know them
            worker = self._local.get(pid)
            if worker is not None and call in worker.pending_calls:
                self._deliver(envelope, frame, worker)
                return True
        return False

    # ------------------------------------------------------------ draining

    def answered(self, process: str, answer: Envelope) -> None:
        """Takes a DRAIN frame from a worker."""
        if (drain := self._drains.get(process)) is not None:
            drain.answered(answer)
            self._outbox.at_end_of_round(self._check_progress)

    def sweep(self, now: float) -> None:
        """Runs once a second."""
        if not self.is_active:
            return
        self._forwards = {pid: one for pid, one in self._forwards.items() if one[1] > now}
        for hold in self._holds.values():
            hold.messages.remove_expired(now)
        for drain in self._drains.values():
            self._ask(drain)  # a full queue may have dropped the query
        self._pass_urgent()
        self._check_progress()
        for path, count in self._dropped.items():
            self._outbox.report(Dropped(path, count))
        self._dropped.clear()
        self.is_active = bool(self._holds or self._drains or self._forwards)

    def _check_progress(self) -> None:
        for pid, drain in list(self._drains.items()):
            if not drain.worker.open:
                del self._drains[pid]
            elif drain.is_done:
                del self._drains[pid]
                self._outbox.report(WorkerDrained(pid, drain.goal))
        self._pass_callbacks()
        for drain in self._drains.values():
            if drain.renew():
                self._ask(drain)

    def _ask(self, drain: DrainWatch) -> None:
        if (query := drain.query()) is not None:
            self._deliver(query, encode(query), drain.worker)

    def _with_messages(self) -> list[tuple[_Hold, DrainWatch]]:
        return [
            (hold, drain)
            for pid, drain in self._drains.items()
            if (hold := self._holds.get(pid)) and hold.senders and drain.takes_callbacks
        ]

    def _pass_callbacks(self) -> None:
        """If A waits for B, holding B's call to A would block both.

        All draining workers count as one here, or two keys that call each other would block.
        """
        waiting = self._with_messages()
        senders = (self._local.get(pid) for hold, _ in waiting for pid in hold.senders)
        if not any(sender is not None and sender.kind == "worker" for sender in senders):
            return  # nobody can wait for a client, so spare the search
        awaited = awaited_by(self._drains, self._open_calls())
        for hold, drain in waiting:
            if hold.senders & awaited:
                hold.senders -= awaited
                self._pass(drain, hold.messages.release(self._outbox.now(), awaited))

    def _open_calls(self) -> Iterator[tuple[str, str]]:
        for server in set(self._local.values()):
            yield from ((caller, server.process) for caller, _ in server.pending_calls)
        for pool in set(self._pools.values()):
            yield from pool.waits()

    def _pass_urgent(self) -> None:
        now = self._outbox.now()
        for hold, drain in self._with_messages():
            if drain.has_room and hold.messages.first_deadline() < now + URGENT_SECONDS:
                hold.senders.clear()
                self._pass(drain, hold.messages.release(now))

    def _pass(self, drain: DrainWatch, messages: Iterable[HeldMessage]) -> None:
        for envelope, frame, _ in messages:
            drain.delivered(envelope)
            self._deliver(envelope, frame, drain.worker)


def _may_need(drain: DrainWatch, envelope: Envelope, now: float) -> bool:
    """Whether a message may resume a suspended worker, or bring the result for an open call."""
    worker = drain.worker
    if not (drain.takes_callbacks and worker.open):
        return False
    is_result = envelope.kind != CALL and envelope.to == worker.process
    may_have_calls = bool(worker.pending_calls) or now < worker.lent_until
    return envelope.codec == SYSTEM or (is_result and may_have_calls)
