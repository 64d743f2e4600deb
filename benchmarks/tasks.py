"""Many small tasks: `async_stream` and `otp.Executor` against `ProcessPoolExecutor`.

The part `variables` measures what a large variable of a script costs the caller of each task.
The part `objects` measures the CPU time of all processes for lists of dataclasses.
"""

from __future__ import annotations

import multiprocessing
import subprocess
import sys
import tempfile
from collections import defaultdict
from collections.abc import Callable, Iterable
from concurrent.futures import Executor, ProcessPoolExecutor
from time import perf_counter
from typing import Final

import psutil

import otp
from benchmarks.report import Results, Row, at_most_times, percentile, repeats, run, spread
from benchmarks.support.cpu import seconds_with_children

PROCESSES: Final = 2
FORK: Final = multiprocessing.get_context("fork")
"""The standard pool is at its fastest with a fork."""
ITEMS, ITEMS_QUICK = 5_000, 500
PAIRS, PAIRS_QUICK = 5, 1
"""Rows with few items have `PAIRS` in a quick run, too: one round of them is mostly noise."""
ITEM_S: Final = 0.0005
"""How long one item computes."""


TINY, TINY_QUICK = 100_000, 5_000
"""Items that take no time, 100 in each message."""
WAITS: Final = 1_000
"""Calls whose result the program waits for, one after the other."""
FIRST: Final = """
import multiprocessing, sys
from concurrent.futures import ProcessPoolExecutor
import otp

def work(n):
    return n + 1

if __name__ == "__main__":
    spawn = multiprocessing.get_context("spawn")
    kind = otp.Executor if sys.argv[1] == "first" else ProcessPoolExecutor
    with kind(2, mp_context=spawn) as executor:
        print(executor.submit(work, 1).result(), flush=True)
"""
"""A script that prints its first result. "spawn" needs it as a file."""
CALLS: Final = 10_000
SCRIPT: Final = """
import multiprocessing, sys
from concurrent.futures import ProcessPoolExecutor
import otp

LARGE = bytes(40_000_000)

def work(n):
    return len(LARGE) + n

fork = multiprocessing.get_context("fork")
with otp.Executor(2) if sys.argv[1] == "script" else ProcessPoolExecutor(2, fork) as executor:
    calls = [executor.submit(work, n) for n in range(int(sys.argv[2]))]
    assert [call.result() for call in calls] == [work(n) for n in range(len(calls))]
"""
"""A script whose function uses a large variable that does not change."""
VARIABLES: Final = {
    "a list of 100,000 objects of the script": "[Order(n, str(n)) for n in range(100_000)]",
    "a dict of 500,000 texts": "{str(n): f'text {n}' for n in range(500_000)}",
}
TASKS_STARTED: Final = 7
CALLER: Final = """
import statistics, sys, time
from dataclasses import dataclass
import otp

@dataclass
class Order:
    number: int
    name: str

LARGE = VALUE

def work():
    return len(LARGE)

def cpu_seconds(start):
    before = time.process_time()
    assert start(work).result() == len(LARGE)
    return time.process_time() - before

tree = otp.Supervisor("root", [otp.task_supervisor()])
with otp.start(tree) as node, otp.Executor(1) as executor:
    for start in (node.start_task, executor.submit):
        cpu_seconds(start)  # the first call always sends the variable
        print(statistics.median(cpu_seconds(start) for _ in range(int(sys.argv[1]))))
"""
"""A script that prints its own CPU time for a `start_task`, and for a call of an executor."""
OBJECTS_TARGET_RATIO: Final = 1.8
OBJECTS: Final = 2_000
ORDERS: Final = """
import concurrent.futures, multiprocessing, sys
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
import otp

@dataclass
class Order:
    number: int
    day: date
    price: Decimal

def same(value):
    return value

if __name__ == "__main__":
    orders = [Order(n, date(2020, 1, 1), Decimal(n)) for n in range(int(sys.argv[1]))]
    spawn = multiprocessing.get_context("spawn")
    with (
        otp.ProcessPoolExecutor(1) as ours,
        concurrent.futures.ProcessPoolExecutor(1, spawn) as floor,
    ):
        for line in sys.stdin:
            pool = ours if line.strip() == "ours" else floor
            print(len(pool.submit(same, orders).result()), flush=True)
"""
"""A script that sends a list to the pool that each line of its input names, and gets it back."""
LISTS: Final = 15


def compute(item: int) -> int:
    """Uses the processor for `ITEM_S`."""
    until = perf_counter() + ITEM_S
    while perf_counter() < until:
        pass
    return item


def seconds(results: Callable[[], Iterable[int]], items: int) -> float:
    """Seconds until all results have arrived."""
    start = perf_counter()
    assert list(results()) == list(range(items))
    return perf_counter() - start


def increment(item: int) -> int:
    """Takes no time."""
    return item + 1


def tiny_seconds(pool: Executor, items: int) -> float:
    """Seconds for many tiny items of a `map`."""
    start = perf_counter()
    assert sum(pool.map(increment, range(items), chunksize=100)) == items * (items + 1) // 2
    return perf_counter() - start


def wait_seconds(pool: Executor) -> float:
    """Seconds for `WAITS` calls, one after the other."""
    start = perf_counter()
    for n in range(WAITS):
        assert pool.submit(increment, n).result() == n + 1
    return perf_counter() - start


def first_seconds(file: str, kind: str) -> float:
    """Seconds from the start of a program to its first result."""
    start = perf_counter()
    with subprocess.Popen([sys.executable, file, kind], stdout=subprocess.PIPE) as program:
        assert program.stdout is not None and program.stdout.readline() == b"2\n"
        return perf_counter() - start


def script_seconds(kind: str) -> float:
    """Seconds for the whole script: its start, `CALLS` calls, and its exit."""
    start = perf_counter()
    subprocess.run([sys.executable, "-c", SCRIPT, kind, str(CALLS)], check=True)
    return perf_counter() - start


def measure(quick: bool) -> Results:
    """Runs the same items in each kind of pool, in turn."""
    items = ITEMS_QUICK if quick else ITEMS
    times: dict[str, list[float]] = {"stream": [], "executor": [], "floor": []}
    tree = otp.Supervisor("root", [otp.task_supervisor(), otp.task_pool(size=PROCESSES)])
    with (
        otp.start(tree) as node,
        otp.Executor(node) as executor,
        ProcessPoolExecutor(PROCESSES, FORK) as floor,
    ):
        pools: dict[str, Callable[[], Iterable[int]]] = {
            "floor": lambda: floor.map(compute, range(items)),
            "stream": lambda: node.async_stream(compute, range(items), max_concurrency=PROCESSES),
            "executor": lambda: executor.map(compute, range(items)),
        }
        for results in pools.values():
            list(results())  # the first run starts the processes
        for _ in range(repeats(PAIRS)):
            for name, results in pools.items():
                times[name].append(seconds(results, items))
    scripts: dict[str, list[float]] = {"script": [], "script_floor": []}
    for _ in range(PAIRS_QUICK if quick else PAIRS):
        for name, durations in scripts.items():
            durations.append(script_seconds(name))
    times |= scripts
    times |= small_calls(quick)
    ms = {name: percentile(durations, 0.5) * 1e3 for name, durations in times.items()}
    figures = {f"{name}_ms": spread(durations, scale=1e3) for name, durations in times.items()}
    floor_title = f"{items:,} small tasks; floor: ProcessPoolExecutor"
    return figures, [
        at_most_times(f"async_stream: {floor_title}", "ms", ms["stream"], ms["floor"], 1.2),
        at_most_times(f"Executor: {floor_title}", "ms", ms["executor"], ms["floor"], 1.2),
        at_most_times(
            f"submit: {CALLS:,} calls of a function that uses a 40 MB variable of its script",
            "ms",
            ms["script"],
            ms["script_floor"],
            2,
        ),
        at_most_times(
            f"{TINY_QUICK if quick else TINY:,} tiny tasks, chunksize=100; floor: the same",
            "ms",
            ms["tiny"],
            ms["tiny_floor"],
            1.2,
        ),
        at_most_times(
            f"submit and wait, {WAITS:,} times; floor: the same",
            "ms",
            ms["wait"],
            ms["wait_floor"],
            1.3,
        ),
        at_most_times(
            'first result of a new program; floor: the same with "spawn"',
            "ms",
            ms["first"],
            ms["first_floor"],
            2,
        ),
    ]


def small_calls(quick: bool) -> dict[str, list[float]]:
    """The times of calls that do nearly nothing, with an executor and the standard pool."""
    times: dict[str, list[float]] = defaultdict(list)
    with (
        otp.Executor(PROCESSES) as executor,
        ProcessPoolExecutor(PROCESSES, FORK) as floor,
        tempfile.NamedTemporaryFile("w", suffix=".py") as script,
    ):
        script.write(FIRST)
        script.flush()
        pools: dict[str, Executor] = {"": executor, "_floor": floor}
        for pool in pools.values():
            tiny_seconds(pool, TINY_QUICK)  # starts the processes, and loads their modules
        for _ in range(repeats(PAIRS)):
            for suffix, pool in pools.items():
                times[f"tiny{suffix}"].append(tiny_seconds(pool, TINY_QUICK if quick else TINY))
        for _ in range(repeats(PAIRS)):
            for suffix, pool in pools.items():
                times[f"wait{suffix}"].append(wait_seconds(pool))
                times[f"first{suffix}"].append(first_seconds(script.name, f"first{suffix}"))
    return times


def large_variables(quick: bool) -> Results:
    """The caller's CPU time for a task that reads a large variable, which does not change."""
    rows = []
    for title, value in VARIABLES.items():
        command = [
            sys.executable,
            "-c",
            CALLER.replace("VALUE", value),
            str(repeats(TASKS_STARTED)),
        ]
        task, call = map(float, subprocess.check_output(command).split())
        question = f"start_task with {title}; floor: a call of an executor"
        rows.append(Row(question, "ms", task * 1e3, call * 1e3))
    return {}, rows


def objects(quick: bool) -> Results:
    """The CPU time of all processes for a list of dataclasses, to a worker and back."""
    times: dict[str, list[float]] = {"ours": [], "floor": []}
    with tempfile.NamedTemporaryFile("w", suffix=".py") as script:
        script.write(ORDERS)
        script.flush()
        command, pipe = [sys.executable, script.name, str(OBJECTS)], subprocess.PIPE
        with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as program:
            assert program.stdout is not None
            parent = psutil.Process(program.pid)
            for _ in range(1 + repeats(LISTS)):  # the first list starts the processes
                family = [parent, *parent.children(recursive=True)]
                for name, durations in times.items():
                    before = sum(map(seconds_with_children, family))
                    print(name, file=program.stdin, flush=True)
                    assert int(program.stdout.readline()) == OBJECTS
                    durations.append(sum(map(seconds_with_children, family)) - before)

    ours, floor = (percentile(durations[1:], 0.5) * 1e3 for durations in times.values())
    question = f"{OBJECTS:,} dataclasses through otp.ProcessPoolExecutor; floor: the standard pool"
    return {}, [at_most_times(question, "ms", ours, floor, OBJECTS_TARGET_RATIO)]


if __name__ == "__main__":
    run("tasks", __doc__, {"pools": measure, "variables": large_variables, "objects": objects})
