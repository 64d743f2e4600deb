"""Sends, takes over, watches and cancels the jobs of a shard: see `otp.core.protocol.jobs`."""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from operator import itemgetter
from typing import Any

from otp.copies.copy_server import CopyServer
from otp.core import codec
from otp.core.errors import Overloaded
from otp.core.protocol import jobs
from otp.core.protocol.direct_calls import MAILROOM
from otp.core.protocol.frames import SAVED
from otp.durable.cluster.health_poller import ask_all
from otp.durable.rows import Later, encode
from otp.durable.shard_copy import ShardCopy
from otp.durable.state.job_refs import jobs_with, ref_of

ASK_SECONDS = 0.5
"""How often a shard asks the receivers of its jobs what they run, and how much they could."""
ASK_SOON_SECONDS = 0.02
"""The same for a receiver that has just got a backlog."""
ANSWER_SECONDS_MAX = 2.0
"""The time for the reply of a mailroom. A new writer then sends the jobs of that node again."""

Post = Callable[[Later, int, str, bytes, int], None]
"""Makes a call for a job, with this ref, address, body and origin."""


class JobRuns:
    """The jobs for whose answers the shard `server` of a child waits."""

    def __init__(self, server: CopyServer, copy: ShardCopy, child: str, post: Post) -> None:
        self._server = server
        self._copy = copy
        self._outbox = copy.outbox
        self._child = child
        self._post = post
        self._calls: dict[str, tuple[int, str]] = {}  # the ref and the address, by id
        self._epoch = -1  # in which it has looked for earlier runs
        self._asked_at = -math.inf
        self._asking = 0
        self._lacked_capacity = False

    def send(self, job: Later) -> None:
        """Sends a job from the outbox."""
        ref = ref_of(job, self._child, is_alone=self._outbox.must_run_alone(job))
        self._calls[job.id] = ref, job.to
        self._post(job, ref, job.to, job.body, SAVED)

    def ended(self, job: Later) -> None:
        """A job has its answer."""
        self._calls.pop(job.id, None)

    def cancel_withdrawn(self) -> None:
        """Cancels the runs of the jobs that have left the table."""
        for job in self._outbox.take_withdrawn(self._copy.commands.commit):
            if (call := self._calls.pop(job.id, None)) is not None:
                self._cancel(*call)

    def _cancel(self, ref: int, to: str) -> None:
        process = self._server._process
        process.calls.pop(ref)
        with suppress(Overloaded):  # the job then runs to its end
            process.forward(codec.cancellation(to, process.pid, ref), to)

    # ------------------------------------------------------------ a new writer

    def find_earlier_runs(self) -> None:
        """Holds the jobs of a new writer until it knows which of them run already."""
        if not self._copy.commands.writes:
            return
        if (epoch := self._copy.store.state().promised) == self._epoch:
            return
        self._epoch = epoch
        self._outbox.holds_jobs = True
        mailrooms = [MAILROOM, *(f"{MAILROOM}@{node}" for node in self._copy.other_members)]
        addresses = {address: address for address in mailrooms}
        then = partial(self._adopt, epoch)
        ask_all(self._server, addresses, jobs.ListRuns(), ANSWER_SECONDS_MAX, then)

    def _adopt(self, epoch: int, replies: dict[str, Any]) -> None:
        if epoch != self._epoch:
            return
        if not self._copy.commands.writes:  # its table may lack jobs, which it must not cancel
            self._epoch = -1
            return

        # The newest attempt of a job comes first: one that goes on, or else the last answer.
        runs = [
            (has_ended, ref, mailroom)
            for mailroom, reply in replies.items()
            if isinstance(reply, dict)
            for ref, has_ended in reversed(reply.items())
        ]
        runs.sort(key=itemgetter(0))
        found = jobs_with((ref for _, ref, _ in runs), self._copy.table, self._child)
        for has_ended, ref, mailroom in runs:
            if (job := found.get(ref)) is None:
                if not has_ended and ref not in self._server._process.calls.by_ref:
                    self._cancel(ref, mailroom)
            elif self._outbox.adopt(job):
                self._calls[job.id] = ref, mailroom
                self._post(job, ref, mailroom, encode(jobs.AwaitRun()), 0)
        self._outbox.holds_jobs = False

    # ------------------------------------------------------------ receivers

    def watch(self) -> float:
        """Asks the receivers if it is time. Returns the seconds until it has to be called again."""
        lacks_capacity = self._outbox.lacks_capacity
        self._lacked_capacity &= lacks_capacity
        if not self._calls or self._asking:
            return math.inf
        is_urgent = lacks_capacity and not self._lacked_capacity
        now = time.monotonic()
        wait = self._asked_at + (ASK_SOON_SECONDS if is_urgent else ASK_SECONDS) - now
        if wait > 0:
            return wait

        self._asked_at = now
        self._lacked_capacity = lacks_capacity
        for sent in self._outbox.sent_jobs():
            request = jobs.DescribeReceiver(sent[0].to)
            then = partial(self._described, sent)
            with suppress(Overloaded):
                self._server.send_request(MAILROOM, request, then, timeout=ANSWER_SECONDS_MAX)
                self._asking += 1
        return ASK_SECONDS

    def _described(self, sent: list[Later], receiver: jobs.Receiver | None, _: object) -> None:
        self._asking -= 1
        if receiver is not None:
            self._outbox.set_capacity(sent[0], receiver.capacity)
            self._lacked_capacity &= not receiver.capacity
        running = set(receiver.running if receiver else ())
        for job in sent:
            ref, to = self._calls.get(job.id, (0, ""))
            # Without news from the node that runs a job, a hang must still be noticed.
            if receiver is None or ref in running or to.startswith(f"{MAILROOM}@"):
                self._outbox.is_running(job)
