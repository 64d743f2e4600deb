"""Records of the runs of a node's jobs. Pure. Times are in seconds since the epoch."""

from __future__ import annotations

from typing import Final, Literal, TypeAlias

import msgspec

Result: TypeAlias = Literal["ok", "failed", "running", "unknown", "lost"]
OK: Final = "ok"
LOST: Final = "lost"
UNKNOWN: Final = "unknown"


class RunRecord(msgspec.Struct, frozen=True, omit_defaults=True):
    """One run of a job. A later run has a greater `number`, even if the nodes' clocks differ.

    `result` is empty until the run ends. Then it is `OK`, `LOST`, `UNKNOWN`, or the exit reason.
    """

    number: int = 0
    node: str = ""
    started: float = 0.0
    ended: float = 0.0
    result: str = ""


class JobRecord(msgspec.Struct, frozen=True, omit_defaults=True):
    """The history of one job, as it is saved in the state file and on the board.

    - `since`: when the job first had `success_within`.
    - `success`: when its last successful run ended.
    - `failure`: its last failed run, until it is cleared, as by a later run that succeeds.
    - `cleared`: failures up to the run with this number no longer count.
    """

    since: float = 0.0
    last: RunRecord = RunRecord()
    success: float = 0.0
    failure: RunRecord | None = None
    cleared: int = 0


def merged(one: JobRecord, other: JobRecord) -> JobRecord:
    """Combines two records of a job. Any order gives the same result, so all nodes agree.

    A node that was cut off reports its run late, so each field is merged by itself.
    """
    cleared, success = max((one.cleared, one.success), (other.cleared, other.success))
    failures = [run for run in (one.failure, other.failure) if run and run.number > cleared]
    return JobRecord(
        since=min(filter(None, (one.since, other.since)), default=0.0),
        last=max(one.last, other.last, key=_order),
        success=success,
        failure=max(failures, key=_order, default=None),
        cleared=cleared,
    )


def _order(run: RunRecord) -> tuple[int, float, float, str, str]:
    return run.number, run.ended, run.started, run.result, run.node


class JobInfo(msgspec.Struct, frozen=True, kw_only=True):
    """A row of `otp jobs`. None means that there is no such value, or that it is not known."""

    path: str
    result: Result
    reason: str | None = None
    node: str | None = None
    started: float | None = None
    seconds: float | None = None
    last_success: float | None = None
    next_run: float | None = None
    success_within: float | None = None
    overdue_since: float | None = None


class JobsView(msgspec.Struct, frozen=True):
    """One node's knowledge of its jobs. The keys are full paths.

    - `failures`: the failed runs that no success has followed; for a singleton, on any node.
    - `skips`: how many runs in a row were skipped, and why the last one was.
    - `save_error`: why the state file cannot be written, if a restart would lose a record.
    """

    jobs: tuple[JobInfo, ...] = ()
    failures: dict[str, RunRecord] = {}
    skips: dict[str, tuple[int, str]] = {}
    save_error: str = ""
