"""`otp on-demand` under a real node."""

from __future__ import annotations

import fcntl
import json
import os
import random
import signal
import socket
import sys
import time
import zlib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import psutil
import pytest

from otp.alerts.process import check
from otp.client.control.status import status
from otp.client.finding import find_run_dir
from otp.client.nodes.control_connection import ControlConnection
from otp.core.node_files.run_marker import relay_lock
from otp.core.requests import NodeInfo, RestartChild, WhyNotReady
from otp.testing import eventually
from tests.otp.programs import SECONDS_MAX, is_one_line, run_otp
from tests.support.ports import free_ports

SERVER = [sys.executable, "-IS", str(Path(__file__).with_name("echo_server.py"))]
PRODUCTION = {"backoff": {"initial": "10ms", "max": "100ms"}, "give_up": "wait 1m"}
"""What the guide advises for each supervisor, with shorter pauses."""


class Lab:
    """A project with a server `model` behind a relay `door`."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.public, self.private, self.second = free_ports(3)
        self.to = f"127.0.0.1:{self.private}"
        self.limits: dict[str, Any] = PRODUCTION

    def group(self, *children: dict[str, Any], id: str = "model") -> dict[str, Any]:
        return {"id": id, "autostart": False, "children": children} | self.limits

    def server(self, **fields: Any) -> dict[str, Any]:
        command = [*SERVER, str(self.private)]
        ready = {"tcp": self.to, "timeout": SECONDS_MAX}
        return {"id": "model", "command": command, "autostart": False, "ready": ready} | fields

    def relay(self, *options: str, path: str = "model", **fields: Any) -> dict[str, Any]:
        command = [sys.executable, "-m", "otp", "on-demand", path, "--to", self.to]
        command += ["--idle", "50ms", *options]
        return {"id": "door", "command": command, "socket": f"127.0.0.1:{self.public}"} | fields

    def write(self, *children: dict[str, Any], **node: str) -> None:
        tree = {"id": "lab", "max_restarts": 9, "node": {"name": "lab", **node}} | self.limits
        (self.folder / "supervisors.yaml").write_text(json.dumps(tree | {"children": children}))

    def run(self, *children: dict[str, Any], **node: str) -> None:
        self.write(*children, **node)
        self.otp("run", "-d")

    def otp(self, *words: str) -> str:
        done = run_otp(*words, cwd=self.folder)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def ask_node(self, request: object, to: str = "node") -> Any:
        with closing(ControlConnection.of(find_run_dir("lab"))) as control:
            return control.ask(request, to=to)

    def row(self, address: str) -> Any:
        return next(row for row in self.ask_node(NodeInfo()) if row.path == f"lab/{address}")

    def warnings(self) -> list[tuple[str, str]]:
        with closing(ControlConnection.of(find_run_dir("lab"))) as control:
            return [(one.kind, one.path) for one in status(control).warnings]

    def notes(self) -> list[str]:
        with closing(ControlConnection.of(find_run_dir("lab"))) as control:
            return [note.partition(":")[0] for note in status(control).notes]

    def wait_for_sleep(self, address: str = "model") -> None:
        eventually(lambda: self.row(address).status == "stopped", within=SECONDS_MAX)

    def wait_for_log(self, text: str) -> None:
        eventually(lambda: text in self.otp("logs", "door"), within=SECONDS_MAX)

    @contextmanager
    def held_start(self) -> Iterator[None]:
        """Starts the server by hand. It becomes ready only after the block."""
        (self.folder / "hold").touch()
        (self.folder / "starts").unlink(missing_ok=True)
        with ThreadPoolExecutor() as threads:
            start = threads.submit(self.ask_node, RestartChild("model"), "/")
            try:
                eventually((self.folder / "starts").exists, within=SECONDS_MAX)
                yield
            finally:
                (self.folder / "hold").unlink()
            start.result()

    def connect(self, port: int = 0) -> socket.socket:
        return socket.create_connection(("127.0.0.1", port or self.public), SECONDS_MAX)

    def ask(self, word: object = "hello") -> tuple[int, str]:
        with self.connect() as sock:
            return exchange(sock, word)

    def closes_clients(self) -> bool:
        with self.connect() as sock:
            return sock.recv(1) == b""


def exchange(sock: socket.socket, word: object = "hello") -> tuple[int, str]:
    """Returns the pid and the folder of the server that answers."""
    sock.sendall(f"{word}\n".encode())
    with sock.makefile() as lines:
        pid, folder, echo = lines.readline().split()
    assert echo == str(word)
    return int(pid), folder


@pytest.fixture
def lab(home: Path, tmp_path: Path) -> Iterator[Lab]:
    yield Lab(tmp_path)
    run_otp("stop", cwd=tmp_path)


def test_a_server_runs_only_while_it_has_clients(lab: Lab) -> None:
    lab.run(lab.server(), lab.relay())
    assert lab.row("model").status == "inactive"

    with lab.connect(), ThreadPoolExecutor(10) as crowd:
        ((pid, _),) = set(crowd.map(lab.ask, range(30)))
    lab.wait_for_sleep()

    assert not psutil.pid_exists(pid)
    assert (lab.folder / "starts").read_text() == "x"
    assert lab.ask_node(WhyNotReady()) == []
    assert lab.ask()[0] != pid


def test_the_command_needs_a_socket(otp_main: Any) -> None:
    is_one_line(otp_main("on-demand", "model", "--to", "./a.sock"), 2, "`socket`")


@pytest.mark.long
def test_no_request_is_lost_around_a_hundred_idle_stops(lab: Lab) -> None:
    lab.run(lab.server(), lab.relay("--idle", "10ms"))
    draw = random.Random(1)

    def ask_after(seconds: float) -> int:
        time.sleep(seconds)  # noqa: TID251 - a random moment, not a wait for an event
        return lab.ask(seconds)[0]

    pids: list[int] = []
    with ThreadPoolExecutor(10) as crowd:
        for _ in range(101):
            # The second group arrives just before, during or just after a stop.
            for pause in (0, draw.uniform(0.005, 0.02)):
                pids += crowd.map(ask_after, [pause + draw.uniform(0, 0.01) for _ in range(10)])
            lab.wait_for_sleep()

    assert len(pids) == 2020
    assert len(set(pids)) > 100
    assert lab.row("door").restarts == 0


@pytest.mark.long
@pytest.mark.parametrize("kind", ["probe", "no probe", "supervisor"])
def test_a_failed_start_closes_the_clients_and_is_logged(lab: Lab, kind: str) -> None:
    (lab.folder / "broken").touch()
    server = lab.server(restart="never")
    if kind == "no probe":
        del server["ready"]
    elif kind == "supervisor":
        server = lab.group(lab.server(autostart=True)) | {"max_restarts": 2, "max_seconds": 600}
    lab.run(server, lab.relay())

    assert all(lab.closes_clients() for _ in range(10))

    assert len((lab.folder / "starts").read_text()) < 10
    lab.wait_for_log("cannot start lab/model")


@pytest.mark.long
@pytest.mark.parametrize("kind", ["program", "replicas", "supervisor"])
def test_the_status_warns_of_a_failed_wake_until_a_start_succeeds(lab: Lab, kind: str) -> None:
    lab.limits = {}
    (lab.folder / "broken").touch()
    servers = {
        "program": lab.server(),
        "replicas": lab.server(replicas=1),
        "supervisor": lab.group(lab.server(autostart=True)),
    }
    lab.run(servers[kind], lab.server(id="without-relay"), lab.relay("--idle", "1h"))
    assert run_otp("start", "without-relay", cwd=lab.folder).returncode == 1
    assert lab.warnings() == []

    assert lab.closes_clients()
    assert lab.warnings() == [("failed_wake", "lab/model")]

    problems = check(find_run_dir("lab"))
    assert len(problems) == 1

    (lab.folder / "broken").unlink()
    with lab.held_start():
        assert lab.warnings() == [("failed_wake", "lab/model")]
        assert check(find_run_dir("lab")) == problems  # so the outage is one alert
    assert lab.warnings() == []

    lab.otp("stop", "model")
    with lab.held_start():
        assert lab.warnings() == []


@pytest.mark.long
@pytest.mark.parametrize("kind", ["no probe", "replicas", "supervisor"])
def test_the_idle_stop_does_not_end_the_warning_of_a_failed_wake(lab: Lab, kind: str) -> None:
    lab.limits = PRODUCTION | {"max_restarts": 2, "max_seconds": 600}  # then it pauses for good
    (lab.folder / "broken").touch()
    servers = {
        "no probe": {name: value for name, value in lab.server().items() if name != "ready"},
        "replicas": lab.server(replicas=1),
        "supervisor": lab.group(lab.server(autostart=True)),
    }
    lab.run(servers[kind], lab.relay())
    failed = [("failed_wake", "lab/model")]

    # The lock of a second relay delays the idle stop.
    with open(relay_lock(find_run_dir("lab"), zlib.crc32(b"lab/model")), "a") as lock:
        fcntl.flock(lock, fcntl.LOCK_SH)
        assert lab.closes_clients()
        eventually(lambda: (lab.folder / "starts").read_text() == "xxx", within=SECONDS_MAX)
        eventually(lambda: failed[0] in lab.warnings(), within=SECONDS_MAX)
        alerts = check(find_run_dir("lab")).keys()
    lab.wait_for_sleep()

    eventually(lambda: lab.warnings() == failed, within=SECONDS_MAX)
    assert check(find_run_dir("lab")).keys() == alerts  # so the outage is one alert

    if kind == "supervisor":
        (lab.folder / "broken").unlink()
        with lab.held_start():
            assert failed[0] in lab.warnings()
    else:
        lab.otp("stop", "model")
    assert failed[0] not in lab.warnings()


@pytest.mark.long
@pytest.mark.parametrize("path", ["lab/model", "lab/model/inner"])
def test_a_kill_at_the_idle_stop_is_a_note_until_a_stop_succeeds(lab: Lab, path: str) -> None:
    script = 'test -e obey || trap "" TERM; exec "$@"'
    server = lab.server(command=["sh", "-c", script, "sh", *SERVER, str(lab.private)])
    server["shutdown"] = "200ms" if path == "lab/model" else "1m"
    if path != "lab/model":
        server = lab.group(server | {"id": "inner", "autostart": True}) | {"shutdown": "200ms"}
    lab.run(server, lab.relay())
    assert lab.ask()
    lab.wait_for_sleep()
    assert lab.notes() == [path]
    assert lab.warnings() == []

    (lab.folder / "obey").touch()
    with lab.held_start():
        assert lab.notes() == [path]
        assert lab.warnings() == []
    assert lab.ask()
    lab.wait_for_sleep()
    assert lab.notes() == []


@pytest.mark.long
@pytest.mark.parametrize("cause", ["kept", "broken"])
def test_a_refused_client_starts_no_idle_timer(lab: Lab, cause: str) -> None:
    lab.run(lab.server(), lab.relay("--idle", "1s"))
    (lab.folder / "broken").touch()
    if cause == "kept":
        lab.otp("stop", "--keep", "model")
    assert lab.closes_clients()
    assert lab.closes_clients()

    (lab.folder / "broken").unlink()
    with lab.held_start():
        time.sleep(1.5)  # noqa: TID251 - no event shows that a timer is not running

    assert lab.row("model").status == "running"


@pytest.mark.long
def test_a_server_that_is_kept_stopped_does_not_wake(lab: Lab) -> None:
    lab.run(lab.server(), lab.relay())

    lab.otp("stop", "--keep", "model")
    assert lab.closes_clients()
    assert not (lab.folder / "starts").exists()

    lab.otp("start", "model")
    assert lab.ask()


@pytest.mark.long
def test_a_client_waits_no_longer_than_the_timeout(lab: Lab) -> None:
    (lab.folder / "hold").touch()
    lab.run(lab.server(), lab.relay("--timeout", "100ms"))

    assert lab.closes_clients()

    (lab.folder / "hold").unlink()
    lab.wait_for_log("waited 0.1 s")
    lab.wait_for_sleep()


@pytest.mark.long
def test_clients_beyond_the_limit_wait_for_their_turn(lab: Lab) -> None:
    lab.run(lab.server(), lab.relay("--max-connections", "1"))

    with lab.connect() as first, lab.connect() as second:
        pid, _ = exchange(first)
        lab.wait_for_log("--max-connections")
        eventually(lambda: psutil.Process(pid).num_threads() == 2)  # one is for `first`
        first.close()
        assert exchange(second)


@pytest.mark.long
def test_clients_are_served_after_a_kill_of_the_server_or_the_relay(lab: Lab) -> None:
    lab.run(lab.server(), lab.relay())

    for victim in ("model", "door"):
        with lab.connect() as sock:
            exchange(sock)
            pid = lab.row(victim).pid
            os.kill(pid, signal.SIGKILL)
            assert sock.recv(1) == b""
            eventually(lambda: not psutil.pid_exists(pid))  # noqa: B023 - it is called at once
            assert lab.ask()
        lab.wait_for_sleep()


@pytest.mark.long
def test_a_supervisor_sleeps_as_a_whole_and_survives_a_new_relay(lab: Lab) -> None:
    database = {"id": "db", "command": ["sleep", "300"]}
    group = lab.group(database, lab.server(autostart=True), id="app")
    lab.write(group, lab.relay(path="lab/app"))
    lab.otp("run", "--wait")

    with lab.connect() as sock:
        exchange(sock)
        pid = lab.row("app/db").pid
        lab.otp("kill", "door")
    lab.wait_for_sleep("app")

    assert not psutil.pid_exists(pid)
    lab.otp("status", "--strict")
    lab.wait_for_log("starting lab/app for a client")
    lab.wait_for_log("stopping lab/app, which is idle")


@pytest.mark.long
def test_replicas_work_on_unix_sockets(lab: Lab, home: Path) -> None:
    lab.to = str(home.parent / "private.sock")
    public = str(home.parent / "public.sock")
    server = lab.server(command=[*SERVER, "fd"], socket=lab.to, replicas=2)
    del server["ready"]
    lab.run(server, lab.relay(socket=public, replicas=2))

    for _ in range(3):
        with socket.socket(socket.AF_UNIX) as sock:
            sock.settimeout(SECONDS_MAX)
            sock.connect(public)
            assert exchange(sock)[0] in (lab.row("model/0").pid, lab.row("model/1").pid)
        lab.wait_for_sleep()


@pytest.mark.long
def test_an_idle_relay_leaves_the_server_to_a_busy_one(lab: Lab) -> None:
    lab.run(lab.server(), lab.relay(), lab.relay(id="other", socket=f"127.0.0.1:{lab.second}"))

    with lab.connect(lab.second) as sock:
        first = exchange(sock)
        assert lab.ask() == first
        lab.otp("restart", "door", "--wait")  # this takes far longer than --idle
        assert exchange(sock) == first
    lab.wait_for_sleep()


@pytest.mark.long
def test_a_deploy_leaves_it_asleep_and_it_wakes_with_the_new_release(lab: Lab) -> None:
    for release in ("one", "two", "three"):
        (lab.folder / release).mkdir()
    (lab.folder / "current").symlink_to("one")
    lab.run(lab.server(cwd="current"), lab.relay(), release="current")
    assert lab.ask()[1] == "one"
    lab.wait_for_sleep()

    lab.otp("deploy", "two")
    assert not (lab.folder / "two/starts").exists()

    # This deploy ends the last connection. An idle stop during its trial would cancel it.
    with lab.connect() as sock, ThreadPoolExecutor() as threads:
        assert exchange(sock)[1] == "two"
        deploy = threads.submit(lab.otp, "deploy", "three")
        assert sock.recv(1) == b""
        sock.close()
        assert lab.ask()[1] == "three"
        deploy.result()
    lab.wait_for_sleep()


@pytest.mark.long
def test_a_reload_puts_a_running_server_behind_a_relay(lab: Lab) -> None:
    lab.run(lab.server(autostart=True))

    lab.write(lab.server(), lab.relay())
    lab.otp("reload", "supervisors.yaml")

    lab.wait_for_sleep()
    assert lab.ask()
    assert lab.row("door").restarts == 0
