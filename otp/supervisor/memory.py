"""Stops or kills children that use more memory than their `memory_max`.

Memory that a child shares with its subprocesses counts once. Memory that a worker shares with its
fork server does not count: see `fork_memory`.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from otp.core import text as sizes
from otp.core.loop.contained_reactor import contained_callbacks
from otp.core.loop.containment import contained
from otp.core.loop.reactor import Reactor, Timer
from otp.core.messages import Reason
from otp.core.system import linux
from otp.core.system.fork_memory import ServerMemory
from otp.supervisor.spawner import OVER_MEMORY_MAX, ChildProcess, Spawner

SAMPLE_SECONDS = 0.5
"""The pause between two measurements."""
SHARE_MAX = 0.05
"""The share of the node's time for measurements. If they take longer, the pause grows."""

KILL_FACTOR = 1.5
"""A child above `memory_max` is asked to exit, and killed above so many times the limit."""


def used(pids: Sequence[int], limit: int, server: ServerMemory | None = None) -> int:
    """The memory of processes and their descendants, in bytes; exact if it is above `limit`.

    `server` is set if the first process is a fork of it.
    """
    below = [each for pid in pids for each in linux.subtree(pid)]
    size = linux.memory_bytes(below, exact_above=limit)
    if server is None or size <= limit:
        return size
    return min(size, server.added_by(below))


class MemoryGuard:
    """Measures the children that have a `memory_max`, and stops or kills those that use more.

    `must_wait` postpones a stop, but no kill. The workers of a pool leak at the same rate, and
    would otherwise all be down at once.
    """

    def __init__(
        self,
        reactor: Reactor,
        spawner: Spawner,
        measure: Callable[[Sequence[int], int, ServerMemory | None], int] = used,
        *,
        must_wait: Callable[[ChildProcess], bool] = lambda process: False,
    ) -> None:
        self._reactor = contained_callbacks(reactor, lambda _: self._measure_in(SAMPLE_SECONDS))
        self._spawner = spawner
        self._measure = measure
        self._must_wait = must_wait
        self._watched: dict[int, ChildProcess] = {}
        self._timer: Timer | None = None

    def watch(self, process: ChildProcess) -> None:
        """Measure this process until it exits."""
        self._watched[process.serial] = process
        if self._timer is None:
            self._measure_in(SAMPLE_SECONDS)

    def _measure_in(self, seconds: float) -> None:
        self._timer = self._reactor.after(seconds, self._measure_all)

    def _measure_all(self) -> None:
        self._timer = None
        started = self._reactor.now()
        orphans = self._spawner.orphans()
        server_pids = self._spawner.fork_server_pids()
        servers = {pid: ServerMemory(pid) for pid in (0, *server_pids.values())}
        measured: dict[ChildProcess, int] = {}
        for serial, process in list(self._watched.items()):
            if serial not in self._spawner.processes:
                del self._watched[serial]
            elif process.os_pid and process.kill_reason is None:
                pids = [process.os_pid, *orphans.get(process.os_pid, ())]
                server = None
                if process.start_method in ("fork", "import"):
                    server = servers[server_pids.get(process.fork_server, 0)]
                with contained():
                    measured[process] = self._size_of(process, pids, server)
        # The largest worker of a pool goes first, since it is the closest to a kill.
        for process, size in sorted(measured.items(), key=lambda item: -item[1]):
            with contained():
                self._check(process, size)
        if self._watched:
            spent = self._reactor.now() - started
            self._measure_in(max(SAMPLE_SECONDS, spent / SHARE_MAX))

    def _size_of(self, process: ChildProcess, pids: list[int], server: ServerMemory | None) -> int:
        """Returns 0 if the size is unknown. The next round tries again."""
        process.blocked_checks.pop("memory_max", None)
        try:
            return self._measure(pids, process.spec.memory_max, server)
        except FileNotFoundError, ProcessLookupError:  # one of the processes has just exited
            return 0
        except OSError as error:  # such as too many open files
            process.blocked_checks["memory_max"] = str(error)
            return 0

    def _check(self, process: ChildProcess, size: int) -> None:
        limit = process.spec.memory_max
        if size <= limit:
            return
        text = f"{OVER_MEMORY_MAX} {sizes.format_size(limit)} exceeded ({sizes.format_size(size)})"
        if size > limit * KILL_FACTOR:
            process.exit_order = None
            self._spawner.kill_for(process, Reason("killed", text))
        elif not process.stopping and not self._must_wait(process):
            self._spawner.stop_for(process, Reason("killed", text))
