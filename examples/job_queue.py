"""A job queue that retries the jobs of crashed workers.

    python examples/job_queue.py

One server, the queue, holds the jobs. It gives a job to each idle worker, and monitors the workers.
The workers are children of a simple_one_for_one supervisor: they run the same code, and the program
starts as many as it needs.

When a worker crashes, its supervisor restarts it, and the queue gives its job to another worker.
After three attempts, the queue gives up on the job. All other jobs are done at least once. A job
is done twice if its worker crashes before reporting the result, so jobs should be idempotent.

This shows monitors, and keeps its jobs only in memory. For real jobs, copy background_jobs.py.
"""

from __future__ import annotations

import os
import sys
from collections import deque
from typing import Any

import otp

ATTEMPTS_MAX = 3


class Job(otp.Message, frozen=True):
    number: int
    task: str


class Submit(otp.Request[int], frozen=True):
    """Adds a job to the queue. The reply is the number of the job."""

    task: str


class Collect(otp.Request[dict[str, dict[str, str]]], frozen=True):
    """Waits until all jobs are done or failed. The reply is {"done": ..., "failed": ...}."""


class Idle(otp.Message, frozen=True):
    """A worker is ready for a job."""

    worker: str


class Done(otp.Message, frozen=True):
    """A worker has finished its job, and is ready for another one."""

    worker: str
    number: int
    result: str


class Queue(otp.GenServer):
    """Holds all jobs in memory. To survive its own crash, it would have to save them to disk."""

    def __init__(self) -> None:
        self.jobs: dict[int, Job] = {}
        self.waiting: deque[int] = deque()
        self.idle: deque[str] = deque()
        self.running: dict[str, int] = {}  # worker -> number of its job
        self.attempts: dict[int, int] = {}
        self.monitors: dict[int, str] = {}  # reference -> worker
        self.done: dict[str, str] = {}
        self.failed: dict[str, str] = {}
        self.callers: list[otp.From[Any]] = []

    def handle_call(self, request: Submit | Collect, sender: otp.From[Any]) -> Any:
        if isinstance(request, Collect):
            self.callers.append(sender)
            self.reply_when_done()
            return otp.NoReply  # `reply_when_done` replies later
        number = len(self.attempts) + 1
        self.jobs[number] = Job(number, request.task)
        self.attempts[number] = 0
        self.waiting.append(number)
        self.assign_jobs()
        return number

    def handle_cast(self, message: Idle | Done) -> None:
        if isinstance(message, Done):
            self.running.pop(message.worker, None)
            if job := self.jobs.pop(message.number, None):
                self.done[job.task] = message.result
        if message.worker not in self.monitors.values():
            self.monitors[self.monitor(message.worker)] = message.worker
        self.idle.append(message.worker)
        self.assign_jobs()

    def handle_info(self, message: otp.Down) -> None:
        """A worker has exited. Another worker retries its job, up to ATTEMPTS_MAX times."""
        worker = self.monitors.pop(message.ref)
        if worker in self.idle:
            self.idle.remove(worker)
        number = self.running.pop(worker, None)
        if number is None:
            return
        if self.attempts[number] < ATTEMPTS_MAX:
            self.waiting.appendleft(number)
        else:
            self.failed[self.jobs.pop(number).task] = str(message.reason)
        self.assign_jobs()

    def assign_jobs(self) -> None:
        while self.waiting and self.idle:
            number = self.waiting.popleft()
            if number not in self.jobs:
                continue  # the worker finished it just before it exited
            worker = self.idle.popleft()
            self.attempts[number] += 1
            self.running[worker] = number
            self.cast(worker, self.jobs[number])
        self.reply_when_done()

    def reply_when_done(self) -> None:
        if not self.jobs:
            for sender in self.callers:
                sender.reply({"done": self.done, "failed": self.failed})
            self.callers.clear()


class Worker(otp.GenServer):
    """Does one job at a time."""

    def __init__(self) -> None:
        self.cast("queue", Idle(self.pid))

    def handle_cast(self, job: Job) -> None:
        self.cast("queue", Done(self.pid, job.number, self.work(job.task)))

    def work(self, task: str) -> str:
        """Put your own work here. An exception crashes only this worker."""
        if task == "error":
            raise ValueError("cannot do this job")
        if task == "segfault":
            os.abort()  # like a bug in a C library: Python cannot catch it
        return task.upper()


# If the queue crashes, its supervisor also restarts the workers (rest_for_one), so that they report
# to the new queue. Each failing job costs three restarts, so `max_restarts` must allow for many.
tree = otp.Supervisor(
    "root",
    strategy="rest_for_one",
    children=[
        otp.ChildSpec("queue", Queue),
        otp.Supervisor(
            "workers",
            strategy="simple_one_for_one",
            max_restarts=50,
            max_seconds=10,
            children=[otp.ChildSpec("worker", Worker)],
        ),
    ],
)


def main() -> None:
    with otp.start(tree, log="text" if "-v" in sys.argv else "none") as node:
        for number in range(4):
            node.start_dynamic("workers", f"w{number}")
        tasks = ["ash", "birch", *(f"tree {n}" for n in range(200)), "error", "elm", "segfault"]
        for number, task in enumerate(tasks):
            node.call("queue", Submit(task))
            if number == 100:
                node.kill("workers/w0")  # kill -9
        result = node.call("queue", Collect(), timeout=30)
        print(f"{len(result['done'])} of {len(tasks)} jobs done, ash -> {result['done']['ash']}")
        for task, reason in sorted(result["failed"].items()):
            print(f"failed after {ATTEMPTS_MAX} attempts: {task} ({reason.split(' (')[0]})")
        print(f"workers: {node.count_children('workers').active}")


if __name__ == "__main__":
    main()
