"""Why an election gave no answer: its records, and the faults of its machines, in their order."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress

import msgspec

from ballot.client import RETRYABLE
from otp.copies.records import CoordinationError
from otp.replication.messages import Record
from tests.chaos.faults import Fault
from tests.chaos.load import Gap, Voters
from tests.chaos.testbed import ETCD, Testbed, pause

WATCH_SECONDS = 0.5
"""How often the records are read."""
AFTERMATH_SECONDS = 30.0
"""A fault may have effects for so long after its end: machines start again, copies are refilled."""
SILENT_SECONDS = 15.0
"""An election that is silent for so long is examined, as often as this."""


class Seen(msgspec.Struct, frozen=True):
    """The record of an election, and when it was seen first."""

    at: float
    key: str
    record: Record
    copies: str = ""
    """What its copies said, if the election was silent."""


async def examine(
    testbed: Testbed, voters: Sequence[Voters], seen: list[Seen], end: asyncio.Event
) -> None:
    """Asks the copies of silent elections for their status, until `end`."""
    while not end.is_set():
        await pause(end, SILENT_SECONDS)
        await examine_once(testbed, voters, seen)


async def examine_once(testbed: Testbed, voters: Sequence[Voters], seen: list[Seen]) -> None:
    """Appends to `seen` what the copies of silent elections say now."""
    silent = {each.key for each in voters if each.silent_seconds >= SILENT_SECONDS}
    records = {each.key: each.record for each in seen if each.key in silent}
    for key, record in records.items():
        texts = await asyncio.gather(*(_status(testbed, key, node) for node in record.members))
        seen.append(Seen(time.monotonic(), key, record, ", ".join(texts)))


async def _status(testbed: Testbed, key: str, node: str) -> str:
    try:
        copy = await testbed.clients[node].copy(key, node, wake=False)
    except RETRYABLE as error:
        return f"{node} {type(error).__name__}"
    return f"{node} {copy.role} {copy.phase} {copy.epoch} {copy.position}"


async def measure_pauses(end: asyncio.Event) -> float:
    """Returns the longest time for which this program did nothing, until `end`.

    All elections are silent then, and none of them is the reason.
    """
    longest, before = 0.0, time.monotonic()
    while not end.is_set():
        await pause(end, WATCH_SECONDS)
        now = time.monotonic()
        longest, before = max(longest, now - before - WATCH_SECONDS), now
    return longest


async def watch(testbed: Testbed, seen: list[Seen], end: asyncio.Event) -> None:
    """Appends each new record to `seen`, until `end`."""
    known = dict[str, Record]()
    while not end.is_set():
        with suppress(CoordinationError):  # its member of etcd has a fault
            for key, record in (await testbed.changes()).records:
                if known.get(key) != record:
                    known[key] = record
                    seen.append(Seen(time.monotonic(), key, record))
        await pause(end, WATCH_SECONDS)


def explain(gap: Gap, faults: Iterable[Fault], seen: Sequence[Seen]) -> list[str]:
    """Lists what happened to an election while it gave no answer, a line each.

    Times count from the last answer. A fault is listed if it hit a copy or the record store.
    """
    until = gap.began + gap.seconds
    records = [each for each in seen if each.key == gap.key and each.at < until]
    earlier = [each for each in records if each.at <= gap.began]
    records = earlier[-1:] + records[len(earlier) :]
    nodes = {node for each in records for node in each.record.members}
    events = [(each.at, each.copies or _describe(each.record)) for each in records]
    for fault in faults:
        hit = sorted(m for m in fault.machines if m in nodes or m.endswith(ETCD))
        if hit and fault.began < until and fault.ended > gap.began - AFTERMATH_SECONDS:
            end = f"until {fault.ended - gap.began:.1f} s"
            events.append((fault.began, f"{fault}, {end}; hits {', '.join(hit)}"))
    return [f"{at - gap.began:+.1f} s  {text}" for at, text in sorted(events)]


def _describe(record: Record) -> str:
    copies = ", ".join(record.members[1:])
    return f"epoch {record.epoch} {record.status}: {record.writer} writes, followers {copies}"
