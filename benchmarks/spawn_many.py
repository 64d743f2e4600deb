"""Time to start many workers, and the private memory of an idle one.

The time starts when a running node gets the request for a supervisor with all workers. It stops
when each worker has replied to a call. The floor is the same number of forks in order, whose
children write one byte and stay. A supervisor starts its children in order, and `replicas` at the
same time.
"""

from __future__ import annotations

import os
import signal
import statistics
from time import perf_counter
from typing import Final

import otp
from benchmarks.report import Results, Row, at_most, at_most_times, repeats, run
from benchmarks.support.workers import GetPid, Worker, affordable

IN_ORDER_RATIO: Final = 2.5
REPLICAS_RATIO: Final = 1.5
PRIVATE_MB: Final = 2.0
COUNT, COUNT_QUICK = 200, 100
ROUNDS: Final = 3


def forks_alive(count: int) -> float:
    """Floor: seconds for `count` forks in order; each child writes one byte and stays."""
    pids = []
    reading, writing = os.pipe()
    start = perf_counter()
    for _ in range(count):
        pid = os.fork()
        if pid == 0:
            os.write(writing, b"x")
            signal.pause()
        pids.append(pid)
        os.read(reading, 1)
    seconds = perf_counter() - start
    for pid in pids:
        os.kill(pid, signal.SIGKILL)
        os.waitpid(pid, 0)
    os.close(reading)
    os.close(writing)
    return seconds


def in_order(count: int) -> otp.Supervisor:
    """Workers that start one after the other."""
    children = [otp.ChildSpec(str(i), Worker) for i in range(count)]
    return otp.Supervisor("pool", children=children)


def at_once(count: int) -> otp.ChildSpec:
    """Workers that start at the same time."""
    return otp.ChildSpec("pool", Worker, replicas=count)


def started_s(
    node: otp.Node, spec: otp.Supervisor | otp.ChildSpec, count: int
) -> tuple[float, list[int]]:
    """Seconds until all workers have replied, and their pids."""
    start = perf_counter()
    node.start_child("/", spec)
    pids = [node.call(f"pool/{i}", GetPid()) for i in range(count)]
    return perf_counter() - start, pids


def private_mb(pid: int) -> float:
    """Private memory of a process in MB."""
    with open(f"/proc/{pid}/smaps_rollup") as file:
        kilobytes = [int(line.split()[1]) for line in file if line.startswith("Private_")]
    return sum(kilobytes) * 1024 / 1e6


def measure_count(count: int) -> dict[str, float]:
    """Measures the start of `count` workers and its floor in turn."""
    durations: dict[str, list[float]] = {"floor_forks": [], "in_order": [], "replicas": []}
    private: list[float] = []
    first = otp.ChildSpec("first", Worker)  # loads the module of the workers before the forks
    with otp.start(otp.Supervisor("root", children=[first])) as node:
        for _ in range(repeats(ROUNDS)):
            durations["floor_forks"].append(forks_alive(count))
            for name, spec in (("in_order", in_order(count)), ("replicas", at_once(count))):
                seconds, pids = started_s(node, spec, count)
                durations[name].append(seconds)
                private += [private_mb(pid) for pid in pids]
                node.terminate_child("/", "pool")
                node.delete_child("/", "pool")
    medians = {f"{name}_ms": statistics.median(times) * 1e3 for name, times in durations.items()}
    return {"workers": count, **medians, "private_mb": statistics.median(private)}


def rows(figures: dict[str, float]) -> list[Row]:
    """Rows for one number of workers."""
    count, floor = f"{figures['workers']:,} workers", figures["floor_forks_ms"]
    ordered, at_once_ms = figures["in_order_ms"], figures["replicas_ms"]
    return [
        at_most_times(f"start {count}, in order", "ms", ordered, floor, IN_ORDER_RATIO),
        at_most_times(f"start {count}, as replicas", "ms", at_once_ms, floor, REPLICAS_RATIO),
        at_most(f"private memory of one of {count}", "MB", figures["private_mb"], PRIVATE_MB),
    ]


def measure(quick: bool) -> Results:
    """Runs all measurements."""
    figures = measure_count(affordable(COUNT_QUICK if quick else COUNT))
    return {"counts": [figures]}, rows(figures)


def main() -> None:
    """Measure and print."""
    run("spawn_many", __doc__, measure)


if __name__ == "__main__":
    main()
