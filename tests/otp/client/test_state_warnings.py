"""The warnings of lasting logs in memory, and of a relative XDG_STATE_HOME."""

import json
import os
import tempfile
from pathlib import Path

import pytest

import otp
from otp.client.service.state_warnings import unreliable_folders
from otp.core.system.disks import is_on_disk
from tests.otp.programs import run_otp

CHILDREN = "children: [{id: web, command: [sleep, '99']}]"


@pytest.fixture
def memory():
    if is_on_disk("/dev/shm") or not os.access("/dev/shm", os.W_OK):
        pytest.skip("needs a writable /dev/shm in memory")
    with tempfile.TemporaryDirectory(dir="/dev/shm") as folder:
        yield Path(folder)


def tree_in(folder, lines="production: true"):
    file = folder / "supervisors.yaml"
    file.write_text(f"id: shop\n{lines}\n{CHILDREN}\n")
    return file


@pytest.mark.parametrize("variable", ["OTP_RUNS_DIR", "STATE_DIRECTORY", "XDG_STATE_HOME", "HOME"])
def test_check_warns_of_logs_in_memory(otp_main, tmp_path, memory, monkeypatch, variable):
    for name in ("OTP_RUNS_DIR", "STATE_DIRECTORY", "XDG_STATE_HOME"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv(variable, str(memory))

    done = otp_main("check", str(tree_in(tmp_path)), "--json")

    assert done.returncode == 0
    answer = json.loads(done.stdout)
    folder = answer["production"]["logs"]["dir"]
    assert Path(folder).is_relative_to(memory)
    (warning,) = answer["warnings"]
    assert folder in warning["message"]
    assert "`logs.dir`" in warning["message"]


@pytest.mark.parametrize(
    "lines",
    [
        "production: false",
        "production: true\nnode: {logs: {dir: logs}}",
        "production: true\nnode: {logs: {files: 0}}",
    ],
)
def test_a_run_directory_in_memory_is_no_warning(otp_main, tmp_path, memory, monkeypatch, lines):
    monkeypatch.setenv("OTP_RUNS_DIR", str(memory))
    done = otp_main("check", str(tree_in(tmp_path, lines)))
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.parametrize(
    ("environ", "warns"),
    [
        ({"XDG_STATE_HOME": "~/.local/state"}, True),
        ({"XDG_STATE_HOME": "state"}, True),
        ({"XDG_STATE_HOME": "/state"}, False),
        ({"XDG_STATE_HOME": ""}, False),
        ({"XDG_STATE_HOME": "state", "STATE_DIRECTORY": "/state"}, False),
        ({"XDG_STATE_HOME": "state", "OTP_RUNS_DIR": "/state"}, False),
    ],
)
def test_a_relative_state_home_is_a_warning_if_it_is_in_effect(environ, warns):
    assert len([*unreliable_folders(environ, None)]) == warns


@pytest.mark.long
def test_the_start_warns_and_moves_no_folder(memory, monkeypatch):
    tree_in(memory)
    monkeypatch.delenv("OTP_RUNS_DIR", raising=False)
    monkeypatch.delenv("STATE_DIRECTORY", raising=False)
    monkeypatch.setenv("XDG_STATE_HOME", "~/state")
    name = f"warned-{os.getpid()}"

    started = run_otp("run", "-d", "--name", name, cwd=memory)
    run_otp("stop", "--name", name, cwd=memory)

    assert started.returncode == 0, started.stderr
    assert "is in memory" in started.stderr
    assert "XDG_STATE_HOME" in started.stderr
    assert [*memory.glob("~/state/otp/logs/*/*.log")]


@pytest.mark.long
@pytest.mark.parametrize("log", [None, "json", "logging", "none"])
def test_an_embedded_node_warns_where_it_logs(tmp_path, memory, capsys, caplog, log):
    options = {"log": log} if log else {}
    environ = os.environ | {"OTP_RUNS_DIR": str(memory)}

    otp.start(otp.load(tree_in(tmp_path)), environ=environ, **options).stop()

    printed = capsys.readouterr().err
    assert ("is in memory" in printed) == (log in (None, "json"))
    assert ("is in memory" in caplog.text) == (log == "logging")
    if log == "json":
        assert json.loads(printed)["node"] == "local"
