"""EXTEND_TIMEOUT_USEC, with a real socket and a clock that the test moves."""

from __future__ import annotations

import os
import socket
import sys
from contextlib import closing
from unittest.mock import Mock

import pytest

import otp
from otp.core.loop.reactor import Reactor
from otp.core.system import notify
from otp.core.tree import HealthConfig, WireChild, WireProbe
from otp.supervisor.notify_sockets import NotifySockets
from otp.supervisor.probes import EXTENDED_SECONDS_MAX, HealthMonitor
from otp.supervisor.spawner import ChildProcess

TIMEOUT = 30


class Start:
    """The start of a program with `ready: notify`."""

    def __init__(self, reactor, folder):
        self.time = 1000.0
        self.reactor = reactor
        reactor.now = lambda: self.time
        self.spawner = Mock(notify_sockets=NotifySockets(reactor, str(folder)))
        config = HealthConfig(ready=WireProbe("notify", timeout=TIMEOUT))
        self.process = ChildProcess(1, "", "x", WireChild("x", "program", health=config), Mock())
        self.monitor = HealthMonitor(self.process, config, self.spawner, reactor)
        self.monitor.initialised()

    def send(self, text):
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
            sock.sendto(text.encode(), self.monitor.notify_path)
        self.survives(0)

    def extend(self, seconds):
        self.send(f"STATUS=loading\nEXTEND_TIMEOUT_USEC={seconds * 10**6}\n")

    def survives(self, seconds):
        self.time += seconds
        self.reactor.after(0, lambda: None)
        self.reactor.run_once()
        return not self.spawner.kill_late.called


@pytest.fixture
def start(tmp_path, monkeypatch):
    monkeypatch.setattr(notify, "PUBLIC_FOLDER", str(tmp_path))
    with closing(Reactor()) as reactor:
        made = Start(reactor, tmp_path)
        yield made
        made.spawner.notify_sockets.close()


def test_a_program_that_keeps_asking_for_time_becomes_ready(start):
    for _ in range(10):
        start.extend(20)
        assert start.survives(15)
    start.send("READY=1")
    assert start.spawner.set_ready.called
    assert start.survives(1000)


def test_a_program_that_stops_asking_is_killed(start):
    start.extend(50)
    assert start.survives(TIMEOUT)
    assert start.survives(19)
    assert not start.survives(2)
    assert "21.0 s more for EXTEND_TIMEOUT_USEC" in start.spawner.kill_late.call_args.args[1].text


def test_an_extension_never_shortens_the_wait(start):
    start.extend(1)
    assert start.survives(TIMEOUT - 1)
    start.extend(50)
    start.extend(1)
    assert start.survives(49)


def test_extensions_have_a_limit(start):
    start.send(f"EXTEND_TIMEOUT_USEC={2**64 - 1}")
    assert start.survives(TIMEOUT)
    assert start.survives(EXTENDED_SECONDS_MAX - 1)
    assert not start.survives(2)


@pytest.mark.parametrize("value", ["", "-1", "inf", "1e9", "9" * 400])
def test_an_invalid_extension_is_ignored(start, value):
    start.send(f"EXTEND_TIMEOUT_USEC={value}")
    assert not start.survives(TIMEOUT + 1)


@pytest.mark.parametrize("is_descendant", [True, False])
def test_of_other_users_only_the_program_s_descendants_can_extend(start, is_descendant):
    start.monitor._readiness._uid = os.getuid() + 1
    start.extend(50)
    start.process.os_pid = os.getppid() if is_descendant else 2**22 + 1
    start.monitor.pid_known()
    assert start.survives(TIMEOUT + 1) == is_descendant


SLOW_START = """
import os, socket, time
sock = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
sock.connect(os.environ["NOTIFY_SOCKET"].replace("@", "\\0"))
sock.send(b"EXTEND_TIMEOUT_USEC=60000000")
time.sleep(4)
sock.send(b"READY=1")
time.sleep(1000)
"""


@pytest.mark.long
def test_a_real_program_starts_after_its_timeout(otp_start):
    command = [sys.executable, "-S", "-c", SLOW_START]
    child = otp.ChildSpec("slow", command=command, ready={"notify": True, "timeout": 3})
    node = otp_start(otp.Supervisor("root", [child]))
    assert [one.state for one in node.which_children()] == ["running"]
