"""What a child and all below it have in RAM, and what happens when that is too much."""

from __future__ import annotations

import errno
import os
import signal
import subprocess
import sys
from collections.abc import Sequence
from typing import cast

import pytest

from otp.core.loop.reactor import Reactor
from otp.core.messages import Reason
from otp.core.system import linux
from otp.core.tree import WireChild
from otp.supervisor import memory
from otp.supervisor.memory import MemoryGuard, used
from otp.supervisor.spawner import ChildProcess, ProcessOwner, ProcessState, Spawner, exit_reason

MEGABYTE = 2**20
HOLDER = "import sys; x = b'1' * int(sys.argv[1]); print(flush=True); sys.stdin.read()"
PARENT = (
    "import os, sys; x = b'1' * int(sys.argv[1]); os.fork(); print(flush=True); sys.stdin.read()"
)


def measured(code: str, size: int) -> tuple[int, int]:
    """(all that it and its children have, as exactly as it goes; how many processes that is)."""
    command = [sys.executable, "-c", code, str(size)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdin is not None and process.stdout is not None
        process.stdout.readline()
        if code == PARENT:
            process.stdout.readline()
        found = used([process.pid], limit=0), len(list(linux.subtree(process.pid)))
        process.stdin.close()
    return found


@pytest.mark.long
def test_memory_is_counted() -> None:
    size, count = measured(HOLDER, 64 * MEGABYTE)
    assert 64 * MEGABYTE < size < 96 * MEGABYTE
    assert count == 1


@pytest.mark.long
def test_what_a_child_shares_counts_once() -> None:
    size, count = measured(PARENT, 64 * MEGABYTE)
    assert 64 * MEGABYTE < size < 96 * MEGABYTE
    assert count == 2


def test_the_cheap_sum_is_enough_below_the_limit() -> None:
    assert MEGABYTE < used([os.getpid()], limit=2**50) < 2**40
    assert used([2**22 + 1], limit=0) == 0  # nobody has this pid


class Kills:
    """A spawner that only notes."""

    def __init__(self) -> None:
        self.processes: dict[int, ChildProcess] = {}
        self.killed: list[int] = []
        self.stopped: list[int] = []

    def add(self, serial: int, memory_max: int) -> ChildProcess:
        child = WireChild("a", "program", command=("a",), memory_max=memory_max)
        running = ChildProcess(serial, f"<c.{serial}@n>", "a", child, cast(ProcessOwner, None))
        running.os_pid = serial
        self.processes[serial] = running
        return running

    def fork_server_pids(self) -> dict[str, int]:
        return {}

    def orphans(self) -> dict[int, list[int]]:
        return {}

    def stop_for(self, process: ChildProcess, reason: Reason) -> None:
        process.exit_order, process.state = reason, ProcessState.STOPPING
        self.stopped.append(process.serial)

    def kill_for(self, process: ChildProcess, reason: Reason) -> None:
        process.kill_reason = reason
        self.killed.append(process.serial)


def test_only_a_child_above_its_limit_must_exit_and_much_above_it_is_killed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(memory, "SAMPLE_SECONDS", 0)
    reactor, kills = Reactor(), Kills()
    has = {1: 512 * MEGABYTE, 2: 613 * MEGABYTE}
    guard = MemoryGuard(reactor, cast(Spawner, kills), lambda pids, most, server: has[pids[0]])
    one, two = kills.add(1, 512 * MEGABYTE), kills.add(2, 512 * MEGABYTE)
    for running in (one, two):
        guard.watch(running)
    reactor.run_once()
    reactor.run_once()
    assert (kills.stopped, kills.killed, one.exit_order) == ([2], [], None)
    assert exit_reason(two, 0) == Reason("killed", "memory_max 512M exceeded (613M)")
    has[2] = 900 * MEGABYTE  # it grows faster than it exits
    reactor.run_once()
    reactor.run_once()
    assert (kills.stopped, kills.killed) == ([2], [2])
    assert exit_reason(two, signal.SIGKILL) == Reason("killed", "memory_max 512M exceeded (900M)")


def test_it_looks_no_longer_than_somebody_is_there(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(memory, "SAMPLE_SECONDS", 0)
    looks: list[int] = []

    def measure(pids: Sequence[int], most: int, server: object) -> int:
        looks.extend(pids)
        return 0

    reactor, kills = Reactor(), Kills()
    guard = MemoryGuard(reactor, cast(Spawner, kills), measure)
    guard.watch(kills.add(1, 1))
    reactor.run_once()
    kills.processes.clear()
    reactor.run_once()
    reactor.after(0, reactor.stop)
    reactor.run()
    assert looks == [1]


def test_a_node_without_descriptors_looks_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(memory, "SAMPLE_SECONDS", 0)
    found: list[int | OSError] = [OSError(errno.EMFILE, "Too many open files"), 2]

    def measure(pids: Sequence[int], most: int, server: object) -> int:
        if isinstance(has := found.pop(0), OSError):
            raise has
        return has

    reactor, kills = Reactor(), Kills()
    MemoryGuard(reactor, cast(Spawner, kills), measure).watch(kills.add(1, 1))
    reactor.run_once()
    assert not kills.killed
    reactor.run_once()
    assert kills.killed == [1]
