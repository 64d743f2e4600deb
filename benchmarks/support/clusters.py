"""The embedded cluster of the benchmarks: its elections, their clients, and what it costs."""

from __future__ import annotations

import asyncio
import multiprocessing
import os
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, suppress
from functools import cache
from itertools import count, cycle
from multiprocessing.connection import Connection
from time import monotonic
from typing import Any, Final

import msgspec
import psutil

from ballot.client import Elections, new_id
from ballot.cluster.embedded import RAM, Cluster
from ballot.cluster.topology import embedded_members, place
from ballot.election.messages import (
    Ballot,
    CastBallot,
    Choice,
    Command,
    CreateElection,
    Definition,
    OpenElection,
    Recorded,
)
from ballot.files import dataset
from ballot.files.export import folder
from ballot.requests import slug
from benchmarks.support.cpu import seconds_with_children

INFLIGHT: Final = 256
BASE_PORT: Final = 17_400  # not the default, which another cluster may use
CLIENTS_S_MAX: Final = 60.0  # for the reports of the clients after a run
FREE_BYTES_MIN: Final = 1 << 30  # for all elections of a run
BUSY_ELECTIONS, BUSY_CLIENTS = 8, 4
"""The elections of `busy_elections`, and the clients of each."""


IN_RAM: Final = RAM / f"ballot-{os.getuid()}"


def new_cluster(**options: Any) -> Cluster:
    """A cluster on the first free ports. The options are those of `Cluster`.

    Its copies are in RAM, so that figures do not depend on the disk. With `kept_dir` and
    `data_dir=None`, they are on the disk, as users have them by default.
    """
    options = {"data_dir": IN_RAM, **options}
    return Cluster(base_port=BASE_PORT, other_ports=True, free_bytes_min=FREE_BYTES_MIN, **options)


def client_of(cluster: Cluster) -> Elections:
    """An officer's client that knows all nodes."""
    return Elections([*map(cluster.socket_dir, cluster.nodes)], token=cluster.token)


def processes(cluster: Cluster) -> list[psutil.Process]:
    """All processes of a cluster."""
    host = psutil.Process(cluster.host.pid)
    return [host, *host.children(recursive=True)]


def cpu_seconds(measured: list[psutil.Process]) -> float:
    """The CPU time of processes until now, with that of their children that have exited."""
    return sum(map(seconds_with_children, measured))


def memory_bytes(cluster: Cluster) -> int:
    """The proportional share (PSS) of all processes of a cluster, plus its files in RAM."""
    used = 0
    for path in cluster.data_dir.rglob("*"):
        with suppress(FileNotFoundError):
            used += path.stat().st_blocks * 512
    for process in processes(cluster):
        with suppress(psutil.NoSuchProcess):
            used += process.memory_full_info().pss
    return used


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
            raise RuntimeError(f"{ballot.credential} was refused: {reply.text}")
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


@cache
def _sample() -> tuple[Definition, list[Choice]]:
    sample = folder.load(folder.SAMPLE)
    return sample.definition, [ballot.choice for ballot in dataset.ballots(sample)]


def ballots(prefix: str) -> Iterator[Ballot]:
    """Repeats the choices of the sample election; each ballot has its own credential.

    The sample is loaded at once, so that the first ballot does not delay a measurement.
    """
    choices = enumerate(cycle(_sample()[1]))
    return (Ballot(f"{prefix}-{number:08d}", choice) for number, choice in choices)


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
            raise RuntimeError(f"no result from clients {job.prefix} within {CLIENTS_S_MAX:g} s")
        times += results.recv()
        process.join()
    return times


async def carry_out[C: Command](elections: Elections, kind: type[C], key: str, **fields: Any) -> C:
    """Sends an officer's command, and returns it. Raises RuntimeError for a refusal."""
    command = kind(command_id=new_id(), key=key, actor="officer", **fields)
    reply = await elections.command(command)
    if not isinstance(reply, Recorded):
        raise RuntimeError(f"{key}: {kind.__name__} was refused: {reply.text}")
    return command


async def create_election(elections: Elections, key: str) -> None:
    """Creates an election with the definition of the sample."""
    await carry_out(elections, CreateElection, key, definition=_sample()[0])


async def open_election(cluster: Cluster, key: str) -> OpenElection:
    """Creates and opens an election. Returns the last command."""
    async with client_of(cluster) as elections:
        await create_election(elections, key)
        return await carry_out(elections, OpenElection, key)


@asynccontextmanager
async def busy_elections(cluster: Cluster) -> AsyncIterator[dict[str, EndlessLoad]]:
    """Opens elections that get ballots while the block runs. Yields their clients, by key."""
    keys = [f"busy/{number}" for number in range(BUSY_ELECTIONS)]
    for key in keys:
        await open_election(cluster, key)
    async with client_of(cluster) as elections, asyncio.TaskGroup() as clients:
        loads = {key: EndlessLoad(elections, key, ballots(key)) for key in keys}
        for load in [*loads.values()] * BUSY_CLIENTS:
            clients.create_task(load.client())
        yield loads
        for load in loads.values():
            load.stop()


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
        self, inflight: int, seconds: float, *, all_nodes: bool = False
    ) -> list[tuple[float, float]]:
        """Sends commands through the writer's node, or through all nodes in turn."""
        key = self.election()
        nodes = self._cluster.nodes if all_nodes else [writer_node(key)]
        dirs = tuple(self._cluster.socket_dir(node) for node in nodes)
        return run_clients([ClientJob(key, dirs, inflight, seconds, "p0")])


def writer_node(key: str) -> str:
    """The node of the writer of `key`."""
    return place(embedded_members(), key)[0]


def per_second(times: list[tuple[float, float]]) -> float:
    """Commands per second, from the first one sent to the last reply."""
    return len(times) / (max(a for _, a in times) - min(s for s, _ in times))
