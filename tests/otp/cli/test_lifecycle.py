from __future__ import annotations

import json
import os
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import psutil
import pytest

import otp
from otp.testing import Start, eventually
from tests.otp import programs
from tests.otp.programs import Command, Fragile, Idle, is_one_line, run_otp, write
from tests.support.shared_node import Grow
from tests.system.help import assert_gone


@pytest.fixture
def node(home: Path, on_shared_node: Grow, tmp_path: Path) -> otp.Node:
    (tmp_path / "there").touch()
    pool = otp.Supervisor(
        "pool",
        max_restarts=10,
        children=[
            otp.ChildSpec("w1", Idle),
            otp.ChildSpec("w2", Fragile, args={"file": str(tmp_path / "there")}),
            otp.ChildSpec("w3", Idle),
        ],
    )
    jobs = otp.Supervisor(
        "jobs", strategy="simple_one_for_one", children=[otp.ChildSpec("job", Idle)]
    )
    once = otp.ChildSpec("once", Idle, restart="temporary")
    return on_shared_node(otp.Supervisor("root", children=[pool, jobs, once]))


def pids(node: otp.Node) -> dict[str, int]:
    return {row.path: row.pid for row in node.processes()}


def test_stop_and_start(node: otp.Node, otp_main: Command) -> None:
    before = pids(node)
    assert otp_main("stop", "pool/w1").stdout == "root/pool/w1: stopped\n"
    assert pids(node) == before | {"root/pool/w1": 0}
    done = otp_main("start", "root/pool/w1", "--json")
    assert json.loads(done.stdout) == {
        "path": "root/pool/w1",
        "state": "started",
        "pid": pids(node)["root/pool/w1"],
    }
    is_one_line(otp_main("start", "pool/w1"), 1, "root/pool/w1 is already running; `otp")


@pytest.mark.long
def test_children_that_are_started_by_hand(
    home: Path, otp_start: Start, otp_main: Command, tmp_path: Path
) -> None:
    log = tmp_path / "log"
    job = ["sh", "-c", f"echo x >> {log}"]
    otp_start(
        otp.Supervisor(
            "root",
            children=[
                otp.ChildSpec("migrate", command=job, ready="exit"),
                otp.ChildSpec("import", command=job, ready="exit", autostart=False),
                otp.ChildSpec("web", Idle),
            ],
        )
    )
    assert log.read_text() == "x\n"
    assert otp_main("start", "import").stdout == "root/import: finished\n"
    assert log.read_text() == "x\nx\n"
    assert "root/import" not in otp_main("restart", "root").stdout
    assert log.read_text() == "x\nx\nx\n"  # of `migrate`


@pytest.mark.long
def test_ps_shows_what_is_below_a_path(node: otp.Node, otp_main: Command) -> None:
    rows = json.loads(otp_main("ps", "pool", "once", "--json").stdout)
    below = ["root/pool", *(f"root/pool/w{n}" for n in (1, 2, 3)), "root/once"]
    assert [row["path"] for row in rows] == below


@pytest.mark.long
def test_stop_a_supervisor(node: otp.Node, otp_main: Command) -> None:
    with node.expect(otp.ChildExited, "root/pool") as ended:
        assert otp_main("stop", "pool").returncode == 0
    assert ended.report.reason == otp.Reason("shutdown")
    assert not any(path.startswith("root/pool/") for path in pids(node))
    row = next(row for row in node.processes() if row.path == "root/pool")
    assert (row.type, row.state) == ("supervisor", "undefined")
    assert otp_main("start", "pool").stdout == "root/pool: started\n"
    assert pids(node)["root/pool/w3"]


def test_restart_does_not_affect_other_children(node: otp.Node, otp_main: Command) -> None:
    before = pids(node)
    assert otp_main("restart", "pool/w1").returncode == 0
    after = pids(node)
    assert [path for path in before if before[path] != after[path]] == ["root/pool/w1"]


@pytest.mark.long
def test_only_unplanned_restarts_are_counted(node: otp.Node, otp_main: Command) -> None:
    for command in ("restart", "stop", "start"):
        assert otp_main(command, "pool/w1").returncode == 0
    assert not any(row.restarts for row in node.processes() if row.path.startswith("root/pool/"))
    with node.expect(otp.ChildStarted, "root/pool/w1") as started:
        node.kill("pool/w1")
    assert started.report.restarts == 1


@pytest.mark.long
def test_rolling_restart(node: otp.Node, otp_main: Command) -> None:
    otp_main("stop", "pool/w3")
    before = pids(node)
    done = otp_main("restart", "pool", "--rolling")
    said = [line.split(",")[0] for line in done.stdout.splitlines()]
    assert said == [
        f"root/pool/{id}: {what}" for id in ("w1", "w2") for what in ("stopped", "started")
    ]
    after = pids(node)
    assert [path for path in before if before[path] != after[path]] == [
        "root/pool/w1",
        "root/pool/w2",
    ]


@pytest.mark.long
def test_a_program_with_a_reload_signal_replaces_its_own_processes(
    otp_main: Command, on_shared_node: Grow, tmp_path: Path
) -> None:
    ready, reloaded = tmp_path / "ready", tmp_path / "reloaded"
    script = f"trap 'touch {reloaded}' USR2; touch {ready}; while :; do sleep 0.01; done"
    web = otp.ChildSpec("web", command=["sh", "-c", script], reload_signal="SIGUSR2")
    node = on_shared_node(otp.Supervisor("root", [web]))
    eventually(ready.exists)
    pid = next(row.pid for row in node.processes() if row.path == "root/web")
    assert otp_main("restart", "web", "--rolling").stdout == f"root/web: reloading, pid {pid}\n"
    eventually(reloaded.exists)
    assert otp_main("restart", "web").stdout != f"root/web: started, pid {pid}\n"


@pytest.mark.long
def test_rolling_restart_with_pauses(node: otp.Node, otp_main: Command) -> None:
    pauses = 2  # between three children
    began = time.monotonic()
    assert otp_main("restart", "pool", "--rolling", "--pause", "50ms").returncode == 0
    assert time.monotonic() - began >= pauses * 0.05
    is_one_line(
        otp_main("restart", "pool", "--pause", "1s"), 2, "--pause only works with --rolling"
    )


@pytest.mark.long
def test_several_paths(node: otp.Node, otp_main: Command) -> None:
    for command, what in (("stop", "stopped"), ("start", "started")):
        done = otp_main(command, "pool/w3", "pool/w1")
        said = [line.split(",")[0] for line in done.stdout.splitlines()]
        assert said == [f"root/pool/w3: {what}", f"root/pool/w1: {what}"]


@pytest.mark.long
def test_rolling_restart_stops_at_the_first_failure(
    node: otp.Node, otp_main: Command, tmp_path: Path
) -> None:
    before = pids(node)
    (tmp_path / "there").unlink()
    done = otp_main("restart", "pool", "--rolling")
    assert done.returncode == 1
    assert "otp restart: root/pool/w2 did not start: crash: FileNotFoundError" in done.stderr
    assert "; see `otp logs root/pool/w2`" in done.stderr
    assert pids(node)["root/pool/w3"] == before["root/pool/w3"]
    assert pids(node)["root/pool/w2"] == 0


@pytest.mark.long
def test_rolling_restart_does_not_replace_all_programs_by_broken_ones(
    otp_main: Command, on_shared_node: Grow, tmp_path: Path
) -> None:
    command = ["sh", "-c", f"test ! -e {tmp_path / 'broken'} && exec sleep 1000"]
    web = otp.ChildSpec("web", command=command, replicas=2, backoff={"initial": "9s"})
    node = on_shared_node(otp.Supervisor("root", [web]))
    before = pids(node)
    for id in ("0", "1"):  # the shell has looked for the file
        eventually(lambda pid=before[f"root/web/{id}"]: psutil.Process(pid).name() == "sleep")
    (tmp_path / "broken").touch()
    done = otp_main("restart", "web", "--rolling")
    text = "root/web/0 did not start: crash: exit code 1; the others were not restarted"
    assert (done.returncode, done.stderr) == (
        1,
        f"otp restart: {text}; see `otp logs root/web/0`\n",
    )
    assert pids(node)["root/web/1"] == before["root/web/1"]


@pytest.mark.parametrize(
    "paths",
    [
        ["web/*"],
        *(pytest.param(each, marks=pytest.mark.long) for each in (["web/0", "web/1"], ["root"])),
    ],
)
def test_a_rolling_restart_fails_for_a_broken_program_however_it_is_named(
    paths: list[str], otp_main: Command, on_shared_node: Grow, tmp_path: Path
) -> None:
    (tmp_path / "works").touch()
    command = ["sh", "-c", f"test -e {tmp_path / 'works'} && exec sleep 1000"]
    web = otp.ChildSpec("web", command=command, replicas=2, backoff={"initial": "9s"})
    job = otp.ChildSpec("migrate", command=["true"], ready="exit")
    node = on_shared_node(otp.Supervisor("root", [job, web]))
    assert otp_main("restart", "migrate", "--rolling").returncode == 0
    before = pids(node)
    for id in ("0", "1"):  # the shell has looked for the file
        eventually(lambda pid=before[f"root/web/{id}"]: psutil.Process(pid).name() == "sleep")
    (tmp_path / "works").unlink()
    done = otp_main("restart", *paths, "--rolling")
    assert done.returncode == 1
    assert "otp restart: root/web/0 did not start: crash: exit code 1" in done.stderr
    assert "see `otp logs root/web/0`" in done.stderr
    assert pids(node)["root/web/1"] == before["root/web/1"]


@pytest.mark.long
def test_wait_says_why_a_program_does_not_run(otp_main: Command, on_shared_node: Grow) -> None:
    web = otp.ChildSpec("web", command=["false"], backoff={"initial": "9s"})
    on_shared_node(otp.Supervisor("root", [web]))
    done = otp_main("restart", "web", "--wait", "--timeout", "1s")
    assert done.returncode == 1
    assert "restarting after 1s: root/web (crash: exit code 1); see `otp logs`" in done.stderr


REFUSED = [
    ("stop poll", "no process 'poll'; did you mean 'pool'?"),
    ("stop w1", "no process 'w1'; did you mean 'pool/w1'?"),
    ("stop root", "root is the root supervisor; `otp stop` without PATH stops the node"),
    ("stop mailroom", "no process 'mailroom'"),
    ("stop otp/mailroom", "otp/mailroom belongs to the node itself"),
    ("start zygote", "zygote belongs to the node itself"),
    ("restart once", "root/once is temporary: its supervisor removes it"),
    ("restart root", "root/once is temporary: its supervisor removes it"),
    ("restart jobs/first", "root/jobs/first was started from a template"),
    ("restart local", "local belongs to the node itself"),
    ("restart local --rolling", "local belongs to the node itself"),
    ("restart jobs --rolling", "root/jobs/first was started from a template"),
]


@pytest.mark.long
def test_refused_requests_change_nothing(node: otp.Node, otp_main: Command) -> None:
    node.start_dynamic("jobs", "first")
    before = pids(node)
    for arguments, message in REFUSED:
        is_one_line(otp_main(*arguments.split()), 1, message)
    assert pids(node) == before


def test_stop_a_child_of_a_template(node: otp.Node, otp_main: Command) -> None:
    node.start_dynamic("jobs", "first")
    assert otp_main("stop", "jobs/first").stdout == "root/jobs/first: stopped\n"
    assert "root/jobs/first" not in pids(node)


@pytest.mark.long
def test_timeout_of_stop(node: otp.Node, otp_main: Command, tmp_path: Path) -> None:
    deaf = ["sh", "-c", f"trap '' TERM; touch {tmp_path}/deaf; sleep 600"]
    node.start_child("/", otp.ChildSpec("slow", command=deaf, shutdown=600))
    eventually((tmp_path / "deaf").exists)
    with node.expect(otp.ChildExited, "root/slow"):
        done = otp_main("stop", "slow", "--timeout", "100ms")
        is_one_line(
            done, 1, "root/slow: not finished after 0.1 s; the node continues; see `otp ps`"
        )
        node.kill("slow")


# ---------------------------------------------------------------- a whole node


@pytest.fixture
def detached(home: Path, project: Path) -> Iterator[int]:
    """The pid of a detached node."""
    done = run_otp("run", "-d", "supervisors.yaml", "--log", "run.log", "--json", cwd=project)
    assert (done.returncode, done.stderr) == (0, "")
    pid = json.loads(done.stdout)["pid"]
    yield pid
    with suppress(ProcessLookupError):
        os.kill(pid, signal.SIGTERM)
    assert_gone([pid])


@pytest.mark.long
def test_a_detached_node(detached: int, project: Path, otp_main: Command) -> None:
    assert os.getsid(detached) == detached
    assert os.readlink(f"/proc/{detached}/fd/0") == os.devnull
    eventually(lambda: '"path": "root/pool"' in (project / "run.log").read_text())
    rows = json.loads(otp_main("ps", "--json").stdout)
    assert (rows[0]["pid"], rows[-1]["path"]) == (detached, "root/pool/w1")
    is_one_line(otp_main("run", "-d", "supervisors.yaml"), 1, "a node named 'local' is already")

    done = otp_main("stop")
    assert (done.returncode, done.stdout) == (0, f"stopped, pid {detached}\n")
    assert_gone([row["pid"] for row in rows if row["pid"]], 0.0)
    is_one_line(otp_main("stop"), 1, "no node is running")


@pytest.mark.long
def test_stop_of_a_frozen_node_times_out(
    detached: int, otp_main: Command, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("otp.client.control.lifecycle.ANSWER_SECONDS_MAX", 0.1)
    os.kill(detached, signal.SIGSTOP)
    try:
        is_one_line(otp_main("stop"), 1, "no reply from the node in time; is it suspended")
    finally:
        os.kill(detached, signal.SIGCONT)


@pytest.mark.long
@pytest.mark.parametrize(
    "child",
    [
        "[false]",
        *(f"[sh, -c, 'sleep {s}; exit 1']" for s in (0.3, 0.6)),
    ],
)
def test_wait_reports_a_child_that_keeps_exiting(home: Path, project: Path, child: str) -> None:
    write(project, bad_yaml=f"id: root\nchildren:\n  - {{id: x, command: {child}}}\n")
    done = run_otp("run", "--wait", "bad.yaml", cwd=project)
    assert done.returncode == 1
    assert "root gave up: x: more than 1 restart in 5 s" in done.stderr


@pytest.mark.long
def test_detached_tree_that_does_not_start(home: Path, project: Path) -> None:
    write(project, bad_yaml="id: root\nchildren:\n  - {id: x, command: [no-such-program]}\n")
    done = run_otp("run", "-d", "bad.yaml", cwd=project)
    is_one_line(done, 1, "node local did not start: root/x: crash: cannot run no-such-program")
    assert "; `otp logs --name local` shows the output" in done.stderr
    kept = run_otp("logs", "--name", "local")
    assert "x            | (did not start" in kept.stdout
    assert "it did not start: root/x" in kept.stderr


@pytest.mark.long
def test_node_exits_if_the_command_is_killed_during_the_start(home: Path, project: Path) -> None:
    write(
        project, slow_yaml="id: root\nchildren:\n  - {id: x, command: [sleep, 60], ready: notify}"
    )
    process = subprocess.Popen(
        programs.otp_command("run", "-d", "slow.yaml"), cwd=project, env=programs.environ()
    )
    socket = eventually(lambda: next(home.glob("*/control.sock"), None))
    process.kill()
    process.wait()
    eventually(lambda: not socket.parent.exists())


def test_what_was_stopped_to_stay_runs_only_after_a_start(
    otp_main: Command, otp_start: Start, home: Path
) -> None:
    tree = otp.Supervisor(
        "root",
        [
            otp.Supervisor(
                "pool",
                [otp.ChildSpec(id, command=["sleep", "1000"]) for id in ("a", "b")],
                strategy="one_for_all",
            )
        ],
    )
    node = otp_start(tree, name="kept")
    assert otp_main("stop", "--keep", "pool/b").returncode == 0
    first = pids(node)["root/pool/a"]
    node.kill("pool/a")  # its supervisor starts all its children again
    eventually(lambda: pids(node)["root/pool/a"] not in (0, first))
    assert otp_main("restart", "pool").returncode == 0
    assert not pids(node)["root/pool/b"]
    node.stop()
    node = otp_start(tree, name="kept")
    assert not pids(node)["root/pool/b"]
    assert otp_main("start", "pool/b").returncode == 0
    second = pids(node)["root/pool/b"]
    node.kill("pool/a")
    eventually(lambda: pids(node)["root/pool/b"] not in (0, second))


def test_a_restart_names_the_stopped_children_that_it_starts(
    otp_main: Command, on_shared_node: Grow
) -> None:
    pool = otp.Supervisor("pool", [otp.ChildSpec("a", command=["sleep", "1000"])])
    on_shared_node(otp.Supervisor("root", [pool]))
    assert otp_main("stop", "pool/a").returncode == 0
    assert "root/pool/a: started, pid " in otp_main("restart", "pool").stdout
