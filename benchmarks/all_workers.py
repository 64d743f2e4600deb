"""What `ref_all` costs, compared with one call to each worker of the pool.

All processes share one core, and their CPU times are added up. The pools and the kinds of calls
take turns, so that a busy moment affects them all.
"""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Callable
from contextlib import ExitStack
from statistics import median
from typing import Final

import otp
from benchmarks.actors import Plain, cost
from benchmarks.report import Results, Row, at_most_times, repeats, run
from benchmarks.support.floors import one_core

FEW, MANY = 20, 200
TURNS, TURNS_QUICK = 31, 9
ANSWERS: Final = 1_000
"""The workers of a pool answer so often in a turn, for each kind of call."""


def prepare(node: otp.Node, size: int) -> Callable[[], tuple[float, float]]:
    """Returns a function that takes a turn.

    It gives the CPU microseconds for one worker: with `ref_all`, and with a call of its own.
    """
    pids = [os.getpid(), *{row.pid for row in node.processes() if row.pid}]
    everyone = node.ref_all(Plain, "pool", timeout=60)
    handles = [node.ref(Plain, path, timeout=60) for path in everyone.echo(0)]
    if len(handles) != size:
        raise RuntimeError(f"{len(handles)} of {size} workers have answered")

    def call_each(number: int) -> None:
        for handle in handles:
            handle.echo(number)

    def turn() -> tuple[float, float]:
        together, _ = cost(everyone.echo, ANSWERS // size, pids)
        one_by_one, _ = cost(call_each, ANSWERS // size, pids)
        return together / size, one_by_one / size

    turn()  # warms up
    return turn


def measure(quick: bool) -> Results:
    """Each figure is the median of the turns."""
    samples = defaultdict(list)
    with one_core(), ExitStack() as stack:
        turns = {}
        for size in (FEW, MANY):
            tree = otp.Supervisor("root", children=[otp.Pool("pool", Plain, size=size)])
            turns[size] = prepare(stack.enter_context(otp.start(tree)), size)

        for _ in range(repeats(TURNS_QUICK if quick else TURNS)):
            for size, turn in turns.items():
                samples[size].append(turn())

    few, few_floor = map(median, zip(*samples[FEW], strict=True))
    many, many_floor = map(median, zip(*samples[MANY], strict=True))
    each = "floor: one call to each"
    return {}, [
        Row(f"ref_all: one of {FEW} workers; {each}", "µs", few, few_floor),
        at_most_times(f"ref_all: one of {MANY} workers; {each}", "µs", many, many_floor, 1),
        at_most_times(f"ref_all: the same; floor: one of {FEW}", "µs", many, few, 1.3),
    ]


if __name__ == "__main__":
    run("all_workers", __doc__, measure)
