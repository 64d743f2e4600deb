"""Huey on SQLite, which syncs each commit. Its workers are processes."""

from __future__ import annotations

import subprocess
import sys

from huey import SqliteHuey

from benchmarks.peers.job_workloads import WORKERS, Jobs, work
from benchmarks.peers.meters import ANSWER_S_MAX

# With the default timeout, a submitter could give up while the others hold the lock.
huey = SqliteHuey(filename="huey.db", fsync=True, results=False, timeout=ANSWER_S_MAX)


@huey.task()
def run(number: int, seconds: float) -> None:
    work(number, seconds)


class System(Jobs):
    def __init__(self) -> None:
        super().__init__()
        command = [sys.executable, "-m", "huey.bin.huey_consumer", f"{__name__}.huey", "--quiet"]
        command += ["--workers", str(WORKERS), "--worker-type", "process"]
        subprocess.Popen(command, stdin=subprocess.DEVNULL)

    def submit(self, number: int, seconds: float) -> None:
        run(number, seconds)

    def has_jobs(self) -> bool:
        return bool(huey.pending_count() or huey.scheduled_count())
