"""The result of a benchmark, and its text. Pure. Times are seconds, and paths have no root."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

import msgspec

from otp.core.text import aligned

KILLS, KILLS_MAX = 5, 1_000
"""The default and the limit for the kills of each child."""
SETTLE_SECONDS = 0.5
"""By default, a tree has recovered if it stays ready for this time."""
OBSERVE_SECONDS = 5.0
"""By default, a child is observed for this time after its last kill, or for its `stable_for`."""
TIMEOUT_SECONDS = 120.0
"""The default limit for the start of the tree, and for each recovery."""
NAMES_MAX = 5
"""A list of children in the table is cut after so many."""
_HEADINGS = ("child", "kills", "median", "slowest", "otp's share", "also restarted")
_NO_READY = "(no `ready`: counts as up as soon as it starts)"


class Kill(msgspec.Struct, frozen=True):
    """The measured recovery from one kill.

    - `seconds`: from `kill -9` until the last child is ready again.
    - `stopping_seconds`: the part of that time spent waiting for siblings that the strategy stops.
    - `otp_seconds`: the time until the node starts the first new process, without that wait.
    - `also_restarted`, `not_restarted`: other children that were restarted, or were only stopped.
    - `crashes`: each failed start, and each exit of a child that had already restarted.
    """

    seconds: float
    otp_seconds: float
    stopping_seconds: float = 0.0
    also_restarted: tuple[str, ...] = ()
    not_restarted: tuple[str, ...] = ()
    crashes: tuple[str, ...] = ()


class ChildResult(msgspec.Struct, frozen=True):
    """All measurements of one child.

    `median` and `slowest` are calculated from the `seconds` of its `kills`, and `otp` is the median
    of their `otp_seconds`; all are None without a measurement. If the tree did not recover,
    `problem` says why, and `output` has the last lines of the child that failed. Without
    `has_ready`, there is no way to tell when the child is working. `killed` counts all kills,
    including any without a measurement.
    """

    path: str
    kills: tuple[Kill, ...]
    median: float | None
    slowest: float | None
    otp: float | None
    has_ready: bool = True
    problem: str = ""
    output: tuple[str, ...] = ()
    killed: int = 0


class BenchResult(msgspec.Struct, frozen=True):
    """The result of `bench`. Its `str` is the table that `otp bench` prints.

    `children` has a `ChildResult` for each path, and `left_out` the reason for each child that was
    not measured. `left_behind` names the processes that outlived the node, and were then killed.
    `start_seconds` is None if the benchmark was `interrupted` during the start.
    """

    children: dict[str, ChildResult]
    left_out: dict[str, str]
    start_seconds: float | None
    stop_seconds: float
    waited_seconds: float = 0.0
    left_behind: tuple[str, ...] = ()
    interrupted: bool = False

    def problems(self, max_seconds: float | None = None) -> list[str]:
        """Returns why `otp bench --max` would exit with 3: `assert not result.problems(2.0)`."""
        found = []
        for path, child in self.children.items():
            if child.problem:
                found.append(f"{path}: {child.problem}")
            elif max_seconds is not None and child.slowest and child.slowest > max_seconds:
                took, limit = time_text(child.slowest), time_text(max_seconds)
                found.append(f"{path}: its slowest recovery took {took}; the limit is {limit}")
        if self.left_behind:
            found.append(f"left behind and killed: {names(self.left_behind)}")
        return found

    def __str__(self) -> str:
        return "\n".join((*self._table(), *self._notes(), self._summary()))

    def _table(self) -> Iterator[str]:
        rows = table_cells(self)
        if self.children:
            yield from aligned(rows, right=range(1, len(rows[0]) - 1), gap="   ")

    def _notes(self) -> Iterator[str]:
        for path, child in self.children.items():
            if crashed := [kill.crashes[-1] for kill in child.kills if kill.crashes]:
                yield f"{path}: after {len(crashed)} of {child.killed} kills, {crashed[-1]}"
            if lost := [one for kill in child.kills for one in kill.not_restarted]:
                yield f"{path}: stopped along with it and not restarted: {names(lost)}"
            if child.problem:
                yield f"{path}: {child.problem}"
                yield from (f"    {line}" for line in child.output)
        yield from left_out_lines(self.left_out)

    def _summary(self) -> str:
        left = "no process was left behind"
        if self.left_behind:
            left = f"left behind and killed: {names(self.left_behind)}"
        if self.start_seconds is None:
            return f"interrupted while the tree was starting; {left}"
        start, stop = time_text(self.start_seconds), time_text(self.stop_seconds)
        text = f"the whole tree starts in {start} and stops in {stop}; {left}"
        return f"interrupted; {text}" if self.interrupted else text


def table_cells(result: BenchResult) -> list[tuple[str, ...]]:
    """Returns the headings and the rows of a result's table. The last cell of a row is a remark."""
    return [_HEADINGS, *map(_cells, result.children.values())]


def _cells(child: ChildResult) -> tuple[str, ...]:
    times = (child.median, child.slowest, child.otp)
    remarks = [names(path for kill in child.kills for path in kill.also_restarted)]
    if child.problem:
        remarks.append("(failed: see below)")
    elif not child.has_ready:
        remarks.append(_NO_READY)
    cells = ("-" if seconds is None else time_text(seconds) for seconds in times)
    return child.path, str(child.killed), *cells, " ".join(filter(None, remarks))


def child_result(
    path: str,
    kills: Sequence[Kill],
    has_ready: bool,
    problem: str,
    output: Sequence[str],
    unmeasured: int = 0,
) -> ChildResult:
    """Sums up the measurements of a child. `unmeasured` further kills have no time."""
    totals = [kill.seconds for kill in kills]
    otp = _median([kill.otp_seconds for kill in kills])
    slowest, killed = max(totals, default=None), len(kills) + unmeasured
    return ChildResult(
        path, tuple(kills), _median(totals), slowest, otp, has_ready, problem, tuple(output), killed
    )


def _median(values: Sequence[float]) -> float | None:
    ordered, middle = sorted(values), len(values) // 2
    return (ordered[middle] + ordered[~middle]) / 2 if ordered else None


def left_out_lines(left_out: dict[str, str]) -> Iterator[str]:
    """Yields a line for each reason, with its children."""
    for reason in dict.fromkeys(left_out.values()):
        yield f"left out: {names(p for p, why in left_out.items() if why == reason)} ({reason})"


def names(words: Iterable[str]) -> str:
    """Lists each word once, and counts those beyond the limit."""
    unique = [*dict.fromkeys(words)]
    more = f" and {len(unique) - NAMES_MAX} more" if unique[NAMES_MAX:] else ""
    return ", ".join(unique[:NAMES_MAX]) + more


def time_text(seconds: float) -> str:
    """Returns a duration for people: 0.4 ms, 412 ms, 1.42 s, 21 s, 4 min."""
    if seconds < 0.00995:
        return f"{seconds * 1000:.1f} ms"
    if seconds < 0.9995:
        return f"{seconds * 1000:.0f} ms"
    if seconds < 10:
        return f"{seconds:.3g} s"
    return f"{seconds:.0f} s" if seconds < 180 else f"{seconds / 60:.0f} min"
