"""Decides whether a shard can do without this node's copy, and whether that copy is back. Pure."""

from __future__ import annotations

from otp.telemetry.durable_health import Health, ShardHealth


def is_working(health: Health, shard: ShardHealth) -> bool:
    """Whether the shard serves, and this node's copy takes part in that."""
    return health.serves(shard) and health.node in shard.complete


def is_changing_writer(health: Health, shard: ShardHealth) -> bool:
    """Whether the shard lacks a writer, but has all that it needs to get one in a moment."""
    has_majority = len(shard.complete) > health.copies // 2
    # A `note` reports trouble with the record store, without which no copy can take over.
    return shard.writer is None and has_majority and not health.note


def stop_problem(health: Health, shard: ShardHealth, store_problem: str, *, rises: bool) -> str:
    """Returns why this node's copy must keep running. `rises`: its class gets a new version."""
    # A single copy can never fail over, and no majority depends on an incomplete one.
    if health.copies == 1 or health.node not in shard.complete:
        return ""
    name = f"shard {shard.shard}"
    # Some copies are not listed yet, and no trouble with the record store explains that.
    if len(shard.complete) + len(shard.missing) < health.copies and not health.note:
        return f"the other copies of {name} are not known yet"
    if not health.serves(shard):
        return ""  # there is nothing to lose, and the update may be the repair
    others = {*shard.complete} - {health.node}
    if len(others) <= health.copies // 2:
        return f"{name} needs this copy for its majority ({shard.why_missing})"
    # This node is the writer, and a successor would need the record store to take over.
    if shard.writer == health.node and store_problem:
        return f"no other copy can take over {name} ({store_problem})"
    # Only a copy with the old version runs calls, until all copies have the new one.
    older = {*shard.outdated} - {health.node}
    # Here, other nodes still have the old version, but none of them has a complete copy.
    if rises and older and older.isdisjoint(others):
        return f"{name} has no other copy with the old version ({shard.why_missing})"
    return ""


def return_problem(health: Health, shard: ShardHealth) -> str:
    """Returns why a replaced copy is not back yet. It may also have moved to another node."""
    if health.node in shard.missing:
        return f"{health.node} {shard.missing[health.node]}"
    if not health.serves(shard):
        why = health.note or shard.why_missing
        return f"it has no working writer ({why})" if why else "it has no working writer"
    return ""
