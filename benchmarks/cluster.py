"""What a whole cluster needs: for its nodes, and for running and sleeping elections.

The memory is the proportional share of all processes (PSS) plus the files in RAM. If kernel
same-page merging (KSM) is on, that of running elections is measured after the merge. `--quick`
leaves out the 1,000 sleeping elections, and the ten minutes in which false failovers are counted.
"""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from time import perf_counter, sleep
from typing import Final
from unittest.mock import patch

import psutil

from ballot.cluster.dormant_elections import CHECK_SECONDS
from ballot.cluster.embedded import Cluster
from ballot.cluster.node import ClusterError
from ballot.cluster.topology import embedded_members, place
from ballot.requests import HOST
from benchmarks.recovery.election import complete
from benchmarks.report import Results, at_most, at_most_times, percentile, run
from benchmarks.support.clusters import (
    busy_elections,
    client_of,
    cpu_seconds,
    create_election,
    memory_bytes,
    new_cluster,
    processes,
)
from benchmarks.support.sleepers import SLEEP_SOON, add_sleepers

MIB, GIB = 1 << 20, 1 << 30
NODES_FEW, NODES_MANY = 8, 32
STARTS, STARTS_QUICK = 3, 1
ELECTIONS, ELECTIONS_QUICK = 1_000, 40
CREATED_AT_ONCE: Final = 16
BYTES_PER_ELECTION: Final = 40 << 20
"""More than the five copies of an idle election use."""
IDLE_SECONDS, IDLE_SECONDS_QUICK = 30.0, 5.0
"""The time for which the CPU of idle elections is measured."""
SETTLE_SECONDS: Final = 150.0
"""After this time, a site has ended the processes that it had started for counts."""
NODE_STARTS: Final = 15
REST_SECONDS: Final = 1.0
KSM: Final = Path("/sys/kernel/mm/ksm")
MERGE_SCANS, MERGE_SECONDS_MAX = 4, 900.0
"""The kernel merges a page that did not change between two scans."""
BUSY_SECONDS, BUSY_LOOPS = 600.0, 4


def affordable(elections: int) -> int:
    """Reduces a number of elections to what half of the free memory allows."""
    return min(elections, psutil.virtual_memory().available // 2 // BYTES_PER_ELECTION)


def wait_for_merges() -> str:
    """Waits until the kernel has merged equal pages. Returns a text for the report."""

    def read(name: str) -> int:
        return int((KSM / name).read_text())

    if not KSM.exists() or read("run") != 1:
        return ""
    wanted, deadline = read("full_scans") + MERGE_SCANS, perf_counter() + MERGE_SECONDS_MAX
    while read("full_scans") < wanted:
        if perf_counter() > deadline:
            return ", equal pages partly merged"
        sleep(1.0)
    return ", equal pages merged"


def idle_cores(cluster: Cluster, seconds: float) -> float:
    """The cores that a cluster uses in the next seconds."""
    before = cpu_seconds(processes(cluster))
    sleep(seconds)
    return (cpu_seconds(processes(cluster)) - before) / seconds


def measure_nodes(quick: bool) -> Results:
    """Starts a small cluster and a large one in turn, without elections."""
    cpu_ms: dict[int, list[float]] = {NODES_FEW: [], NODES_MANY: []}
    for nodes in [*cpu_ms] * (STARTS_QUICK if quick else STARTS):
        with new_cluster(nodes=nodes) as cluster:
            cpu_ms[nodes].append(cpu_seconds(processes(cluster)) / nodes * 1e3)
            gib = memory_bytes(cluster) / GIB
    few, many = (percentile(each, 0.5) for each in cpu_ms.values())
    title = f"cluster: CPU time to start each of {NODES_MANY} nodes; floor: of {NODES_FEW}"
    return {"start_cpu_ms_per_node": cpu_ms, "idle_gib": gib}, [
        at_most_times(title, "ms", many, few, 1),
        at_most(f"cluster: memory of {NODES_MANY} idle nodes", "GiB", gib, 2.5),
    ]


async def create(cluster: Cluster, count: int) -> None:
    """Creates elections, and returns when each of them has its five copies."""
    keys = (f"many/{number}" for number in range(count))
    async with client_of(cluster) as elections:

        async def client() -> None:
            for key in keys:
                await create_election(elections, key)
                await complete(elections, key, place(embedded_members(), key))

        await asyncio.gather(*(client() for _ in range(CREATED_AT_ONCE)))


def measure_running(quick: bool) -> Results:
    """Elections that have their processes, but get no requests."""
    count = ELECTIONS_QUICK if quick else affordable(ELECTIONS)
    with new_cluster() as cluster:
        empty = memory_bytes(cluster)
        asyncio.run(create(cluster, count))
        cores = idle_cores(cluster, IDLE_SECONDS_QUICK if quick else IDLE_SECONDS)
        merges = wait_for_merges()
        full = memory_bytes(cluster)
    each = (full - empty) / count / MIB
    return {"elections": count, "idle_cores": cores, "elections_gib": full / GIB}, [
        at_most(f"cluster: memory of one of {count:,} running elections{merges}", "MiB", each, 35),
        at_most(f"cluster: cores that {count:,} running elections use when idle", "", cores, 1),
    ]


def added_cores(empty: Cluster, full: Cluster) -> float:
    """The cores that one idle cluster uses more than another one, in the same seconds.

    In this time, each node checks exactly one sleeper. A shorter one could have all checks or none.
    """
    before = cpu_seconds(processes(full)) - cpu_seconds(processes(empty))
    sleep(CHECK_SECONDS)
    return (cpu_seconds(processes(full)) - cpu_seconds(processes(empty)) - before) / CHECK_SECONDS


def stop_last_node(cluster: Cluster) -> None:
    """Stops the node whose start is measured."""
    with cluster.node(HOST) as host:
        host.terminate_child("nodes", cluster.nodes[-1])


def node_start_s(cluster: Cluster) -> float:
    """Starts the stopped node, and stops it again when it has come to rest."""
    with cluster.node(HOST) as host:
        start = perf_counter()
        host.restart_child("nodes", cluster.nodes[-1])
        seconds = perf_counter() - start
    sleep(REST_SECONDS)
    stop_last_node(cluster)
    return seconds


def measure_sleeping(quick: bool) -> Results:
    """Two clusters with four sites each, side by side. One of them has the sleeping elections."""
    if quick:
        return {}, []
    keys = [f"sleeper/{number}" for number in range(ELECTIONS)]
    with_sites = partial(new_cluster, web=True, **SLEEP_SOON)
    # Replacing a node that stays off is work that ends, and no cost of idle sleepers.
    not_replaced = patch.dict(os.environ, BALLOT_REPLACE_SECONDS="86400")
    with not_replaced, with_sites() as empty, with_sites() as full:
        empty.sites.join()
        full.sites.join()
        asyncio.run(add_sleepers(full, keys))
        sleep(SETTLE_SECONDS)
        cores, gib = added_cores(empty, full), (memory_bytes(full) - memory_bytes(empty)) / GIB
        stop_last_node(empty)
        stop_last_node(full)
        sleep(IDLE_SECONDS)
        cores_off = added_cores(empty, full)
        starts = [(node_start_s(empty), node_start_s(full)) for _ in range(NODE_STARTS)]
    without_s, with_s = (percentile([*each], 0.5) for each in zip(*starts, strict=True))
    own = sum(full.nodes[-1] in place(embedded_members(), key) for key in keys)
    add = f"that {ELECTIONS:,} sleeping elections add"
    start = f"cluster: start of a node with {own:,} sleepers; floor: with none"
    return {"node_starts_s": starts}, [
        at_most(f"cluster: memory {add}", "GiB", gib, 0.5),
        at_most(f"cluster: cores {add}", "", cores, 0.02),
        at_most(f"cluster: cores {add}, with one node off", "", cores_off, 0.02),
        at_most_times(start, "s", with_s, without_s, 1.2),
    ]


async def take_overs(cluster: Cluster, seconds: float) -> int:
    """Counts the failovers of elections under load, beside processes that only use CPU time."""
    async with busy_elections(cluster) as loads, client_of(cluster) as elections:

        async def epochs() -> int:
            writers = [await complete(elections, k, place(embedded_members(), k)) for k in loads]
            return sum(writer.epoch for writer in writers)

        before = await epochs()
        loop = (
            f"import time\nend = time.monotonic() + {seconds}\nwhile time.monotonic() < end: pass"
        )
        with ExitStack() as stack:
            for _ in range(BUSY_LOOPS):
                process = stack.enter_context(subprocess.Popen([sys.executable, "-c", loop]))
                stack.callback(process.kill)
            await asyncio.sleep(seconds)
        return await epochs() - before


def measure_busy(quick: bool) -> Results:
    """Nothing fails, so each failover is a false one."""
    if quick:
        return {}, []
    with new_cluster() as cluster:
        count = asyncio.run(take_overs(cluster, BUSY_SECONDS))
    load = f"{BUSY_SECONDS / 60:g} minutes under load, beside {BUSY_LOOPS} busy loops"
    return {"false_take_overs": count}, [at_most(f"cluster: failovers in {load}", "", count, 0)]


PARTS: Final = {
    "nodes": measure_nodes,
    "running": measure_running,
    "sleeping": measure_sleeping,
    "busy": measure_busy,
}


def main() -> None:
    """Measure and print."""
    try:
        run("cluster", __doc__, PARTS)
    except ClusterError as error:
        sys.exit(f"cluster: {error}")


if __name__ == "__main__":
    main()
