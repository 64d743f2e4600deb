"""Tracks the unfinished jobs of an `otp.ProcessPool`, runs their callbacks, and ends the pool.

A job is one call of a method such as `map_async` or `imap`. Programs terminate a pool from signal
handlers and callbacks, and any thread may collect it as garbage. So the threads here share no lock.
"""

from __future__ import annotations

import multiprocessing.util
import os
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from multiprocessing.pool import CLOSE, RUN, TERMINATE
from queue import SimpleQueue
from typing import Protocol

from otp.client.tasks import printing_errors
from otp.tasks.executor import Executor

EXIT_PRIORITY = 15
"""The standard priority: a pool ends before the managers and queues that its workers may use."""


class Job(Protocol):
    """An unfinished result."""

    def pool_changed(self) -> None:
        """Wakes the threads that wait for this job, since the pool was closed or terminated."""


class Jobs:
    """The state of a pool, and its thread.

    Callbacks run here, since a slow one in the executor's thread would leave the workers idle.
    """

    def __init__(self, executor: Executor) -> None:
        self._executor = executor
        self._pid = os.getpid()
        self.is_closed = False
        self.is_terminated = False
        self.unfinished: dict[Job, object] = {}
        """Each job keeps the pool alive, as `Pool().imap(...)` needs."""
        self._submitters: set[int] = set()
        """The threads that may hold a lock of the executor now."""
        self._actions: SimpleQueue[Callable[[], object]] = SimpleQueue()
        """At most one for each finished call."""

        self._thread = threading.Thread(target=self._run, name="otp.ProcessPool", daemon=True)
        self._at_exit = multiprocessing.util.Finalize(
            None, self.terminate, exitpriority=EXIT_PRIORITY
        )
        self._thread.start()

    @property
    def state(self) -> str:
        """The standard pool's word for the state. In a forked child, the pool does not run."""
        if self.is_terminated or self._pid != os.getpid():
            return TERMINATE
        return CLOSE if self.is_closed else RUN

    def check_running(self) -> None:
        if self.state != RUN:
            raise ValueError("Pool not running")  # programs know these words of the standard pool

    def remove(self, job: Job) -> None:
        self.unfinished.pop(job, None)
        if self.is_closed:
            self._wake()

    @contextmanager
    def submitting(self, job: Job, pool: object) -> Iterator[None]:
        """Adds a job, whose calls the block then makes. Raises ValueError if it is too late."""
        try:
            self._submitters.add(threading.get_ident())
            self.unfinished[job] = pool  # first, so that a `close` after the check sees the job
            self.check_running()
            yield
        except BaseException:  # such as Ctrl-C: `join` must not wait for calls that were never made
            self.remove(job)
            raise
        finally:
            self._submitters.discard(threading.get_ident())

    def run_soon(self, action: Callable[[], object]) -> None:
        """Runs an action in the pool's thread, unless the pool is terminated first."""
        self._actions.put(action)

    def close(self) -> None:
        if self.state == RUN:
            self.is_closed = True
            self._announce()

    def terminate(self) -> None:
        if self._pid != os.getpid():
            return
        self.is_terminated = True
        self._announce()
        self.unfinished.clear()
        if threading.get_ident() not in self._submitters:
            self._stop_workers()
            self.join()

    def join(self) -> None:
        """Waits for the end of the pool.

        A callback would wait for itself. So would a signal handler that has interrupted a submit.
        """
        if threading.get_ident() not in {self._thread.ident, *self._submitters}:
            self._thread.join()

    def _announce(self) -> None:
        for job in self.unfinished.copy():
            job.pool_changed()
        self._wake()

    def _wake(self) -> None:
        self.run_soon(lambda: None)

    def _run(self) -> None:
        while not self.is_closed or self.unfinished:
            action = self._actions.get()
            if self.is_terminated:
                break
            with printing_errors():
                action()
            del action  # an idle pool must not keep the last result alive
        self._stop_workers()
        self._at_exit.cancel()

    def _stop_workers(self) -> None:
        if self.is_terminated:
            self._executor.kill_workers()
        self._executor.shutdown()
