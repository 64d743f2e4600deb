"""A program with one system, "otp" or "managers". Each line of its input is a workload and a count.

It answers each line with the pid of its actor. The released version runs it too, so it imports
nothing from `benchmarks`.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
import time
from abc import ABC, abstractmethod
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import cache, partial
from multiprocessing import get_context, managers
from typing import Any, Final

import otp

INFLIGHT: Final = 64
SMALL_DICT: Final = {"id": 7, "name": "Ada", "tags": ["new", "paid"]}
FLOATS, FLOATS_PER_PAGE = 12_500_000, 512
ANSWER_S_MAX: Final = 60.0
SPARE_S: Final = 0.03  # after a restart, the next spare is ready by then
RESTARTS_MAX: Final = 10_000


class Echo:
    def echo(self, value: Any) -> Any:
        return value

    def process_id(self) -> int:
        return os.getpid()

    def read_pages(self, array: Any) -> int:
        return int(array[::FLOATS_PER_PAGE].sum())


class OurEcho(Echo, otp.Actor):
    def package(self) -> str:
        return os.path.dirname(otp.__path__[0])

    def call_other(self, times: int) -> None:
        repeat(self.otp.ref(OurEcho, "actor", timeout=ANSWER_S_MAX), 1, times)


def repeat(actor: Any, value: object, times: int) -> None:
    for _ in range(times):
        if actor.echo(value) != value:
            raise RuntimeError(f"the actor has not returned {value!r}")


@cache
def large_array() -> Any:
    import numpy

    return numpy.ones(FLOATS)


class System(ABC):
    """The workloads that are the same in both systems."""

    actor: Any
    mailroom_pid = 0

    @abstractmethod
    def restart(self, times: int) -> None:
        """Kills the actor, and calls its successor."""

    def call(self, times: int) -> None:
        repeat(self.actor, 1, times)

    def small_dict(self, times: int) -> None:
        repeat(self.actor, SMALL_DICT, times)

    def array(self, times: int) -> None:
        for _ in range(times):
            if self.actor.read_pages(large_array()) != len(range(0, FLOATS, FLOATS_PER_PAGE)):
                raise RuntimeError("the actor has received another array")
        self.call(1)  # the actor frees the last array after its reply, and that counts too


class Ours(System):
    def __init__(self, stack: ExitStack) -> None:
        actors = [otp.ChildSpec(name, OurEcho) for name in ("actor", "caller", "direct")]
        children: list[Any] = [*actors, otp.Pool("pool", OurEcho, size=2)]
        tree = otp.Supervisor("root", children=children, max_restarts=RESTARTS_MAX)
        self._node = stack.enter_context(otp.start(tree))
        self.mailroom_pid = next(p.pid for p in self._node.processes() if p.path == "otp/mailroom")
        self._ref: Any = cache(partial(self._node.ref, OurEcho, timeout=ANSWER_S_MAX))
        self.actor = self._ref("actor")
        self._runner = stack.enter_context(asyncio.Runner())
        client = otp.AsyncClient(f"{self._node.run_dir}/mailroom.sock")
        self._runner.run(client.__aenter__())
        stack.callback(lambda: self._runner.run(client.__aexit__(None, None, None)))
        self._awaited: Any = client.ref(OurEcho, "actor", timeout=ANSWER_S_MAX)
        if (found := self.actor.package()) != os.environ["PYTHONPATH"]:
            raise RuntimeError(f"the actor runs the version in {found}, not that in PYTHONPATH")

    def pool(self, times: int) -> None:
        repeat(self._ref("pool"), 1, times)

    def direct(self, times: int) -> None:
        repeat(self._ref("direct", direct=True), 1, times)

    def from_worker(self, times: int) -> None:
        self._ref("caller").call_other(times)

    def from_asyncio(self, times: int) -> None:
        self._runner.run(self._repeat(times))

    def in_flight(self, times: int) -> None:
        async def in_tasks() -> None:
            await asyncio.gather(*(self._repeat(times // INFLIGHT) for _ in range(INFLIGHT)))

        self._runner.run(in_tasks())

    async def _repeat(self, times: int) -> None:
        for _ in range(times):
            if await self._awaited.echo(1) != 1:
                raise RuntimeError("the actor has not returned 1")

    def restart(self, times: int) -> None:
        for _ in range(times):
            victim = self.actor.process_id()
            with self._node.expect(otp.ChildStarted, "root/actor", timeout=ANSWER_S_MAX):
                os.kill(victim, signal.SIGKILL)
            self.call(1)
            time.sleep(SPARE_S)


class Managers(System):
    def __init__(self, stack: ExitStack) -> None:
        managers.BaseManager.register("Echo", Echo)
        self._threads = ThreadPoolExecutor(INFLIGHT)
        self._start()
        stack.callback(lambda: self._manager.shutdown())  # noqa: PLW0108 - a restart replaces it

    def _start(self) -> None:
        self._manager = managers.BaseManager(ctx=get_context("fork"))
        self._manager.start()
        self.actor = self._manager.Echo()  # type: ignore[attr-defined]

    def in_flight(self, times: int) -> None:
        list(self._threads.map(self.call, [times // INFLIGHT] * INFLIGHT))

    def restart(self, times: int) -> None:
        """Nothing supervises a manager, so the caller starts the next one."""
        for _ in range(times):
            os.kill(self.actor.process_id(), signal.SIGKILL)
            self._manager.join()
            self._start()
            self.call(1)
            time.sleep(SPARE_S)


def main(name: str) -> None:
    """The first line of the output is the pid of the mailroom, or 0."""
    with ExitStack() as stack:
        system = Ours(stack) if name == "otp" else Managers(stack)
        print(system.mailroom_pid, flush=True)
        for workload, times in map(str.split, sys.stdin):
            getattr(system, workload)(int(times))
            print(system.actor.process_id(), flush=True)


if __name__ == "__main__":
    main(sys.argv[1])
