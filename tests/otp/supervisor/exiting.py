"""A simulated node whose children exit on demand."""

import time

import pytest

from otp.core import requests
from otp.core.tree import WireSupervisor
from otp.telemetry.health import Facts, assess
from tests.otp.supervisor.test_job_history import Single


@pytest.fixture
def start(monkeypatch):
    """Starts a simulated node, whose clock is also that of `time.time`."""

    def start(*children, **fields):
        node = Single(WireSupervisor("shop", (), max_restarts=100))
        monkeypatch.setattr(time, "time", node.now)
        supervisors = node.parts.supervisors
        supervisors.roots.clear()
        supervisors.start(WireSupervisor("shop", children, max_restarts=100, **fields))
        node.wait(1)
        return node

    return start


def findings(node):
    conditions = node.get(requests.GetConditions())
    return assess(Facts(node.now(), node.get(requests.NodeInfo()), conditions=conditions))


def exits(node, reason, *, every, times, address="web"):
    for _ in range(times):
        node.wait(every)
        node.parts.spawner.exit(node.parts.supervisors.child(address).process, reason)
    node.wait(1)
