"""A durable key for each job, which defers a call to a pool. One copy, and the default shards."""

from __future__ import annotations

import os

import otp
from benchmarks.peers.job_workloads import WORKERS, Jobs, work
from benchmarks.peers.meters import ANSWER_S_MAX


class Worker(otp.Actor):
    def run(self, number: int, seconds: float) -> None:
        work(number, seconds)


class Job(otp.Durable):
    def submit(self, number: int, seconds: float) -> None:
        self.otp.later(Worker, "workers").run(number, seconds)


class System(Jobs):
    def __init__(self) -> None:
        super().__init__()
        workers = otp.Pool("workers", Worker, size=WORKERS)
        jobs = otp.ChildSpec("jobs", Job, durable={"dir": os.path.abspath("jobs")})
        self._node = otp.start(otp.Supervisor("root", children=[workers, jobs]))

    def submit(self, number: int, seconds: float) -> None:
        self._node.ref(Job, "jobs", key=str(number), timeout=ANSWER_S_MAX).submit(number, seconds)

    def has_jobs(self) -> bool:
        raise RuntimeError("otp has not run the job of a killed worker again")
