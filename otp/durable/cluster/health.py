"""Computes the health of a durable child from the stats of its copies. Pure."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from otp.core import previous_release
from otp.core.messages import Message, Request
from otp.durable.fit_record import FitStats
from otp.replication.messages import majority
from otp.replication.progress import IN_FLIGHT_MAX
from otp.telemetry.durable_health import (
    CANNOT_SCRUB,
    CATCHING_UP,
    REPORTS,
    SLOW_DISK,
    STAYS_BEHIND,
    ShardHealth,
)

SLOW_SAVE_SECONDS = 2.0
SLOW_FACTOR = 4
"""A disk is sick if a save takes longer than that, and this many times as long as on another."""


def is_much_slower(seconds: float, others: float) -> bool:
    return seconds > max(SLOW_SAVE_SECONDS, SLOW_FACTOR * others)


class CopyProblem(Message, frozen=True, tag="otp.CopyTrouble"):
    """From a shard to the front of its node: why its copy has stopped, or cannot start."""

    shard: int
    problem: str
    position: int | None = None
    """The end of the copy's log when it stopped. None if it has not started."""


class CopyStats(msgspec.Struct, frozen=True):
    """The stats of one copy. `has_log`: it is filled, and counts for a majority.

    `is_silent`: its process runs, but has not replied in time. The rest is from its last reply.
    """

    writes: bool = False
    epoch: int = 0
    has_log: bool = False
    position: int = 0
    keys: int = 0
    bytes: int = 0
    overdue: int = 0
    is_importing: bool = False
    is_silent: bool = False
    failed: int = 0
    discarded: int = 0
    unreadable: int = 0
    version: int = 1
    agreed: int = 1
    """The version of its class, and the one in its log."""
    fit: FitStats = FitStats()
    erased: int = 0
    """The position of the last erasure in its log."""
    scrubbed: int | None = None
    """The last erasure after which it has rewritten its file. None: unknown."""
    scrub_problem: str = ""
    scrubs_fully: bool = previous_release.SUPPORTED
    set_aside: str = ""
    """The folder of a damaged predecessor, if that still exists."""
    problem: str = ""
    """Why it cannot count as a complete copy, with advice."""
    records_problem: str = ""
    save_seconds: float = 0.0
    stalled: list[str] = []
    """The followers that save nothing of what this writer sends."""
    away: list[str] = []
    """The nodes to which its own node has lost the connection."""
    follows: str = ""
    """The writer, if this copy is a follower that can reach it."""
    failure: str = ""
    """Why an earlier process of this copy stopped, if the log has not grown since."""


class GetStats(Request[CopyStats | None], frozen=True, tag="otp.GetFigures"):
    """Returns the stats of a shard's process, or None if it has no copy."""


class GetNodeStats(Request[list[CopyStats | None]], frozen=True, tag="otp.GetNodeFigures"):
    """Asks a front for the stats of all shards on its node."""


def shard_health(
    number: int, needed: int, recorded_writer: str, members: Mapping[str, CopyStats | str]
) -> ShardHealth:
    """Judges a shard with `needed` copies. Each member has its stats, or why there are none.

    Only a writer runs methods, so only its silence means "busy". While the record is not known,
    `recorded_writer` is empty, and `members` has all nodes.
    """
    copies = {node: one for node, one in members.items() if isinstance(one, CopyStats)}
    missing = {node: why for node, why in members.items() if isinstance(why, str)}
    answering = {node: one for node, one in copies.items() if not one.is_silent}
    writers = [node for node, one in answering.items() if one.writes]
    writer = max(writers, key=lambda node: copies[node].epoch, default=None)
    for node in copies.keys() - answering.keys() if writer is None else ():
        if node == recorded_writer or (not recorded_writer and copies[node].writes):
            writer = node
    best = max(copies.values(), key=lambda one: (one.has_log, one.position), default=CopyStats())
    if writer in answering:
        best = answering[writer]
    for node, stats in copies.items():
        if node == writer:
            continue
        if stats.is_silent:
            missing[node] = "is not responding"
        elif stats.failure and stats.position < best.position:
            # `stalled` comes too late: the writer takes a large entry that could not be saved for
            # one on a slow link. A copy that lacks nothing cannot show that it saves again.
            missing[node] = REPORTS + stats.failure
        elif not stats.has_log or stats.position < best.position - IN_FLIGHT_MAX:
            missing[node] = CATCHING_UP
        elif writer is not None and node in copies[writer].away:
            missing[node] = f"has no connection to {writer}"
        elif writer in answering and node in best.stalled:
            missing[node] = STAYS_BEHIND
        elif is_much_slower(stats.save_seconds, best.save_seconds):
            missing[node] = SLOW_DISK
    missing |= {node: REPORTS + one.problem for node, one in copies.items() if one.problem}
    overdue = copies[writer].overdue if writer else 0
    running = {node for node, one in answering.items() if one.has_log or not one.problem}
    if len(running | {writer}) < majority(needed):
        writer = None  # an idle one has not noticed yet that it cannot commit
    complete = sorted(copies.keys() - missing.keys())
    version = max((one.version for one in answering.values()), default=1)
    versions = {n: answering[n].version if n in answering else best.agreed for n in members}
    erased = max((one.erased for one in copies.values()), default=0)
    erasing = {node: _why_not_scrubbed(one, erased) for node, one in members.items()}
    counting = best
    if best.scrubbed is None:  # a busy writer may not have sent any stats yet
        counting = max([best, *copies.values()], key=lambda copy: copy.failed)
    return ShardHealth(
        shard=number,
        writer=writer or _writer_behind_broken_link(answering, needed),
        busy=writer is not None and writer not in answering,
        complete=complete,
        missing=missing if len(complete) < needed else {},
        keys=best.keys,
        bytes=best.bytes,
        overdue=overdue,
        importing=best.is_importing,
        failed=counting.failed,
        discarded=counting.discarded,
        unreadable=best.unreadable,
        checking=best.fit.is_checking,
        misfit=best.fit.problem or _class_problem_of_follower(answering),
        refusal=best.fit.refusal,
        version=version,
        outdated=sorted(node for node, has in versions.items() if has < version),
        erased=erased,
        erasing={node: why for node, why in erasing.items() if why},
        damaged={node: one.set_aside for node, one in copies.items() if one.set_aside},
    )


def _writer_behind_broken_link(answering: Mapping[str, CopyStats], needed: int) -> str | None:
    """Returns a node that some have lost, but that still has enough followers to commit."""
    lost = {node for one in answering.values() for node in one.away} - answering.keys()
    for node in sorted(lost):
        followers = sum(one.has_log and one.follows == node for one in answering.values())
        if followers and followers + 1 >= majority(needed):
            return node
    return None


def _class_problem_of_follower(copies: Mapping[str, CopyStats]) -> str:
    texts = (f"on {node}, {one.fit.problem}" for node, one in copies.items() if one.fit.problem)
    return min(texts, default="")


def _why_not_scrubbed(copy: CopyStats | str, erased: int) -> str:
    """Nothing is known about a missing copy, which is a problem of its own."""
    if isinstance(copy, str) or (copy.scrubbed or 0) >= erased:
        return ""
    if copy.scrub_problem:
        return f"{CANNOT_SCRUB}: {copy.scrub_problem}"
    return "has not rewritten its file yet"
