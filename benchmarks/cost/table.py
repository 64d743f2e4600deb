"""The lines of the benchmark, their targets, and the tables of the manual."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

import msgspec

from benchmarks.cost.program import INFLIGHT
from benchmarks.report import Row, at_most_times, markdown, number

OURS, MANAGERS, RELEASED = "otp", "multiprocessing.managers", "otp 0.4.0"
RELEASED_COMMIT: Final = "39bb7efe"
SCALES: Final = {"µs": 1e6, "ms": 1e3, "MiB": 2**-20}
CALLS: Final = 300


class Line(NamedTuple):
    """A workload. Its cost may be at most `target` times that of the released version."""

    title: str
    unit: str
    target: float
    times: int = CALLS
    """The operations of one turn."""
    plain_in: tuple[str, ...] = ()
    """The systems that lack the feature, and make a plain call instead."""


class Cost(msgspec.Struct, frozen=True):
    """Our seconds or bytes, and their ratios to those of the other systems."""

    figure: float
    to_managers: float
    to_released: float | None


LINES: Final = {
    # Before the large array and the threads, which would change what a fork costs.
    "restart": Line("restart of a worker", "ms", 1.05, times=3),
    "memory": Line("private memory of a worker", "MiB", 1.05),
    "call": Line("a call", "µs", 0.72),
    "small_dict": Line("a call with a small dict", "µs", 0.85),
    "pool": Line("a call to a pool", "µs", 0.7, plain_in=(MANAGERS,)),
    "direct": Line("a call with `direct=True`", "µs", 0.35, plain_in=(MANAGERS, RELEASED)),
    "from_asyncio": Line("a call from asyncio", "µs", 0.9, plain_in=(MANAGERS,)),
    "from_worker": Line("a call from a worker", "µs", 0.9, plain_in=(MANAGERS,)),
    "in_flight": Line(f"a call, with {INFLIGHT} in flight", "µs", 1.05, times=16 * INFLIGHT),
    "array": Line("a call with a warm 100 MB array", "ms", 0.85, times=1),
}
"""In the order of measurement."""
WORKER_LINES: Final = ("restart", "memory")
CAPS: Final = {
    "call": "to an actor, one at a time",
    "pool": "to a pool, one at a time",
    "in_flight": f"to an actor, with {INFLIGHT} in flight on one connection",
}


def rows(costs: Mapping[str, Cost], mailroom_seconds: Mapping[str, float]) -> list[Row]:
    """A row for each ratio, and for each kind of call that fills the mailroom's core."""
    found = []
    for name, cost in costs.items():
        line = LINES[name]
        title, ours = f"cost: {line.title}; floor:", cost.figure * SCALES[line.unit]
        found.append(Row(f"{title} {MANAGERS}", line.unit, ours, ours / cost.to_managers))
        if cost.to_released is not None:
            floor = ours / cost.to_released
            found.append(at_most_times(f"{title} {RELEASED}", line.unit, ours, floor, line.target))
    return found + [
        Row(f"cost: calls that fill the mailroom's core, {CAPS[name]}", "/s", 1 / seconds)
        for name, seconds in mailroom_seconds.items()
    ]


def cost_table(costs: Mapping[str, Cost]) -> str:
    """Our figures beside the peer, for users. Calls come first."""
    cells = [("on one core", OURS, f"ratio to {MANAGERS}")]
    for name in sorted(LINES, key=WORKER_LINES.__contains__):
        line, cost = LINES[name], costs[name]
        title = line.title if name == "memory" else f"CPU time: {line.title}"
        ours = f"{number(cost.figure * SCALES[line.unit])} {line.unit}"
        cells.append((title, ours, f"{cost.to_managers:.2f}"))
    return markdown(cells)


def target_table(costs: Mapping[str, Cost]) -> str:
    """The ratios to the released version with their targets and guards, for contributors."""
    cells = [("on one core", f"ratio to {RELEASED}", "target for that ratio", "guard")]
    for name in sorted(LINES, key=WORKER_LINES.__contains__):
        line = LINES[name]
        guard = rows({name: costs[name]}, {})[-1].guard.removesuffix(" x")
        cells.append((line.title, f"{costs[name].to_released:.2f}", f"<= {line.target:g}", guard))
    return markdown(cells)


def mailroom_table(mailroom_seconds: Mapping[str, float]) -> str:
    """The mailroom's share of a call, and the rate at which that adds up to a core."""
    cells = [("calls", "the mailroom's CPU time for each", "calls a second that fill its core")]
    for name, title in CAPS.items():
        seconds = mailroom_seconds[name]
        cells.append((title, f"{number(seconds * 1e6)} µs", number(round(1 / seconds, -2))))
    return markdown(cells)
