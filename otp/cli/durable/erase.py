"""Erases keys, and waits until every copy has rewritten its file."""

from __future__ import annotations

import argparse
from collections.abc import Iterator

from otp.cli.command import (
    UsageError,
    print_answer,
    prose,
)
from otp.cli.durable.child import Child, chosen_child, warn
from otp.core.errors import OtpError, Undecodable
from otp.durable.requests import EraseKeys
from otp.durable.rows import shard_of
from otp.telemetry.durable_health import CANNOT_SCRUB, Health
from otp.worker.handles import key_problem


def erase(arguments: argparse.Namespace) -> None:
    for problem in filter(None, (key_problem("key", key) for key in arguments.erase)):
        raise UsageError(problem)
    with chosen_child(arguments) as child:
        shards = len(child.shards())
        keys: dict[int, list[str]] = {}
        for key in dict.fromkeys(arguments.erase):
            keys.setdefault(shard_of(key, shards), []).append(key)
        try:
            for shard, names in keys.items():
                child.ask(EraseKeys(shard, names, dry_run=True))
        except Undecodable as error:
            raise OtpError(f"nothing was erased: {error.problem}") from None
        replies = {shard: child.ask(EraseKeys(shard, names)) for shard, names in keys.items()}
        health = _await_files(child, {shard: at for shard, (_, at) in replies.items()})
    count = sum(count for count, _ in replies.values())
    total = sum(map(len, keys.values()))
    damaged = [
        {"node": node, "folder": folder}
        for shard in keys
        for node, folder in health.shards[shard].damaged.items()
    ]
    lines = [f"erased {total} key{'s' * (total != 1)}, of which {count} had a state"]
    if count < total:
        warn("a key without a state was deleted earlier, or is misspelled; compare with --keys")
    lines += ["{folder} on {node} may still have them; delete it".format(**one) for one in damaged]
    print_answer(arguments, {"count": count, "damaged": damaged}, *prose(*lines))


def _await_files(child: Child, positions: dict[int, int]) -> Health:
    def waits(health: Health) -> list[str]:
        return [why for shard, at in positions.items() for why in _waits(health, shard, at)]

    def lasting(health: Health) -> list[str]:
        return [why for why in waits(health) if CANNOT_SCRUB in why]

    health = child.await_health(
        lambda health: not waits(health) or bool(lasting(health)), timeout=child.seconds
    )
    if reasons := lasting(health) or waits(health):
        raise OtpError(
            f"the keys are deleted, but still on a disk: {reasons[0]}. "
            "The erasure continues by itself; repeat this command to confirm it"
        )
    return health


def _waits(health: Health, number: int, position: int) -> Iterator[str]:
    shard = health.shards[number]
    yield from (f"node {node} {why}" for node, why in (shard.erasing | shard.missing).items())
    if shard.erased < position or len(shard.complete) < health.copies:  # the stats are old
        yield f"shard {number} has not confirmed it"
