"""Calls keep their time limits, whatever a server or the mailroom does meanwhile."""

from __future__ import annotations

import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

import otp
import tests.system.odd_workers as odd
from tests.otp.counters import Add, Counter
from tests.support.shared_node import Grow
from tests.system.help import freeze

THREADS = 150


@pytest.mark.long
def test_a_server_cannot_switch_off_its_call_timeout(on_shared_node: Grow) -> None:
    """It changes the alarm of its process, as some libraries do."""
    node = on_shared_node(otp.Supervisor("root", [otp.Pool("pool", odd.Alarmed, size=1)]))
    with pytest.raises(otp.ServerDown, match="killed: a call took longer than `call_timeout`"):
        node.call("pool", True)
    assert node.call("pool", False) is False


@pytest.mark.long
def test_many_threads_wait_for_a_busy_mailroom(on_shared_node: Grow) -> None:
    """The backlog of its socket is full, so the kernel refuses some of them at first."""
    node = on_shared_node(otp.Supervisor("root", [otp.ChildSpec("counter", Counter)]))
    freeze(node, "mailroom")
    with ThreadPoolExecutor(THREADS) as threads:
        calls = [threads.submit(node.call, "counter", Add(1), timeout=30) for _ in range(THREADS)]
        with pytest.raises(otp.CallTimeout):
            node.call("counter", Add(1), timeout=0.3)
        node.kill("mailroom", signal=signal.SIGCONT)
        assert sorted(call.result() for call in calls)[-1] >= THREADS
