"""`otp.testing.bench`, on real processes. The fixture `home` checks that no folder is left."""

from __future__ import annotations

import fcntl
import os
import socket
import subprocess
from pathlib import Path
from typing import Any

import pytest

import otp
from otp.bench.benchmark import NOT_REACHED, Benchmark
from otp.bench.private_node import kill_survivors
from otp.client.nodes.run_dir import RUNS_DIR
from otp.core.system.linux import identity
from otp.testing import Start, bench, eventually
from tests.otp.bench.test_plan import Account
from tests.otp.programs import Idle
from tests.support.ports import free_ports

pytestmark = pytest.mark.usefixtures("home")
UP = "echo up; exec sleep 1000"


def shell(id: str, script: str = UP, **fields: Any) -> otp.ChildSpec:
    return otp.ChildSpec(id, command=["sh", "-c", script], **{"ready": {"log": "^up"}} | fields)


def test_it_waits_so_that_no_supervisor_gives_up_or_pauses() -> None:
    backoff = {"initial": "1h", "max": "1h", "stable_after": 0.3}
    children = [
        shell("db", backoff=backoff),
        otp.Supervisor("app", [shell("web"), otp.ChildSpec("idle", Idle)], max_seconds=0.1),
        shell("warm", "true", ready="exit", restart="transient"),
    ]
    tree = otp.Supervisor("root", children, strategy="rest_for_one", max_seconds=0.1)
    result = bench(tree, "db", "app/web", "warm", kills=2, settle=0, observe=0, timeout=60)
    assert result.problems() == []
    db, web = result.children.values()
    assert [kill.also_restarted for kill in db.kills] == [("app/web", "app/idle", "warm")] * 2
    assert [kill.also_restarted for kill in web.kills] == [(), ()]
    assert all(0 < kill.otp_seconds < kill.seconds for kill in (*db.kills, *web.kills))
    assert result.left_out == {"warm": "a job"}


def test_a_child_that_does_not_come_back_is_a_result_with_its_output(tmp_path: Path) -> None:
    db = shell("db", f"mkdir lock || {{ echo stale lock; exit 1; }}; {UP}", cwd=str(tmp_path))
    result = bench(otp.Supervisor("root", [db], max_seconds="1h"), settle=0, observe=0)
    (problem,) = result.problems()
    assert problem.startswith("db: did not recover: root: gave up")
    assert problem.endswith("last crash: db did not start (crash: exit code 1)")
    assert "db | stale lock" in result.children["db"].output
    assert (result.children["db"].killed, result.children["db"].kills) == (1, ())
    assert str(result).splitlines()[1].split()[:3] == ["db", "1", "-"]


@pytest.mark.long
@pytest.mark.parametrize("stays_broken", [False, True])
def test_after_a_failure_the_others_get_a_new_node(stays_broken: bool, tmp_path: Path) -> None:
    repair = "" if stays_broken else "rmdir lock;"
    db = shell("db", f"mkdir lock || {{ {repair} exit 1; }}; {UP}", cwd=str(tmp_path))
    result = bench(
        otp.Supervisor("root", [db, shell("web")], max_seconds="1h"), kills=1, settle=0, observe=0
    )
    web = result.children["web"]
    assert result.children["db"].problem.startswith("did not recover")
    assert len(web.kills) == web.killed == (not stays_broken)
    assert web.problem.startswith("not measured: the tree did not start again") == stays_broken


@pytest.mark.long
def test_an_interruption_names_the_children_that_were_not_reached() -> None:
    tree = otp.Supervisor("root", [shell("db"), shell("web")], max_restarts=10)
    benchmark = Benchmark(tree, (), kills=1, settle=0, observe=0, timeout=60)
    result = benchmark.run(lambda progress: benchmark.interrupt() if progress.done else None)
    assert ([*result.children], result.left_out) == (["db"], {"web": NOT_REACHED})
    assert f"left out: web ({NOT_REACHED})" in str(result)


@pytest.mark.long
def test_a_failed_start_before_the_recovery_is_noted(tmp_path: Path) -> None:
    db = shell("db", f"mkdir lock || {{ rmdir lock; exit 1; }}; {UP}", cwd=str(tmp_path))
    result = bench(otp.Supervisor("root", [db], max_restarts=2), kills=1, settle=0, observe=0)
    assert result.problems() == []
    assert "db: after 1 of 1 kills, db did not start (crash: exit code 1)" in str(result)


@pytest.mark.long
@pytest.mark.parametrize("give_up", ["exit", "wait 1h"])
def test_a_tree_that_does_not_start(give_up: str) -> None:
    children = [shell("db", "echo no disk; exit 1")]
    with pytest.raises(otp.StartError, match=r"(?s)exit code 1.*db \| no disk"):
        bench(otp.Supervisor("root", children, give_up=give_up, max_seconds="1h"))


@pytest.mark.long
def test_pools_durable_children_and_a_held_socket(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    children = [
        otp.ChildSpec("bank", Account, durable={"dir": str(tmp_path / "data"), "shards": 1}),
        otp.Pool("pool", Idle, size=2, depends_on=["bank"]),
        shell("web", socket=f"127.0.0.1:{port}"),
    ]
    result = bench(otp.Supervisor("root", children, parallel=True), kills=1, settle=0, observe=0)
    assert result.problems() == []
    assert [*result.children] == ["bank/records", "bank/0", "bank/front", "pool/0", "pool/1", "web"]


def test_its_node_has_no_address_no_log_files_and_no_state_of_another(
    home: Path, tmp_path: Path
) -> None:
    home.mkdir(mode=0o700)
    (kept := home / "stopped-shop@root.json").write_text('["web"]')
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        options = otp.NodeOptions(
            name="shop",
            listen=address,
            peers={"other": address},
            authkey_file=str(tmp_path / "key"),
            metrics=address,
            logs=otp.LogOptions(dir=str(tmp_path / "logs")),
        )
        web = shell("web", logs={"file": str(tmp_path / "web.log")})
        result = bench(otp.Supervisor("root", [web], node=options), kills=1, settle=0, observe=0)
        taken.setblocking(False)
        with pytest.raises(BlockingIOError):
            taken.accept()
    assert len(result.children["web"].kills) == 1
    assert (kept.read_text(), [*tmp_path.iterdir()]) == ('["web"]', [])
    kept.unlink()


def test_a_port_a_socket_or_a_folder_in_use_starts_nothing(home: Path, tmp_path: Path) -> None:
    path = str(home.with_name("web.sock"))
    with (
        socket.create_server(("127.0.0.1", 0)) as tcp,
        socket.create_server(path, family=socket.AF_UNIX),
        open(tmp_path / "lock", "w") as lock,
    ):
        fcntl.flock(lock, fcntl.LOCK_EX)
        address = f"127.0.0.1:{tcp.getsockname()[1]}"
        for child, problem in (
            (shell("a", ready={"tcp": address}), rf"\(pid {os.getpid()}\) is listening on port"),
            (shell("a", socket=address), "is listening on port"),
            (shell("a", socket=path), "another process is listening on /"),
            (otp.ChildSpec("a", Account, durable={"dir": str(tmp_path)}), "uses its folder"),
        ):
            with pytest.raises(otp.OtpError, match=problem):
                bench(otp.Supervisor("root", [child]))


@pytest.mark.long
def test_the_run_dir_of_a_running_node_is_refused(otp_start: Start) -> None:
    with otp_start(otp.Supervisor("root")) as node:
        tree = otp.Supervisor("root", [shell("a")], node=otp.NodeOptions(run_dir=node.run_dir))
        with pytest.raises(otp.OtpError, match="a node is running in the run_dir"):
            bench(tree)


def test_processes_that_outlive_the_node_are_found_and_killed(tmp_path: Path) -> None:
    environs = [{RUNS_DIR: str(tmp_path)}, {}, {RUNS_DIR: f"{tmp_path}0"}]
    marked, known, other = all = [
        subprocess.Popen(["sleep", "1000"], env=os.environ | environ) for environ in environs
    ]
    try:  # the kernel shows the environment a moment after `exec`
        eventually(
            lambda: os.fsencode(tmp_path) in Path(f"/proc/{marked.pid}/environ").read_bytes()
        )
        names = kill_survivors(str(tmp_path), {known.pid: identity(known.pid), other.pid: "gone"})
        assert {name.partition(" ")[2] for name in names} == {f"(pid {p.pid})" for p in all[:2]}
        assert (marked.wait(60), known.wait(60), other.poll()) == (-9, -9, None)
    finally:
        for process in all:
            process.kill()
            process.wait()


@pytest.mark.long
def test_a_late_crash_after_the_last_kill_is_no_recovery(tmp_path: Path) -> None:
    db = shell("db", f"mkdir lock || {{ echo up; sleep 0.5; exit 1; }}; {UP}", cwd=str(tmp_path))
    tree = otp.Supervisor("root", [db], max_restarts=2, max_seconds="1h", update={"stable_for": 60})
    benchmark = Benchmark(tree, (), kills=1, settle=0, timeout=60)
    result = benchmark.run().children["db"]
    assert result.problem.startswith("did not recover")
    assert (result.killed, result.kills, benchmark.observe) == (1, (), {"root/db": 60})
