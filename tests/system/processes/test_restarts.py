"""Restarts that wait, children without which nothing makes sense, and many of one kind."""

from __future__ import annotations

import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import otp
from otp.client.nodes.control_connection import ControlConnection
from otp.client.nodes.run_dir import RUNS_DIR
from otp.spec.encode import start_child
from otp.testing import Expect, Start, eventually
from tests.otp.programs import environ, run_otp
from tests.support.shared_node import Grow
from tests.system import odd_workers as odd
from tests.system import workers as w
from tests.system.help import leaves_nothing, lines, row

SH = "/bin/sh"
SECONDS_MAX = 30
PATHS = tuple(f"root/{id}" for id in ("shop", "gone", "lost", "migrate", "web"))


def sh(id: str, script: str, **more: Any) -> otp.ChildSpec:
    return otp.ChildSpec(id, command=[SH, "-c", script], **more)


# ---------------------------------------------------------------- backoff


def test_restarts_wait_longer_and_longer(on_shared_node: Grow, otp_expect: Expect) -> None:
    backoff = {"initial": 0.05, "factor": 2, "max": 0.1, "jitter": 0}
    child = otp.ChildSpec("a", w.Counter, backoff=backoff)
    node = on_shared_node(otp.Supervisor("root", [child], max_restarts=100))
    kinds: list[Any] = []
    for seconds in (None, 0.05, 0.1, 0.1):
        with otp_expect(
            node,
            (otp.ChildExited, "root/a"),
            *([(otp.RestartDelayed, "root/a")] if seconds else []),
            (otp.ChildStarted, "root/a"),
        ) as seen:
            node.kill("a")
        kinds += [r.seconds for r in seen.reports if isinstance(r, otp.RestartDelayed)]
        assert seen.reports[-1].at - seen.reports[0].at >= (seconds or 0)
    assert kinds == [0.05, 0.1, 0.1]


@pytest.mark.long
def test_who_waits_is_shown_can_be_told_to_stay_down_and_holds_up_no_shutdown(
    on_shared_node: Grow,
) -> None:
    default = otp.Backoff(initial="1m", max="1h", jitter=0)
    group = otp.Supervisor(
        "group",
        [otp.ChildSpec("a", w.Counter), otp.ChildSpec("b", w.Counter)],
        strategy="one_for_all",
        max_restarts=100,
        backoff=default,
    )
    node = on_shared_node(otp.Supervisor("root", [group]))
    with node.expect(otp.ChildStarted, "root/group/b"):
        node.kill("group/a")
    with node.expect(otp.RestartDelayed, "root/group/a"):
        node.kill("group/a")
    waiting = row(node, "root/group/a")
    assert waiting.state == "restarting" and waiting.next_start > waiting.started
    assert row(node, "root/group/b").state == "undefined", "its strategy stopped it at once"
    node.terminate_child("group", "a")
    assert row(node, "root/group/a").next_start == 0
    node.restart_child("group", "a")
    with node.expect(otp.ChildStarted, "root/group/b"):  # a start by request ends the backoff
        node.kill("group/a")


@pytest.mark.long
def test_a_lost_zygote_ends_the_waiting(otp_start: Start) -> None:
    """The tree is started again at once, and nobody starts the child once more when it is over."""
    child = otp.ChildSpec("a", w.Counter, backoff={"initial": "300ms", "jitter": 0})
    node = otp_start(otp.Supervisor("root", [child], max_restarts=100))
    with node.expect(otp.ChildStarted, "root/a"):
        node.kill("a")
    with node.expect(otp.RestartDelayed, "root/a"):
        node.kill("a")
    with node.expect(otp.ChildStarted, "root/a"):
        node.kill("zygote")
    with node.expect_none((otp.ChildStarted, "root/a"), within=0.4):
        assert row(node, "root/a").state == "running"


@pytest.mark.long
def test_give_up_can_wait(on_shared_node: Grow, otp_expect: Expect) -> None:
    children = [otp.ChildSpec("a", w.Counter), otp.ChildSpec("b", w.Counter)]
    pool = otp.Supervisor("pool", children, max_restarts=0, give_up="wait 200ms")
    node = on_shared_node(otp.Supervisor("root", [pool]))
    pid = node.call("pool/b", w.Pid())
    path = "root/pool/a"
    with otp_expect(
        node, (otp.RestartDelayed, path), (otp.ChildStarted, path), never=[otp.GaveUp]
    ) as seen:
        node.kill("pool/a")
    delayed = seen.reports[0]
    assert isinstance(delayed, otp.RestartDelayed)
    assert delayed.seconds == 0.2
    assert delayed.text == "a: more than 0 restarts in 5 s (max_restarts, max_seconds)"
    assert node.call("pool/b", w.Pid()) == pid


# ---------------------------------------------------------------- essential


@pytest.mark.long
@pytest.mark.parametrize(
    ("child", "code"),
    [
        ("command: [sh, -c, 'exit 7'], restart: temporary", 7),
        ("command: [sh, -c, 'exit 78'], ready: {after: 1m}", 78),
        ("command: [sh, -c, 'exit 0'], restart: transient", 0),
        ("command: [sh, -c, 'kill -TERM $$'], restart: temporary", 143),
        ("command: [sh, -c, 'exit 5']", 5),
        ("start: 'job:fails', restart: temporary", 1),
        ("start: 'job:returns', restart: transient", 0),
        ("command: [sh, -c, 'exit 0'], ready: {after: 1m}", 1),
        ("command: [/no/such/program]", 127),
    ],
    ids=[
        "exit code",
        "before it is ready",
        "normal end",
        "a signal",
        "restarted too often",
        "a crash",
        "a function",
        "no success before it is ready",
        "not executed",
    ],
)
def test_a_container_gets_the_exit_code_of_what_is_essential(
    tmp_path: Path, child: str, code: int
) -> None:
    (tmp_path / "job.py").write_text(
        "def fails() -> None:\n    raise ValueError('no')\ndef returns() -> None:\n    pass\n"
    )
    end = "trap 'echo stopped >> stopped; exit' TERM; echo up > up; while :; do sleep 0.02; done"
    other = f'{{id: other, command: [sh, -c, "{end}"], ready: {{exec: [test, -e, up]}}}}'
    last = f"{{id: job, {child}, essential: true}}"
    tree = f"id: root\nchildren:\n  - {other}\n  - {last}\n"
    (tmp_path / "tree.yaml").write_text(tree)
    command = [sys.executable, "-m", "otp", "run", "tree.yaml"]
    with tempfile.TemporaryDirectory(prefix="otp") as runs:  # the path of a socket must be short
        ran = subprocess.run(
            command, cwd=tmp_path, env={**environ(), RUNS_DIR: runs}, capture_output=True,
            text=True, timeout=SECONDS_MAX, check=False,
        )  # fmt: skip
    assert ran.returncode == code, ran.stderr
    assert "root/job: essential child exited" in ran.stderr
    assert list(lines(tmp_path / "stopped")) == ["stopped"], "in order, not killed"


@pytest.mark.long
def test_an_essential_supervisor_that_gives_up_ends_the_node(tmp_path: Path) -> None:
    inner = otp.Supervisor("db", [otp.ChildSpec("a", w.Counter)], max_restarts=0, essential=True)
    with leaves_nothing(), otp.start(otp.Supervisor("root", [inner], max_restarts=100)) as node:
        with node.expect(otp.EssentialEnded, "root/db") as ended:
            node.kill("db/a")
        assert node.process.wait(SECONDS_MAX) == 1
    assert ended.report.exit_code == 1


# ---------------------------------------------------------------- replicas


@pytest.mark.long
def test_replicas_know_which_they_are_and_keys_lead_to_them(
    otp_start: Start, otp_expect: Expect, tmp_path: Path
) -> None:
    program = "echo {replica} $OTP_REPLICA $OTP_REPLICAS >{replica}; exec sleep 300"
    tree = otp.Supervisor(
        "root",
        [
            otp.ChildSpec("pool", odd.Which, replicas=3),
            sh("web", program, replicas=2, cwd=str(tmp_path), restart="transient"),
        ],
        max_restarts=100,
    )
    pool = otp.TopologySpec("otp:Replicas", {"replicas": 3})
    node = otp_start(tree, topologies={"pool": pool})
    assert [node.call(f"pool/{index}", w.Pid()) for index in range(3)] == [0, 1, 2]
    for key in ("a", "b", "customer-17", "é"):
        expected = int(otp.replica("pool", key, 3).rpartition("/")[2])
        assert node.call(otp.Via("pool", key), w.Pid()) == expected
    eventually(lambda: len(list(tmp_path.iterdir())) == 2)
    eventually(lambda: list(lines(tmp_path / "1")) == ["1 1 2"])
    with otp_expect(node, (otp.ChildStarted, "root/pool/1"), never=[(otp.GaveUp, None)]):
        node.kill("pool/1")
    assert node.call("pool/1", w.Pid()) == 1


@pytest.mark.long
def test_if_one_replica_does_not_start_none_is_left() -> None:
    script = "test $OTP_REPLICA != 1 && exec sleep 300; exit 3"
    ready = {"exec": [SH, "-c", "test {replica} != 1"], "timeout": 5}
    tree = otp.Supervisor("root", [sh("x", script, replicas=3, ready=ready)])
    with leaves_nothing(), pytest.raises(otp.StartError, match="root/x/1: crash: exit code 3"):
        otp.start(tree)


def test_a_new_child_has_no_restarts_of_a_deleted_one(on_shared_node):
    spec = otp.ChildSpec("web", command=["sleep", "1000"])
    node = on_shared_node(otp.Supervisor("root", children=[spec]))
    with node.expect(otp.ChildStarted, "root/web") as started:
        node.kill("web")
    assert started.report.restarts == 1
    node.terminate_child("/", "web")
    node.delete_child("/", "web")
    node.start_child("/", spec)
    assert (row(node, "root/web").restarts, row(node, "root/web").last_exit) == (0, "")


# ---------------------------------------------------------------- one bad program


def test_siblings_of_a_child_that_is_not_ready_restart_and_stop(
    on_shared_node: Grow, tmp_path: Path
) -> None:
    node = on_shared_node(otp.Supervisor("root", [sh("cache", "exec sleep 300")]))
    file = tmp_path / "ready"
    slow = sh("slow", "exec sleep 300", ready={"exec": ["test", "-e", str(file)]})
    with ThreadPoolExecutor(1) as pool:
        other = ControlConnection.of(node.run_dir)  # requests of one `Node` wait for each other
        started = pool.submit(other.ask, start_child(slow), to="/")
        unready = ("root/slow", "unready")
        eventually(lambda: unready in [(one.path, one.state) for one in node.processes()])
        with node.expect(otp.ChildStarted, "root/cache"):
            node.kill("cache")
        node.terminate_child("/", "cache")
        assert row(node, "root/cache").state == "undefined"
        assert not started.done()
        file.touch()
        assert started.result(SECONDS_MAX).pid == row(node, "root/slow").pid
    other.close()


def test_a_program_that_does_not_start_stops_no_other(otp_start: Start, tmp_path: Path) -> None:
    children = [
        sh("shop", "exec sleep 300"),
        otp.ChildSpec("gone", command=["/no/such/program"]),
        otp.ChildSpec("lost", command=["sleep", "300"], cwd="/no/such/folder"),
        sh("migrate", "exit 3", ready="exit"),
        sh("web", "exec sleep 300"),
    ]
    node = otp_start(otp.Supervisor("root", children, give_up="wait 1m", max_restarts=0))
    eventually(lambda: row(node, "root/migrate").state == "restarting")
    assert {one.path: (one.state, one.last_exit) for one in map(partial(row, node), PATHS)} == {
        "root/shop": ("running", ""),
        "root/gone": (
            "restarting",
            "crash: cannot run /no/such/program: No such file or directory",
        ),
        "root/lost": (
            "restarting",
            "crash: cannot change to the folder /no/such/folder: No such file or directory",
        ),
        "root/migrate": ("restarting", "crash: exit code 3"),
        "root/web": ("undefined", ""),
    }
    assert row(node, "root/web").waits


# ---------------------------------------------------------------- a group that cannot start


@pytest.mark.long
@pytest.mark.parametrize("strategy", ["rest_for_one", "one_for_all"])
@pytest.mark.parametrize("end", ["repair", "stop"])
def test_a_group_that_retries_holds_up_its_caller_but_no_stop(otp_start, tmp_path, strategy, end):
    folder = tmp_path / "missing"
    children = [sh("a", "exec sleep 1000", cwd=str(folder)), sh("b", "exec sleep 1000")]
    group = otp.Supervisor("group", children, strategy=strategy, give_up="wait 0.1s")
    node = otp_start(otp.Supervisor("root", []))

    with ThreadPoolExecutor(1) as threads:
        start = threads.submit(node.start_child, "/", otp.Supervisor("outer", [group]))
        try:
            eventually(lambda: any(one.last_exit for one in node.processes()))
            assert not start.done()
            if end == "stop":
                run_otp("stop", "--run-dir", node.run_dir).check_returncode()
        finally:
            folder.mkdir()

    if end == "stop":
        assert isinstance(start.exception(), otp.OtpError)
    else:
        assert start.result().state == "running"
        assert row(node, "root/outer/group/b").status == "running"


@pytest.mark.long
def test_keeping_such_a_group_stopped_ends_the_restart_that_waits(otp_start, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    folder = tmp_path / "folder"
    folder.mkdir()
    children = [sh("a", "exec sleep 1000", cwd=str(folder)), sh("b", "exec sleep 1000")]
    group = otp.Supervisor("group", children, strategy="rest_for_one", give_up="wait 0.1s")
    node = otp_start(otp.Supervisor("root", [otp.Supervisor("outer", [group])]))
    folder.rmdir()

    with ThreadPoolExecutor(1) as threads:
        restart = threads.submit(run_otp, "restart", "outer", "--run-dir", node.run_dir)
        eventually(lambda: any(str(folder) in str(one.last_exit) for one in node.processes()))
        assert not restart.done()

        run_otp("stop", "--keep", "outer/group", "--run-dir", node.run_dir).check_returncode()

    assert "cancelled by `otp stop`" in restart.result().stderr
    assert row(node, "root/outer").status == "running"
    assert row(node, "root/outer/group").status != "running"
