"""The protocol of jobs: the deferred calls of a shard to an actor, a pool or a server.

A job is an ordinary call without a timeout. Its `ref` follows from its saved row, so the next
writer of the shard recognises it, and has two flags for the receiver.

The parts are `otp.durable.job_runs` (shard), `otp.mailroom.jobs` and `otp.actor.scheduler`.
"""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from otp.core.messages import Request

FIRST_REF = 1 << 62
"""The `ref` of a job is at least this. Other callers count from 1."""
ALONE = 1
"""A flag in the `ref`: the job has shared a crash, so an actor runs no other job beside it."""
WANTS_RESULT = 2
"""A flag in the `ref`: the result will be saved, so it must not be pickled."""
FLAGS = ALONE | WANTS_RESULT
ATTEMPT_SECONDS = 60.0
"""The time for an `async def` without a limit of its own. No method's `timeout` gives it less."""


def may_begin(ref: int, begun: Iterable[int]) -> bool:
    """Returns whether an actor may begin a job beside the jobs with these refs."""
    return not any((ref | other) & ALONE for other in begun)


class Receiver(msgspec.Struct, frozen=True):
    """`capacity` is how many calls it runs at once, or 0 if that is unknown.

    For a pool with `hash_by`, it includes some that wait. `running` has the refs of the jobs that
    it has begun.
    """

    capacity: int
    running: list[int]


class DescribeReceiver(Request[Receiver], frozen=True, tag="otp.DescribeReceiver"):
    """Shard to the mailroom of its node, which passes it on to that of the address."""

    to: str


class ListRuns(Request[dict[int, bool]], frozen=True, tag="otp.ListRuns"):
    """Shard to a mailroom: returns the refs of the jobs that it has sent from that node.

    The value says whether the job has ended. Those that have are in the order of their answers.
    """


class AwaitRun(Request[None], frozen=True, tag="otp.AwaitRun"):
    """Shard to a mailroom, with a ref from `ListRuns`: stands for that job, and gets its answer."""


class BeginWork(Request[None], frozen=True, tag="otp.BeginWork"):
    """An actor with `kill_on_cancel` to its mailroom, before any method. It waits for the reply.

    A cancellation of the job with this caller and ref kills the actor. The mailroom does not reply
    once it has ordered that kill, so the kill cannot hit other work.
    """

    caller: str = ""
    ref: int = 0
