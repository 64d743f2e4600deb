"""Children that must be ready, stay alive and answer: programs and workers, and what kills them."""

from __future__ import annotations

import os
import signal
import socket
import sys
from pathlib import Path
from typing import Any

import pytest

import otp
from otp.client.nodes.expect import Wanted
from otp.testing import Expect, eventually
from tests.support.gate import Gate
from tests.support.ports import free_ports
from tests.support.shared_node import Grow
from tests.system import odd_workers as odd
from tests.system import workers as w
from tests.system.help import (
    PATIENCE_SECONDS,
    assert_gone,
    leaves_nothing,
    lines,
    row,
    start_problem,
)
from tests.system.processes import care_workers as care

SERVER = """
import pathlib, socket, sys, time
port, mood = int(sys.argv[1]), pathlib.Path(sys.argv[2])
while not mood.exists():
    time.sleep(0.005)
with socket.create_server(("127.0.0.1", port)) as server:
    while True:
        connection, _ = server.accept()
        with connection:
            while connection.recv(1000) and mood.read_text() == "silence":
                pass
            connection.send(f"HTTP/1.1 {mood.read_text()}\\r\\n\\r\\n".encode())
"""
SLEEP = ["sleep", "300"]
FINE = "200 OK"


def server(id: str, port: int, mood: Path, **more: Any) -> otp.ChildSpec:
    command = [sys.executable, "-I", "-S", "-c", SERVER, str(port), str(mood)]
    return otp.ChildSpec(id, command=command, **more)


def tree(*children: otp.ChildSpec | otp.Supervisor) -> otp.Supervisor:
    return otp.Supervisor("root", children, max_restarts=100)


@pytest.fixture
def port() -> int:
    return free_ports(1)[0]


@pytest.fixture
def mood(tmp_path: Path) -> Path:
    """What a SERVER answers; without this file it does not even listen."""
    file = tmp_path / "mood"
    file.write_text(FINE)
    return file


# ---------------------------------------------------------------- ready


def test_what_depends_on_a_killed_database_starts_when_it_is_ready_again(
    on_shared_node: Grow, otp_expect: Expect, port: int, mood: Path
) -> None:
    db = server("db", port, mood, ready={"tcp": f"127.0.0.1:{port}"})
    app = otp.ChildSpec("app", care.Patient, args={"port": port})
    shop = otp.Supervisor("shop", [db, app], strategy="rest_for_one", max_restarts=100)
    node = on_shared_node(tree(shop))
    mood.unlink()
    with otp_expect(
        node,
        (otp.ChildExited, "root/shop/db"),
        (otp.ChildExited, "root/shop/app"),
        (otp.ChildStarted, "root/shop/db"),
        (otp.ChildStarted, "root/shop/app"),
        never=[otp.ChildStartFailed],
    ) as seen:
        node.kill("shop/db")
        eventually(lambda: row(node, "root/shop/db").state == "unready")
        assert row(node, "root/shop/app").state == "undefined"
        mood.write_text(FINE)
    times = [report.at for report in seen.reports]
    assert times == sorted(times)


def test_a_job_finishes_before_the_next_child_starts(on_shared_node: Grow, tmp_path: Path) -> None:
    file = str(tmp_path / "done")
    table = tmp_path / "table"
    node = on_shared_node(
        tree(
            otp.ChildSpec("migrate", care.migrate, args={"file": file}, ready="exit"),
            otp.ChildSpec("create", command=["cp", file, str(table)], ready="exit"),
            otp.ChildSpec("web", care.must_exist, args={"file": str(table)}),
        )
    )
    states = {path: row(node, f"root/{path}").state for path in ("migrate", "create", "web")}
    assert states == {"migrate": "undefined", "create": "undefined", "web": "running"}
    assert row(node, "root/create").last_exit == "normal"


@pytest.mark.long
def test_a_failed_job_is_a_failed_start(tmp_path: Path) -> None:
    marker = tmp_path / "started"
    job = otp.ChildSpec("migrate", command=["sh", "-c", "exit 3"], ready="exit")
    following = otp.ChildSpec("web", command=["touch", str(marker)])
    with pytest.raises(otp.StartError, match="root/migrate: crash: exit code 3"):
        otp.start(tree(job, following))
    assert not marker.exists()


@pytest.mark.long
def test_a_job_that_takes_too_long_is_killed() -> None:
    job = otp.ChildSpec("migrate", command=SLEEP, ready={"exit": True, "timeout": 0.2})
    with pytest.raises(otp.StartError, match=r"not ready after 0\.2 s: it still runs"):
        otp.start(tree(job))


@pytest.mark.long
@pytest.mark.parametrize(
    ("how", "answer", "why"),
    [
        (
            {"http": "http://127.0.0.1:{}/x"},
            "503 No",
            "http http://127.0.0.1:{}/x: HTTP status 503 No",
        ),
        ({"http": "http://127.0.0.1:{}"}, "silence", "http http://127.0.0.1:{}: "),
        ({"exec": ["/bin/sh", "-c", "exit $CODE"]}, FINE, "exec /bin/sh -c exit $CODE: exit code"),
        ({"exec": ["no-such-thing"]}, FINE, "exec no-such-thing: cannot run no-such-thing: No"),
        ({"tcp": "127.0.0.1:1"}, FINE, "tcp 127.0.0.1:1: connection refused"),
    ],
    ids=["an error", "silence", "exit code", "no such probe", "nobody listens"],
)
def test_a_program_that_is_never_ready_says_why(
    on_shared_node: Grow, port: int, mood: Path, how: dict[str, Any], answer: str, why: str
) -> None:
    mood.write_text(answer)
    ready = {key: value.format(port) if key == "http" else value for key, value in how.items()}
    node = on_shared_node(tree(server("probed", port, mood, ready={"tcp": f"127.0.0.1:{port}"})))
    spec = otp.ChildSpec("x", command=SLEEP, ready=ready | {"timeout": 1}, env={"CODE": "4"})
    text = start_problem(node, spec)
    assert f"root/x: killed: not ready after 1 s: {why.format(port)}" in text
    assert "no answer" in text or answer != "silence"


@pytest.mark.long
def test_the_node_answers_while_what_it_probes_is_silent(
    on_shared_node: Grow, otp_expect: Expect, port: int, mood: Path
) -> None:
    silent = server("x", port, mood, ready={"http": f"http://127.0.0.1:{port}/health"})
    node = on_shared_node(tree(otp.ChildSpec("counter", w.Counter), silent))
    mood.write_text("silence")
    with otp_expect(node, (otp.ChildStartFailed, "root/x"), (otp.ChildStarted, "root/x")) as seen:
        node.kill("x")
        eventually(lambda: row(node, "root/x").state == "unready")
        assert node.call("counter", w.Pid()) > 0
        mood.write_text("302 Found")
        node.kill("x", signal=signal.SIGTERM)
    failed, started = seen.reports
    assert isinstance(failed, otp.ChildStartFailed), "it died while it was probed"
    assert failed.reason == otp.Reason("crash", "killed by SIGTERM")
    assert isinstance(started, otp.ChildStarted)
    assert started.restarts == 1


@pytest.mark.long
def test_a_probe_that_hangs_is_killed_with_all_that_it_started(tmp_path: Path) -> None:
    file = tmp_path / "pids"
    script = f"sleep 300 & echo $! >>{file}; echo $$ >>{file}; exec sleep 300"
    ready = {"exec": ["/bin/sh", "-c", script], "timeout": 0.4}
    with (
        leaves_nothing(),
        pytest.raises(otp.StartError, match=r"not ready after 0\.4 s: exec /bin/sh"),
    ):
        otp.start(tree(otp.ChildSpec("x", command=SLEEP, ready=ready)))
    assert len(list(lines(file))) >= 2
    assert_gone(map(int, lines(file)))


def test_a_program_without_a_port_is_ready_after_a_time(on_shared_node: Grow) -> None:
    node = on_shared_node(tree())
    failing = otp.ChildSpec("x", command=["/bin/sh", "-c", "exit 3"], ready={"after": "1m"})
    assert start_problem(node, failing) == "root/x: crash: exit code 3"
    node.start_child("/", otp.ChildSpec("x", command=SLEEP, ready={"after": "10ms"}))
    assert row(node, "root/x").state == "running"


@pytest.mark.parametrize("way", ["call", "notify"])
def test_a_worker_is_ready_when_it_says_so(on_shared_node: Grow, tmp_path: Path, way: str) -> None:
    file = tmp_path / "well"
    file.touch()
    if way == "call":
        spec = otp.ChildSpec(
            "x", care.Patient, args={"file": str(file)}, ready={"call": care.Healthy}
        )
    else:
        spec = otp.ChildSpec("x", odd.notifies, args={"file": str(file)}, ready="notify")
    node = on_shared_node(tree(spec))
    file.unlink()
    with node.expect(otp.ChildStarted, "root/x", never=[otp.ChildStartFailed]):
        node.kill("x")
        eventually(lambda: row(node, "root/x").state == "unready")
        file.touch()


@pytest.mark.long
@pytest.mark.skipif(os.geteuid() != 0, reason="only root becomes another user")
def test_another_user_can_say_that_it_is_ready(on_shared_node: Grow) -> None:
    """Who may not even look into the node's folder."""
    spec = otp.ChildSpec("x", odd.notifies, args={"file": "/"}, ready="notify", user="65534")
    node = on_shared_node(tree(spec))
    assert row(node, "root/x").state == "running"


def test_an_init_that_never_returns_is_ended(on_shared_node: Grow, gate: Gate) -> None:
    spec = otp.ChildSpec("x", odd.HangsInInit, args={"gate": gate}, start_timeout=0.1)
    text = "root/x: killed: __init__ did not return within 0.1 s (start_timeout)"
    assert start_problem(on_shared_node(tree()), spec) == text


# ---------------------------------------------------------------- alive


@pytest.mark.long
@pytest.mark.parametrize("way", ["http", "exec", "call"])
def test_what_is_not_alive_any_more_is_restarted(
    on_shared_node: Grow, way: str, port: int, mood: Path
) -> None:
    url = f"http://127.0.0.1:{port}/"
    how: Any = {"http": url, "exec": ["grep", "200", str(mood)], "call": care.Healthy}[way]
    alive = {way: how, "interval": 0.05, "failures": 2}
    if way == "http":
        spec = server("x", port, mood, ready={"tcp": f"127.0.0.1:{port}"}, liveness=alive)
    else:
        spec = otp.ChildSpec("x", care.Patient, args={"file": str(mood)}, liveness=alive)
    node = on_shared_node(tree(spec))
    with node.expect(otp.ChildStarted, "root/x"):
        with node.expect(otp.ChildExited, "root/x") as exited:
            mood.write_text("500 Sorry") if way != "call" else mood.unlink()
        mood.write_text(FINE)
    reason = exited.report.reason
    assert reason.kind == "killed"
    assert reason.text.startswith(f"liveness probe failed: {way}")
    assert reason.text.endswith("(2 times in a row)")


def test_a_port_that_is_not_open_any_more_is_a_sign_of_death(on_shared_node: Grow) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        alive = {"tcp": address, "interval": 0.05, "failures": 1}
        spec = otp.ChildSpec("x", command=SLEEP, liveness=alive, restart="temporary")
        node = on_shared_node(tree(spec))
        with node.expect(otp.ChildExited, "root/x") as exited:
            listener.close()
    assert exited.report.reason.text == f"liveness probe failed: tcp {address}: connection refused"


@pytest.mark.parametrize("how", ["frozen", "in a handler"])
def test_a_hung_worker_is_killed_and_restarted(
    on_shared_node: Grow, otp_expect: Expect, how: str
) -> None:
    node = on_shared_node(tree(otp.ChildSpec("x", w.Counter, heartbeat=1)))
    with otp_expect(node, (otp.ChildExited, "root/x"), (otp.ChildStarted, "root/x")) as seen:
        if how == "frozen":
            node.freeze("x")
        else:
            node.hang("x")
    exited = seen.reports[0]
    assert isinstance(exited, otp.ChildExited)
    assert exited.reason == otp.Reason("killed", "no heartbeat within 1 s")


@pytest.mark.long
def test_a_worker_that_waits_for_a_reply_is_not_hung(on_shared_node: Grow) -> None:
    """Its loop goes on, and its wait has a deadline of its own."""
    spec = otp.ChildSpec("x", care.Waits, heartbeat=1)
    node = on_shared_node(tree(spec, otp.ChildSpec("y", w.Counter)))
    with node.expect_none((otp.ChildExited, "root/x")):
        node.freeze("y")
        assert node.call("x", care.Healthy(), timeout=PATIENCE_SECONDS) is False


@pytest.mark.long
@pytest.mark.parametrize("part", ["mailroom", "zygote"])
def test_the_nodes_own_parts_are_looked_after(part: str, otp_expect: Expect) -> None:
    spec = tree(otp.ChildSpec("counter", w.Counter))
    with otp.start(spec, heartbeat=1) as node:
        pid = node.call("counter", w.Pid())
        signs: dict[str, Wanted] = {
            "mailroom": (otp.ChildStarted, "otp/mailroom"),
            "zygote": (otp.NodeFault, None),
        }
        with otp_expect(node, signs[part]):
            node.kill(part, signal=signal.SIGSTOP)
        eventually(lambda: row(node, "root/counter").state == "running")
        assert node.call("counter", w.Pid()) == pid
        with node.expect(otp.ChildStarted, "root/counter"):
            node.kill("counter")
