"""Which of the node's variables a child gets: `user` and `inherit_env`."""

import json
import os
import tempfile
from pathlib import Path

import pytest

import otp
from otp.testing import eventually
from tests.otp.programs import run_otp
from tests.system.help import PATIENCE_SECONDS
from tests.system.processes.variable_workers import Variables

needs_root = pytest.mark.skipif(os.getuid() != 0, reason="only root can start another user")
OTHER = {"user": "65534", "cwd": "/"}
OF_NODE = {"DATABASE": "secret", "OTP_SECRET": "secret", "PYTHON_TOKEN": "secret", "LC_TIME": "C"}
WITHHOLDING = pytest.mark.parametrize(
    "fields",
    [pytest.param(OTHER, marks=needs_root), {"inherit_env": False}],
    ids=["another user", "stated"],
)
SLEEP = ["sleep", "600"]


def start(otp_start, *children):
    return otp_start(otp.Supervisor("root", children), environ=os.environ | OF_NODE, log="none")


@WITHHOLDING
def test_a_program_its_probe_and_its_stop_command_get_only_the_basics(otp_start, tmp_path, fields):
    log = tmp_path / "log"
    child = otp.ChildSpec(
        "web",
        command=["sh", "-c", "env; exec sleep 600"],
        ready={"exec": ["sh", "-c", 'test -z "$DATABASE"'], "timeout": PATIENCE_SECONDS},
        stop_command=["sh", "-c", "env; kill $OTP_PID"],
        env={"OWN": "1"},
        logs={"file": str(log), "format": "raw"},
        **fields,
    )

    node = start(otp_start, child)
    eventually(lambda: log.exists() and "OWN=1" in log.read_text(), within=PATIENCE_SECONDS)
    node.stop()

    lines = log.read_text().splitlines()
    assert [line for line in lines if line.endswith("=secret")] == []
    for line in ("OWN=1", "LC_TIME=C", f"PATH={os.environ['PATH']}"):
        assert lines.count(line) == 2


@pytest.mark.long
@WITHHOLDING
def test_a_worker_never_has_the_others(otp_start, fields):
    node = start(otp_start, otp.ChildSpec("worker", Variables, env={"OWN": "1"}, **fields))

    variables = node.ref(Variables, "worker").get()

    assert "secret" not in variables.values()
    assert variables["OWN"] == "1"
    assert variables["OTP_NODE_DIR"] == node.run_dir


@needs_root
@pytest.mark.long
def test_the_field_passes_all_variables_to_another_user(otp_start):
    node = start(otp_start, otp.ChildSpec("worker", Variables, inherit_env=True, **OTHER))
    assert node.ref(Variables, "worker").get()["DATABASE"] == "secret"


@pytest.mark.long
def test_the_user_of_the_node_is_not_another_one(otp_start):
    node = start(otp_start, otp.ChildSpec("worker", Variables, user=f"{os.getuid()}:{os.getgid()}"))
    assert node.ref(Variables, "worker").get()["DATABASE"] == "secret"


@pytest.mark.long
@WITHHOLDING
def test_otp_exec_has_the_variables_of_the_child(otp_start, fields):
    node = start(otp_start, otp.ChildSpec("web", command=SLEEP, env={"OWN": "1"}, **fields))

    done = run_otp("exec", "web", "--run-dir", node.run_dir, "--", "env")

    assert "OWN=1" in done.stdout
    assert "=secret" not in done.stdout


def identity(tmp_path, code):
    """Returns a command that prints its rights, and the fields of a child of another user."""
    (tmp_path / "env").write_text("OF_FILE=file\n")  # only root can read it
    script = f'echo "<$(id -u) $(id -G) $(pwd) $OWN $OF_FILE $DATABASE$OTP_SECRET>"; exit {code}'
    return ["sh", "-c", script], OTHER | {"env": {"OWN": "1"}, "env_file": str(tmp_path / "env")}


@needs_root
@pytest.mark.parametrize("has_node", [False, pytest.param(True, marks=pytest.mark.long)])
def test_otp_exec_runs_the_program_as_its_user(otp_start, tmp_path, monkeypatch, has_node):
    command, fields = identity(tmp_path, 7)
    command[-1] = f"test -S /dev/fd/3 && {command[-1]}"
    fields |= {"command": command, "socket": str(tmp_path / "web.sock"), "autostart": False}
    declare(tmp_path, **fields)
    monkeypatch.setenv("DATABASE", "secret")
    node = ()
    if has_node:
        node = ("--run-dir", start(otp_start, otp.ChildSpec("web", **fields)).run_dir)

    done = run_otp("exec", "web", *node, cwd=tmp_path)

    assert (done.returncode, done.stdout) == (7, "<65534 65534 / 1 file >\n")


@needs_root
@pytest.mark.long
def test_a_check_runs_as_the_user_of_its_child(otp_start, tmp_path):
    command, fields = identity(tmp_path, 1)
    node = start(otp_start, otp.ChildSpec("web", command=SLEEP, check=command, **fields))

    done = run_otp("restart", "web", "--run-dir", node.run_dir)

    assert done.returncode == 1
    assert "<65534 65534 / 1 file >" in done.stderr


@needs_root
@pytest.mark.long
def test_the_check_of_a_deploy_runs_in_the_new_release_without_secrets(monkeypatch):
    monkeypatch.setenv("DATABASE", "secret")
    check = ["sh", "-c", 'echo "<$(id -u) $(pwd -P) $DATABASE>"; exit 1']
    web = {"id": "web", "command": SLEEP, "check": check, "user": "65534", "cwd": "current"}
    tree = {"id": "shop", "node": {"release": "current"}, "children": [web]}
    with tempfile.TemporaryDirectory() as name:  # other users cannot enter `tmp_path`
        folder = Path(name).resolve()
        for made in (folder, folder / "a", folder / "b"):
            made.mkdir(exist_ok=True)
            made.chmod(0o755)
        (folder / "current").symlink_to("a")
        (folder / "supervisors.yaml").write_text(json.dumps(tree))
        try:
            assert run_otp("run", "-d", cwd=folder).returncode == 0
            done = run_otp("deploy", "b", cwd=folder)
        finally:
            run_otp("stop", cwd=folder)

    assert done.returncode == 1
    assert f"<65534 {folder}/b >" in done.stderr


def declare(folder: Path, **fields):
    tree = {"id": "shop", "children": [{"id": "web", "command": SLEEP, **fields}]}
    (folder / "supervisors.yaml").write_text(json.dumps(tree))


@pytest.mark.long
@pytest.mark.parametrize("stated", [None, True, False])
def test_otp_check_warns_until_the_tree_states_the_field(tmp_path, stated):
    declare(tmp_path, user="54321", inherit_env=stated)

    done = run_otp("check", cwd=tmp_path)

    assert done.returncode == 0
    assert ("withheld" in done.stderr) == (stated is None)


@needs_root
def test_otp_start_warns(capsys):
    with otp.start(otp.Supervisor("root", [otp.ChildSpec("web", command=SLEEP, **OTHER)])):
        assert "root/web: the node's environment variables are withheld" in capsys.readouterr().err


@needs_root
@pytest.mark.long
def test_otp_run_warns_and_so_does_a_reload_that_begins_to_withhold(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))

    def said(*words):
        done = run_otp(*words, cwd=tmp_path)
        assert done.returncode == 0, done.stderr
        return done.stdout + done.stderr

    declare(tmp_path, **OTHER)
    started = said("run", "-d")
    try:
        assert "withheld" in started
        assert "withheld" not in said("reload")

        declare(tmp_path, inherit_env=True, **OTHER)
        assert "withheld" not in said("reload")

        declare(tmp_path, **OTHER)
        assert "withheld" in said("reload")
    finally:
        said("stop")
