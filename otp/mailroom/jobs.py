"""The mailroom's part in jobs: see `otp.core.protocol.jobs`.

A job outlives the shard process that has sent it. So the mailroom of the sender remembers each job
and, for a while, its answer. The next writer of the shard takes the job over instead of sending it
again, also from another node.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Mapping

import msgspec
from msgspec.structs import replace

from otp.core.codec import encode, encode_frame
from otp.core.messages import node_of, parse_via
from otp.core.protocol import jobs
from otp.core.protocol.direct_calls import MAILROOM
from otp.core.protocol.frames import (
    CALL,
    CAST,
    MSGPACK,
    PICKLE,
    REPLY,
    SAVED,
    SYSTEM,
    Envelope,
    Failure,
    JobCancelled,
)
from otp.mailroom.endpoint import CallKey, Endpoint, Outbox
from otp.mailroom.pools import WorkerPool

ANSWERS_MAX = 4_096
ANSWER_BYTES_MAX = 16 << 20
ANSWER_SECONDS = 300.0
"""Limits of the answers that are kept for a next writer. A job whose answer is gone runs again."""
KEYS_AT_ONCE = 64
"""Stands for the capacity of a child with `per_key`, whose processes start on demand."""
HASHED_AHEAD_MAX, HASHED_QUEUE_PARTS = 64, 16
"""With `hash_by`, the next job may be for a busy worker, so a shard sends so many more. They fill
at most one of these parts of `queue_max`, since other shards and callers need room too."""
_UNKNOWN_RUN = Failure("disconnected", "")
_decode = msgspec.msgpack.Decoder(
    jobs.DescribeReceiver | jobs.ListRuns | jobs.AwaitRun | jobs.BeginWork
).decode


def running_calls(worker: Endpoint) -> list[CallKey]:
    """Returns the calls that a worker has begun. An actor begins them in the order of arrival."""
    if worker.capacity is None:  # a server may put off any number of replies
        return [*worker.pending_calls]
    if worker.capacity == 0:
        return [call for call in worker.pending_calls if call in worker.begun]

    running: list[CallKey] = []
    begun_jobs: list[int] = []
    is_job_held = False
    for call in worker.pending_calls:
        if len(running) == worker.capacity:
            break
        if call[1] >= jobs.FIRST_REF:
            is_job_held = is_job_held or not jobs.may_begin(call[1], begun_jobs)
            if is_job_held:
                continue
            begun_jobs.append(call[1])
        running.append(call)
    return running


class _Run(msgspec.Struct, gc=False):
    """A job that a shard has sent. `heirs` are the pids of later writers that wait for it.

    Each node has one of those at most. It waits on as a follower, since it may write again.
    """

    shard: str
    caller: str
    to: str
    heirs: tuple[str, ...] = ()


class _Ended(msgspec.Struct, gc=False):
    shard: str
    kind: int
    body: bytes
    at: float

    def answer(self, to: str, ref: int) -> Envelope:
        return Envelope(self.kind, to, MAILROOM, ref, body=self.body)


class JobRuns:
    """The jobs that the shards of this node have sent. Its arguments belong to the router.

    `with_node` adds the node to the address of a singleton.
    """

    def __init__(
        self,
        node: str,
        outbox: Outbox,
        local: Mapping[str, Endpoint],
        pools: Mapping[str, WorkerPool],
        *,
        with_node: Callable[[str], str],
        route: Callable[[Envelope, bytes, None], None],
        fail: Callable[[Envelope, Failure], None],
    ) -> None:
        self._node = node
        self._outbox = outbox
        self._local = local
        self._pools = pools
        self._with_node = with_node
        self._route = route
        self._fail = fail
        self._open: dict[int, _Run] = {}  # by ref; each outbox limits its calls
        self._ended: OrderedDict[int, _Ended] = OrderedDict()
        self._ended_bytes = 0

    def _send(self, envelope: Envelope) -> None:
        self._route(envelope, encode_frame(envelope), None)

    # ------------------------------------------------------------ calls and answers

    def note(self, envelope: Envelope, source: Endpoint | None) -> None:
        """Takes any message with the ref of a job, before it is delivered."""
        ref = envelope.ref
        if envelope.kind == CALL:
            if source is not None and source.member and envelope.origin & SAVED:
                if ref in self._ended:
                    self._forget_answer(ref)
                self._open[ref] = _Run(source.member, envelope.frm, envelope.to)
            return

        if (run := self._open.get(ref)) is None:
            return
        if envelope.kind == CAST:
            if envelope.frm == run.caller and not envelope.to.startswith(MAILROOM):
                del self._open[ref]  # nobody answers a call that is cancelled while it waits
                for heir in run.heirs:
                    self._fail(Envelope(CALL, MAILROOM, heir, ref), _UNKNOWN_RUN)
        elif envelope.to == run.caller:
            del self._open[ref]
            self._keep_answer(run, envelope)

    def _keep_answer(self, run: _Run, envelope: Envelope) -> None:
        # An heir may be on another node. It takes an empty body for a result that cannot be saved.
        body = b"" if envelope.codec == PICKLE else envelope.body
        ended = _Ended(run.shard, envelope.kind, body, self._outbox.now())
        for heir in run.heirs:
            if heir != run.caller:
                self._send(ended.answer(heir, envelope.ref))
        if type(body) is bytes:  # a large one would keep its file open
            self._ended[envelope.ref] = ended
            self._ended_bytes += len(body)
            while len(self._ended) > ANSWERS_MAX or self._ended_bytes > ANSWER_BYTES_MAX:
                self._ended_bytes -= len(self._ended.popitem(last=False)[1].body)

    def _forget_answer(self, ref: int) -> None:
        self._ended_bytes -= len(self._ended.pop(ref).body)

    def sweep(self, now: float) -> None:
        """Forgets old answers."""
        while self._ended:
            ref, oldest = next(iter(self._ended.items()))
            if now < oldest.at + ANSWER_SECONDS:
                return
            self._forget_answer(ref)

    def kill_if_running(self, cancellation: Envelope, worker: Endpoint) -> None:
        """Has the node kill an actor with `kill_on_cancel`, unless the job has ended."""
        call = cancellation.frm, cancellation.ref
        if call != worker.killable_job or call not in worker.pending_calls or worker.is_condemned:
            return
        worker.is_condemned = True
        if worker.pool is not None:
            worker.pool.leave(worker)
        self._outbox.report(JobCancelled(worker.process))

    # ------------------------------------------------------------ requests

    def handle(self, envelope: Envelope, source: Endpoint | None) -> bool:
        """Takes a message to the mailroom itself. Returns False if it is not about jobs."""
        # Whoever has written a saved call must not act as its shard.
        shard = "" if envelope.origin & SAVED else envelope.member
        if envelope.kind == CAST and envelope.codec == SYSTEM:
            if (run := self._open.get(envelope.ref)) is not None and run.shard == shard:
                self._send(Envelope(CAST, run.to, run.caller, envelope.ref, codec=SYSTEM))
            return True
        if envelope.kind != CALL or envelope.codec != MSGPACK:
            return False
        try:
            request = _decode(envelope.body)
        except ValueError, TypeError:
            return False

        match request:
            case jobs.BeginWork(caller, ref) if source is not None and source.kind == "worker":
                if not source.is_condemned:
                    source.killable_job = caller, ref
                    self._reply(envelope, None)
            case jobs.DescribeReceiver(to) if shard:
                self._describe(envelope, to)
            case jobs.ListRuns() if shard:
                runs = {ref: True for ref, one in self._ended.items() if one.shard == shard}
                runs |= {ref: False for ref, one in self._open.items() if one.shard == shard}
                self._reply(envelope, runs)
            case jobs.AwaitRun() if shard:
                self._await(envelope, shard)
            case _:
                return False
        return True

    def _reply(self, call: Envelope, value: object) -> None:
        self._send(Envelope(REPLY, call.frm, MAILROOM, call.ref, body=encode(value)))

    def _await(self, call: Envelope, shard: str) -> None:
        if (run := self._open.get(call.ref)) is not None and run.shard == shard:
            others = [heir for heir in run.heirs if node_of(heir) != node_of(call.frm)]
            run.heirs = (*others, call.frm)
        elif (ended := self._ended.get(call.ref)) is not None and ended.shard == shard:
            self._send(ended.answer(call.frm, call.ref))
        else:
            self._fail(call, _UNKNOWN_RUN)

    def _describe(self, call: Envelope, to: str) -> None:
        via = parse_via(to)
        node = node_of(via.group if via else self._with_node(to))
        if node not in ("", self._node) and not call.hops:
            self._send(replace(call, to=f"{MAILROOM}@{node}", hops=1))
            return

        if via is not None:
            capacity = KEYS_AT_ONCE
            workers = [*set(self._local.values())]
        elif (pool := self._pools.get(to)) is not None:
            workers = pool.workers()
            each = max((worker.capacity or 1 for worker in workers), default=1)
            capacity = pool.options.size * each
            if pool.options.hash_by:
                capacity += min(HASHED_AHEAD_MAX, pool.options.queue_max // HASHED_QUEUE_PARTS)
        elif (actor := self._local.get(to)) is not None:
            capacity = actor.capacity or 0
            workers = [actor]
        else:
            capacity = 0
            workers = []
        refs = (ref for worker in workers for _, ref in running_calls(worker))
        self._reply(call, jobs.Receiver(capacity, [ref for ref in refs if ref >= jobs.FIRST_REF]))
