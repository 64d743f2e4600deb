"""Reads a consistent snapshot of running children. `state.snapshots` explains the method."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple

from otp.client.calls.keys import CountShards, ListStates
from otp.core.errors import CallTimeout, NotRunning, OtpError, Undecodable
from otp.core.tree import FRONT
from otp.durable.missing.messages import is_no_data
from otp.durable.requests import ReadSnapshot, ResumeShard, TakeSnapshot
from otp.durable.rows import UserRow
from otp.durable.state.snapshots import pause_seconds

ATTEMPTS_MAX = 5
RETRY_SECONDS = 1.0
"""The time between two attempts, in which the calls that have waited are answered."""
PAUSE_STEP_SECONDS = 0.5
"""Each attempt may pause the shards so much longer than the one before, for a slow network."""

Call = Callable[..., Any]
"""`Client.call`, with a default timeout."""


class Hopeless(OtpError):
    """Reading a snapshot has failed in a way that a retry cannot fix."""


class NoData(Hopeless):
    """A child is waiting for its data."""


class ShardId(NamedTuple):
    """Identifies a shard by the path of its child and its number."""

    child: str
    number: int

    @property
    def front(self) -> str:
        return f"{self.child}/{FRONT}"


def with_attempts[T](attempt: Callable[[], T]) -> T:
    """Repeats a reading that a crash or a slow method has spoiled. Raises OtpError."""
    for _ in range(ATTEMPTS_MAX - 1):
        try:
            return attempt()
        except Hopeless, NotRunning:
            raise
        except OtpError:
            time.sleep(RETRY_SECONDS)
    return attempt()


def answering_shards(call: Call, children: Sequence[str]) -> list[ShardId]:
    """Returns all shards once each has answered, so that a dead one pauses no others."""
    counts = {child: call(f"{child}/{FRONT}", CountShards()) for child in children}
    shards = [ShardId(child, number) for child in children for number in range(counts[child])]
    for shard in shards:
        try:
            call(shard.front, ListStates(shard.number, "", 0))
        except Undecodable as error:
            kind = NoData if is_no_data(error) else Hopeless
            raise kind(f"{shard.child}: {error.problem}") from None
        except CallTimeout:
            text = f"shard {shard.number} of {shard.child} is not answering"
            raise Hopeless(f"{text}; see `otp status`") from None
    return shards


def common_moment(
    call: Call, shards: Sequence[ShardId], failures: int = 0
) -> tuple[dict[ShardId, str], float]:
    """Returns a snapshot of each shard, and the longest pause in seconds.

    `failures` is the number of earlier attempts.
    """
    extra_seconds = failures * PAUSE_STEP_SECONDS
    seconds = pause_seconds(extra_seconds)

    def take(shard: ShardId) -> Any:
        request = TakeSnapshot(shard.number, pause=True, extra_seconds=extra_seconds)
        return call(shard.front, request, timeout=seconds)

    def resume(shard: ShardId, id: str, node: str) -> Any:
        address = f"{shard.child}/{shard.number}" + (f"@{node}" if node else "")
        return call(address, ResumeShard(id), timeout=seconds)

    with ThreadPoolExecutor(len(shards)) as threads:
        taken = {shard: threads.submit(take, shard) for shard in shards}
        paused = {shard: one.result() for shard, one in taken.items() if one.exception() is None}
        resumed = [threads.submit(resume, shard, *reply) for shard, reply in paused.items()]
    pauses = [one.result() for one in resumed]
    if len(paused) < len(shards) or None in pauses:
        raise OtpError(
            f"the shards did not all pause within {seconds:g} s; "
            "look for crashes and slow methods with `otp durable`, or for a slow network"
        )
    return {shard: id for shard, (id, _) in paused.items()}, max(pauses)


def rows_in_snapshot(
    call: Call, shard: ShardId, id: str, *, only_calls: bool = False
) -> Iterator[UserRow]:
    start = 0
    while True:
        rows, start = call(shard.front, ReadSnapshot(shard.number, id, start, only_calls))
        yield from rows
        if not start:
            return


def current_rows(call: Call, child: str, *, only_calls: bool = False) -> Iterator[UserRow]:
    """Yields the rows of a child without pausing it, so each shard has its own moment."""
    try:
        shards = answering_shards(call, [child])
    except NoData:
        return
    for shard in shards:
        id, _ = call(shard.front, TakeSnapshot(shard.number, pause=False))
        yield from rows_in_snapshot(call, shard, id, only_calls=only_calls)
