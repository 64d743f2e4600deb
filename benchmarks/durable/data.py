"""What backups, checks and `node.states` cost, and a change against FLOOR_PYTHON's version."""

from __future__ import annotations

import os
import sys
import threading
import time
from collections import deque
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from statistics import median
from typing import Final

import psutil

import otp
from benchmarks.actors import calling
from benchmarks.durable.account import Account
from benchmarks.durable.single import CALL_S_MAX, depositor, on_disk, one_node, seconds_of
from benchmarks.report import Results, at_most, at_most_times, note, repeats
from benchmarks.support.cpu import own_seconds
from benchmarks.support.floors import one_core
from otp.durable.backup.archive import back_up
from otp.durable.requests import BeginImport, EndImport, ImportRows
from otp.durable.rows import State, UserRow, encode, shard_of

KEYS, KEYS_QUICK = 100_000, 2_000
IDLE_SECONDS, IDLE_SECONDS_QUICK = 30, 4
SHARDS: Final = 4
ROUNDS: Final = 5
BATCH: Final = 2_000
SAMPLE_SECONDS: Final = 0.1


@contextmanager
def filled(keys: int) -> Iterator[tuple[otp.Node, Path]]:
    """Yields a node with so many accounts, and its folder."""
    with on_disk() as folder, one_node(folder) as node:
        ask = partial(node.call, "accounts/front", timeout=CALL_S_MAX)
        rows: list[list[UserRow]] = [[] for _ in range(SHARDS)]
        for number in range(keys):
            key = f"key {number}"
            rows[shard_of(key, SHARDS)].append(State(key, encode({"balance": number})))
        for shard, own in enumerate(rows):
            ask(BeginImport(shard, "bench"))
            for start in range(0, len(own), BATCH):
                ask(ImportRows(shard, "bench", own[start : start + BATCH]))
            ask(EndImport(shard, "bench"))
        yield node, folder


def backup_pause(node: otp.Node, folder: Path) -> float:
    call = partial(node.call, timeout=CALL_S_MAX)
    return back_up(call, ["accounts"], str(folder / "all.zip")).pause


def backup_cost(node: otp.Node, folder: Path) -> tuple[float, float]:
    """Returns the CPU seconds of one backup, and the most MiB that it adds, in all processes."""
    pids = [os.getpid(), *(row.pid for row in node.processes() if row.pid)]
    processes = [*map(psutil.Process, pids)]
    done = threading.Event()

    def mebibytes() -> float:
        return sum(one.memory_info().rss for one in processes) / 2**20

    sizes = [mebibytes()]
    before = own_seconds(pids)
    with ThreadPoolExecutor(1) as thread:
        backup = thread.submit(backup_pause, node, folder)
        backup.add_done_callback(lambda _: done.set())
        while not done.wait(SAMPLE_SECONDS):
            sizes.append(mebibytes())
    backup.result()
    return own_seconds(pids) - before, max(*sizes, mebibytes()) - sizes[0]


def measure_backups(quick: bool) -> Results:
    keys = KEYS_QUICK if quick else KEYS
    pauses = []
    restarts = []
    failed = 0
    with filled(keys) as (node, folder), ThreadPoolExecutor(1) as thread:
        cpu, memory = backup_cost(node, folder)
        for number in range(repeats(ROUNDS)):
            key = f"key {number}"
            backup = thread.submit(backup_pause, node, folder)
            while not backup.done():
                try:
                    node.ref(Account, "accounts", key=key).deposit(1)
                except otp.OtpError:
                    failed += 1
            pauses.append(backup.result() * 1e3)
            node.kill(f"accounts/{shard_of(key, SHARDS)}")
            restarts.append(seconds_of(depositor(node, key)) * 1e3)
    with filled(10 * keys) as (node, folder):
        more_cpu, more_memory = backup_cost(node, folder)
    pause = f"durable: pause of a backup at {keys:,} keys; floor: restart of a killed shard"
    growth = f"of a backup at {10 * keys:,} keys; floor: at {keys:,}"
    return {}, [
        at_most("durable: calls that fail during backups", "", failed, 0),
        at_most_times(pause, "ms", median(pauses), median(restarts), 0.5),
        at_most_times(f"durable: CPU time {growth}", "s", more_cpu, cpu, 12),
        at_most_times(f"durable: added memory {growth}", "MiB", more_memory, memory, 12),
    ]


def measure_states(quick: bool) -> Results:
    keys = KEYS_QUICK if quick else KEYS
    with filled(keys) as (node, _):
        listing = seconds_of(lambda: deque(node.states(Account, "accounts"), 0)) / keys
        handles = [node.ref(Account, "accounts", key=f"key {n}") for n in range(KEYS_QUICK)]
        calls = seconds_of(lambda: [one.deposit(0) for one in handles]) / len(handles)
    title = "durable: reading one of all states; floor: one call for each key"
    return {}, [at_most_times(title, "us", listing * 1e6, calls * 1e6, 0.05)]


def measure_checks(quick: bool) -> Results:
    """An upper bound: it counts all that idle shards do."""
    keys, seconds = (KEYS_QUICK, IDLE_SECONDS_QUICK) if quick else (KEYS, IDLE_SECONDS)
    with filled(keys) as (node, _):
        pids = [row.pid for row in node.processes() if row.path.rpartition("/")[2].isdigit()]
        before = own_seconds(pids)
        time.sleep(seconds)
        percent = 100 * (own_seconds(pids) - before) / seconds
    return {}, [at_most(f"durable: CPU of background checks at {keys:,} keys", "%", percent, 1)]


def measure_change(quick: bool) -> Results:
    if not (other := os.environ.get("FLOOR_PYTHON")):
        note("Without FLOOR_PYTHON, calls are not compared with an earlier version.")
        return {}, []
    pairs = []
    for _ in range(repeats(ROUNDS)):
        with (
            one_core(),
            calling(other, "durable") as old,
            calling(sys.executable, "durable") as new,
        ):
            pairs += [(old(100), new(100)) for _ in range(2 if quick else 20)]
    floor = median(before for before, _ in pairs)
    figure = floor * median(now / before for before, now in pairs)
    title = "durable: CPU time of a plain change; floor: the same with FLOOR_PYTHON"
    return {}, [at_most_times(title, "us", figure, floor, 1.05)]
