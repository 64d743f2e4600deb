"""Decides when the methods of an actor run, and answers their callers.

Each piece of work is a `Job`. It waits until fewer than `concurrency` jobs run. A stream is one job
that takes a turn for each item, and one more if it is closed early, since its `finally` is code of
the actor, too. Between two turns, it neither waits nor runs.

This scheduler runs each job to its end before the next one. `async_scheduler` runs them as tasks.
"""

from __future__ import annotations

import sys
import time
import traceback
from collections import OrderedDict
from collections.abc import Callable, Coroutine
from functools import partial
from math import inf
from typing import Any, NoReturn

from otp.core import codec
from otp.core.errors import OtpError, RemoteError, StreamClosed
from otp.core.frames import MSGPACK, REPLY, Envelope, Failure
from otp.core.messages import Reason
from otp.worker import process_end
from otp.worker.handles import Caller
from otp.worker.loop import is_refusal
from otp.worker.mailbox import ENVELOPE_BYTES
from otp.worker.methods import END, Method, Stream
from otp.worker.process import Process

LOOK_SECONDS = 0.001
"""Before a job begins, the actor reads new cancellations, at most so often."""
CHECK_SECONDS_MIN = 0.05
"""The shortest time between two searches for calls and streams whose callers have gone silently."""
EARLY_MAX = 100_000
"""So many cancellations are kept for calls that may still be in the mailbox."""
_CANCELLED = Failure("disconnected", "the call was cancelled")
"""Nobody reads this answer, but a pool learns from it that its worker is free."""

CallKey = tuple[str, int]
"""The pid of a caller, and its number for the call."""


class Job:
    """A call, a cast, a timer, a message or a whole stream. Most keep the values of the class."""

    method: Method | None = None
    """Is set if the job has a caller."""
    call: CallKey | None = None
    """The call that waits for an answer now."""
    asked_as = MSGPACK
    deadline = inf
    """When its caller has certainly gone. Between two items, `stream_timeout` sets it."""
    size = 0
    """The bytes that it keeps in the mailbox while it waits."""
    is_cancelled = has_begun = is_from_pool = False
    stream = 0
    opened_by: CallKey | None = None
    items: Any = None
    task: Any = None
    wakeup: Any = None

    def __init__(self, work: Callable[[], Any]) -> None:
        self.work = work


class Scheduler:
    """Runs the jobs of one actor."""

    def __init__(self, process: Process, actor: Any) -> None:
        self._process, self._mailbox, self._actor = process, process.mailbox, actor
        self._limit = 0  # until `open`
        self._waiting: OrderedDict[Job, None] = OrderedDict()
        self._running: dict[Job, None] = {}
        self._streams: dict[int, Job] = {}
        self._by_call: dict[CallKey, Job] = {}
        self._early: OrderedDict[CallKey, None] = OrderedDict()
        self._pool_streams = 0
        self._current: Job | None = None
        self._looked_at = 0.0
        self._is_closed = False
        self.is_draining = False
        self.check_at = inf
        """When `check` has something to do."""
        process.on_cancel = self._cancel

    def open(self, concurrency: int) -> None:
        """Lets jobs run from now on."""
        self._limit = concurrency
        self._process.set_capacity(concurrency, 0)

    @property
    def is_running(self) -> bool:
        """Whether a method runs."""
        return bool(self._running)

    @property
    def is_busy(self) -> bool:
        """Whether there is any job."""
        return bool(self._running or self._waiting or self._streams)

    @property
    def can_advance(self) -> bool:
        """Whether a job can begin now."""
        return (
            bool(self._waiting) and len(self._running) < self._limit and not self._mailbox.suspended
        )

    def has(self, job: Job) -> bool:
        """Whether a job waits or runs."""
        return job in self._waiting or job in self._running

    # ------------------------------------------------------------ new jobs

    def call(self, envelope: Envelope, method: Method, arguments: dict[str, Any]) -> None:
        """Takes the call of a method."""
        job = Job(partial(method.run, self._actor, arguments))
        job.method, job.asked_as = method, envelope.codec
        if self.is_draining and not self._process.came_through_pool(envelope):
            return  # it is answered at the exit, as one that has not begun
        job.is_from_pool = envelope.to != self._process.path and self._process.came_through_pool(
            envelope
        )
        if method.streams:
            self._open_stream(job, envelope)
        else:
            self._queue_call(job, envelope)

    def cast(self, envelope: Envelope, method: Method, arguments: dict[str, Any]) -> None:
        """Takes the cast of a method."""
        job = Job(partial(method.run, self._actor, arguments))
        job.size = len(envelope.body) + ENVELOPE_BYTES
        self.add(job)

    def add(self, job: Job) -> None:
        """Takes a job without a caller, unless the actor is shutting down."""
        if not self.is_draining:
            job.size = job.size or ENVELOPE_BYTES
            self._queue(job)
            self.advance()

    def next_item(self, envelope: Envelope, stream: int) -> None:
        """Takes the call for the next item of a stream."""
        job = self._streams.get(stream)
        if job is None or job.is_cancelled or job.call is not None:
            closed = StreamClosed(to=self._process.path, seconds=self._actor.stream_timeout)
            self._process.refuse(envelope.frm, envelope.ref, closed)
        else:
            self._queue_call(job, envelope)

    def close_stream(self, stream: int) -> None:
        """Closes a stream whose reader has left."""
        if (job := self._streams.get(stream)) is not None:
            self._abort(job)
            self.advance()

    def _queue_call(self, job: Job, envelope: Envelope) -> None:
        job.call = key = envelope.frm, envelope.ref
        job.size = len(envelope.body) + ENVELOPE_BYTES
        self._by_call[key] = job
        self._set_deadline(job, envelope.ttl / 1000 + CHECK_SECONDS_MIN if envelope.ttl else inf)
        self._queue(job)
        if key in self._early:
            self._abort(job)
        self.advance()

    def _open_stream(self, job: Job, envelope: Envelope) -> None:
        job.opened_by = key = envelope.frm, envelope.ref
        if key in self._early:
            self._process.fail(*key, _CANCELLED)
            return
        job.stream = next(self._process.refs)
        self._streams[job.stream] = self._by_call[key] = job
        self._set_deadline(job, self._actor.stream_timeout)
        self._count_stream(job, 1)  # before the reply makes this worker free
        self._process.post(REPLY, *key, codec.encode(Stream(self._process.pid, job.stream)))

    def _count_stream(self, job: Job, change: int) -> None:
        if job.is_from_pool and not self._is_closed:
            self._pool_streams += change
            self._process.set_capacity(self._limit, self._pool_streams)

    def _set_deadline(self, job: Job, seconds: float) -> None:
        job.deadline = deadline = time.monotonic() + seconds
        if deadline < self.check_at:
            self.check_at = deadline

    def _queue(self, job: Job) -> None:
        self._waiting[job] = None
        self._mailbox.bytes += job.size
        self._mailbox.taken += 1

    def _unqueue(self, job: Job) -> None:
        del self._waiting[job]
        self._mailbox.bytes -= job.size
        self._mailbox.taken -= 1

    # ------------------------------------------------------------ running

    def advance(self) -> None:
        """Starts waiting jobs, as far as `concurrency` allows."""
        waiting, running = self._waiting, self._running
        while waiting and len(running) < self._limit and not self._mailbox.suspended:
            job = next(iter(waiting))
            self._unqueue(job)
            running[job] = None
            self._start(job)

    def _start(self, job: Job) -> None:
        if not self._begin(job):
            return
        self._current = job
        try:
            value = self._step(job) if job.stream else job.work()
            process_end.end_fork()
        except Exception as error:
            process_end.end_fork(error)
            self._failed(job, error)
        else:
            self._returned(job, value)
        finally:
            self._current = None

    @staticmethod
    def _step(job: Job) -> Any:
        if job.items is None:
            job.items = iter(job.work())
        elif job.is_cancelled:
            close_iterator(job.items)
            return END
        return next(job.items, END)

    def _begin(self, job: Job, extra_seconds: float = 0.0) -> bool:
        """Begins a turn. Returns False, and ends the job, if it was cancelled before its first one.

        The process is killed `extra_seconds` after `call_timeout`.
        """
        self._look()
        if job.is_cancelled and not job.has_begun:
            self._end(job)
            return False
        job.has_begun = True
        if job.method is not None and (seconds := self._actor.call_timeout) is not None:
            self._process.limits.begin(seconds + extra_seconds, job)
        return True

    def _returned(self, job: Job, value: Any) -> None:
        """Sends the result of a job, or the next item of a stream."""
        if value is END and not job.is_cancelled:
            self._answer(job, MSGPACK, b"")
        elif job.call is not None and job.method is not None and not job.is_cancelled:
            is_local = self._process.is_trusted_by(job.call[0])
            try:
                result = job.method.dump_result(value, asked_as=job.asked_as, is_local=is_local)
            except (TypeError, OtpError) as error:
                self._refuse(job, error)
                job.is_cancelled = True
            else:
                self._answer(job, *result)
        if not job.stream or value is END:
            self._end(job)
            return
        self._release(job)
        self._set_deadline(job, self._actor.stream_timeout)
        if job.is_cancelled:
            self._queue(job)
            self._waiting.move_to_end(job, last=False)

    def _failed(self, job: Job, error: Exception) -> None:
        """Sends the exception of a job to its caller. Raises it if it is a crash."""
        if job.method is None or not is_refusal(error, self._actor.refuses):
            raise error
        if job.call is None or job.is_cancelled:
            text = f"{job.method.title} raised after its caller had gone"
            print(f"{self._process.path}: {text}:", file=sys.stderr)
            traceback.print_exception(error)
        elif isinstance(error, OtpError) and not isinstance(error, RemoteError):
            # Such errors make promises about the caller's own call, as NoProcess does.
            remote = RemoteError(what=job.method.title, error=error)
            self._refuse(job, remote.with_traceback(error.__traceback__))
        else:
            self._refuse(job, error)
        self._end(job)

    def _take_call(self, job: Job) -> CallKey | None:
        key, job.call = job.call, None
        if key is not None:
            self._by_call.pop(key, None)
        return key

    def _answer(self, job: Job, encoding: int, body: bytes) -> None:
        if (key := self._take_call(job)) is not None:
            self._process.post(REPLY, key[0], key[1], body, codec=encoding)

    def _refuse(self, job: Job, error: Exception) -> None:
        if (key := self._take_call(job)) is not None:
            self._process.refuse(*key, error)

    def _release(self, job: Job) -> None:
        self._running.pop(job, None)
        self._process.end_limit(job)

    def _end(self, job: Job) -> None:
        if job.call is not None and (key := self._take_call(job)) is not None:
            self._process.fail(*key, _CANCELLED)
        self._release(job)
        if job.opened_by is not None and self._streams.pop(job.stream, None) is not None:
            self._by_call.pop(job.opened_by, None)
            self._count_stream(job, -1)

    # ------------------------------------------------------------ cancellation

    def is_cancelled(self) -> bool:
        """Whether the caller of the running job has gone."""
        if (job := self._current_job()) is None:
            return False
        if self._process.in_main_thread():
            self._look()
        return job.is_cancelled or time.monotonic() > job.deadline

    def _current_job(self) -> Job | None:
        return self._current

    def _look(self) -> None:
        if (now := time.monotonic()) - self._looked_at > LOOK_SECONDS:
            self._looked_at = now
            self._process.look()

    def _cancel(self, key: CallKey) -> None:
        """Is called as soon as a cancellation is read, also inside a method. It runs no job."""
        if (job := self._by_call.get(key)) is not None:
            self._abort(job)
        elif self._mailbox.queue:
            self._early[key] = None
            if len(self._early) > EARLY_MAX:
                self._early.popitem(last=False)

    def _abort(self, job: Job) -> None:
        if job.is_cancelled:
            return
        job.is_cancelled = True
        if job in self._running:
            self._interrupt(job)
        elif not job.has_begun:
            if job in self._waiting:
                self._unqueue(job)
            self._end(job)
        elif job not in self._waiting:
            self._queue(job)

    def _interrupt(self, job: Job) -> None:
        """Tells a running job that it is cancelled. A `def` has to ask."""

    def check(self, read_at: float) -> None:
        """Cancels jobs whose callers have gone silently. All was handled that came by `read_at`."""
        if self._early and not self._mailbox.queue:
            self._early.clear()
        if read_at < self.check_at:
            return
        jobs = [job for job in self._by_call.values() if not job.is_cancelled]
        for job in jobs:
            if job.deadline <= read_at:
                self._abort(job)
        first = min((job.deadline for job in jobs if not job.is_cancelled), default=inf)
        self.check_at = max(first, read_at + CHECK_SECONDS_MIN)

    # ------------------------------------------------------------ shutdown

    def drain(self) -> None:
        """Lets only running jobs and open streams go on, and the calls that a pool has sent."""
        self.is_draining = True
        for job in [job for job in self._waiting if not (job.stream or job.is_from_pool)]:
            self._unqueue(job)
            self._take_call(job)

    def stop(self, on_stop: Callable[[], Any], reason: Reason) -> None:
        """Ends all jobs, then calls the hook."""
        for job in self._close(reason):
            if job.items is not None:
                try:
                    close_iterator(job.items)
                except Exception as error:  # the hook still has to run
                    traceback.print_exception(error)
        on_stop()

    def _close(self, reason: Reason) -> list[Job]:
        """Lets no job begin or answer any more. Returns those that have begun.

        After a crash, the mailroom fails all calls. At a shutdown, it says of those that are left
        that they have not begun, so that handles can wait for the next process.
        """
        self._is_closed, self._limit = True, 0
        begun = list(self._running | dict.fromkeys(self._streams.values()))
        for job in begun:
            job.is_cancelled = True
            if (key := self._take_call(job)) is not None and self.is_draining and job.has_begun:
                self._process.fail(*key, Failure("serverdown", str(reason), reason))
        if self.is_draining:
            self._process.set_capacity(0, 0)
        return begun

    # ------------------------------------------------------------ what needs an event loop

    def awaiting(self) -> Caller:
        """Returns the caller for handles that are awaited."""
        self._no_loop("aio_ref")

    def spawn(self, coroutine: Coroutine[Any, Any, Any]) -> Any:
        """Starts a background task."""
        coroutine.close()
        self._no_loop("spawn")

    def _no_loop(self, name: str) -> NoReturn:
        actor = type(self._actor).__name__
        raise RuntimeError(f"self.otp.{name} needs an event loop: give {actor} an `async def`")


def close_iterator(items: Any) -> None:
    """Runs the `finally` blocks of a generator. Other iterators have none."""
    if (close := getattr(items, "close", None)) is not None:
        close()
