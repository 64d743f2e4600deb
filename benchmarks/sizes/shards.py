"""Builds durable children with used logs, and measures their recovery."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack
from itertools import cycle, islice
from pathlib import Path
from statistics import median

from benchmarks.durable.group import KEY, NAMES, Group
from benchmarks.durable.single import depositor, on_disk
from benchmarks.sizes.account import NotedAccount
from benchmarks.sizes.kills import REPLAY_S_MAX, kill, restart, start, wait_until_idle
from benchmarks.sizes.used_logs import generate, keys_of_shard, open_log
from tests.support import etcd


def use(folder: Path, keys: Sequence[str] = (KEY,), changes: int = 1) -> None:
    """Runs a single copy, and changes the keys in turn by real calls."""
    with start(folder) as node:
        for deposit in islice(cycle(depositor(node, key) for key in keys), changes):
            deposit()
        wait_until_idle([node])


def build(folder: Path, keys: Sequence[str], *, trims_early: bool = True) -> int:
    """Creates a single copy with a used log. Returns the number of its single changes."""
    use(folder)
    return generate([folder], keys_of_shard(keys), trims_early=trims_early)


def one_copy_s(keys: Sequence[str], kills: int) -> float:
    """Returns the median time of a restart in a child with these keys."""
    with on_disk() as folder:
        build(folder, keys)
        seconds = restart(folder, kills).elapsed
        _check_untrimmed(folder)
    return seconds


def three_copies_s(keys: Sequence[str], kills: int) -> float:
    """Returns the median time of a failover in a child with these keys."""
    times = []
    with on_disk() as folder, etcd.etcd_members(folder / "etcd") as records:
        with ExitStack() as stack:
            group = Group(folder, records.endpoints, stack, actor=NotedAccount)
            depositor(group.nodes[group.writer()], KEY)()
            wait_until_idle(group.nodes.values())
        generate([folder / name for name in NAMES], keys_of_shard(keys), trims_early=False)
        with ExitStack() as stack:
            group = Group(folder, records.endpoints, stack, actor=NotedAccount)
            for _ in range(kills):
                group.writer(within=REPLAY_S_MAX)
                wait_until_idle(group.nodes.values())
                writer = group.writer()
                caller = group.nodes[(writer + 1) % len(NAMES)]
                times.append(kill(group.nodes[writer], caller).elapsed)
        _check_untrimmed(folder / NAMES[0])
    return median(times)


def _check_untrimmed(folder: Path) -> None:
    with open_log(folder) as log:
        if log.state().first.position:
            raise RuntimeError(
                "sizes: a log was trimmed during its measurement; raise CHANGES_LEFT"
            )
