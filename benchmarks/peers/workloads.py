"""The work that all systems do. A method that returns a `Sample` is a workload."""

from __future__ import annotations

import os
import signal
import time
from abc import ABC, abstractmethod
from collections.abc import Iterator
from time import perf_counter
from typing import Any, Final

from benchmarks.peers.meters import Sample, Turn, in_threads, memory_mib, repeated, retry

ACTORS: Final = 50
ITEMS: Final = 200  # of one stream
FLOATS_PER_PAGE: Final = 512
SETTLE_S: Final = 1.0
COLD_S: Final = 3.0  # Linux reports free pages to a hypervisor after two seconds
POLL_S_MAX: Final = 0.5  # the longest interval at which a peer looks for exits


def expect(found: object, wanted: object) -> None:
    """Fails the run if a system has not done its work."""
    if found != wanted:
        raise RuntimeError(f"wrong result: {found!r} instead of {wanted!r}")


def ones(megabytes: int) -> Any:
    import numpy

    return numpy.ones(megabytes * 1_000_000 // 8)


class Counter:
    """The actor of every system."""

    value = 0

    def add(self, amount: int) -> int:
        self.value += amount
        return self.value

    def process_id(self) -> int:
        return os.getpid()

    def read_pages(self, array: Any) -> int:
        """Touches every page, so that mapping an array without reading it wins nothing."""
        return int(array[::FLOATS_PER_PAGE].sum())

    def numbers(self) -> Iterator[int]:
        for number in range(ITEMS):  # noqa: UP028 - Ray calls `send`, which a range lacks
            yield number


class Actors(ABC):
    """A system with one running `Counter`."""

    while_down: tuple[type[Exception], ...] = ()
    """The errors of a call during a restart. Empty if the system restarts nothing."""

    @abstractmethod
    def ask(self, method: str, *args: object) -> Any:
        """Calls the actor, and waits for its result."""

    @abstractmethod
    def start_actors(self) -> list[int]:
        """Starts ACTORS more actors, and asks each for its pid."""

    def share(self, array: Any) -> Any:
        """Prepares an argument for many calls. Returns None if the system cannot."""
        return None

    def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    def sum_of_stream(self) -> int:
        return sum(self.ask("numbers"))

    def sum_with_prefetch(self) -> int:
        """The peers have no such option: Ray always runs ahead, and the others never do."""
        return self.sum_of_stream()

    def first_answer(self) -> None:
        expect(self.ask("add", 1), 1)

    def idle(self) -> Sample:
        self.sleep(SETTLE_S)
        return {"memory": memory_mib()}

    def call(self) -> Sample:
        return repeated(lambda: self.ask("add", 1)).latency()

    def calls(self) -> Sample:
        return in_threads(lambda _: self.ask("add", 1), connects=True)

    def stream(self) -> Sample:
        total = sum(range(ITEMS))
        return repeated(lambda: expect(self.sum_of_stream(), total)).throughput(ITEMS)

    def prefetch(self) -> Sample:
        total = sum(range(ITEMS))
        return repeated(lambda: expect(self.sum_with_prefetch(), total)).throughput(ITEMS)

    def medium_array(self) -> Sample:
        array = ones(1)
        return self._send(array, array, least=50)

    def large_array(self) -> Sample:
        array = ones(100)
        return self._send(array, array, least=3)

    def cold_array(self) -> Sample:
        """A single call after a pause."""
        array = ones(100)
        self.sleep(COLD_S)
        turn = Turn(seconds=0)
        for _ in turn:
            expect(self.ask("read_pages", array), len(array[::FLOATS_PER_PAGE]))
        self.ask("add", 1)  # as in `_send`, freeing the array counts too
        return turn.latency()

    def shared_array(self) -> Sample:
        array = ones(100)
        if (shared := self.share(array)) is None:
            return {}
        self.ask("read_pages", shared)
        return self._send(shared, array, least=20)

    def _send(self, argument: Any, array: Any, *, least: int) -> Sample:
        """With too few calls, as on a busy machine, the cold first one would decide the mean."""
        pages = len(array[::FLOATS_PER_PAGE])
        self.ask("read_pages", argument)  # a hypervisor may have taken back the idle memory
        self.ask("add", 1)
        turn = repeated(lambda: expect(self.ask("read_pages", argument), pages), least)
        self.ask("add", 1)  # the actor frees the last array after its reply, and that counts too
        return turn.latency()

    def kill(self) -> Sample:
        import random

        if not self.while_down:
            return {}
        victim = self.ask("process_id")
        self.sleep(POLL_S_MAX * random.uniform(0.2, 1.2))
        start = perf_counter()
        os.kill(victim, signal.SIGKILL)
        retry(lambda: self.ask("process_id") != victim, self.while_down, self.sleep)
        return {"time": perf_counter() - start}

    def many(self) -> Sample:
        before = memory_mib()
        start = perf_counter()
        expect(len(set(self.start_actors())), ACTORS)
        return {"time": perf_counter() - start, "memory": (memory_mib() - before) / ACTORS}


class Accounts(ABC):
    """A system that keeps a number for each key, in the current folder."""

    @abstractmethod
    def deposit(self, key: str) -> int:
        """Adds 1, and returns the balance once it is on the disk."""

    def first_answer(self) -> None:
        self.deposit("first")

    def balance(self) -> Sample:
        return {"balance": self.deposit("ann")}

    def stored(self) -> Sample:
        return {"memory": memory_mib()}

    def change(self) -> Sample:
        return repeated(lambda: self.deposit("ann")).latency()

    def changes(self) -> Sample:
        return in_threads(lambda number: self.deposit(f"key {number}"))
