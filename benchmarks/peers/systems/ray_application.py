"""The `Scorer` in Ray."""

from __future__ import annotations

from typing import Any

import ray

from benchmarks.peers.application import Application
from benchmarks.peers.systems.ray_actors import start_ray


class System(Application):
    while_down = (ray.exceptions.RayActorError,)
    own_imports = "everything"

    def __init__(self) -> None:
        super().__init__()
        from benchmarks.peers.scoring import Scorer

        start_ray()
        self._scorer = ray.remote(num_cpus=0, max_restarts=-1)(Scorer).remote()

    def ask(self, method: str, *args: object) -> Any:
        return ray.get(getattr(self._scorer, method).remote(*args))
