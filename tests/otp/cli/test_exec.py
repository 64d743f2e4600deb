"""`otp exec`."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

import otp
from otp.testing import Start
from tests.otp.programs import environ, is_one_line, run_otp, write

TREE = """\
id: root
children:
  - {id: plain, command: [sleep, "300"]}
  - {id: theirs, command: [sleep, "300"], user: nobody, cwd: /}
  - id: web
    command: [sleep, "300"]
    replicas: 3
    cwd: app
    umask: "027"
    stdin: /dev/null
    env_file: web.env
    env: {PORT: "800{replica}", BOTH: env}
"""


@pytest.fixture
def app(home: Path, tmp_path: Path) -> Path:
    """A folder below the project `shop`."""
    (tmp_path / "shop/app").mkdir(parents=True)
    write(tmp_path / "shop", supervisors_yaml=TREE, web_env="SECRET=file\nBOTH=file\n")
    return tmp_path / "shop/app"


def shell(cwd: Path, script: str, *words: str) -> subprocess.CompletedProcess[str]:
    return run_otp("exec", *words, "--", "sh", "-c", script, "sh", "--", cwd=cwd, input="typed\n")


def test_the_file_alone_gives_variables_folder_and_limits(app: Path) -> None:
    script = "echo $OTP_NODE $PORT $SECRET $BOTH $(pwd -P) $(umask) $(cat) $1; exit 7"
    done = shell(app.parent, script, "web/2")
    assert (done.returncode, done.stderr) == (7, "")
    assert done.stdout == f"shop 8002 file env {app} 0027 typed --\n"


@pytest.mark.long
def test_a_child_without_cwd_runs_in_the_project_and_replicas_mean_the_first(app: Path) -> None:
    assert shell(app, "pwd -P", "plain").stdout == f"{app.parent}\n"
    assert shell(app, "echo $PORT", "web", "--file", "../supervisors.yaml").stdout == "8000\n"


@pytest.mark.long
def test_a_running_node_gives_its_environment_but_not_its_terminal(
    app: Path, otp_start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    tree = otp.Supervisor("root", children=[otp.ChildSpec("a", command=["x"], autostart=False)])
    otp_start(tree, name="n", environ=environ(OF_NODE="node", TERM="dumb", PYTHONPATH="/own"))
    monkeypatch.setenv("OF_SHELL", "shell")
    monkeypatch.setenv("TERM", "xterm")
    script = "echo $OTP_NODE $OF_NODE $OF_SHELL $TERM $PYTHONPATH $(pwd -P)"
    assert shell(app, script, "a", "--name", "n").stdout == f"n node xterm /own {os.getcwd()}\n"
    assert shell(app, "echo $OTP_NODE", "plain").stdout == "shop\n"  # n is not this project's node


@pytest.mark.long
@pytest.mark.skipif(os.getuid() != 0, reason="only root can become another user")
def test_the_user_of_the_child(app: Path) -> None:
    assert shell(app, "echo $(id -un) $USER", "theirs").stdout == "nobody nobody\n"


@pytest.mark.long
@pytest.mark.parametrize(("command", "code"), [("no-such-program", 127), ("./web.env", 126)])
def test_a_command_that_cannot_run(app: Path, command: str, code: int) -> None:
    is_one_line(run_otp("exec", "plain", command, cwd=app), code, f"cannot run {command!r}")


# ---------------------------------------------------------------- without a command

OWN = """\
id: root
children:
  - {id: job, command: [sh, -c, 'echo $A $(cat); exit 7'], env: {A: "a{replica}"}, replicas: 2}
  - {id: fd, command: [sh, -c, 'test -S /dev/fd/{socket}'], socket: fd.sock}
  - {id: systemd, command: [sh, -c, 'test -S /dev/fd/3 -a $LISTEN_PID = $$'], socket: web.sock}
  - {id: worker, start: "tempfile:gettempdir"}
  - {id: only, singleton: true, children: [{id: one, command: ["true"]}]}
"""


@pytest.fixture
def own(home: Path, tmp_path: Path) -> Path:
    write(tmp_path, supervisors_yaml=OWN)
    return tmp_path


def test_without_a_command_it_prints_and_runs_that_of_the_child(own: Path) -> None:
    done = run_otp("exec", "job/1", cwd=own, input="typed\n")

    assert done.stderr == "+ sh -c 'echo $A $(cat); exit 7'\n"
    assert (done.returncode, done.stdout) == (7, "a1 typed\n")


@pytest.mark.long
@pytest.mark.parametrize("path", ["fd", "systemd"])
def test_the_program_gets_its_socket_again_and_again(own: Path, path: str) -> None:
    for _ in range(2):
        assert run_otp("exec", path, cwd=own).returncode == 0


@pytest.mark.long
@pytest.mark.parametrize(("path", "why"), [("worker", "Python worker"), ("only/one", "singleton")])
def test_some_children_run_only_in_a_node(own: Path, path: str, why: str) -> None:
    done = run_otp("exec", path, cwd=own)

    assert done.returncode == 1
    assert f"{path} is a {why}" in done.stderr


@pytest.mark.long
def test_a_running_program_is_refused_until_it_is_stopped(
    home: Path, otp_start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    web = otp.ChildSpec("web", command=["sh", "-c", 'test -n "$COLORTERM" || exec sleep 300'])
    monkeypatch.delenv("COLORTERM", raising=False)
    node = otp_start(otp.Supervisor("root", children=[web]))
    words = ("exec", "web", "--run-dir", node.run_dir)

    refused = run_otp(*words)
    assert refused.returncode == 1
    assert f"use `otp stop web --run-dir {node.run_dir}` first" in refused.stderr

    node.terminate_child("/", "web")
    monkeypatch.setenv("COLORTERM", "1")
    assert run_otp(*words).returncode == 0
