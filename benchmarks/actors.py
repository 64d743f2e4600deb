"""What a call by handle costs, compared with `node.call` and with multiprocessing.Pipe.

All processes share one core, where the pipe is fastest. The CPU time is that of this program, the
mailroom and the worker together. Each round measures everything once, and a figure is the median
of the rounds.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator
from itertools import count
from typing import Final

import otp
from benchmarks.call import Echo, Sink
from benchmarks.report import Results, at_most_times, percentile, repeats, run
from benchmarks.support.cpu import own_seconds
from benchmarks.support.floors import one_core, pipe_ping_pong

ROUNDS: Final = 5
CALLS, CALLS_QUICK = 10_000, 1_000  # of each kind, per round


class Plain(otp.Actor):
    def echo(self, number: int) -> int:
        return number

    def numbers(self) -> Iterator[int]:
        yield from count()


class Awaiting(otp.Actor):
    @otp.method
    async def echo(self, number: int) -> int:
        return number


def cost(call: Callable[[int], object], times: int, pids: list[int]) -> tuple[float, float]:
    """Returns the CPU time and the median time of one call, in microseconds."""
    durations, before = [], own_seconds(pids)
    for number in range(times):
        start = time.perf_counter()
        call(number)
        durations.append(time.perf_counter() - start)
    return (own_seconds(pids) - before) / times * 1e6, percentile(durations, 0.5) * 1e6


def measure(quick: bool) -> Results:
    """Runs all measurements."""
    times = CALLS_QUICK if quick else CALLS
    classes = {"sink": Sink, "plain": Plain, "awaiting": Awaiting}
    children = [otp.ChildSpec(name, cls) for name, cls in classes.items()]
    rounds: dict[str, list[float]] = {}
    with one_core(), otp.start(otp.Supervisor("root", children=children)) as node:
        pids = [
            os.getpid(),
            *(row.pid for row in node.processes() if row.type != "supervisor" and row.pid),
        ]
        plain, awaiting = node.ref(Plain, "plain"), node.ref(Awaiting, "awaiting")
        stream = plain.numbers()
        calls: dict[str, Callable[[int], object]] = {
            "call": lambda number: node.call("sink", Echo(number)),
            "handle": lambda number: plain.echo(number),  # noqa: PLW0108 - as the others
            "async": lambda number: awaiting.echo.wait(number),  # noqa: PLW0108
            "item": lambda _: next(stream),
        }
        for _ in range(repeats(ROUNDS)):
            rounds.setdefault("pipe_us", []).append(pipe_ping_pong(times))
            for name, call in calls.items():
                cpu, wall = cost(call, times, pids)
                rounds.setdefault(f"{name}_cpu_us", []).append(cpu)
                rounds.setdefault(f"{name}_us", []).append(wall)
    us = {name: round(percentile(values, 0.5), 1) for name, values in rounds.items()}
    targets = (
        ("CPU time of a call by handle; floor: node.call", "handle_cpu_us", "call_cpu_us", 1.2),
        ("the same with an async def", "async_cpu_us", "call_cpu_us", 1.5),
        ("time of a call by handle; floor: pipe", "handle_us", "pipe_us", 3),
        ("time of an item of a stream; floor: a call by handle", "item_us", "handle_us", 1.2),
    )
    return us, [at_most_times(text, "us", us[a], us[b], most) for text, a, b, most in targets]


def main() -> None:
    """Measure and print."""
    run("actors", __doc__, measure)


if __name__ == "__main__":
    main()
