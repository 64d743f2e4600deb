"""Dramatiq on Redis, with one thread in each process."""

from __future__ import annotations

import subprocess
import sys

import dramatiq
from dramatiq.brokers.redis import RedisBroker

from benchmarks.peers.job_workloads import WORKERS, Jobs, work
from benchmarks.peers.systems.redis_server import SOCKET, start_redis

dramatiq.set_broker(RedisBroker(url=f"unix://{SOCKET}"))


@dramatiq.actor
def run(number: int, seconds: float) -> None:
    work(number, seconds)


class System(Jobs):
    def __init__(self) -> None:
        super().__init__()
        self._redis = start_redis()
        command = [sys.executable, "-m", "dramatiq", __name__]
        command += ["--processes", str(WORKERS), "--threads", "1"]
        # Dramatiq exits if one of its processes dies, and expects a supervisor to restart it.
        supervisor = ["sh", "-c", 'while true; do "$@"; sleep 0.1; done', "sh"]
        subprocess.Popen([*supervisor, *command], stdin=subprocess.DEVNULL)

    def submit(self, number: int, seconds: float) -> None:
        run.send(number, seconds)

    def has_jobs(self) -> bool:
        return bool(self._redis.exists("dramatiq:default.msgs"))
