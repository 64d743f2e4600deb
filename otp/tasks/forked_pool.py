"""`fork=True`: a pool whose workers are forks of the program, as those of `multiprocessing` are.

Functions go by name. No variables are sent, and no log records or warnings come back, since each
worker has the program's own.
"""

from __future__ import annotations

import atexit
import itertools
import multiprocessing
import multiprocessing.util
import os
import signal
import sys
import threading
from collections.abc import Callable
from typing import Any, NoReturn

import msgspec

# A fork could not import it while another thread of the program is doing so.
import otp.core.variables.script_variables  # noqa: F401
from otp.client.forked_node import ForkedNode, ProgramSettings
from otp.core import script
from otp.core.errors import OtpError, StartError
from otp.core.imports import importer
from otp.core.pickled import Pickled
from otp.spec.tree import ChildSpec, Supervisor
from otp.tasks.held_locks import HeldLocks
from otp.tasks.places import Places
from otp.tasks.pool import OwnPoolThread
from otp.tasks.pool_calls import PoolCall, broken_pool
from otp.tasks.runner import PoolRunner
from otp.worker import patches, process_end
from otp.worker.gen_server import From

STUCK_CHECK_SECONDS = 0.25
"""How often an exiting worker checks whether it may be waiting for a lost lock."""
_LOST = "the processes of the pool have exited; the next call forks the program again"

# `multiprocessing` has no public way to adopt a process that it has not forked.
_process: Any = multiprocessing.process
_util: Any = multiprocessing.util

_starting: dict[int, _Inheritance] = {}
"""The pools that the program is starting, by `id`. A fork finds its own here."""


def start(
    spec: ChildSpec,
    workers: int,
    preload: tuple[str, ...],
    *,
    who: str,
    worker_name: str,
    limits_initializer: bool = False,  # a running 0.8.0 does not pass it. Delete in 0.12.0
) -> ForkedPoolThread:
    """Forks the program for a `task_pool`. Returns its thread, unstarted. Raises StartError.

    With `limits_initializer`, a shutdown kills a crashed worker's successor that stays in it.
    """
    for name in preload:
        try:
            importer.import_module(name)
        except Exception as error:
            raise StartError(who=who, reason=f"preload: {name} raised {error!r}") from error
    if patches.has_removed_epoll():
        text = "a program with gevent's patches cannot be forked; pass fork=False"
        raise StartError(who=who, reason=text)

    places = Places(
        workers,
        recycles="tasks_max" in spec.args,
        limits_initializer=limits_initializer and "initializer" in spec.args,
    )
    inheritance = _Inheritance(dict(spec.args), places, workers, worker_name)
    key = id(inheritance)
    # A time limit for the exit would lose the items of a queue that has a slow reader.
    spec = msgspec.structs.replace(spec, start=ForkedRunner, args={"key": key}, shutdown="infinity")
    _starting[key] = inheritance
    try:
        tree = Supervisor("executor", [spec])
        node = ForkedNode(tree, inheritance.settings, places)
    finally:
        del _starting[key]

    try:
        return ForkedPoolThread(node, spec.id, workers, places)
    except BaseException:
        node.kill_workers_soon()
        node.stop()
        raise


class ForkedPoolThread(OwnPoolThread):
    """Sends calls to forked workers, whose exit has no time limit while their results matter."""

    def __init__(self, node: ForkedNode, pool: str, workers: int, places: Places) -> None:
        super().__init__(node, pool, workers)
        self._node = node
        self._places = places

    def _open_missing(self) -> None:
        super()._open_missing()
        self._places.reserve_numbers()  # before a new worker gets a call, which may be its last

    def kill_all(self) -> None:
        super().kill_all()
        self._node.kill_workers_soon()

    def lost_error(self, call: PoolCall) -> Exception:
        return broken_pool(_LOST, None)

    def fail_all(self, error: Exception) -> None:
        if isinstance(error, OtpError):  # the node cannot be reached
            self.is_lost = True
            error = broken_pool(_LOST, error)
        super().fail_all(error)

    def ended(self) -> None:
        if self.failure is not None:  # its abandoned calls may never return
            self._node.kill_workers_soon()
        self._places.shut_down()
        super().ended()


class _Inheritance:
    """The state that a worker takes over from the program. None of it is pickled."""

    def __init__(
        self, arguments: dict[str, Any], places: Places, workers: int, worker_name: str
    ) -> None:
        self.arguments = arguments
        self.settings = ProgramSettings()
        self.places = places
        self.program = script.current().id
        self.main = sys.modules[script.MAIN]
        self.processes = [multiprocessing.get_context("fork").Process() for _ in range(workers)]
        for process in self.processes:
            process.name = process.name.replace("Process", worker_name)


class ForkedRunner(PoolRunner):
    """A worker that starts and exits as a forked process of `multiprocessing` does."""

    sends_warnings = False

    def __init__(self, key: int) -> None:
        inheritance = _starting[key]
        index = int(self._process.path.rpartition("/")[2])
        script.inherit(inheritance.program, inheritance.main)
        inheritance.settings.restore()
        self._places, self._index = inheritance.places, index
        self._places.enter(index, inheritance.processes[index])
        _become(inheritance.processes[index])
        atexit.register(_leave, self._places.locks, index)
        PoolRunner.restart_timer = None  # the program may be a worker, whose timer no fork has
        super().__init__(**inheritance.arguments)

    def handle_continue(self, initializer: Callable[[], object]) -> None:
        super().handle_continue(initializer)
        self._places.initialized(self._index)

    def _reply_and_exit(self, sender: From[bytes | Pickled], reply: bytes | Pickled) -> NoReturn:
        if not self._broken:
            self._places.recycle(self._index)
        super()._reply_and_exit(sender, reply)


def _become(process: Any) -> None:
    """Does what `BaseProcess._bootstrap` does before it runs its target."""
    multiprocessing.set_start_method("fork", force=True)
    never_ready, _ = os.pipe()  # a worker does not outlive the program
    parent = _process._ParentProcess(process._parent_name, process._parent_pid, never_ready)
    _process._current_process = process
    _process._parent_process = parent
    _process._process_counter = itertools.count(1)
    _util._close_stdin()
    _util._run_after_forkers()
    if (thread_pools := sys.modules.get("concurrent.futures.thread")) is not None:
        thread_pools._threads_queues.clear()  # or the exit would join the thread that has forked


def _leave(locks: HeldLocks, index: int) -> None:
    """Waits for the worker's threads, processes and queues, unless a crash has left a lock held."""

    def exit_if_stuck(*_: object) -> None:
        if locks.is_stuck:
            os._exit(0)

    process_end.flush_standard_streams()
    signal.signal(signal.SIGALRM, exit_if_stuck)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGALRM])
    signal.setitimer(signal.ITIMER_REAL, STUCK_CHECK_SECONDS, STUCK_CHECK_SECONDS)
    threading._shutdown()  # type: ignore[attr-defined]
    _util._exit_function()
    signal.setitimer(signal.ITIMER_REAL, 0)
    locks.leave(index)
