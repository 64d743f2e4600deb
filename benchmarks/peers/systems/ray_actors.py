"""Ray on one machine, without its dashboard."""

from __future__ import annotations

from typing import Any, Final

import ray

from benchmarks.peers.meters import INFLIGHT, Sample, repeated
from benchmarks.peers.workloads import ACTORS, Actors, Counter

OBJECT_STORE_BYTES: Final = 2**30


def start_ray() -> None:
    ray.init(
        address="local",
        _node_ip_address="127.0.0.1",
        include_dashboard=False,
        object_store_memory=OBJECT_STORE_BYTES,
        # Detecting accelerators can ask a metadata address.
        num_gpus=0,
        resources={"TPU": 0},
    )


class System(Actors):
    while_down = (ray.exceptions.RayActorError,)

    def __init__(self) -> None:
        start_ray()
        self._class = ray.remote(num_cpus=0, max_restarts=-1)(Counter)
        self._counter = self._class.remote()

    def ask(self, method: str, *args: object) -> Any:
        return ray.get(getattr(self._counter, method).remote(*args))

    def share(self, array: Any) -> Any:
        return ray.put(array)

    def sum_of_stream(self) -> int:
        return sum(ray.get(item) for item in self._counter.numbers.remote())

    def start_actors(self) -> list[int]:
        self._kept_alive = [self._class.remote() for _ in range(ACTORS)]
        return list(ray.get([actor.process_id.remote() for actor in self._kept_alive]))

    def calls(self) -> Sample:
        """In batches, as is usual with Ray."""
        add = self._counter.add.remote
        return repeated(lambda: ray.get([add(1) for _ in range(INFLIGHT)])).throughput(INFLIGHT)
