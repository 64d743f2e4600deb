"""Decides when the writer of a shard makes its deferred calls. A pure state machine.

A call is made when it is due and committed, and again until it is answered. Only the answer is
saved, so a new writer makes all open calls at once, except the jobs that it can `adopt`. Each
receiver has a queue of its own: a slow one delays no timers.

The window limits the calls that a receiver has at a time. For a durable key, the timeout of a call
includes its wait, so the window grows only while the answers come soon. A job has no such timeout.
Its window is what the receiver can run at once, and is wider only while jobs take milliseconds.
"""

from __future__ import annotations

import heapq
import math
from collections import Counter, deque
from collections.abc import Callable

import msgspec
from msgspec.structs import replace

from otp.core.errors import NoProcess
from otp.core.messages import parse_via
from otp.durable.rows import Answered, Later, shard_of
from otp.durable.state import failed_calls, outcomes
from otp.durable.state.attempt import Attempt
from otp.durable.state.indexes import OVERDUE_SECONDS
from otp.durable.state.table import Table

PAUSE_SECONDS, PAUSE_SECONDS_MAX = 0.1, 60.0
"""The first and the longest pause before a call is repeated. Each is twice the one before."""
COMMIT_SECONDS = 0.005
"""The pause for a call that is due before its entry is committed, or its worker has restarted."""
SENT_MAX, SENT_BYTES_MAX = 1024, 16 << 20
"""Calls that wait for an answer. Jobs count apart from the others, so they block no timer."""
SENT_TO_ONE_MAX = 64
"""The window for an address, a shard or a group of keys grows no further."""
WINDOW_FIRST = 2
"""So many calls go to a receiver of unknown capacity before it has answered one."""
QUICK_SHARE, SLOW_SHARE = 1 / 16, 1 / 4
"""Shares of the timeout: a quick answer widens the window by one call, a slow one halves it."""
QUICK_JOB_SECONDS = 0.1
"""A job that is answered within this time widens the window by one, and any other narrows it. So a
distant receiver only gets as many jobs as it can run at once."""
SLOW_JOB_SECONDS = 1.0
"""A slower job halves the window. One slow sync, which delays a whole window, must not do that."""
UNLIMITED_SECONDS = 600.0
"""A job without a time limit is overdue when it has run for so long."""
DUE_MAX = 1024
"""Calls that one step takes from the table, and from the queues."""

_Name = tuple[str, str]
"""The key and the id of a call."""


def pause_after(failures: int) -> float:
    """Returns the seconds to wait after so many failures, at least one."""
    return min(PAUSE_SECONDS * 2.0 ** min(failures - 1, 32), PAUSE_SECONDS_MAX)


class _Open(msgspec.Struct, gc=False):
    """A call that is queued, sent or paused. A suspect has shared a crash with other calls."""

    failures: int = 0
    is_suspect: bool = False
    crashed_at: float = -math.inf


class _Receiver(msgspec.Struct, eq=False):
    """An address, a shard or a group of keys that has calls queued or sent."""

    name: str
    takes_jobs: bool
    window: int
    queue: deque[_Name] = msgspec.field(default_factory=deque)
    suspects: deque[_Name] = msgspec.field(default_factory=deque)
    sent: int = 0
    suspect: _Name | None = None  # the one that is sent
    capacity: int = 0  # 0: unknown


class _Sent(msgspec.Struct):
    call: Later
    receiver: _Receiver
    at: float
    began_at: float = math.inf  # when a job was first seen running


class Outbox:
    """The deferred calls that have become due.

    `now` is always the time of day, which only decides when a delayed call is due. Pauses follow
    `clock`, which never jumps. For `decode`, see `outcomes.returned`.
    """

    def __init__(
        self, table: Table, clock: Callable[[], float], decode: Callable[[bytes], object] = len
    ) -> None:
        self._table = table
        self._clock = clock
        self._decode = decode
        self._open: dict[_Name, _Open] = {}
        self._receivers: dict[str, _Receiver] = {}
        self._queued: dict[_Receiver, None] = {}  # those with calls that wait for the window
        self._paused: list[tuple[float, _Name]] = []  # a heap
        self._sent: dict[_Name, _Sent] = {}
        self._sent_count: Counter[bool] = Counter()  # by `takes_jobs`
        self._sent_bytes: Counter[bool] = Counter()
        self._shards: dict[str, int] = {}  # of the durable children that get calls
        self._has_more = False
        self.holds_jobs = False
        """Is set while a new writer looks for the jobs that still run."""

    # ------------------------------------------------------------ receivers

    def divide(self, child: str, shards: int) -> None:
        """From now on, each shard of this child is a receiver of its own."""
        self._shards[child] = shards
        if (whole := self._receivers.get(f"via:{child}")) is not None:
            names, whole.queue = whole.queue, deque()
            for name in names:
                self._enqueue(name)

    def _name_of_receiver(self, later: Later) -> str:
        if (via := parse_via(later.to)) is None:
            return later.to
        shards = self._shards.get(via.group)
        return f"via:{via.group}:{shard_of(via.key, shards)}" if shards else f"via:{via.group}"

    def _receiver(self, later: Later) -> _Receiver:
        name = self._name_of_receiver(later)
        if name not in self._receivers:
            self._receivers[name] = _Receiver(name, later.is_job, WINDOW_FIRST)
        return self._receivers[name]

    def _forget_if_idle(self, receiver: _Receiver) -> None:
        if not (receiver.queue or receiver.suspects):
            self._queued.pop(receiver, None)
            if not receiver.sent:
                del self._receivers[receiver.name]

    def set_capacity(self, job: Later, capacity: int) -> None:
        """The receiver of a job runs so many calls at once. 0 means that nobody knows."""
        if (receiver := self._receivers.get(self._name_of_receiver(job))) is not None:
            receiver.capacity = capacity

    def sent_jobs(self) -> list[list[Later]]:
        """Returns the jobs that wait for an answer, for each receiver."""
        found: dict[_Receiver, list[Later]] = {}
        for sent in self._sent.values():
            if sent.receiver.takes_jobs:
                found.setdefault(sent.receiver, []).append(sent.call)
        return [*found.values()]

    @property
    def lacks_capacity(self) -> bool:
        """Whether jobs wait for a receiver whose capacity is unknown."""
        return any(one.takes_jobs and one.sent and not one.capacity for one in self._queued)

    def is_running(self, job: Later) -> None:
        """The receiver still runs a job. It becomes overdue some time after the first such news."""
        if (sent := self._sent.get((job.key, job.id))) is None:
            return
        sent.began_at = min(sent.began_at, self._clock())
        if job.timeout == math.inf:
            seconds = UNLIMITED_SECONDS
            advice = "without a time limit; set `call_timeout` in its class"
        else:
            seconds = job.timeout + OVERDUE_SECONDS
            advice = "past its time limit; only `call_timeout` stops a plain `def`"
        if self._clock() >= sent.began_at + seconds:
            self._table.due_calls.failed(job.id, f"it has been running for {seconds:g} s {advice}")

    # ------------------------------------------------------------ sending

    def seconds_to_wait(self, now: float) -> float:
        """Returns when `take` may return something, even if no call has ended meanwhile."""
        if self._has_more:
            return 0.0
        pause = self._paused[0][0] - self._clock() if self._paused else math.inf
        return max(0.0, min(self._table.next_due - now, pause))

    def take(self, now: float, commit: int) -> list[Later]:
        """Returns the calls to make now. Each must reach `ended`, unless it is withdrawn."""
        self._queue_due(now)
        calls, left = [], DUE_MAX
        for receiver in list(self._queued):
            while left and (queue := self._ready_queue(receiver)):
                left -= 1
                name = queue.popleft()
                if name in self._sent or name not in self._open:
                    continue  # it was adopted meanwhile
                later = self._table.later(*name)  # None if it was cancelled
                if later is None or self._table.calls.park(later):
                    del self._open[name]
                elif self._table.position_of(later) > commit:
                    heapq.heappush(self._paused, (self._clock() + COMMIT_SECONDS, name))
                else:
                    self._note_sent(later, receiver)
                    if queue is receiver.suspects:
                        receiver.suspect = name
                    calls.append(later)
            self._forget_if_idle(receiver)
        self._has_more = not left
        return calls

    def must_run_alone(self, job: Later) -> bool:
        """Returns whether a job from `take` has shared a crash."""
        return self._open[job.key, job.id].is_suspect

    def adopt(self, job: Later) -> bool:
        """Counts a job that an earlier writer has sent. Returns False if it is counted already."""
        name = (job.key, job.id)
        if name in self._sent:
            return False
        self._open.setdefault(name, _Open())
        self._note_sent(job, self._receiver(job))
        return True

    def take_withdrawn(self, commit: int) -> list[Later]:
        """Returns the sent jobs whose cancellation is committed. Their answers no longer count."""
        withdrawn = self._table.withdrawn
        jobs = []
        while withdrawn and withdrawn[0][0] <= commit:
            _, key, id = withdrawn.popleft()
            if (sent := self._sent.get((key, id))) is not None:
                self._note_ended(sent.call, is_answered=False)
                del self._open[key, id]
                jobs.append(sent.call)
        return jobs

    def _queue_due(self, now: float) -> None:
        table = self._table
        for _ in range(DUE_MAX):
            if self._paused and self._paused[0][0] <= self._clock():
                self._enqueue(heapq.heappop(self._paused)[1])
            elif table.next_due > now:
                return
            elif (name := table.pop_due(now)) not in self._open:
                self._enqueue(name)

    def _enqueue(self, name: _Name) -> None:
        if name in self._sent:
            return
        if (later := self._table.later(*name)) is None:
            self._open.pop(name, None)
            return

        call = self._open.setdefault(name, _Open(later.failures))
        receiver = self._receiver(later)
        self._queued[receiver] = None
        if call.is_suspect:
            receiver.suspects.append(name)
        elif call.crashed_at > -math.inf:
            receiver.queue.appendleft(name)  # it has waited for the backlog once
        else:
            receiver.queue.append(name)

    def _ready_queue(self, receiver: _Receiver) -> deque[_Name] | None:
        """Returns the queue whose first call may be sent now, if there is one."""
        kind = receiver.takes_jobs
        if self._sent_count[kind] >= SENT_MAX or self._sent_bytes[kind] >= SENT_BYTES_MAX:
            return None
        if not receiver.takes_jobs:
            window = receiver.window if receiver.name else SENT_TO_ONE_MAX
            return receiver.queue if receiver.sent < window else None
        if self.holds_jobs:
            return None

        # An actor keeps other jobs away from a suspect. For any other receiver, the shard does.
        if not receiver.capacity and (receiver.suspect or receiver.suspects):
            return None if receiver.sent else receiver.suspects
        if receiver.sent >= max(receiver.window, receiver.capacity or WINDOW_FIRST):
            return None
        if receiver.suspects and receiver.suspect is None:
            return receiver.suspects
        return receiver.queue

    def _note_sent(self, later: Later, receiver: _Receiver) -> None:
        self._sent[later.key, later.id] = _Sent(later, receiver, self._clock())
        self._count(receiver, later, 1)
        if receiver.takes_jobs:
            self._table.sent_jobs.add(later.id)

    def _count(self, receiver: _Receiver, later: Later, change: int) -> None:
        receiver.sent += change
        self._sent_count[receiver.takes_jobs] += change
        self._sent_bytes[receiver.takes_jobs] += change * len(later.body)

    # ------------------------------------------------------------ answers

    def _note_ended(self, later: Later, *, is_answered: bool) -> None:
        name = (later.key, later.id)
        sent = self._sent.pop(name)
        receiver = sent.receiver
        seconds = self._clock() - sent.at
        if receiver.takes_jobs:
            self._table.sent_jobs.discard(later.id)
            is_quick = is_answered and seconds <= QUICK_JOB_SECONDS
            is_slow = not is_answered or seconds > SLOW_JOB_SECONDS
            if not (is_quick or is_slow):
                receiver.window = max(receiver.window - 1, 1)
        else:
            is_quick = is_answered and seconds <= QUICK_SHARE * later.timeout
            is_slow = seconds > SLOW_SHARE * later.timeout
        if is_slow:
            receiver.window = max(receiver.window // 2, 1)
        elif is_quick:
            receiver.window = min(receiver.window + 1, SENT_TO_ONE_MAX)

        if receiver.suspect == name:
            receiver.suspect = None
        self._count(receiver, sent.call, -1)
        self._forget_if_idle(receiver)

    def ended(self, later: Later, now: float, attempt: Attempt) -> int:
        """Saves what follows from an attempt. Returns the call's failures, or 0 if it has ended."""
        if (later.key, later.id) not in self._sent:  # it was withdrawn
            return 0
        if attempt.is_final(later):
            self.answered(later, now, attempt.problem, attempt.result)
            return 0

        call = self._open[later.key, later.id]
        if attempt.counts(later) and (job := self._table.later(later.key, later.id)) is not None:
            self._table.write(replace(job, failures=job.failures + 1))
            self._table.due_calls.add(job.key, job.id, now, is_job=True)

        pause = None
        if attempt.fault in ("crash", "shared crash"):
            call.is_suspect |= attempt.fault == "shared crash"
            if call.crashed_at == -math.inf and not later.failures:
                call.crashed_at = self._clock()
                pause = 0.0
        elif type(attempt.error) is NoProcess and self._clock() < call.crashed_at + PAUSE_SECONDS:
            call.failures -= 1  # its worker is only restarting
            pause = COMMIT_SECONDS
        return self.repeat(later, attempt.problem, pause)

    def answered(
        self, later: Later, now: float, problem: str = "", result: bytes = b"\xc0"
    ) -> None:
        """A call has ended. It leaves the table, is kept as failed, or its `then` is due."""
        self._note_ended(later, is_answered=True)
        del self._open[later.key, later.id]
        table = self._table
        if not table.has_call(later.key, later.id):  # a timer has removed itself
            return
        if not (problem or later.then):  # the usual case needs no row
            table.write(Answered(later.key, later.id))
            return

        row = table.later(later.key, later.id)
        assert row is not None
        if row.then and problem:
            outcomes.failed(table, row, now, problem)
        elif row.then:
            outcomes.returned(table, row, now, result, self._decode)
        elif problem:
            failed_calls.keep(table, row, problem, now)
        else:
            table.write(Answered(later.key, later.id))

    def repeat(self, later: Later, problem: str = "", pause: float | None = None) -> int:
        """Makes a call again, by default after a growing pause. Returns its number of failures."""
        name = (later.key, later.id)
        if name not in self._sent:  # it was withdrawn
            return 0
        self._note_ended(later, is_answered=False)
        call = self._open[name]
        call.failures += 1
        if pause is None:
            pause = pause_after(call.failures)
        heapq.heappush(self._paused, (self._clock() + pause, name))
        if problem:
            self._table.due_calls.failed(later.id, problem)
        return call.failures
