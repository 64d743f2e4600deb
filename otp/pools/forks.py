"""Forks the program for a worker.

The fork of `multiprocessing` clears `atexit` in the child. That frees objects of the program, and
a `TemporaryDirectory` among them deletes the program's folder. Here the child keeps the program's
exit functions, and ends before they would run.
"""

import _signal  # type: ignore[import-not-found]  # `signal` converts each number to an enum
import atexit
import gc
import os
import signal
import sys
import threading
import weakref
from multiprocessing import popen_fork, util
lazy from collections.abc import Callable
lazy from typing import Any, NoReturn

from otp.pools import script_file, worker_exit

is_forking = threading.local()
"""Has the attribute `now` while this thread forks a worker or a template."""
_pausing = threading.RLock()
"""Lets one thread at a time pause the garbage collector."""
os.register_at_fork(after_in_child=_pausing._at_fork_reinit)  # type: ignore[attr-defined]
_inherited: list[object] = []
"""Keeps alive what a child must neither use nor free."""


def fork(run: Callable[[Callable[[], None]], object]) -> int:
    """Calls `run` in a new process, which then exits. Returns its pid.

    No signal handler or destructor of the program runs there, until `run` calls its argument.
    """
    worker_exit.flush_output()
    tracker = sys.modules.get("multiprocessing.resource_tracker")
    intent = getattr(tracker, "_fork_intent", is_forking)

    with _pausing:
        collects = gc.isenabled()
        mask = _signal.pthread_sigmask(signal.SIG_BLOCK, ())

        def resume() -> None:
            if collects:
                gc.enable()
            _signal.pthread_sigmask(signal.SIG_SETMASK, mask)

        pid = -1
        try:
            _signal.pthread_sigmask(signal.SIG_BLOCK, _signal.valid_signals())
            gc.disable()
            is_forking.now = True
            intent.preserve_fd = True  # as `multiprocessing` does: the child shares the tracker
            pid = os.fork()
            if pid == 0:
                gc.freeze()
                _signal.set_wakeup_fd(-1)
                intent.preserve_fd = is_forking.now = False
                run(resume)
        finally:
            if pid == 0:
                os._exit(1)
            intent.preserve_fd = is_forking.now = False
            resume()
    return pid


def become(process: Any, lifeline: Any, resume: Callable[[], None]) -> NoReturn:
    """Runs a `multiprocessing.Process` in this new fork."""
    code = 1
    script_file.is_forked_worker = True

    def leave() -> NoReturn:
        worker_exit.flush_output()
        os._exit(code)

    atexit.register(leave)  # after the worker's own functions, and before those of the program
    finalize: Any = weakref.finalize
    _inherited.append(finalize._registry)
    finalize._registry = {}
    finalize._registered_with_atexit = False
    if (logging := sys.modules.get("logging")) is not None:
        logging._handlerList.clear()
        atexit.register(logging.shutdown)
    if (thread_pools := sys.modules.get("concurrent.futures.thread")) is not None:
        thread_pools._threads_queues.clear()  # or the exit would join the thread that has forked

    try:
        resume()
        code = process._bootstrap(parent_sentinel=lifeline.fileno())
    finally:
        atexit._run_exitfuncs()
        leave()


class Popen(popen_fork.Popen):
    """Starts a process as a child of the program."""

    def __init__(self, process: Any, lifeline: Any) -> None:
        self._lifeline = lifeline
        super().__init__(process)

    def _launch(self, process: Any) -> None:
        self.sentinel, held = os.pipe()
        self.finalizer = util.Finalize(self, os.close, (self.sentinel,))
        try:
            self.pid = self._start(process, held)
        finally:
            os.close(held)

    def _start(self, process: Any, held: int) -> int:
        """Returns the pid of a process that keeps the descriptor `held` open until it exits."""
        return fork(lambda resume: become(process, self._lifeline, resume))
