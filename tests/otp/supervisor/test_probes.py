"""One try at a time, against peers of every kind, without a process."""

from __future__ import annotations

import os
import socket
from collections.abc import Callable, Iterator, Sequence
from typing import Any, cast
from unittest.mock import Mock

import pytest

from otp.core.loop.reactor import Reactor, Timer
from otp.core.messages import Reason
from otp.core.protocol.frames import Control, WorkerProgressed
from otp.core.system.notify import NotifySocket, notify_ready
from otp.core.text import Target, parse_http, parse_tcp
from otp.core.tree import HealthConfig, WireChild, WireProbe
from otp.supervisor import listeners, probes
from otp.supervisor.probes import (
    STATUS_BYTES_MAX,
    Cancel,
    HealthMonitor,
    NotifyProbe,
    PollingProbe,
    ProbeConnection,
    ResultCallback,
)
from otp.supervisor.spawner import ChildProcess, Spawner
from tests.support.addresses import SILENT, silent_listener
from tests.support.ports import free_ports

ROUNDS_MAX = 200
PAUSE_SECONDS = 0.005


@pytest.fixture
def reactor() -> Iterator[Reactor]:
    made = Reactor()
    yield made
    made.close()


@pytest.fixture
def listener() -> Iterator[socket.socket]:
    with socket.create_server(("127.0.0.1", 0)) as made:
        yield made


def until(reactor: Reactor, done: Callable[[], object]) -> None:
    """Turn the loop until something is so; a timer keeps it from waiting for ever."""
    for _ in range(ROUNDS_MAX):
        if done():
            return
        reactor.after(0.05, lambda: None)
        reactor.run_once()
    raise AssertionError("nothing came of it")


@pytest.mark.parametrize(
    ("answer", "problem"),
    [
        (b"HTTP/1.1 200 OK\r\n\r\n", ""),
        (b"HTTP/1.0 302 Found\r\n\r\n", ""),
        (b"HTTP/1.1 204", ""),
        (b"HTTP/1.1 404 Not Found\r\n", "HTTP status 404 Not Found"),
        (b"HTTP/1.1 100 Continue\r\n", "HTTP status 100 Continue"),
        (b"HTTP/1.1 2x0 OK\r\n", "the response is not HTTP"),
        (b"SSH-2.0-OpenSSH\r\n", "the response is not HTTP"),
        (b"", "the response is not HTTP"),
        (b"\xff" * 2 * STATUS_BYTES_MAX, "the response is not HTTP"),
    ],
)
def test_what_an_http_peer_may_say(
    reactor: Reactor, listener: socket.socket, answer: bytes, problem: str
) -> None:
    heard: list[str] = []
    target = parse_http(f"http://127.0.0.1:{listener.getsockname()[1]}/health")
    ProbeConnection(reactor, target, heard.append, request=b"GET / HTTP/1.1\r\n\r\n")
    peer, _ = listener.accept()
    with peer:
        peer.send(answer)
        peer.shutdown(socket.SHUT_WR)
        until(reactor, lambda: heard)
    assert heard == [problem]


def test_a_try_that_is_ended_says_nothing_and_leaves_nothing(
    reactor: Reactor, listener: socket.socket
) -> None:
    before = os.listdir("/proc/self/fd")
    heard: list[str] = []
    made = ProbeConnection(reactor, Target("127.0.0.1", listener.getsockname()[1]), heard.append)
    made.stop()
    reactor.after(0, lambda: None)
    reactor.run_once()
    assert heard == []
    assert os.listdir("/proc/self/fd") == before


def test_a_port_at_which_nobody_listens_is_refused_later_not_at_once(reactor: Reactor) -> None:
    (port,) = free_ports(1)
    heard: list[str] = []
    ProbeConnection(reactor, Target("127.0.0.1", port), heard.append)
    assert heard == []
    until(reactor, lambda: heard)
    assert heard == ["connection refused"]


@pytest.mark.parametrize("address", ["127.0.0.1", "::1"])
def test_a_server_may_listen_on_any_address_of_localhost(reactor: Reactor, address: str) -> None:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    heard: list[str] = []
    try:
        server = socket.create_server((address, 0), family=family)
    except OSError:
        pytest.skip("this machine has no IPv6")
    with server:
        target = parse_tcp(f"localhost:{server.getsockname()[1]}")
        ProbeConnection(reactor, target, heard.append)
        until(reactor, lambda: heard)
    assert heard == [""]
    ProbeConnection(reactor, target, heard.append)
    until(reactor, lambda: len(heard) == 2)
    assert heard[1] == "connection refused"


def test_a_silent_address_of_localhost_does_not_hide_the_other(
    reactor: Reactor, listener: socket.socket, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("otp.core.text.LOCALHOST", (SILENT, "127.0.0.1"))
    heard: list[str] = []
    port = listener.getsockname()[1]
    with silent_listener(port):
        before = len(os.listdir("/proc/self/fd"))
        ProbeConnection(reactor, Target("localhost", port), heard.append)
        until(reactor, lambda: heard)
        assert len(os.listdir("/proc/self/fd")) <= before
    assert heard == [""]


class FakeMonitor:
    """Runs no command: each reports the next of `answers`, or nothing for None."""

    def __init__(self, reactor: Reactor, answers: list[str | None]) -> None:
        self.reactor = reactor
        self.os_pid = 0
        self.pid_known: Callable[[], None] = lambda: None
        self.line_matched: Callable[[], None] = lambda: None
        self.answers, self.cancelled = answers, 0

    def execute(self, command: Sequence[str], report: ResultCallback) -> Cancel:
        if (answer := self.answers.pop(0)) is not None:
            self.reactor.after(0, lambda: report(answer))
        return self._cancel

    def call(self, codec: int, request: bytes, report: ResultCallback) -> Cancel:
        raise AssertionError("no call was to be made")

    def _cancel(self) -> None:
        self.cancelled += 1


def test_a_poll_tries_until_yes_and_ends_a_try_that_hangs(reactor: Reactor) -> None:
    monitor, heard = FakeMonitor(reactor, ["exit code 1", None, ""]), list[str]()
    probe = WireProbe("exec", command=("check",), interval=0.01, timeout=0.05)
    poll = PollingProbe(cast(HealthMonitor, monitor), probe, heard.append)
    poll.start()
    until(reactor, lambda: len(heard) == 3)
    assert heard == ["exec check: exit code 1", "exec check: no answer within 0.05 s", ""]
    assert monitor.cancelled == 3
    assert poll.problem == ""


def test_an_attempt_of_a_probe_without_a_time_limit_has_time_to_answer(reactor: Reactor) -> None:
    """`timeout: infinity` is 0 here."""
    monitor, heard = FakeMonitor(reactor, [None]), list[str]()
    probe = WireProbe("exec", command=("check",), timeout=0.0)
    poll = PollingProbe(cast(HealthMonitor, monitor), probe, heard.append)
    poll.start()
    until(reactor, lambda: not monitor.answers)
    reactor.after(0, lambda: None)
    reactor.run_once()
    assert heard == []
    poll.stop()


def test_a_program_can_be_ready_before_its_pid_is_known(reactor: Reactor) -> None:
    """The zygote sends the pid after the fork, and the program may be faster."""
    monitor, heard = FakeMonitor(reactor, []), list[str]()
    sock = NotifySocket(reactor, f"@otp-test-{os.getpid()}")
    monitor.notify_socket = lambda: (sock, os.getuid() + 1)
    NotifyProbe(cast(HealthMonitor, monitor), WireProbe("notify"), heard.append)
    notify_ready(sock.path)
    reactor.run_once()
    assert heard == []
    monitor.os_pid = os.getppid()  # the sender is a child of the program
    monitor.pid_known()
    assert heard == [""]
    monitor.os_pid = 2**22 + 1  # another program
    notify_ready(sock.path)
    reactor.run_once()
    assert heard == [""]
    sock.close()


class FakeSpawner:
    """Runs no command; the test reports the result of each."""

    def __init__(self) -> None:
        self.owners: list[Any] = []
        self.ready = 0
        self.reports: list[str] = []

    def report(self, running: ChildProcess, problem: str) -> None:
        self.reports.append(problem)

    def set_ready(self, running: ChildProcess) -> None:
        self.ready += 1

    def kill_late(self, running: ChildProcess, reason: Reason) -> None:
        raise AssertionError(f"killed: {reason}")

    def send(self, running: ChildProcess, message: Control) -> None:
        raise AssertionError(f"sent: {message}")

    def kill(self, running: ChildProcess) -> None:
        """Nothing runs."""

    def spawn(
        self, spec: WireChild, address: str, owner: Any, *, reserved: bool
    ) -> tuple[ChildProcess, None]:
        self.owners.append(owner)
        return ChildProcess(2, "", "", spec, owner), None


class Nobody:
    """An owner that must not be told of anything."""

    def process_started(self, process: ChildProcess) -> None:
        raise AssertionError("started")

    def process_ignored(self, process: ChildProcess) -> None:
        raise AssertionError("ignored")

    def process_exited(self, process: ChildProcess, reason: Reason) -> None:
        raise AssertionError("exited")


def turn(reactor: Reactor, seconds: float) -> None:
    over: list[bool] = []
    reactor.after(seconds, lambda: over.append(True))
    while not over:
        reactor.run_once()


def test_of_a_program_that_dies_before_it_was_ready_nothing_is_asked_any_more() -> None:
    """Its end is where its socket is found closed again. An answer that came later, from whoever
    has taken over its port, would be a start of a process that is gone."""
    reactor, spawner = Reactor(), FakeSpawner()
    probe = WireProbe("exec", command=("check",), interval=PAUSE_SECONDS)
    child = WireChild("x", "program", command=("server",), health=HealthConfig(ready=probe))
    running = ChildProcess(1, "", "root/x", child, Nobody())
    watch = HealthMonitor(running, HealthConfig(ready=probe), cast(Spawner, spawner), reactor)
    watch.forked()
    watch.initialised()
    turn(reactor, 0)
    assert len(spawner.owners) == 1
    spawner.owners[0].process_exited(running, Reason("crash", "exit code 1"))
    watch.initialised()
    watch.stop()
    turn(reactor, 4 * PAUSE_SECONDS)
    assert (len(spawner.owners), spawner.ready) == (1, 0)
    reactor.close()


def watched(reactor: Reactor, probe: WireProbe) -> tuple[HealthMonitor, FakeSpawner]:
    spawner, config = FakeSpawner(), HealthConfig(ready=probe)
    running = ChildProcess(1, "", "x", WireChild("x", "program", health=config), Nobody())
    watch = HealthMonitor(running, config, cast(Spawner, spawner), reactor)
    watch.initialised()
    return watch, spawner


def test_a_server_outside_the_node_is_named_and_delays_the_probe(
    reactor: Reactor, listener: socket.socket, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(listeners, "subtree", lambda pid: ())  # so this process is outside
    monkeypatch.setattr(probes, "TAKEN_PORT_SECONDS", 0.1)
    port, begun = listener.getsockname()[1], reactor.now()
    _, spawner = watched(reactor, WireProbe("tcp", f"localhost:{port}"))
    (report,) = spawner.reports
    assert f"(pid {os.getpid()}) already listens on port {port}" in report
    until(reactor, lambda: spawner.ready)
    assert reactor.now() - begun >= 0.1

    monkeypatch.setattr(probes, "TAKEN_PORT_SECONDS", 1000.0)
    watch, spawner = watched(reactor, WireProbe("http", f"http://localhost:{port}", timeout=0.001))
    turn(reactor, PAUSE_SECONDS)
    assert watch.waits_for_ready, "the wait is no timeout"
    watch.stop()


def test_a_server_of_the_node_or_on_another_address_delays_nothing(
    reactor: Reactor, listener: socket.socket
) -> None:
    port = listener.getsockname()[1]
    _, spawner = watched(reactor, WireProbe("tcp", f"127.0.0.1:{port}"))
    until(reactor, lambda: spawner.ready)
    assert spawner.reports == []
    assert listeners.on_port(["127.0.0.1"], port) and not listeners.on_port(["127.0.0.2"], port)


@pytest.mark.parametrize(("probe_begun", "deadline"), [(0, 19.0), (1, 15.0)])
def test_progress_extends_a_liveness_probe_only_while_it_is_queued(
    probe_begun: int, deadline: float
) -> None:
    now = 0.0
    timers: list[Timer] = []

    def after(seconds: float, callback: Callable[[], None]) -> Timer:
        timers.append(Timer(now + seconds, callback))
        return timers[-1]

    config = HealthConfig(liveness=WireProbe("call", timeout=5.0, interval=10.0))
    running = ChildProcess(1, "", "root/x", WireChild("x", health=config), Nobody())
    monitor = HealthMonitor(running, config, Mock(), Mock(after=after))
    monitor.started()
    now = 10.0
    attempt = timers.pop().callback
    assert attempt is not None
    attempt()
    now = 14.0
    monitor.received(WorkerProgressed(probe_begun))
    assert [timer.at for timer in timers if timer.callback] == [deadline]


def test_a_line_that_arrives_after_the_exit_is_ignored(reactor):
    watch, spawner = watched(reactor, WireProbe("log", target="Listening"))
    watch.stop()

    watch.line_matched()

    assert spawner.ready == 0
