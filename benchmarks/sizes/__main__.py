"""Time from `kill -9` to the next answer, against the number of keys or ballots.

The part `plot` compares durable actors, an election and Redis. It needs `etcd` for three copies,
and `redis-server`. The other parts have the targets for the restart of a single copy.
"""

from __future__ import annotations

import asyncio
import mmap
import os
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from statistics import median
from typing import Final

from benchmarks.durable.single import on_disk
from benchmarks.recovery.election import Election
from benchmarks.report import (
    Results,
    Row,
    at_most,
    at_most_times,
    between_times,
    not_installed,
    repeats,
    run,
)
from benchmarks.sizes import shards, used_redis
from benchmarks.sizes.kills import REPLAY_S_MAX, kill, shard_pid, start, wait_until_idle
from benchmarks.sizes.used_logs import keys_of_shard, log_folder, new_keys
from benchmarks.support import redis
from benchmarks.support.clusters import new_cluster, open_election
from benchmarks.support.versions import ROOT, packages
from otp.copies.copy_requests import COPY_FILE
from tests.support import etcd

SIZES: Final = (1_000, 10_000, 100_000, 1_000_000)
SIZES_QUICK: Final = SIZES[:-1]
KILLS: Final = 3
KILLS_SMALL: Final = 9  # of a shard with FEW_KEYS
FEW_KEYS, MANY_CHANGES = 200, 6_800  # about 50 keys in each shard
EARLIER_COMMIT: Final = "015ac9c9"
"""It trims a single copy by the rule for several copies."""


def election_s(sizes: Sequence[int], kills: int) -> list[float]:
    """Returns the median failover at each size. The ballots are really cast, and never trimmed."""
    medians, cast = [], 0
    with new_cluster() as cluster:
        election = Election(cluster, asyncio.run(open_election(cluster, "bench/sizes")))
        for size in sizes:
            asyncio.run(election.fill(size - cast))
            cast = size
            medians.append(median(asyncio.run(election.kill_s("writer")) for _ in range(kills)))
    return medians


def measure_plot(quick: bool) -> Results:
    """The four lines of the plot."""
    sizes, kills = SIZES_QUICK if quick else SIZES, repeats(KILLS)
    keys = new_keys(sizes[-1])
    lines = {"durable, one copy": [shards.one_copy_s(keys[:n], kills) for n in sizes]}
    if etcd.installed():
        lines["durable, three copies"] = [shards.three_copies_s(keys[:n], kills) for n in sizes]
    else:
        not_installed("etcd")
    lines["election"] = election_s(sizes, kills)
    if redis.installed():
        lines["Redis"] = [used_redis.restart_s(keys[:n], kills) for n in sizes]
    else:
        not_installed("Redis")
    rows = [
        Row(f"kill -9 to an answer at a size of {size:,}: {name}", "ms", seconds * 1e3)
        for name, line in lines.items()
        for size, seconds in zip(sizes, line, strict=True)
    ]
    return {"sizes": sizes, "recovery_seconds": lines}, rows


def measure_used(_: bool) -> Results:
    """A small shard after many real calls, against a new one."""
    keys = keys_of_shard(new_keys(FEW_KEYS))
    with on_disk() as used, on_disk() as new:
        shards.use(used, keys, MANY_CHANGES)
        shards.use(new, keys, len(keys))
        figure, floor = _restarts_in_turn_ms(used, new)
    title = f"CPU time of a shard's restart after {MANY_CHANGES:,} changes; floor: a new shard"
    return {}, [at_most_times(title, "ms", figure, floor, 2.5)]


def measure_generated(_: bool) -> Results:
    """Checks the method: a generated log against one from as many real calls."""
    keys = keys_of_shard(new_keys(FEW_KEYS))
    with on_disk() as generated, on_disk() as real:
        shards.use(real, keys, shards.build(generated, keys))
        figure, floor = _restarts_in_turn_ms(generated, real)
    title = "CPU time of a shard's restart with a generated log; floor: from real calls"
    return {}, [between_times(title, "ms", figure, floor, 0.7, 1.3)]


def _restarts_in_turn_ms(one: Path, other: Path) -> list[float]:
    times: list[list[float]] = [[], []]
    with start(one) as first, start(other) as second:
        for _ in range(repeats(KILLS_SMALL)):
            for node, seconds in zip((first, second), times, strict=True):
                wait_until_idle([node])
                seconds.append(kill(node, node).cpu)
    return [median(seconds) * 1e3 for seconds in times]


def measure_large(quick: bool) -> Results:
    """A large shard against an earlier version. Each has the used log of its own rule."""
    keys, kills, ms = new_keys((SIZES_QUICK if quick else SIZES)[-1]), repeats(KILLS), {}
    with packages(EARLIER_COMMIT) as versions:
        for name, package in versions.items():
            with on_disk() as folder:
                shards.build(folder, keys, trims_early=name == "today")
                seconds = subprocess.check_output(
                    [sys.executable, "-m", "benchmarks.sizes.kills", folder, str(kills)],
                    cwd=package,
                    env=os.environ | {"PYTHONPATH": f"{package}{os.pathsep}{ROOT}"},
                    timeout=(1 + kills) * REPLAY_S_MAX,
                )
            ms[name] = float(seconds) * 1e3
    title = f"CPU time of a used shard's restart, child with {len(keys):,} keys"
    if "earlier" not in ms:
        not_installed(f"commit {EARLIER_COMMIT} in the history of git")
        return {}, [Row(title, "ms", ms["today"])]
    row = (f"{title}; floor: {EARLIER_COMMIT}", "ms", ms["today"], ms["earlier"])
    return {}, [Row(*row) if quick else at_most_times(*row, 0.4)]


def measure_reboot(_: bool) -> Results:
    """Counts the major faults of a shard whose log is not in the page cache."""
    with on_disk() as folder:
        shards.build(folder, new_keys(SIZES_QUICK[-1]))
        log = log_folder(folder) / COPY_FILE
        pages = log.stat().st_size / mmap.PAGESIZE
        with log.open("rb") as file:
            os.fsync(file)
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        with start(folder) as node:
            stat = Path(f"/proc/{shard_pid(node)}/stat").read_bytes()
    own, of_probe = map(int, stat.rpartition(b")")[2].split()[9:11])  # majflt and cmajflt
    title = "waits for the disk for each page of a shard's log, with an empty page cache"
    return {}, [at_most(title, "", (own + of_probe) / pages, 0.1)]


PARTS: Final = {
    "plot": measure_plot,
    "generated": measure_generated,
    "used": measure_used,
    "large": measure_large,
    "reboot": measure_reboot,
}

if __name__ == "__main__":
    run("sizes", __doc__, PARTS)
