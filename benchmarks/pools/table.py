"""The programs of `benchmarks.pools`, their targets, and their tables in the manual."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from benchmarks.pools.scripts import OURS, PEERS, STANDARD, Interface
from benchmarks.report import Row, at_most_times, markdown, number

METHODS: Final = ("fork", "spawn", "forkserver")


class Line(NamedTuple):
    """A program. `target` is the greatest ratio of our CPU time to that of the standard pool.

    Other start methods than "fork" add the same cost to both sides. So they have a target only
    in a short program, which is also the only one that is measured with "forkserver".
    """

    interface: Interface
    title: str
    work: str
    target: float
    pools: int = 1
    is_short: bool = False

    @property
    def name(self) -> str:
        return f"{self.interface}: {self.title}"

    @property
    def methods(self) -> tuple[str, ...]:
        return METHODS if self.is_short else METHODS[:2]


_EIGHT = "assert list(pool.map(square, range(8)))[7] == 49"
_ARRAY = "import numpy\narray = numpy.ones(2**17)\n"

LINES: Final = (
    Line("pool", "eight items", _EIGHT, 1.2, is_short=True),
    Line("pool", "the same in each of 10 pools", _EIGHT, 1.5, pools=10),
    Line(
        "pool",
        "20,000 calls of `apply_async`",
        "calls = [pool.apply_async(square, (n,)) for n in range(20_000)]\n"
        "assert [call.get() for call in calls][7] == 49",
        0.6,
    ),
    Line(
        "pool",
        "`imap` of 20,000 numbers",
        "assert list(pool.imap(square, range(20_000)))[7] == 49",
        0.8,
    ),
    Line(
        "pool",
        "`map` of a million numbers",
        "assert pool.map(square, range(1_000_000))[7] == 49",
        1.0,
    ),
    Line("executor", "eight items", _EIGHT, 1.2, is_short=True),
    Line(
        "executor",
        "10,000 calls of `submit`",
        "calls = [pool.submit(square, n) for n in range(10_000)]\n"
        "assert [call.result() for call in calls][7] == 49",
        0.5,
    ),
    Line(
        "executor",
        "the same, returning objects",
        "calls = [pool.submit(point, n) for n in range(10_000)]\n"
        "assert [call.result() for call in calls][7].y == -7",
        0.5,
    ),
    Line(
        "executor",
        "`map` of 10,000 numbers",
        "assert list(pool.map(square, range(10_000)))[7] == 49",
        0.5,
    ),
    Line(
        "executor",
        "3,000 calls, one after the other",
        "assert [pool.submit(square, n).result() for n in range(3_000)][7] == 49",
        0.5,
    ),
    Line(
        "executor",
        "500,000 numbers in chunks",
        "assert list(pool.map(square, range(500_000), chunksize=1_000))[7] == 49",
        1.2,
    ),
    Line(
        "executor",
        "100,000 tiny objects in chunks",
        "assert list(pool.map(point, range(100_000), chunksize=1_000))[7].y == -7",
        2.5,
    ),
    Line(
        "executor",
        "1,000 arrays of 1 MB, one after the other",
        _ARRAY + "sizes = [pool.submit(size, array).result() for _ in range(1_000)]\n"
        "assert sum(sizes) == 1_000 << 20",
        0.36,
    ),
    Line(
        "executor",
        "500 arrays of 1 MB, all at once",
        _ARRAY + "calls = [pool.submit(size, array) for _ in range(500)]\n"
        "assert sum(call.result() for call in calls) == 500 << 20",
        0.7,
    ),
)

Costs = Mapping[str, Mapping[str, Mapping[str, float]]]
"""CPU time in ms, by the name of a line, the start method and the system."""


def rows(costs: Costs) -> list[Row]:
    """Compares our pools with the standard ones."""
    found = []
    for line in LINES:
        for method in line.methods:
            times = costs[line.name][method]
            cells = f"{line.name}, {method}", "ms", times[OURS], times[STANDARD]
            if method == "fork" or line.is_short:
                found.append(at_most_times(*cells, line.target))
            else:
                found.append(Row(*cells))
    return found


def pools_tables(costs: Costs) -> str:
    """Returns a table for each start method. The lowest CPU time of a row is bold."""
    tables = []
    for method in METHODS:
        cells = [[f'CPU time with "{method}"', "standard pool", OURS, *PEERS]]
        for line in LINES:
            if method in line.methods:
                cells.append([line.name, *_cells(costs[line.name][method])])
        tables.append(markdown(cells))
    return "\n\n".join(tables)


def _cells(times: Mapping[str, float]) -> list[str]:
    texts = {system: f"{ms / times[STANDARD]:.2f}" for system, ms in times.items()}
    texts[STANDARD] = f"{number(times[STANDARD])} ms"
    best = min(times, key=times.__getitem__)
    texts[best] = f"**{texts[best]}**"
    return [texts.get(system, "") for system in (STANDARD, OURS, *PEERS)]
