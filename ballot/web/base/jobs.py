"""Runs slow work in other processes, so that a site stays responsive.

A large election needs seconds and much memory, but a site must stay small. So each job is a plain
function that runs as an `otp` task, in a new process of the site's node: see `site_node`.
Outside Linux, it runs in a thread, without limits.
"""

from __future__ import annotations

import asyncio
import pickle
import sys
import threading
import time
from collections.abc import Callable, Coroutine, Hashable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Any

from litestar.exceptions import ServiceUnavailableException

import otp
from ballot.i18n.language import current, say
from ballot.installation import current_installation
from ballot.web.base.in_job import JobEnded, JobError, JobKind, perform
from ballot.web.base.site_node import NODE

SECONDS_MAX = 300
"""The time limit of a job. The largest elections have millions of ballots."""
CANCEL_SECONDS_MAX = 0.2
"""How long a job may keep running after its caller was cancelled."""
RUNNING_MAX = 64
"""The most jobs that run at once; others wait. Each caller has a much lower limit of its own."""
WAITING_MAX = 20
"""The most jobs of one `SharedWork` that may be running or waiting."""


_threads = ThreadPoolExecutor(RUNNING_MAX, "job")
"""Threads that wait for the results of jobs. A new one starts only when all others are busy."""


async def run[*Arguments, T](
    job: Callable[[*Arguments], Coroutine[Any, Any, T] | T],
    *arguments: *Arguments,
    kind: JobKind = "results",
) -> T:
    """Returns `job(*arguments)` from a new process, in the language of this one. Raises JobError.

    The job can be a coroutine function. `kind` chooses the limits of the process.
    """
    call = partial(perform, current().asked, current_installation(), job, arguments)
    cancelled = threading.Event()
    try:
        answer: T = await asyncio.wrap_future(_threads.submit(_wait_for, call, kind, cancelled))
    finally:
        cancelled.set()
    if isinstance(answer, JobError):
        raise answer
    return answer


def _wait_for(call: Callable[[], bytes], kind: JobKind, cancelled: threading.Event) -> Any:
    if sys.platform not in ("linux", "android"):  # no node, and only `ballot count --page`
        return pickle.loads(call())
    try:
        with NODE.in_use():
            task = NODE.running().start_task(call, supervisor=NODE.supervisor(kind))
            deadline = time.monotonic() + SECONDS_MAX
            while not (cancelled.is_set() or time.monotonic() >= deadline):
                with suppress(otp.CallTimeout):
                    return pickle.loads(task.result(CANCEL_SECONDS_MAX))
            task.cancel()
    except otp.TaskFailed as error:
        raise JobEnded(f"the count ended early: {error.reason}") from None
    except (otp.OtpError, OSError) as error:
        print(f"jobs: {error}", file=sys.stderr, flush=True)
        raise JobEnded("the counting process is not available") from None
    raise JobEnded(f"the count took more than {SECONDS_MAX} s")


class CountError(ServiceUnavailableException):
    """A result is not available at the moment; the message says why."""


class SharedWork[T]:
    """Runs a job once for all concurrent callers, and caches the latest results.

    At most `at_once` pieces run at the same time. `most` limits the results that are kept, and
    `bytes_max` their sizes. The last one stays, whatever its size.
    """

    def __init__(
        self, *, at_once: int, most: int, size: Callable[[T], int], bytes_max: int
    ) -> None:
        self._places = asyncio.Semaphore(at_once)
        self._most, self._bytes_max, self._size = most, bytes_max, size
        self._running: dict[Hashable, asyncio.Task[T]] = {}
        self._kept: dict[Hashable, T] = {}

    def result(self, key: Hashable) -> T | None:
        """Returns the cached result, or None."""
        if key not in self._kept:
            return None
        self._kept[key] = self._kept.pop(key)  # now it is the latest
        return self._kept[key]

    async def get(
        self,
        key: Hashable,
        work: Callable[[], Coroutine[Any, Any, T]],
        seconds: float | None = None,
    ) -> T:
        """Returns the cached result, or waits for the work, which continues after a timeout."""
        if (kept := self.result(key)) is not None:
            return kept
        return await asyncio.wait_for(asyncio.shield(self.start(key, work)), seconds)

    def start(self, key: Hashable, work: Callable[[], Coroutine[Any, Any, T]]) -> asyncio.Task[T]:
        """Returns the work that runs for this key, or starts it. Raises CountError.

        Wait for it with `asyncio.shield`, since others may wait, too.
        """
        running = self._running.get(key)
        if running is None:
            if len(self._running) >= WAITING_MAX:
                raise CountError(say("Too many elections are being counted; try again later."))
            running = self._running[key] = asyncio.create_task(self._run(work))
            running.add_done_callback(lambda task: self._finish(key, task))
        return running

    async def _run(self, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        async with self._places:
            return await work()

    def _finish(self, key: Hashable, task: asyncio.Task[T]) -> None:
        del self._running[key]
        if task.cancelled() or task.exception() is not None:
            return
        self._kept.pop(key, None)
        self._kept[key] = task.result()

        total = sum(map(self._size, self._kept.values()))
        while len(self._kept) > 1 and (len(self._kept) > self._most or total > self._bytes_max):
            total -= self._size(self._kept.pop(next(iter(self._kept))))
