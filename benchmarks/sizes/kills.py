"""Kills a shard, and measures the time until it answers.

As a program, it prints the CPU seconds of a restart for `FOLDER KILLS`. That lets an earlier
version of `otp` run it, so import nothing here that is newer.
"""

from __future__ import annotations

import os
import signal
import sys
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from statistics import median
from typing import Final, NamedTuple

import psutil

import otp
from benchmarks.durable.group import KEY, SHARDS
from benchmarks.sizes.account import NotedAccount
from benchmarks.support.cpu import own_seconds
from otp.durable.rows import shard_of
from otp.testing import eventually

SHARD: Final = shard_of(KEY, SHARDS)
"""The shard that is filled and killed. The others take no part in its recovery, and stay empty."""
REPLAY_S_MAX: Final = 120.0
IDLE_S, IDLE_SHARE_MAX = 0.2, 0.05
"""A shard is idle if it uses at most this share of a core for so long."""


class Recovery(NamedTuple):
    """The seconds from a kill to the next answer. `cpu` is for all processes of the node."""

    elapsed: float
    cpu: float


def start(folder: Path) -> otp.StartedNode:
    """Starts a node whose accounts have one copy."""
    durable = {"dir": str(folder), "shards": SHARDS}
    backoff = otp.Backoff(stable_after=IDLE_S / 2)  # each kill is a first crash, without a delay
    child = otp.ChildSpec("accounts", NotedAccount, durable=durable, backoff=backoff)
    return otp.start(otp.Supervisor("bank", children=[child]), log="none")


def shard_pid(node: otp.Node) -> int:
    """Returns the process of SHARD."""
    return next(row.pid for row in node.processes() if row.path.endswith(f"/accounts/{SHARD}"))


def wait_until_idle(nodes: Iterable[otp.Node]) -> None:
    """Waits until each copy has read its log. A follower reports its position before that."""
    pids = [shard_pid(node) for node in nodes]

    def is_idle() -> bool:
        before = own_seconds(pids)
        time.sleep(IDLE_S)
        return own_seconds(pids) - before <= IDLE_S * IDLE_SHARE_MAX

    eventually(is_idle, within=REPLAY_S_MAX)


def kill(victim: otp.StartedNode, caller: otp.Node) -> Recovery:
    """Kills SHARD on one node, and makes a change through the same node or another."""
    account = caller.ref(NotedAccount, "accounts", key=KEY, timeout=REPLAY_S_MAX)
    before, pid = account.deposit(1), shard_pid(victim)
    cpu_before = _cpu_by_pid(victim)
    began = time.perf_counter()
    os.kill(pid, signal.SIGKILL)
    after = account.deposit(1)
    elapsed = time.perf_counter() - began
    cpu = sum(used - cpu_before.get(one, 0) for one, used in _cpu_by_pid(victim).items())
    if after != before + 1:
        raise RuntimeError(f"sizes: after a kill, the balance went from {before} to {after}")
    return Recovery(elapsed, cpu)


def _cpu_by_pid(node: otp.StartedNode) -> dict[int, float]:
    top, used = psutil.Process(node.pid), {}
    for process in (top, *top.children(recursive=True)):
        with suppress(OSError):  # it has exited
            used[process.pid] = own_seconds([process.pid])
    return used


def restart(folder: Path, kills: int) -> Recovery:
    """Returns the medians for the single copy in a folder."""
    times = []
    with start(folder) as node:
        for _ in range(kills):
            wait_until_idle([node])
            times.append(kill(node, node))
    return Recovery(median(one.elapsed for one in times), median(one.cpu for one in times))


if __name__ == "__main__":
    print(restart(Path(sys.argv[1]), int(sys.argv[2])).cpu)
