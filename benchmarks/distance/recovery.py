"""Kills, drains and refills, and the loss of etcd's own leader."""

from __future__ import annotations

import asyncio
import shutil
import signal
import statistics
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, closing, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from time import perf_counter, time
from typing import Final, NamedTuple

import msgspec

import otp
from ballot.client import RETRYABLE, Elections
from ballot.cluster.topology import place
from ballot.demo.load import Load
from ballot.requests import GROUP, slug
from benchmarks.distance.continent import (
    ETCD_LEADER,
    FAR,
    NEAR,
    NODES,
    WRITER,
    Continent,
    adapt,
    ballot,
    client,
    seconds_of,
)
from benchmarks.recovery.election import FILLERS, READY_S_MAX
from benchmarks.report import Row, at_most
from benchmarks.support.clusters import EndlessLoad, ballots
from benchmarks.support.etcd_client import EtcdClient
from otp.copies.store_readers import CopyReader
from otp.core.reports import Report
from otp.core.requests import RecentReports
from otp.node.control import REPORTS_MAX
from tests.chaos.machines import DISKS
from tests.chaos.testbed import socket_dir

WRITERS: Final = 20
"""On the node that is killed or drained."""
DRAIN_BALLOTS_PER_S: Final = 1
"""For each election. More would saturate two slow cores, which then decide the result."""
ENDS_ON_PURPOSE: Final = ("normal", "shutdown")
REFILL_BALLOTS: Final = 30_000
REFILL_BALLOTS_PER_S: Final = 20
REFILL_MBIT_PER_S: Final = 10
POLL_S: Final = 0.05


def _load(elections: Elections, key: str) -> EndlessLoad:
    return EndlessLoad(elections, key, ballots(f"v{perf_counter():.6f}"))


@asynccontextmanager
async def voting(loads: Sequence[EndlessLoad], per_second: int) -> AsyncIterator[None]:
    """Sends ballots to each election at a fixed rate during a block, then awaits all answers.

    At most a second's ballots wait for each election, so that a pause does not end in an overload.
    """
    waiting = Counter[EndlessLoad]()

    async def send(load: EndlessLoad) -> None:
        if waiting[load] < per_second:
            waiting[load] += 1
            await load.one()
            waiting[load] -= 1

    async def keep_sending() -> None:
        while True:
            for load in loads:
                tasks.create_task(send(load))
                await asyncio.sleep(1 / per_second / len(loads))

    async with asyncio.TaskGroup() as tasks:
        sender = tasks.create_task(keep_sending())
        yield
        sender.cancel()


async def _open_writers(continent: Continent, wanted: int) -> list[str]:
    """Opens elections until `WRITER` has this many writers. Returns the keys of all of them."""
    records = await asyncio.to_thread(continent.testbed.settle)
    keys = [key for key, each in records.items() if each.writer == WRITER and each.asleep is None]
    while len(keys) < wanted:
        keys.append(await continent.open_election())
    return keys


# ------------------------------------------------------------ kills


async def kill_s(continent: Continent, keys: Sequence[str], round_trip_ms: float) -> list[float]:
    """Kills the writers' node. Returns the seconds until each election has confirmed a ballot."""
    await continent.settle(*keys)
    machine = continent.testbed.nodes[WRITER]
    async with client(FAR) as elections:
        loads = [_load(elections, key) for key in keys]
        with machine.without_restarts(), continent.distance(round_trip_ms):
            await asyncio.gather(adapt(round_trip_ms), *(load.one() for load in loads))
            # With its children: they outlive it for a moment, and could still confirm a ballot.
            machine.signal(signal.SIGKILL)
            return await asyncio.gather(*(seconds_of(load.one()) for load in loads))


async def measure_kill(continent: Continent) -> list[Row]:
    """The node has one writer."""
    keys = await _open_writers(continent, 1)
    near = [max(await kill_s(continent, keys, 0)) for _ in range(continent.repeats)]
    delay = continent.round_trip_ms
    far = [max(await kill_s(continent, keys, delay)) for _ in range(continent.repeats)]
    title = "the writer's node is killed, until a distant ballot is confirmed"
    return [continent.round_trips(title, near, far, 10)]


async def measure_kill_many(continent: Continent) -> list[Row]:
    """The node has many writers."""
    keys = await _open_writers(continent, WRITERS)
    delay = continent.round_trip_ms
    kills = [await kill_s(continent, keys, delay) for _ in range(continent.repeats)]
    continent.figures["kill_many_s"] = kills

    ratio = statistics.median(max(seconds) / min(seconds) for seconds in kills)
    first_ms = statistics.median(map(min, kills)) * 1e3
    title = f"the last of its {len(keys)} elections : the first ({first_ms:,.0f} ms)"
    return [at_most(title, "", ratio, 1.5)]


async def measure_etcd(continent: Continent) -> list[Row]:
    """The machine of etcd's leader loses power. The election timeout decides, not the delay."""
    machine = continent.testbed.etcd[ETCD_LEADER]
    seconds = []
    for _ in range(continent.repeats):
        etcd = EtcdClient(continent.etcd_urls[ETCD_LEADER - 1])
        with closing(etcd), continent.distance(continent.round_trip_ms):
            etcd.put("bench", "1")
            start = perf_counter()
            machine.switch_off()
            etcd.put_repeatedly("bench", "2")
            seconds.append(perf_counter() - start)
        machine.switch_on()
    continent.figures["etcd_failover_s"] = seconds
    return [Row("etcd: its leader is lost, until a put succeeds", "s", statistics.median(seconds))]


# ------------------------------------------------------------ drains


class Drain(NamedTuple):
    """What one drain has cost."""

    longest_s: float
    """The wait of the slowest ballot."""
    epochs: int
    """The most new epochs of an election."""
    crashes: int


def _crashes(since: float) -> int:
    """Returns how many processes have crashed in the cluster since a time."""
    reports: list[Report] = []
    for node in NODES.nodes:
        with otp.Node(socket_dir(node)) as connected:
            reports += connected.control.ask(RecentReports(REPORTS_MAX), timeout=READY_S_MAX)
    exits = [each for each in reports if isinstance(each, otp.ChildExited) and each.at >= since]
    return sum(each.reason.kind not in ENDS_ON_PURPOSE for each in exits)


async def _drain(continent: Continent, keys: Sequence[str], round_trip_ms: float) -> Drain:
    await continent.settle(*keys)
    start = time()
    before = dict((await continent.testbed.changes()).records)
    async with client(FAR) as elections:
        loads = [_load(elections, key) for key in keys]
        with continent.distance(round_trip_ms):
            await asyncio.gather(adapt(round_trip_ms), *(load.one() for load in loads))
            for load in loads:
                load.acknowledged.clear()
            async with voting(loads, DRAIN_BALLOTS_PER_S):
                await ballot(WRITER, "nodes", "drain", "--timeout", str(READY_S_MAX))
    after = dict((await continent.testbed.changes()).records)
    crashes = _crashes(start)
    await ballot(WRITER, "nodes", "drain", "--undo")

    longest = max(answered - sent for load in loads for sent, answered in load.acknowledged)
    return Drain(longest, max(after[key].epoch - before[key].epoch for key in keys), crashes)


async def measure_drain(continent: Continent) -> list[Row]:
    """`ballot nodes drain`, while each election gets ballots from another data centre."""
    keys = await _open_writers(continent, WRITERS)
    delay = continent.round_trip_ms
    first = await _drain(continent, keys, delay)  # a median would hide what happens only once
    near = [await _drain(continent, keys, 0) for _ in range(continent.repeats)]
    far = [await _drain(continent, keys, delay) for _ in range(continent.repeats)]

    near_s = [drain.longest_s for drain in near]
    rows = []
    for title, drains in ("the first drain", [first]), ("a later drain", far):
        longest = f"{title} with {len(keys)} writers: the longest ballot"
        epochs = max(drain.epochs for drain in drains)
        rows += [
            continent.round_trips(longest, near_s, [drain.longest_s for drain in drains], 10),
            at_most(f"{title}: the most new epochs of an election", "", epochs, 1),
            at_most(f"{title}: crashed copies", "", sum(drain.crashes for drain in drains), 0),
        ]
    return rows


# ------------------------------------------------------------ refills


async def measure_refill(continent: Continent) -> list[Row]:
    """A distant copy is deleted. All bytes count that its machine gets from other data centres."""
    (key, *_) = await _open_writers(continent, 1)
    node = next(each for each in place(NODES, key) if each not in (WRITER, NEAR))
    async with client(WRITER) as elections:
        await Load(elections, key, ballots("fill"), REFILL_BALLOTS, FILLERS).run()

    ratios = []
    seconds = []
    async with client(WRITER) as elections, client(node) as beside:
        for _ in range(continent.repeats):
            await continent.settle(key)
            with continent.distance(continent.round_trip_ms, REFILL_MBIT_PER_S):
                async with voting([_load(elections, key)], REFILL_BALLOTS_PER_S):
                    await adapt(continent.round_trip_ms)
                    before = continent.links.received_bytes(continent.testbed.nodes[node])
                    seconds.append(await seconds_of(_refill(continent, beside, key, node)))
                # Parts that were requested twice may still be on their way.
                await adapt(continent.round_trip_ms)
                moved = continent.links.received_bytes(continent.testbed.nodes[node]) - before

            size = _log_bytes(continent.testbed.copy_file(key, node).parent)
            ratios.append(moved / size)

    continent.figures["refill"] = {"ratios": ratios, "seconds": seconds, "log_bytes": size}
    title = f"refill at {REFILL_MBIT_PER_S} Mbit/s during voting"
    return [
        at_most(f"{title}: bytes : the log's size", "", statistics.median(ratios), 1.5),
        Row(f"{title}: time for {size / 1e6:.1f} MB", "s", statistics.median(seconds)),
    ]


def _log_bytes(folder: Path) -> int:
    """The size of all entries of a copy, encoded as they are in messages."""
    # The reader resolves the path, which would lead it out of the machine's own /dev/shm.
    with (
        TemporaryDirectory(dir=DISKS) as outside,
        closing(CopyReader(shutil.copytree(folder, outside, dirs_exist_ok=True))) as copy,
    ):
        entries = map(copy.entry, range(1, copy.last().position + 1))
        return sum(len(msgspec.msgpack.encode(entry)) for entry in entries)


async def _refill(continent: Continent, elections: Elections, key: str, node: str) -> None:
    """Deletes a copy, kills its process, and waits until the copy can vote again."""
    path = f"{GROUP}/{slug(key)}/copy"
    with otp.Node(socket_dir(node)) as handle:
        handle.kill(path, signal=signal.SIGSTOP)  # a running copy would restore its files
        shutil.rmtree(continent.testbed.copy_file(key, node).parent)
        handle.kill(path, signal=signal.SIGKILL)

    async with asyncio.timeout(READY_S_MAX):
        while True:
            with suppress(*RETRYABLE):
                if (await elections.copy(key, node)).phase == "voter":
                    return
            await asyncio.sleep(POLL_S)
