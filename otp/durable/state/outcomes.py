"""Ends jobs, and tells their keys. Pure.

The entry that removes a job also has a timer that runs its `then`. So `then` inherits the rules of
timers: it runs exactly once, and never after its key was deleted or erased.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import msgspec
from msgspec.structs import replace

from otp.core.protocol.jobs import ATTEMPT_SECONDS
from otp.durable.rows import (
    IS_OUTCOME,
    IS_TIMER,
    LATER_ID,
    VALUE_BYTES_MAX,
    Answered,
    JobRow,
    Later,
    encode,
)
from otp.durable.state.failed_calls import next_id
from otp.durable.state.table import Table

RESULT_BYTES_MAX = VALUE_BYTES_MAX - 2048
"""The rest of a call's limit is for the names around the result."""
ERROR_CHARS_MAX = 2_000
CANCELLED = {"error": "cancelled", "cancelled": True}


def timer_for(job: Later, now: float, outcome: dict[str, Any]) -> JobRow:
    """Returns the call of a job's `then`, with these fields of an `otp.Outcome`."""
    id = next_id(job)
    marks = {LATER_ID: id, IS_TIMER: True, IS_OUTCOME: True}
    body = encode({"outcome": {**outcome, "name": job.name}, "type": job.then, **marks})
    return JobRow(job.key, id, now, "", body, ATTEMPT_SECONDS, is_undelayed=True)


def returned(
    table: Table, job: Later, now: float, result: bytes, decode: Callable[[bytes], object]
) -> None:
    """Ends a job that has a `then`. `decode` raises ValueError for a call that its class refuses.

    `result` is msgpack, or empty if the receiver could only pickle it.
    """
    if not result:
        problem = "it could only be pickled; declare its exact type"
    elif len(result) > RESULT_BYTES_MAX:
        problem = f"it has {len(result)} bytes, but the limit is {RESULT_BYTES_MAX}"
    else:
        timer = timer_for(job, now, {"result": msgspec.Raw(result)})
        try:
            decode(timer.body)
        except ValueError as error:
            problem = str(error)
        else:
            table.write(Answered(job.key, job.id))
            table.write(timer)
            return
    failed(table, job, now, f"the job has run, but its result cannot be saved: {problem}")


def failed(table: Table, job: Later, now: float, error: str) -> None:
    """Ends a job that has a `then` with its final error."""
    text = error[:ERROR_CHARS_MAX].encode(errors="replace").decode()
    table.write(Answered(job.key, job.id))
    table.write(timer_for(job, now, {"error": text}))


def cancel(table: Table, key: str, id: str, now: float) -> None:
    """Removes any deferred call. If it has a `then`, that learns of the cancellation."""
    job = table.later(key, id) if table.calls.has_then(key, id) else None
    table.write(Answered(key, id))
    if job is not None:
        table.write(timer_for(job, now, CANCELLED))


def forget(table: Table, key: str) -> bool:
    """Lets the jobs of a deleted key go on without `then`. Returns whether there were any."""
    ids = table.calls.with_then(key)
    for id in ids:
        if (job := table.later(key, id)) is not None:
            table.write(replace(job, then=""))
    return bool(ids)
