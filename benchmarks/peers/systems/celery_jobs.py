"""Celery on Redis, with its prefork pool and without a result backend."""

from __future__ import annotations

import subprocess
import sys

from celery import Celery

from benchmarks.peers.job_workloads import SUBMITTERS, WORKERS, Jobs, work
from benchmarks.peers.systems.redis_server import SOCKET, start_redis

app = Celery(broker=f"redis+socket://{SOCKET}")
app.conf.broker_pool_limit = SUBMITTERS


@app.task(acks_late=True, reject_on_worker_lost=True)
def run(number: int, seconds: float) -> None:
    work(number, seconds)


@app.task
def run_with_defaults(number: int, seconds: float) -> None:
    work(number, seconds)


class System(Jobs):
    """Acknowledges a job after its end, and queues it again if its worker dies."""

    def __init__(self) -> None:
        super().__init__()
        self._redis = start_redis()
        command = [sys.executable, "-m", "celery", "--app", __name__, "--quiet", "worker"]
        subprocess.Popen([*command, "--concurrency", str(WORKERS)], stdin=subprocess.DEVNULL)

    def submit(self, number: int, seconds: float) -> None:
        run.delay(number, seconds)

    def has_jobs(self) -> bool:
        return bool(self._redis.exists("celery", "unacked"))


class Defaults(System):
    """Acknowledges a job before its start."""

    def submit(self, number: int, seconds: float) -> None:
        run_with_defaults.delay(number, seconds)
