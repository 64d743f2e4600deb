"""A script with a pool: `program.py WORKLOAD POOL`.

It prints a line at its first result. For each line of input, it then takes a turn, and prints its
seconds. The setup is at the top level, where workers without `fork` repeat it.
"""

from __future__ import annotations

import os
import signal
import sys
from contextlib import suppress
from time import monotonic
from typing import Any, Final

WORKLOAD, POOL = sys.argv[1:]
WORKERS: Final = {"memory": 4, "kill": 1, "start": 4}[WORKLOAD]
MODEL: Final = b"x" * (300_000_000 if WORKLOAD in ("memory", "kill") else 1)
PAGE_BYTES: Final = 4096

if WORKLOAD == "start":
    import pandas


def add_one(number: int) -> int:
    return number + 1


def add_up(number: int) -> int:
    return int(pandas.Series([number, 1]).sum())


def read_model(_: int) -> int:
    assert set(MODEL[::PAGE_BYTES]) == set(b"x")
    return os.getpid()


def new_pool() -> Any:
    """Each pool pays only for its own imports."""
    if POOL == "standard":
        import multiprocessing

        return multiprocessing.get_context("fork").Pool(WORKERS)

    import otp

    return otp.ProcessPool(WORKERS, fork=POOL == "fork")


def take_turn(pool: Any) -> None:
    if WORKLOAD == "memory":
        readers: set[int] = set()
        while len(readers) < WORKERS:
            readers.update(pool.map(read_model, range(4 * WORKERS), 1))
    else:
        from otp import TaskFailed

        with suppress(TaskFailed):
            pool.apply(signal.raise_signal, (signal.SIGKILL,))
        pool.apply(read_model, (0,))


def main() -> None:
    with new_pool() as pool:
        assert pool.apply(add_up if WORKLOAD == "start" else add_one, (0,)) == 1
        print(0, flush=True)

        for _ in sys.stdin:
            start = monotonic()
            take_turn(pool)
            print(monotonic() - start, flush=True)


if __name__ == "__main__":
    main()
