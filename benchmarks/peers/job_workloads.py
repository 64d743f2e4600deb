"""The job that every queue runs, and the measurements that are the same for all queues.

A job writes its own times to a file in memory. So no figure depends on how a system reports
results, or on how often that file is read.
"""

from __future__ import annotations

import itertools
import os
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from statistics import median
from typing import Final, NamedTuple

from benchmarks.peers.meters import ANSWER_S_MAX, Sample

WORKERS: Final = 8
SUBMITTERS: Final = 16
TURN_S: Final = 1.0
SINGLE_JOBS: Final = 21
LONG_JOBS: Final = 3 * WORKERS
LONG_JOB_S: Final = 5.0
PAUSE_S: Final = 0.05
"""The time in which a system can finish its bookkeeping after a job."""
RERUN_S_MAX: Final = 15.0
"""Longer than the intervals at which Huey and Celery look for dead workers."""
READ_S: Final = 0.01
EVENTS: Final = "/dev/shm/job-events"  # each sandbox has its own


class Event(NamedTuple):
    """The start or the end of a job, on the monotonic clock."""

    at: float
    pid: int


def work(number: int, seconds: float) -> None:
    """The job: it sleeps, so that the number of cores does not matter."""
    with open(EVENTS, "ab", buffering=0) as events:
        events.write(f"start {number} {time.monotonic()} {os.getpid()}\n".encode())
        if seconds:
            time.sleep(seconds)
        events.write(f"end {number} {time.monotonic()} {os.getpid()}\n".encode())


class Jobs:
    """A queue with WORKERS processes, each of which runs one job at a time."""

    def __init__(self) -> None:
        self._events = os.open(EVENTS, os.O_RDONLY | os.O_CREAT)
        self._unread = b""
        self._threads = ThreadPoolExecutor(SUBMITTERS)  # they keep their connections between turns
        self._numbers = itertools.count()
        self._starts: dict[int, list[Event]] = {}
        self._ends: dict[int, list[Event]] = {}

    def submit(self, number: int, seconds: float) -> None:
        """Queues a call of `work`, and returns once it is on the disk."""
        raise NotImplementedError

    def has_jobs(self) -> bool:
        """Whether the system's storage has a job, be it waiting or unacknowledged."""
        raise NotImplementedError

    def first_answer(self) -> None:
        """Runs jobs until every worker has had one, so that none is still starting."""
        deadline = time.monotonic() + ANSWER_S_MAX
        while len({runs[0].pid for runs in self._starts.values()}) < WORKERS:
            if time.monotonic() > deadline:
                raise TimeoutError(f"not all {WORKERS} workers got a job in {ANSWER_S_MAX:g} s")
            self._run(2 * WORKERS, seconds=0.2)

    def one_submitter(self) -> Sample:
        return self._rate(submitters=1)

    def many_submitters(self) -> Sample:
        return self._rate(SUBMITTERS)

    def delay(self) -> Sample:
        """The median time from the beginning of a submission to the start of its job."""
        delays = []
        for number in itertools.islice(self._numbers, SINGLE_JOBS):
            time.sleep(PAUSE_S)
            began = time.monotonic()
            self.submit(number, 0.0)
            self._wait_for_ends([number])
            delays.append(self._starts[number][0].at - began)
        return {"time": median(delays)}

    def busy(self) -> Sample:
        """The share of the workers' time that goes into jobs, while a batch is worked off."""
        elapsed = self._run(LONG_JOBS, seconds=LONG_JOB_S)
        return {"share": LONG_JOBS * LONG_JOB_S / WORKERS / elapsed}

    def rerun(self) -> Sample:
        """Kills a busy worker. If its job does not start again, tells whether it is lost."""
        number = next(self._numbers)
        self.submit(number, ANSWER_S_MAX)
        if not self._has_started(number, times=1, within=ANSWER_S_MAX):
            raise TimeoutError(f"the job has not started within {ANSWER_S_MAX:g} s")
        time.sleep(PAUSE_S)

        killed = time.monotonic()
        os.kill(self._starts[number][0].pid, signal.SIGKILL)
        if self._has_started(number, times=2, within=RERUN_S_MAX):
            return {"time": self._starts[number][1].at - killed}
        return {"lost": float(not self.has_jobs())}

    def _rate(self, submitters: int) -> Sample:
        """Submits empty jobs for one turn. The time counts until the last of them has ended."""
        numbers: list[int] = []
        began = time.monotonic()

        def keep_submitting(_: int) -> None:
            while time.monotonic() < began + TURN_S:
                number = next(self._numbers)
                numbers.append(number)
                self.submit(number, 0.0)

        list(self._threads.map(keep_submitting, range(submitters)))
        return {"rate": len(numbers) / (self._wait_for_ends(numbers) - began)}

    def _run(self, jobs: int, *, seconds: float) -> float:
        """Returns the time from the first submission to the end of the last job."""
        numbers = list(itertools.islice(self._numbers, jobs))
        began = time.monotonic()
        for number in numbers:
            self.submit(number, seconds)
        return self._wait_for_ends(numbers) - began

    def _wait_for_ends(self, numbers: list[int]) -> float:
        """Returns the time of the last end."""
        deadline = time.monotonic() + 2 * ANSWER_S_MAX
        while missing := [number for number in numbers if number not in self._ends]:
            if time.monotonic() > deadline:
                raise TimeoutError(f"{len(missing)} of {len(numbers)} jobs have not ended")
            self._read()
        if repeated := [number for number in numbers if len(self._starts[number]) > 1]:
            raise RuntimeError(f"{len(repeated)} jobs have run twice, without any failure")
        return max(self._ends[number][0].at for number in numbers)

    def _has_started(self, number: int, *, times: int, within: float) -> bool:
        deadline = time.monotonic() + within
        while len(self._starts.get(number, ())) < times:
            if time.monotonic() > deadline:
                return False
            self._read()
        return True

    def _read(self) -> None:
        time.sleep(READ_S)
        *lines, self._unread = (self._unread + os.read(self._events, 2**20)).split(b"\n")
        for line in lines:
            kind, number, at, pid = line.split()
            events = self._starts if kind == b"start" else self._ends
            events.setdefault(int(number), []).append(Event(float(at), int(pid)))
