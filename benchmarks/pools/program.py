"""A script with a pool: `program.py WORKLOAD SYSTEM`, where the system is "otp" or "standard".

For each line of input, it repeats its operation so many times. It then prints how many functions
one operation ran in the calling thread, or 0 if the workload does not count them.
"""

from __future__ import annotations

import multiprocessing
import sys
import time
from concurrent import futures
from dataclasses import dataclass
from typing import Any, Final

WORKLOAD, SYSTEM = sys.argv[1:]
WORKERS: Final = 4
ITEM_S: Final = 0.0005
CHUNK_ITEMS: Final = 25


@dataclass
class Reading:
    sensor: int
    value: float


def read(number: int) -> Reading:
    return Reading(number, number / 3)


def square(number: int) -> int:
    return number * number


def work(number: int) -> int:
    end = time.thread_time() + ITEM_S
    while time.thread_time() < end:
        pass
    return number


def new_pool() -> Any:
    """Each pool pays only for its own imports."""
    method = "spawn" if WORKLOAD in ("spawn", "portable") else "fork"
    context = multiprocessing.get_context(method)
    if WORKLOAD == "portable":
        if SYSTEM == "standard":
            return futures.ProcessPoolExecutor(WORKERS, context)
        from otp.tasks.portable import ProcessPoolExecutor  # it runs on Linux too

        return ProcessPoolExecutor(WORKERS)

    if SYSTEM == "standard":
        return context.Pool(WORKERS)
    import otp

    return otp.ProcessPool(WORKERS, fork=method == "fork")


def create_pools(count: int) -> None:
    for _ in range(count):
        with new_pool() as pool:
            assert pool.apply(square, (3,)) == 9
            pool.close()
            pool.join()  # or workers could be killed before they have paid for their start


def functions_per_call(pool: Any, calls: int) -> float:
    events: list[str] = []
    results = []
    sys.setprofile(lambda _frame, event, _argument: events.append(event))
    for number in range(calls):
        results.append(pool.apply_async(square, (number,)))
    sys.setprofile(None)
    assert [result.get() for result in results] == [*map(square, range(calls))]
    return events.count("call") / calls


def take_turn(pool: Any, operations: int) -> float:
    if WORKLOAD == "functions":
        return functions_per_call(pool, operations)

    if WORKLOAD == "objects":
        assert pool.map(read, range(operations))[-1] == read(operations - 1)
    else:
        results = pool.map(work, range(operations), chunksize=CHUNK_ITEMS)
        assert [*results] == [*range(operations)]
    return 0


def main() -> None:
    if WORKLOAD in ("fork", "spawn"):
        for operations in map(int, sys.stdin):
            create_pools(operations)
            print(0, flush=True)
        return

    with new_pool() as pool:
        for operations in map(int, sys.stdin):
            print(take_turn(pool, operations), flush=True)


if __name__ == "__main__":
    main()
