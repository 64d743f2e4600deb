"""Workers of a deployed release: what they inherit, and what happens when their makers die."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
from typing import Any

import psutil
import pytest

import otp
from otp.core.requests import ProcessInfo
from otp.core.system import interpreter_check
from tests.system.help import PATIENCE_SECONDS, eventually
from tests.system.releases.projects import Project

pytestmark = pytest.mark.long

PROBE = """
IMPORTED_IN = os.getpid()
COLOUR = os.environ.get("COLOUR")
calls = []


def prepare():
    calls.append(VERSION)


def task():
    return VERSION


class Probe(Plain):
    def __init__(self, ballast=""):
        self.ballast = ballast

    def value(self, expression: str):
        return eval(expression)
"""
GATE = """
while os.path.exists("closed"):
    open("arrived", "w").close()
    time.sleep(0.01)
if os.path.exists("fatal"):
    os._exit(3)
"""


def probe(id: str, **fields: Any) -> dict[str, Any]:
    return {"id": id, "start": "shop:Probe", **fields}


def row(project: Project, path: str) -> ProcessInfo:
    return next(one for one in project.node.processes() if one.path == f"shop/{path}")


def servers(project: Project) -> list[ProcessInfo]:
    return [one for one in project.node.processes() if one.path.startswith("zygote/")]


def spares(project: Project) -> list[psutil.Process]:
    rows = project.node.processes()
    known = {one.pid for one in rows}
    others = [one for one in psutil.Process(rows[1].pid).children() if one.pid not in known]
    try:
        # An adopted spare has a session of its own.
        leaders = [one for one in others if os.getsid(one.pid) == one.pid]
        return [one for one in leaders if "otp.zygote.fork_server" in one.cmdline()]
    except psutil.Error, ProcessLookupError:
        return []


def deploy(project: Project, folder: Any = "") -> None:
    info = project.deploy(folder)
    assert info.state == "done", info.problem


def await_successor(project: Project, old: ProcessInfo) -> None:
    eventually(
        lambda: any(
            one.path == old.path and one.state == "running" and one.pid != old.pid
            for one in project.node.processes()
        )
    )


def crash(project: Project, path: str) -> None:
    old = row(project, path)
    os.kill(old.pid, signal.SIGKILL)
    await_successor(project, old)


@pytest.mark.parametrize("mode", ["none", "pidns"])
def test_no_start_fails_when_spare_fork_server_or_zygote_die(
    project: Project, mode: str, request: pytest.FixtureRequest
) -> None:
    if mode == "pidns":
        request.getfixturevalue("pidns")
    project.code(1, PROBE + "os.environ['COLOUR'] = 'old'")  # reaches the node through `otp run`
    large = probe("a", args={"ballast": "x" * 100_000})
    project.run(large, probe("b"), max_restarts=2, max_seconds=600, node={"isolation": mode})
    project.code(2, PROBE + GATE)
    deploy(project)
    assert project.actor("a").value(expression="COLOUR") is None
    project.code(3, "syntax error")
    bystander = row(project, "b")
    (server,) = servers(project)
    assert (server.path, server.type) == (f"zygote/{bystander.release}", "zygote")

    # A spare dies with a job that it has not read.
    eventually(lambda: spares(project))
    (spare,) = spares(project)
    spare.suspend()
    eventually(lambda: spare.status() == psutil.STATUS_STOPPED)
    old = row(project, "a")
    os.kill(old.pid, signal.SIGKILL)
    eventually(lambda: row(project, "a").pid == spare.pid)
    spare.kill()
    await_successor(project, old)

    # The fork server dies, and so does its successor, for whose imports a restart is waiting.
    (project.folder / "closed").touch()
    os.kill(server.pid, signal.SIGKILL)
    eventually((project.folder / "arrived").exists)
    old = row(project, "a")
    os.kill(old.pid, signal.SIGKILL)
    eventually(lambda: row(project, "a").state == "starting")
    os.kill(servers(project)[0].pid, signal.SIGKILL)
    (project.folder / "closed").unlink()
    await_successor(project, old)
    assert project.actor("a").value(expression="[self.version(), len(self.ballast)]") == [
        2,
        100_000,
    ]
    assert row(project, "b").pid == bystander.pid

    zygote = psutil.Process(project.node.processes()[1].pid)
    below = zygote.children(recursive=True)
    zygote.kill()
    await_successor(project, bystander)
    assert not any(one.is_running() for one in below)
    assert project.versions("a", "b") == [2, 2]


def test_a_start_fails_with_the_reason_if_no_fork_server_can_import(project: Project) -> None:
    project.code(1, PROBE + GATE)
    node = project.run(probe("a"), node={"python": sys.executable})
    node.terminate_child("/", "a")
    (project.folder / "fatal").touch()
    (server,) = servers(project)
    os.kill(server.pid, signal.SIGKILL)
    eventually(lambda: not psutil.pid_exists(server.pid))
    with pytest.raises(otp.OtpError, match=r"importing 'shop' .*exit code 3"):
        node.restart_child("/", "a")
    (project.folder / "fatal").unlink()
    node.restart_child("/", "a")
    assert project.versions("a") == [1]


def test_bad_imports_leave_nothing_behind(project: Project) -> None:
    project.code(1)
    project.run({"id": "a", "start": "shop:Plain"})
    before = row(project, "a")
    for line, words in [
        ("def f(:", "SyntaxError"),
        ("{}['size']", "shop.py, line"),
        ("os.kill(os.getpid(), 10)", "importing 'shop' ended the process (killed by SIGUSR1)"),
    ]:
        project.code(2, line)
        problem = project.deploy().problem
        assert words in problem
        assert os.path.dirname(otp.__file__) not in problem
    eventually(lambda: not servers(project))
    assert row(project, "a") == before


def test_a_release_has_its_own_imports_setup_and_variables(project: Project) -> None:
    show = 'echo "$(pwd -P) $FROM_FILE [$OLD]" > ../../seen; exec sleep 600'
    program = {"id": "p", "command": ["sh", "-c", show], "cwd": "current"}
    for version, line in enumerate(["os.environ['OLD'] = '1'", "print('hello')", ""], 1):
        folder = project.release(version, PROBE + line)
        (folder / ".env").write_text(f"FROM_FILE={version}")
        (folder / "opens.py").write_text("import os\nPID = os.getpid()\nFILE = open(__file__)")
    node = project.run(
        probe("a"),
        probe("red", env={"COLOUR": "red"}),
        {"id": "keys", "start": "shop:Plain", "per_key": {}},
        probe("pool", pool={"size": 1}),
        {**program, "env_file": "current/.env"},
        max_restarts=10,
        node={"preload": ["shop", "opens"], "setup": "shop:prepare"},
    )
    deploy(project, project.folder / "releases/2")
    seen = project.folder / "seen"
    expected = f"{project.folder}/releases/2 2 []\n"
    eventually(lambda: seen.read_text() == expected)
    seen.write_text("")
    (project.folder / "current").unlink()
    (project.folder / "current").symlink_to("releases/3")
    project.code(4, PROBE, "releases/2")
    for path in ("a", "red", "p"):
        crash(project, path)
    node.scale("pool", 2)
    eventually(lambda: seen.read_text() == expected)
    assert project.versions("a", "red", "pool/1") == [2, 2, 2]
    assert project.actor("keys", "new").version() == 2
    facts = "[calls, COLOUR, os.environ.get('OLD'), __import__('opens').PID == os.getpid()]"
    assert project.actor("a").value(expression=facts) == [[2], None, None, True]
    assert project.actor("red").value(expression=facts) == [[2], "red", None, True]
    assert project.actor("a").value(expression="IMPORTED_IN") == servers(project)[0].pid


def test_a_task_has_the_release_of_its_starter(project: Project) -> None:
    project.code(1, PROBE)
    runner = {"id": "task", "start": "otp.tasks.runner:Runner", "restart": "temporary"}
    tasks = {"id": "tasks", "strategy": "simple_one_for_one", "children": [runner]}
    node = project.run(tasks, probe("a"), probe("job", restart="temporary", autostart=False))
    project.code(2, PROBE)
    deploy(project)
    node.restart_child("/", "job")
    project.code(3, PROBE)
    deploy(project)
    start = "self.otp.start_task(task, supervisor='tasks').result()"
    assert [project.actor(path).value(expression=start) for path in ("job", "a")] == [2, 3]
    assert len(servers(project)) == 2
    node.terminate_child("/", "job")
    eventually(lambda: [one.release for one in servers(project)] == [row(project, "a").release])


@pytest.mark.skipif(os.getuid() != 0, reason="only root can change the user")
def test_a_worker_of_another_user_keeps_its_release(project: Project) -> None:
    project.code(1, PROBE)
    project.run(probe("a", user="nobody"))
    project.code(2, PROBE)
    deploy(project)
    project.code(3, PROBE)
    crash(project, "a")
    assert project.actor("a").value(expression="[VERSION, os.getuid() > 0]") == [2, True]


@pytest.mark.parametrize(
    ("index", "word", "refusal"),
    [
        (2, "3.9", "the node runs Python 3.9"),
        (3, "0.0.1", "the node runs otp 0.0.1"),
        (4, "otp.of_the_future", "cannot import otp"),
    ],
)
def test_other_versions_are_refused(index: int, word: str, refusal: str) -> None:
    command = list(interpreter_check.command(sys.executable, "otp.zygote.fork_server"))
    command[index] = word
    ours, theirs = socket.socketpair()
    with ours, theirs:
        fd = theirs.fileno()
        subprocess.run([*command, str(fd)], pass_fds=[fd], timeout=PATIENCE_SECONDS, check=False)
        assert refusal.encode() in ours.recv(4096, socket.MSG_DONTWAIT)
