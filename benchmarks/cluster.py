"""What a whole cluster needs: memory, CPU, time to start, and the longest wait while nodes restart.

The memory is the proportional share of all processes (PSS) plus the files in RAM. On a machine with
less memory than 1,000 elections need, there are fewer, and the memory of 1,000 is calculated.
If kernel same-page merging (KSM) is on, the memory is measured after the merge.
"""

from __future__ import annotations

import asyncio
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from time import perf_counter, sleep
from typing import Final

import psutil

from ballot.client import Elections, new_id
from ballot.cluster.embedded import Cluster
from ballot.cluster.node import ClusterError
from ballot.election.messages import CreateElection, Recorded
from ballot.files.export import folder
from ballot.requests import HOST
from benchmarks.commands import (
    BASE_PORT,
    FREE_BYTES_MIN,
    EndlessLoad,
    ballots,
    open_election,
)
from benchmarks.report import Results, at_most, percentile, run

GIB: Final = 1 << 30
NODES_FEW, NODES_MANY = 8, 32
ELECTIONS, ELECTIONS_QUICK = 1_000, 40
CREATED_AT_ONCE: Final = 16
BYTES_PER_ELECTION: Final = 40 << 20
"""More than the five copies of an idle election use."""
IDLE_SECONDS: Final = 10.0
"""The time for which the CPU of idle elections is measured."""
KSM: Final = Path("/sys/kernel/mm/ksm")
MERGE_SCANS, MERGE_SECONDS_MAX = 4, 900.0
"""The kernel merges a page that did not change between two scans."""
LOADED_ELECTIONS, CLIENTS = 8, 4
"""Elections that get ballots while nodes restart, and the clients of each."""


def memory_gib(cluster: Cluster) -> float:
    """The memory of all processes of a cluster and of its files in RAM."""
    used = sum(
        path.stat().st_blocks * 512 for path in cluster.data_dir.rglob("*") if path.is_file()
    )
    host = psutil.Process(cluster.host.pid)
    for process in (host, *host.children(recursive=True)):
        with suppress(psutil.NoSuchProcess):
            used += process.memory_full_info().pss
    return used / GIB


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


def cpu_seconds(cluster: Cluster) -> float:
    """The CPU time of all processes of a cluster until now."""
    total = 0.0
    for process in psutil.Process(cluster.host.pid).children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            total += sum(process.cpu_times()[:2])
    return total


def idle_gib(nodes: int) -> float:
    """The memory of a cluster without elections."""
    with Cluster(base_port=BASE_PORT, free_bytes_min=FREE_BYTES_MIN, nodes=nodes) as cluster:
        return memory_gib(cluster)


async def create(cluster: Cluster, count: int) -> None:
    """Creates elections, and returns when each of them has its writer."""
    definition = folder.load(folder.SAMPLE).definition
    numbers = iter(range(count))
    sockets = [cluster.socket_dir(node) for node in cluster.nodes]
    async with Elections(sockets, token=cluster.token) as elections:

        async def client() -> None:
            for number in numbers:
                command = CreateElection(
                    command_id=new_id(),
                    key=f"many/{number}",
                    actor="officer",
                    definition=definition,
                )
                reply = await elections.command(command)
                if not isinstance(reply, Recorded):
                    raise RuntimeError(f"cluster: {command.key} was refused: {reply.text}")

        await asyncio.gather(*(client() for _ in range(CREATED_AT_ONCE)))


async def restart_all(cluster: Cluster) -> list[float]:
    """Drains and restarts each node while ballots arrive. The seconds that each ballot waited."""
    keys = [f"rolling/{number}" for number in range(LOADED_ELECTIONS)]
    for key in keys:
        await open_election(cluster, key)
    async with Elections([cluster.socket_dir(node) for node in cluster.nodes]) as elections:
        loads = [EndlessLoad(elections, key, ballots(key)) for key in keys]
        clients = [asyncio.create_task(load.client()) for load in loads for _ in range(CLIENTS)]
        for node in cluster.nodes:
            await asyncio.to_thread(restart, cluster, node)
        for load in loads:
            load.stop()
        await asyncio.gather(*clients)
    return [answered - sent for load in loads for sent, answered in load.acknowledged]


def restart(cluster: Cluster, node: str) -> None:
    """Restarts one node as people do it: `ballot nodes drain`, then stop and start."""
    drain = [sys.executable, "-m", "ballot", "nodes", "drain", node]
    drain += ["--run-dir", str(cluster.run_dir)]
    subprocess.run(drain, check=True, stdout=subprocess.DEVNULL)
    with cluster.node(HOST) as host:
        host.terminate_child("nodes", node)
        host.restart_child("nodes", node)


def measure(quick: bool) -> Results:
    """Runs all measurements."""
    many = NODES_FEW if quick else NODES_MANY
    count = ELECTIONS_QUICK if quick else affordable(ELECTIONS)
    idle = idle_gib(many)
    with Cluster(base_port=BASE_PORT, free_bytes_min=FREE_BYTES_MIN, nodes=NODES_FEW) as cluster:
        waits = asyncio.run(restart_all(cluster))
    start = perf_counter()
    with Cluster(base_port=BASE_PORT, free_bytes_min=FREE_BYTES_MIN, nodes=NODES_FEW) as cluster:
        empty = memory_gib(cluster)
        asyncio.run(create(cluster, count))
        up = perf_counter() - start
        before = cpu_seconds(cluster)
        sleep(IDLE_SECONDS)
        cores = (cpu_seconds(cluster) - before) / IDLE_SECONDS
        merges = wait_for_merges()
        full = memory_gib(cluster)
    thousand = empty + (full - empty) * ELECTIONS / count
    figures = {
        "elections": count,
        "idle_cores": cores,
        "idle_gib": idle,
        "elections_gib": full,
        "elections_up_s": up,
        "longest_wait_s": max(waits),
        "p99_wait_s": percentile(waits, 0.99),
        "ballots_while_nodes_restart": len(waits),
    }
    copies = f"{count:,} elections on {NODES_FEW} nodes"
    return figures, [
        at_most(f"cluster: memory of {many} idle nodes", "GiB", idle, 2.5),
        at_most(
            f"cluster: memory of {ELECTIONS:,} elections, from {count:,}{merges}",
            "GiB",
            thousand,
            14,
        ),
        at_most(f"cluster: cores that {copies} use when idle", "", cores, 1),
        at_most(f"cluster: start with {copies}", "s", up, 90),
        at_most("cluster: longest wait while all nodes restart", "s", max(waits), 1),
    ]


def main() -> None:
    """Measure and print."""
    try:
        run("cluster", __doc__, measure)
    except ClusterError as error:
        sys.exit(f"cluster: {error}")


if __name__ == "__main__":
    main()
