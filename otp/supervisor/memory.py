"""Stops or kills children that use more memory than their `memory_max`.

Shared memory counts once (see `linux.memory_bytes`), so neither the zygote's memory, which all
workers share, nor a pool of forked processes counts against a child.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from otp.core import text as sizes
from otp.core.messages import Reason
from otp.core.reactor import Reactor, Timer
from otp.core.system import linux
from otp.supervisor.spawner import ChildProcess, Spawner

SAMPLE_SECONDS = 0.5
"""The pause between two measurements."""
SHARE_MAX = 0.05
"""The share of the node's time for measurements. If they take longer, the pause grows."""

KILL_FACTOR = 1.5
"""A child above `memory_max` is asked to exit, and killed above so many times the limit."""


def used(pids: Sequence[int], limit: int) -> int:
    """The memory of processes and their descendants, in bytes; exact if it is above `limit`."""
    below = (each for pid in pids for each in linux.subtree(pid))
    return linux.memory_bytes(below, exact_above=limit)


class MemoryGuard:
    """Measures the children that have a `memory_max`, and kills those that use more."""

    def __init__(
        self,
        reactor: Reactor,
        spawner: Spawner,
        measure: Callable[[Sequence[int], int], int] = used,
    ) -> None:
        self._reactor = reactor
        self._spawner = spawner
        self._measure = measure
        self._watched: dict[int, ChildProcess] = {}
        self._timer: Timer | None = None

    def watch(self, process: ChildProcess) -> None:
        """Measure this process until it exits."""
        self._watched[process.serial] = process
        if self._timer is None:
            self._timer = self._reactor.after(SAMPLE_SECONDS, self._measure_all)

    def _measure_all(self) -> None:
        self._timer = None
        started = self._reactor.now()
        orphans = self._spawner.orphans()
        for serial, process in list(self._watched.items()):
            if serial not in self._spawner.processes:
                del self._watched[serial]
            elif process.os_pid and process.kill_reason is None:
                self._check(process, [process.os_pid, *orphans.get(process.os_pid, ())])
        if self._watched:
            spent = self._reactor.now() - started
            pause = max(SAMPLE_SECONDS, spent / SHARE_MAX)
            self._timer = self._reactor.after(pause, self._measure_all)

    def _check(self, process: ChildProcess, pids: Sequence[int]) -> None:
        limit = process.spec.memory_max
        try:
            size = self._measure(pids, limit)
        except OSError:  # for example, too many open files: try again next time
            return
        if size <= limit:
            return
        text = f"memory_max {sizes.format_size(limit)} exceeded ({sizes.format_size(size)})"
        if size > limit * KILL_FACTOR:
            process.exit_order = None
            self._spawner.kill_for(process, Reason("killed", text))
        elif not process.stopping:
            self._spawner.stop_for(process, Reason("killed", text))
