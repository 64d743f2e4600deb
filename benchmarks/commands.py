"""Acknowledged commands per second of one election, and the recovery time of its writer.

The embedded cluster runs eight nodes, and five of them have a copy of the election. Clients send
ballots through a mailroom and wait for each reply. The floor is a minimal version of the same
path: a client, a writer and four followers on Unix sockets, without mailrooms, rules and recovery.
Measurements and floors alternate.
"""

from __future__ import annotations

import asyncio
import multiprocessing
import os
import signal
import sys
from collections.abc import Callable, Iterator
from functools import partial
from itertools import count, cycle
from multiprocessing.connection import Connection
from time import monotonic
from typing import Any, Final

import msgspec

from ballot.client import Elections, new_id
from ballot.cluster.embedded import Cluster
from ballot.cluster.node import ClusterError
from ballot.cluster.topology import embedded_members, place
from ballot.election.messages import Ballot, CastBallot, CreateElection, OpenElection, Recorded
from ballot.files import dataset
from ballot.files.export import folder
from ballot.requests import slug
from benchmarks.report import (
    Results,
    Row,
    at_least,
    at_least_times,
    at_most,
    percentile,
    run,
    spread,
)
from benchmarks.support.floors import WritePath, write_path

TARGET_RATIO: Final = 0.5
TARGET_COMMANDS_S: Final = 30_000
TARGET_RECOVERY_MS: Final = 50
INFLIGHT: Final = 256
ROUNDS, ROUNDS_QUICK = 3, 1
SECONDS, SECONDS_QUICK = 3.0, 1.5
KILLS, KILLS_QUICK = 10, 3
KILLED_AT_EVENTS: Final = 10_000
PROCESSES: Final = (1, 2)  # with clients; a single one may be the bottleneck
BASE_PORT: Final = 17_400  # not the default, which another cluster may use
CLIENTS_S_MAX: Final = 60.0  # for the reports of the clients after a run
FREE_BYTES_MIN: Final = 1 << 30  # for all elections of a run


class EndlessLoad:
    """Clients of one election; each sends its next ballot after a reply."""

    def __init__(self, elections: Elections, key: str, ballots: Iterator[Ballot]) -> None:
        self._elections, self._key, self._ballots = elections, key, ballots
        self._stopping = False
        self.acknowledged: list[tuple[float, float]] = []
        """Times of sending and of the reply, for each command."""

    async def one(self) -> None:
        """Sends one command and records its times. Raises RuntimeError for a refusal."""
        ballot = next(self._ballots)
        command = CastBallot(
            command_id=new_id(), key=self._key, actor=ballot.credential, ballot=ballot
        )
        sent = monotonic()
        reply = await self._elections.command(command)
        if not isinstance(reply, Recorded):
            raise RuntimeError(f"commands: {ballot.credential} was refused: {reply.text}")
        self.acknowledged.append((sent, monotonic()))

    async def client(self) -> None:
        """Sends commands until `stop`."""
        while not self._stopping:
            await self.one()

    def stop(self) -> None:
        """Stops each client after its current command."""
        self._stopping = True


class ClientJob(msgspec.Struct, frozen=True):
    """The job of one client process."""

    key: str
    socket_dirs: tuple[str, ...]
    clients: int
    seconds: float
    prefix: str


def ballots(prefix: str) -> Iterator[Ballot]:
    """Repeats the choices of the sample election; each ballot has its own credential."""
    choices = [ballot.choice for ballot in dataset.ballots(folder.load(folder.SAMPLE))]
    for number, choice in zip(count(), cycle(choices), strict=False):
        yield Ballot(f"{prefix}-{number:08d}", choice)


async def send_for(job: ClientJob) -> list[tuple[float, float]]:
    """Runs the clients of one process and returns the times of their commands."""
    async with Elections(job.socket_dirs) as elections:
        load = EndlessLoad(elections, job.key, ballots(job.prefix))
        await load.one()  # opens the connections before the measurement
        load.acknowledged.clear()
        asyncio.get_running_loop().call_later(job.seconds, load.stop)
        await asyncio.gather(*(load.client() for _ in range(job.clients)))
        return load.acknowledged


def client_process(job: ClientJob, results: Connection) -> None:
    """Main function of a client process."""
    results.send(asyncio.run(send_for(job)))


def run_clients(jobs: list[ClientJob]) -> list[tuple[float, float]]:
    """Runs each job in its own process and returns the times of all commands."""
    spawn = multiprocessing.get_context("spawn")
    running = []
    for job in jobs:
        ours, theirs = spawn.Pipe(duplex=False)
        process = spawn.Process(target=client_process, args=(job, theirs), daemon=True)
        process.start()
        theirs.close()
        running.append((process, ours))
    times: list[tuple[float, float]] = []
    for (process, results), job in zip(running, jobs, strict=True):
        if not results.poll(job.seconds + CLIENTS_S_MAX):
            raise RuntimeError(
                f"commands: no result from clients {job.prefix} within {CLIENTS_S_MAX:g} s"
            )
        times += results.recv()
        process.join()
    return times


async def open_election(cluster: Cluster, key: str) -> OpenElection:
    """Creates and opens an election with the definition of the sample. Returns the last command."""
    definition = folder.load(folder.SAMPLE).definition
    nodes = [cluster.socket_dir(cluster.nodes[0])]
    async with Elections(nodes, token=cluster.token) as elections:
        create = CreateElection(
            command_id=new_id(), key=key, actor="officer", definition=definition
        )
        opening = OpenElection(command_id=new_id(), key=key, actor="officer")
        for command in (create, opening):
            reply = await elections.command(command)
            if not isinstance(reply, Recorded):
                raise RuntimeError(f"commands: {key} was not opened: {reply.text}")
    return opening


def copy_pid(cluster: Cluster, node: str, key: str) -> int:
    """Returns the process of the copy of `key` on a node."""
    with cluster.node(node) as handle:
        path = f"{slug(key)}/copy"
        return next(p.pid for p in handle.processes() if p.path.endswith(path))


class Bench:
    """A cluster with a new election for each measurement."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._numbers = count(1)

    def election(self) -> str:
        """Opens a new election and returns its key."""
        key = f"bench/e{next(self._numbers)}"
        asyncio.run(open_election(self._cluster, key))
        return key

    def load(
        self, inflight: int, seconds: float, *, processes: int = 1, all_nodes: bool = False
    ) -> list[tuple[float, float]]:
        """Sends commands through the writer's node, or through all nodes in turn."""
        key = self.election()
        nodes = self._cluster.nodes if all_nodes else [writer_node(key)]
        dirs = tuple(self._cluster.socket_dir(node) for node in nodes)
        share = inflight // processes
        return run_clients(
            [ClientJob(key, dirs, share, seconds, f"p{i}") for i in range(processes)]
        )

    def recovery_s(self) -> float:
        """Kills a writer under load; seconds until the next command is acknowledged."""
        key = self.election()
        node = writer_node(key)
        writer = copy_pid(self._cluster, node, key)
        dirs = [self._cluster.socket_dir(name) for name in self._cluster.nodes]
        return asyncio.run(kill_under_load(dirs, key, writer))


async def kill_under_load(dirs: list[str], key: str, writer: int) -> float:
    """Kills the writer at 10,000 events and waits for the next acknowledgement."""
    async with Elections(dirs) as elections:
        load = EndlessLoad(elections, key, ballots("k"))
        clients = [asyncio.create_task(load.client()) for _ in range(INFLIGHT)]
        while len(load.acknowledged) < KILLED_AT_EVENTS:
            await asyncio.wait(clients, timeout=0.001)
        killed = monotonic()
        os.kill(writer, signal.SIGKILL)
        await load.one()
        load.stop()
        await asyncio.gather(*clients)
    return min(answered for sent, answered in load.acknowledged if sent > killed) - killed


def writer_node(key: str) -> str:
    """The node of the writer of `key`."""
    return place(embedded_members(), key)[0]


def per_second(times: list[tuple[float, float]]) -> float:
    """Commands per second, from the first one sent to the last reply."""
    return len(times) / (max(a for _, a in times) - min(s for s, _ in times))


def throughput(bench: Bench, rounds: int, seconds: float) -> dict[str, Any]:
    """Measures commands per second with many in flight, and the floor."""
    ways: dict[str, Callable[[], list[tuple[float, float]]]] = {
        f"{n}_client_process": partial(bench.load, INFLIGHT, seconds, processes=n)
        for n in PROCESSES
    }
    ways["by_all_nodes"] = partial(bench.load, INFLIGHT, seconds, all_nodes=True)
    floors: list[WritePath] = []
    rates: dict[str, list[float]] = {way: [] for way in ways}
    latencies: list[float] = []
    for _ in range(rounds):
        floors.append(write_path(INFLIGHT, seconds))
        for way, sent in ways.items():
            times = sent()
            rates[way].append(per_second(times))
            latencies += [a - s for s, a in times] if way == "1_client_process" else []
    medians = {way: round(percentile(values, 0.5)) for way, values in rates.items()}
    floor, best = percentile([f.ops_s for f in floors], 0.5), max(medians.values())
    return {
        "inflight": INFLIGHT,
        "floor_commands_s": floor,
        "commands_s": medians,
        "latency_ms": spread(latencies, scale=1e3),
        "ratio": round(best / floor, 3),
        "target_ratio_min": TARGET_RATIO,
        "best_commands_s": best,
        "target_commands_s_min": TARGET_COMMANDS_S,
    }


def one_in_flight(bench: Bench, rounds: int, seconds: float) -> dict[str, Any]:
    """Measures the time of single commands, and the floor."""
    floors: list[float] = []
    latencies: list[float] = []
    for _ in range(rounds):
        floors.append(write_path(1, seconds).p50_ms)
        latencies += [answered - sent for sent, answered in bench.load(1, seconds)]
    floor = percentile(floors, 0.5)
    return {
        "one_floor_p50_ms": floor,
        "one_ms": spread(latencies, scale=1e3),
        "one_ratio": round(percentile(latencies, 0.5) * 1e3 / floor, 2),
    }


def recoveries(bench: Bench, kills: int) -> dict[str, Any]:
    """Measures the time without acknowledgements after a kill of the writer."""
    durations = [bench.recovery_s() for _ in range(kills)]
    return {
        "writer_killed_at_events": KILLED_AT_EVENTS,
        "writer_back_ms": spread(durations, scale=1e3, digits=1),
        "target_writer_back_ms_max": TARGET_RECOVERY_MS,
    }


def measure(quick: bool) -> Results:
    """Runs all measurements."""
    rounds, seconds = (ROUNDS_QUICK, SECONDS_QUICK) if quick else (ROUNDS, SECONDS)
    with Cluster(base_port=BASE_PORT, free_bytes_min=FREE_BYTES_MIN) as cluster:
        bench = Bench(cluster)
        figures = throughput(bench, rounds, seconds) | one_in_flight(bench, rounds, seconds)
        figures |= recoveries(bench, KILLS_QUICK if quick else KILLS)
    return figures, rows(figures)


def rows(figures: dict[str, Any]) -> list[Row]:
    """The figures with their floors and targets."""
    many, floor = figures["best_commands_s"], figures["floor_commands_s"]
    one, one_floor = figures["one_ms"]["p50"], figures["one_floor_p50_ms"]
    recovery, events = figures["writer_back_ms"]["p50"], KILLED_AT_EVENTS
    return [
        at_least_times(
            f"election: commands, {INFLIGHT} in flight", "/s", many, floor, TARGET_RATIO
        ),
        at_least(f"election: commands, {INFLIGHT} in flight", "/s", many, TARGET_COMMANDS_S),
        Row("election: one command in flight (median)", "ms", one, one_floor),
        at_most(
            f"election: restart the writer at {events:,} events", "ms", recovery, TARGET_RECOVERY_MS
        ),
    ]


def main() -> None:
    """Measure and print."""
    try:
        run("commands", __doc__, measure)
    except ClusterError as error:
        sys.exit(f"commands: {error}")


if __name__ == "__main__":
    main()
