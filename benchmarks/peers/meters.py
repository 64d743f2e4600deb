"""Measures time, CPU time and memory in a sandbox, where every process belongs to one system.

This module counts towards the start and the memory of each system, so it imports little.
"""

from __future__ import annotations

import os
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from time import perf_counter
from typing import Final

from benchmarks.support.cpu import own_seconds

TURN_S: Final = 0.25
INFLIGHT: Final = 64
ANSWER_S_MAX: Final = 60.0
PAUSE_SHARE: Final = 0.02
"""Pauses between attempts grow with the wait, so that they leave the CPU to a slow restart."""

Sample = dict[str, float]
"""Any of "time" and "cpu", in seconds for one operation, and "memory" in MiB."""


def _pids() -> list[int]:
    return [int(name) for name in os.listdir("/proc") if name.isdigit()]


def _cpu_by_pid() -> dict[int, float]:
    seconds = {}
    for pid in _pids():
        with suppress(OSError):  # it has just exited
            seconds[pid] = own_seconds([pid])
    return seconds


def memory_mib() -> float:
    """The proportional set size of all processes."""
    kib = 0
    for pid in _pids():
        with suppress(OSError), open(f"/proc/{pid}/smaps_rollup") as file:
            kib += int(file.read().partition("\nPss:")[2].split()[0])
    return kib / 1024


class Turn:
    """A loop over a turn runs for `seconds`, and `least` times. Several loops may share it."""

    def __init__(self, least: int = 1, seconds: float = TURN_S) -> None:
        self._seconds = seconds
        self._least = least
        self._durations: list[float] = []
        self._cpu = _cpu_by_pid()
        self._start = perf_counter()

    def __iter__(self) -> Iterator[None]:
        while True:
            before = perf_counter()
            yield
            after = perf_counter()
            self._durations.append(after - before)
            if after - self._start >= self._seconds and len(self._durations) >= self._least:
                return

    def latency(self) -> Sample:
        """The median time of a pass, and its mean CPU time."""
        passes = len(self._durations)
        cpu = sum(now - self._cpu.get(pid, 0) for pid, now in _cpu_by_pid().items())
        return {"time": sorted(self._durations)[passes // 2], "cpu": cpu / passes}

    def throughput(self, each_pass: int = 1) -> Sample:
        """The time of the whole turn, divided by its operations."""
        return {"time": (perf_counter() - self._start) / len(self._durations) / each_pass}


def repeated(action: Callable[[], object], least: int = 1) -> Turn:
    """Repeats an action for one turn."""
    turn = Turn(least)
    for _ in turn:
        action()
    return turn


async def in_tasks(action: Callable[[int], Awaitable[object]], tasks: int = INFLIGHT) -> Turn:
    """Repeats an action in several tasks, each of which passes its number."""
    import asyncio

    async def repeat(number: int) -> None:
        for _ in turn:
            await action(number)

    turn = Turn()
    await asyncio.gather(*map(repeat, range(tasks)))
    return turn


def in_threads(action: Callable[[int], object], *, connects: bool = False) -> Sample:
    """The throughput of INFLIGHT threads. With `connects`, their first action does not count."""
    from concurrent.futures import ThreadPoolExecutor
    from threading import Barrier

    turns: list[Turn] = []
    ready = Barrier(INFLIGHT, lambda: turns.append(Turn()), ANSWER_S_MAX)

    def repeat(number: int) -> None:
        if connects:
            action(number)
        ready.wait()
        for _ in turns[0]:
            action(number)

    with ThreadPoolExecutor(INFLIGHT) as threads:
        list(threads.map(repeat, range(INFLIGHT)))
        return turns[0].throughput()


def retry(
    succeeds: Callable[[], object],
    errors: tuple[type[Exception], ...],
    sleep: Callable[[float], object] = time.sleep,
) -> None:
    """Calls a function until it returns something true. Raises TimeoutError after ANSWER_S_MAX."""
    start = perf_counter()
    while (waited := perf_counter() - start) < ANSWER_S_MAX:
        with suppress(*errors):
            if succeeds():
                return
        sleep(waited * PAUSE_SHARE)
    raise TimeoutError(f"no answer within {ANSWER_S_MAX:g} s")
