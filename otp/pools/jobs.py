"""Tracks the unfinished jobs of an `otp.ProcessPool`, runs their callbacks, and ends the pool.

A job is one call of a method such as `map_async` or `imap`. Programs terminate a pool from signal
handlers and callbacks, and any thread may collect it as garbage. So the threads here share no lock.
"""

import os
import threading
from multiprocessing import util
from multiprocessing.pool import CLOSE, RUN, TERMINATE
from queue import SimpleQueue
lazy from collections.abc import Callable
lazy from typing import Any

from otp.pools.engine import Engine, print_error

EXIT_PRIORITY = 15
"""The standard priority: a pool ends before the managers and queues that its workers may use."""


class Jobs:
    """The state of a pool, and the thread for its callbacks.

    A slow callback in the engine's thread would leave the workers idle.
    """

    def __init__(self, engine: Engine) -> None:
        self.engine = engine
        self._pid = os.getpid()
        self.is_closed = False
        self.is_terminated = False
        self.unfinished: dict[Any, object] = {}
        """Each job has the method `pool_changed`. It keeps the pool alive, for `Pool().imap()`."""
        self.thread: threading.Thread | None = None
        """None until the first job with a callback."""
        self._starters: dict[str, threading.Thread] = {}
        self._actions: SimpleQueue[Callable[[], object] | None] = SimpleQueue()
        """At most one for each finished job."""
        self._at_exit = util.Finalize(None, self.terminate, exitpriority=EXIT_PRIORITY)
        engine.on_end = self._engine_ended

    @property
    def state(self) -> str:
        """The standard pool's word for the state. In a forked child, the pool does not run."""
        if self.is_terminated or self._pid != os.getpid():
            return TERMINATE
        return CLOSE if self.is_closed else RUN

    def check_running(self) -> None:
        if self.is_closed or self.is_terminated or self._pid != os.getpid():
            raise ValueError("Pool not running")  # programs know these words of the standard pool

    def add(self, job: Any, pool: object, *, has_callback: bool = False) -> None:
        """Raises ValueError if it is too late. If the caller then fails, it must `remove` it."""
        self.unfinished[job] = pool  # first, so that a `close` after the check sees the job
        self.check_running()
        if has_callback and self.thread is None:
            self._start_thread()

    def _start_thread(self) -> None:
        thread = threading.Thread(target=self._run, name="otp pool callbacks", daemon=True)
        if self._starters.setdefault("first", thread) is thread:
            try:
                thread.start()
            except BaseException:
                self._starters.clear()
                raise
        self.thread = self._starters.get("first")

    def remove(self, job: Any) -> None:
        self.unfinished.pop(job, None)
        if self.is_closed and not self.unfinished:
            self.engine.close()

    def run_soon(self, action: Callable[[], object]) -> None:
        """Runs an action after all earlier callbacks, unless the pool is terminated first."""
        self._actions.put(action)

    def close(self) -> None:
        if self.state == RUN:
            self.is_closed = True
            self._announce()
            if not self.unfinished:
                self.engine.close()

    def terminate(self) -> None:
        if self._pid != os.getpid():
            return
        self.is_terminated = True
        self._announce()
        self.unfinished.clear()
        self.engine.close(kill=True)
        self.join()

    def join(self) -> None:
        """Waits for the end of the pool, unless this thread would wait for itself."""
        if self._pid != os.getpid() or not self.engine.can_wait():
            return
        is_callback = threading.current_thread() is self.thread
        if is_callback and not self.is_terminated:
            return
        self.engine.join()
        self._engine_ended()  # an engine without a thread has not said so
        if self.thread is not None and not is_callback and self.thread.is_alive():
            self.thread.join()

    def _announce(self) -> None:
        for job in self.unfinished.copy():
            job.pool_changed()

    def _engine_ended(self) -> None:
        self._actions.put(None)
        self._at_exit.cancel()
        self.engine.on_end = None

    def _run(self) -> None:
        while (action := self._actions.get()) is not None and not self.is_terminated:
            try:
                action()
            except BaseException as error:  # a callback must fail no call
                print_error(error)
            del action  # an idle pool must not keep the last result alive
