"""Our actors, called by ordinary handles."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import otp
from benchmarks.peers.meters import ANSWER_S_MAX, Sample, in_tasks
from benchmarks.peers.workloads import ACTORS, Actors, Counter


class OurCounter(Counter, otp.Actor):
    @otp.method(prefetch=100)
    def prefetched(self) -> Iterator[int]:
        return self.numbers()


class System(Actors):
    while_down = (otp.ServerDown, otp.NoProcess)

    def __init__(self) -> None:
        tree = otp.Supervisor("root", children=[otp.ChildSpec("counter", OurCounter)])
        self._node = otp.start(tree)
        self._counter = self._node.ref(OurCounter, "counter", timeout=ANSWER_S_MAX)

    def ask(self, method: str, *args: object) -> Any:
        return getattr(self._counter, method)(*args)

    def share(self, array: Any) -> Any:
        return otp.share(array)

    def sum_with_prefetch(self) -> int:
        return sum(self._counter.prefetched())

    def start_actors(self) -> list[int]:
        names = [f"counter{number}" for number in range(ACTORS)]
        for name in names:
            self._node.start_child("/", otp.ChildSpec(name, OurCounter))
        return [self._node.ref(OurCounter, name).process_id() for name in names]

    def calls(self) -> Sample:
        import asyncio

        async def measure() -> Sample:
            async with otp.AsyncClient(f"{self._node.run_dir}/mailroom.sock") as client:
                counter: Any = client.ref(OurCounter, "counter", timeout=ANSWER_S_MAX)
                return (await in_tasks(lambda _: counter.add(1))).throughput()

        return asyncio.run(measure())
