"""Collects call statistics in the mailroom, so that they stay current for a stuck worker (pure).

A call is open from its arrival until its answer, its timeout or its cancellation. It counts for a
series: one child, or all the processes of a pool, a durable child or a dynamic supervisor.

`delivered` and `answered` run for every call on every node, so they do as little as possible.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable

import msgspec

from otp.core import phrases
from otp.core.codec import decode_failure
from otp.core.large import WEIGHT_DIVISOR
from otp.core.messages import node_of
from otp.core.protocol.frames import BACKLOG, CALL, SYSTEM, Envelope
from otp.core.requests import CALL_BUCKETS, CallStats
from otp.mailroom.endpoint import CallKey, Endpoint, call_deadline, has_timed_out
from otp.mailroom.stats.backlog import Backlog
from otp.mailroom.stats.stalls import StallDetector
from otp.mailroom.stats.symptoms import (
    POLL_SECONDS,
    QUEUED_CALLS_MIN,
    QUEUED_WEIGHT_MIN,
    UNREAD_WEIGHT_MIN,
    Cause,
    FailureDetector,
    QueueTrend,
)
from otp.mailroom.stream_reads import is_read

OUTCOMES = ("ok", "error", "abandoned", "down")
OK, FAILED, ABANDONED, DOWN = range(4)
RATE_SWEEPS = 5
"""Calls per second are the average over this many sweeps, which are a second apart."""
UNUSED_SERIES_MAX = 1_000
"""Series that are kept without a process. Their children may only be restarting or idle."""
FORMER_ADDRESSES_MAX = 4_000
"""Addresses of exited workers that are kept, to notice calls that find them down."""

_PLAIN, _READ, _INTERNAL = range(3)
"""The kinds of calls. A read of a stream is counted but not timed, since a subscriber waits on
purpose. The requests within a durable child only show whether its processes are stuck."""
_CAUSES: dict[str, Cause] = {"overloaded": "overloaded", "serverdown": "down", "noproc": "down"}


def _cause_of(error: Envelope, worker: Endpoint) -> Cause | None:
    """Returns why a worker did not serve a call, or None if the error is its proper answer."""
    try:
        failure = decode_failure(error.body)
    except ValueError, RecursionError:
        return None
    if failure.kind == "noproc":  # the caller has asked for something that does not exist
        return None
    # An async actor reports its own `call_timeout`, and a durable front that of the caller.
    is_own = bool(worker.member) or failure.text.endswith(f"({phrases.CALL_TIMEOUT})")
    if is_own and failure.text.startswith("CallTimeout: "):
        return "timeout"
    return _CAUSES.get(failure.kind)


class _Series:
    """The totals of one series of call metrics."""

    __slots__ = (
        "abandoned_at",
        "buckets",
        "failures",
        "outcomes",
        "queue",
        "seconds",
        "totals",
        "workers",
    )

    def __init__(self, now: float) -> None:
        self.outcomes = [0] * len(OUTCOMES)
        self.buckets = [0] * (len(CALL_BUCKETS) + 1)
        self.seconds = 0.0
        self.workers = 0
        self.abandoned_at = 0.0
        self.failures = FailureDetector()
        self.queue: QueueTrend | None = None  # of calls that have not started
        self.totals = [(now, 0)]  # the time and the number of ended calls at the latest sweeps


class _Worker(msgspec.Struct, eq=False, gc=False):
    """A worker whose calls are measured."""

    series: _Series
    watch: StallDetector
    backlog: Backlog
    path: str
    queue: QueueTrend | None = None  # of messages that it has not read


class _Call(msgspec.Struct, gc=False):
    """A measured call that has not ended."""

    series: _Series
    began: float
    deadline: float
    worker: _Worker | None = None  # None while it waits in the mailroom
    delivered: float = 0.0
    kind: int = _PLAIN

    @property
    def timeout(self) -> float:
        return round(self.deadline - self.began, 3)

    def has_timed_out(self, now: float) -> bool:
        return has_timed_out(timeout=self.timeout, left=self.deadline - now)


class CallMeters:
    """The open calls to the servers of one node, and the sums of those that have ended."""

    def __init__(self, node: str, clock: Callable[[], float]) -> None:
        self._node = node
        self._clock = clock
        self._series: dict[str, _Series] = {}  # by path, the least recently used first
        self._workers: dict[Endpoint, _Worker] = {}
        self._calls: dict[CallKey, _Call] = {}
        self._former_addresses: dict[str, str] = {}  # the paths of workers that have exited

    def attach(self, endpoint: Endpoint, path: str) -> None:
        """Counts the calls to a new worker for the series with this path."""
        series = self._use_series(path)
        series.workers += 1
        self._workers[endpoint] = _Worker(series, StallDetector(endpoint), Backlog(endpoint), path)

    def detach(self, endpoint: Endpoint) -> None:
        """Forgets a worker that has exited. The router fails its calls."""
        if (worker := self._workers.pop(endpoint, None)) is None:
            return
        worker.series.workers -= 1
        if worker.path.partition("/")[2] in endpoint.addresses:  # dynamic workers come and go
            self._former_addresses.update(dict.fromkeys(endpoint.addresses, worker.path))
            while len(self._former_addresses) > FORMER_ADDRESSES_MAX:
                del self._former_addresses[next(iter(self._former_addresses))]

    def forget_symptoms(self, path: str) -> None:
        """Clears the symptoms of a series that was not expected to answer."""
        if (series := self._series.get(path)) is None:
            return
        series.failures = FailureDetector()
        series.queue = None
        for worker in self._workers.values():
            if worker.series is series:
                worker.queue = None
                worker.backlog.trend = None

    def _use_series(self, path: str) -> _Series:
        series = self._series.pop(path, None) or _Series(self._clock())
        self._series[path] = series
        return series

    # ------------------------------------------------------------ the life of a call

    def queued(self, envelope: Envelope, path: str) -> None:
        """A call to this series waits in the mailroom until a worker can take it."""
        if envelope.codec == SYSTEM:
            return
        key = envelope.frm, envelope.ref
        if (call := self._calls.get(key)) is not None:
            call.worker = None
            return
        now = self._clock()
        series = self._series.get(path) or self._use_series(path)
        self._calls[key] = _Call(series, now, call_deadline(envelope, now))

    def delivered(
        self, key: CallKey, envelope: Envelope, endpoint: Endpoint, now: float, deadline: float
    ) -> None:
        """A worker gets a call. One that was queued keeps its arrival time and its deadline."""
        worker = self._workers.get(endpoint)
        if worker is None or envelope.codec == SYSTEM:
            return
        new = _Call(worker.series, now, deadline, worker, now)
        call = self._calls.setdefault(key, new)
        if call is not new:
            call.worker = worker
            call.delivered = now
        elif endpoint.member and not envelope.via:
            call.kind = _INTERNAL
        elif envelope.to == endpoint.process and is_read(envelope):
            call.kind = _READ

    def answered(self, key: CallKey, endpoint: Endpoint, error: Envelope | None) -> None:
        """A worker has answered or forwarded a call, possibly after its caller gave up."""
        worker = self._workers.get(endpoint)
        if worker is None:
            return
        now = self._clock()
        call = self._calls.get(key)
        if call is not None and call.worker is worker:
            if now < call.deadline:
                watch = worker.watch
                watch.finished_at = now
                watch.reached = call.delivered
                self._end(key, call, OK if error is None else FAILED, now)
                if call.kind != _PLAIN:
                    return
                failures = call.series.failures
                if error is not None and (cause := _cause_of(error, endpoint)):
                    self._count_failure(key, call, cause, now)
                    return
                failures.answers += 1
                if now - call.began > POLL_SECONDS:
                    failures.answered_slowly(now - call.began, now)
                return
            self._abandon(key, call, call.deadline)
        worker.watch.answered_late(key, now, is_ok=error is None)
        if error is None and not endpoint.member:
            worker.series.failures.answered_late(now)

    def found_nobody(self, envelope: Envelope) -> None:
        """No process has the address of a message."""
        if envelope.kind != CALL or envelope.codec == SYSTEM:
            return
        series = self._series.get(self._former_addresses.get(envelope.to, ""))
        if series is not None and not series.workers:
            series.failures.failed("down", self._clock())

    def failed(self, key: CallKey, kind: str) -> None:
        """The mailroom itself answers a call with this kind of `Failure`."""
        if (call := self._calls.get(key)) is None:
            return
        if (now := self._clock()) >= call.deadline:
            self._abandon(key, call, call.deadline)
        else:
            self._end(key, call, DOWN if kind in ("serverdown", "noproc") else FAILED, now)
            if call.kind == _PLAIN and kind in _CAUSES:
                self._count_failure(key, call, _CAUSES[kind], now)

    def _count_failure(self, key: CallKey, call: _Call, cause: Cause, at: float) -> None:
        if cause == "timeout" and call.has_timed_out(at):
            call.series.failures.timed_out(key[0], timeout=call.timeout, now=at)
        else:
            call.series.failures.failed(cause, at)

    def cancelled(self, key: CallKey) -> None:
        """A caller has stopped waiting."""
        if (call := self._calls.get(key)) is not None:
            self._abandon(key, call, min(self._clock(), call.deadline))

    def _abandon(self, key: CallKey, call: _Call, at: float) -> None:
        self._end(key, call, ABANDONED, at)
        if call.kind == _PLAIN and call.has_timed_out(at):
            self._count_failure(key, call, "timeout", at)
        if call.kind != _INTERNAL:
            call.series.abandoned_at = at
        if call.worker is not None:
            call.worker.watch.abandoned(key, call.delivered)

    def _end(self, key: CallKey, call: _Call, outcome: int, at: float) -> None:
        del self._calls[key]
        series = call.series
        if call.kind == _PLAIN:
            seconds = at - call.began
            series.outcomes[outcome] += 1
            # The search would be noticeable only in the fastest calls, which do not need it.
            bucket = 0 if seconds <= CALL_BUCKETS[0] else sum(seconds > up for up in CALL_BUCKETS)
            series.buckets[bucket] += 1
            series.seconds += seconds
        elif call.kind == _READ:
            series.outcomes[outcome] += 1

    def _expire(self, now: float) -> None:
        for key, call in [item for item in self._calls.items() if item[1].deadline <= now]:
            self._abandon(key, call, call.deadline)

    # ------------------------------------------------------------ sweeps and stats

    def sweep(self) -> list[tuple[Endpoint, Envelope]]:
        """Runs once a second. Returns the queries for workers that may be stuck or behind."""
        now = self._clock()
        self._expire(now)
        self._sweep_calls(now)
        self._sweep_unread(now)
        unused = []
        for path, series in self._series.items():
            series.totals.append((now, sum(series.outcomes)))
            del series.totals[:-RATE_SWEEPS]
            if not series.workers:
                unused.append(path)
        for path in unused[:-UNUSED_SERIES_MAX]:
            del self._series[path]
        asked = []
        for endpoint, worker in self._workers.items():
            asked.append((endpoint, worker.watch.query(now)))
            if not endpoint.member:  # the messages within a durable child are not its users' work
                asked.append((endpoint, worker.backlog.sweep(now)))
        return [(endpoint, query) for endpoint, query in asked if query is not None]

    def _sweep_calls(self, now: float) -> None:
        queued = Counter(call.series for call in self._calls.values() if call.worker is None)
        delivered = Counter(call.worker for call in self._calls.values() if call.kind == _PLAIN)
        for endpoint, worker in self._workers.items():
            # A GenServer has no capacity: it may keep any number of long polls open on purpose.
            if endpoint.capacity and worker in delivered:
                queued[worker.series] += max(0, delivered[worker] - endpoint.capacity)
        for series in self._series.values():
            has_backlog = queued.get(series, 0) >= QUEUED_CALLS_MIN
            series.failures.sweep(now, has_backlog=has_backlog)
            if has_backlog:
                series.queue = series.queue or QueueTrend(now)
                series.queue.sweep(queued[series])
            else:
                series.queue = None

    def _sweep_unread(self, now: float) -> None:
        for endpoint, worker in self._workers.items():
            channel = endpoint.channel
            weight = 0
            if endpoint.open:
                weight = channel.large_waiting().bytes // WEIGHT_DIVISOR
                weight += channel.load_with(b"") if channel.waiting else 0
            if weight < QUEUED_WEIGHT_MIN:
                worker.queue = None
                continue
            worker.queue = worker.queue or QueueTrend(now)
            # While a caller waits, the worker may be in a long call. `stalls` judges that.
            must_shrink = weight >= UNREAD_WEIGHT_MIN and not endpoint.pending_calls
            worker.queue.sweep(weight, must_shrink=must_shrink)

    def _growing_queues(self, now: float) -> dict[_Series, float]:
        queues = [(series, series.queue) for series in self._series.values()]
        queues += [(worker.series, worker.queue) for worker in self._workers.values()]
        queues += [(worker.series, worker.backlog.trend) for worker in self._workers.values()]
        ages: dict[_Series, float] = defaultdict(float)
        for series, queue in queues:
            if queue is not None and queue.is_piling_up:
                ages[series] = max(ages[series], now - queue.since)
        return ages

    def heard(self, answer: Envelope, endpoint: Endpoint) -> None:
        """A worker has answered a query from `sweep`."""
        if (worker := self._workers.get(endpoint)) is None:
            return
        if answer.kind == BACKLOG:
            worker.backlog.heard(answer)
        else:
            worker.watch.heard(answer)

    def stats(self) -> list[CallStats]:
        """Returns the stats of each series that has had a call, or has a symptom."""
        now = self._clock()
        self._expire(now)
        arrivals: dict[_Series, list[float]] = defaultdict(list)  # of open calls, oldest first
        for call in self._calls.values():
            if call.kind == _PLAIN:
                arrivals[call.series].append(call.began)
        stalled = self._stalled(arrivals, now)
        growing = self._growing_queues(now)
        found = []
        for path, series in self._series.items():
            waiting = arrivals[series]
            failing = series.failures.outage(now)
            has_symptom = stalled[series] or failing or growing[series]
            if not (waiting or any(series.outcomes) or has_symptom):
                continue
            then, total = series.totals[0]
            stats = CallStats(
                path,
                outcomes=dict(zip(OUTCOMES, series.outcomes, strict=True)),
                buckets=tuple(series.buckets),
                seconds=series.seconds,
                per_second=(sum(series.outcomes) - total) / max(1.0, now - then),
                open=len(waiting),
                oldest=now - waiting[0] if waiting else 0.0,
                stalled=stalled[series],
                failing=failing,
                growing_for=growing[series],
            )
            found.append(stats)
        return found

    def _stalled(
        self, arrivals: dict[_Series, list[float]], now: float
    ) -> dict[_Series, dict[str, float]]:
        awaited: dict[_Worker, list[tuple[float, bool]]] = defaultdict(list)
        for (caller, _), call in self._calls.items():
            if call.worker is not None and self._is_awaited(caller, call, arrivals[call.series]):
                awaited[call.worker].append((call.delivered, call.kind == _READ))
        stalled: dict[_Series, dict[str, float]] = defaultdict(dict)
        for endpoint, worker in self._workers.items():
            if (since := worker.watch.stalled_since(awaited[worker])) is not None:
                stalled[worker.series][endpoint.process] = now - since
        return stalled

    def _is_awaited(self, caller: str, call: _Call, arrivals: list[float]) -> bool:
        """A front waits minutes for a shard's batch, even if the callers behind it have left."""
        if call.kind != _INTERNAL or node_of(caller) != self._node:
            return True
        has_older_call = bool(arrivals) and arrivals[0] <= call.began
        return has_older_call or call.series.abandoned_at < call.began
