"""Names each attempt of a job, so that a new writer recognises those that still run. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from hashlib import blake2b

from otp.core.protocol import jobs
from otp.durable.rows import Later
from otp.durable.state.table import Table


def ref_of(job: Later, child: str, *, is_alone: bool = False) -> int:
    """Returns the ref for a job's call. It changes with `failures`, so none counts twice."""
    text = f"{child}\0{job.key}\0{job.id}\0{job.failures}"
    number = int.from_bytes(blake2b(text.encode(), digest_size=8).digest()) % jobs.FIRST_REF
    flags = jobs.ALONE * is_alone | jobs.WANTS_RESULT * bool(job.then)
    return jobs.FIRST_REF | number & ~jobs.FLAGS | flags


def jobs_with(refs: Iterable[int], table: Table, child: str) -> dict[int, Later]:
    """Returns the open jobs by their refs. The other refs are of jobs that have ended."""
    wanted: dict[int, list[int]] = {}  # the attempts of one job may differ in their flags
    for ref in refs:
        wanted.setdefault(ref | jobs.FLAGS, []).append(ref)

    found = {}
    for call in table.all_calls() if wanted and table.laters else ():
        if call.to:
            for ref in wanted.get(ref_of(call, child) | jobs.FLAGS, ()):
                found[ref] = call
    return found
