"""Records what a forked worker must know of its predecessor, in memory that all of them share.

A pool has one place for each worker. The worker that replaces another one is its successor.
"""

from __future__ import annotations

import mmap
import multiprocessing.process
import os
import struct
from contextlib import suppress
from functools import partial
from typing import Any

from otp.core.loop.reactor import Reactor
from otp.core.system.linux import kill_quietly
from otp.tasks.held_locks import HeldLocks

INITIALIZER_SECONDS_MAX = 5.0
"""How long a shutdown waits for the initializer of a crashed worker's successor."""
CHECK_SECONDS = 0.25
"""The pause between two checks of such a successor."""
NOTICE = (
    "otp: the shutdown has killed the successor of a crashed worker, which was still in its "
    "initializer; if that takes a device from a queue, choose it by OTP_REPLICA instead\n"
)

_process: Any = multiprocessing.process


def _shared_integers(count: int) -> memoryview:
    return memoryview(mmap.mmap(-1, count * struct.calcsize("q"))).cast("q")


class Places:
    """The program's record of its workers: see `otp.zygote.template.Workers`."""

    def __init__(self, workers: int, *, recycles: bool, limits_initializer: bool) -> None:
        self.locks = HeldLocks(workers)
        self._recycles = recycles
        self._limits_initializer = limits_initializer
        self._numbers = _shared_integers(workers)
        """For `multiprocessing.current_process()`. 0 until the first worker is recycled."""
        self._next_numbers = _shared_integers(workers)
        self._pids = _shared_integers(workers)
        """0 after a worker's last call, so that its exit is no crash."""
        self._has_crashed = _shared_integers(workers)
        """1 from a crash until a successor is past its initializer."""
        self._is_shut_down = _shared_integers(1)

    # ------------------------------------------------------------ in the program

    def reserve_numbers(self) -> None:
        """Draws the numbers of the next successors, so that no other process gets them."""
        if not self._recycles:
            return
        for index, number in enumerate(self._numbers):
            if self._next_numbers[index] == number:
                self._next_numbers[index] = next(_process._process_counter)

    def shut_down(self) -> None:
        """Notes that no call needs a worker any more."""
        self._is_shut_down[0] = 1

    # ------------------------------------------------------------ in a worker

    def enter(self, index: int, process: Any) -> None:
        """Takes a place. After a recycled worker, gives `process` a new number and name."""
        self.locks.enter(index)
        self._pids[index] = os.getpid()

        if number := self._numbers[index]:
            *above, first = process._identity
            process._identity = (*above, number)
            process.name = f"{process.name.removesuffix(str(first))}{number}"

    def initialized(self, index: int) -> None:
        """Notes that the initializer has ended."""
        self._has_crashed[index] = 0

    def recycle(self, index: int) -> None:
        """Notes that this worker has run its last call."""
        self._pids[index] = 0
        self._numbers[index] = self._next_numbers[index]

    # ------------------------------------------------------------ in the template

    def is_worker(self, pid: int) -> bool:
        """Whether this child runs the program's code."""
        return self.locks.is_worker(pid)

    def child_exited(self, reactor: Reactor, pid: int) -> None:
        """After a crash, watches the locks and the successor."""
        self.locks.child_exited(reactor, pid)
        if not self._limits_initializer or pid not in self._pids:
            return

        index = self._pids.tolist().index(pid)
        self._pids[index] = 0
        if not self._has_crashed[index]:  # else it is being watched
            self._has_crashed[index] = 1
            self._watch(reactor, index, reactor.now())

    def _watch(self, reactor: Reactor, index: int, needed_at: float) -> None:
        """Kills a successor that would keep a shutdown waiting, perhaps for ever."""
        if not self._has_crashed[index]:
            return

        pid = self._pids[index]
        if not self._is_shut_down[0]:
            needed_at = reactor.now()
        elif pid and reactor.now() > needed_at + INITIALIZER_SECONDS_MAX + CHECK_SECONDS:
            with suppress(OSError):  # not `sys.stderr`, which may be an object of the program
                os.write(2, NOTICE.encode())
            kill_quietly(pid)
            return
        reactor.after(CHECK_SECONDS, partial(self._watch, reactor, index, needed_at))
