"""Failing programs with and without `production: true`, as an operator sees them."""

import json

import pytest

from otp.testing import eventually
from tests.otp.programs import SECONDS_MAX, run_otp

pytestmark = pytest.mark.long

SLEEP = ["sleep", "1000"]


@pytest.fixture
def otp(tmp_path, tmp_path_factory, monkeypatch):
    monkeypatch.setenv("OTP_RUNS_DIR", str(tmp_path_factory.mktemp("runs")))
    yield lambda *words: run_otp(*words, cwd=tmp_path)
    run_otp("stop", cwd=tmp_path)


def write(folder, *children, **fields):
    tree = {"id": "shop", "production": True, "children": children, **fields}
    (folder / "supervisors.yaml").write_text(json.dumps(tree))


def test_a_group_that_cannot_start_raises_an_alarm_and_a_reload_repairs_it(otp, tmp_path):
    bad = {"id": "bad", "command": ["no-such-program"], "backoff": {"initial": "1ms"}}
    children = [bad, {"id": "next", "command": SLEEP}]
    group = {"id": "group", "strategy": "rest_for_one", "children": children}
    web = {"id": "web", "command": SLEEP}
    node = {"on_give_up": ["touch", str(tmp_path / "alarm")]}
    write(tmp_path, group, web, node=node)

    started = otp("run", "-d")
    assert started.returncode == 1
    assert "shop/web is waiting for group" in started.stderr
    eventually((tmp_path / "alarm").exists, within=SECONDS_MAX)

    bad["command"] = SLEEP
    write(tmp_path, group, web, node=node)
    assert otp("reload").returncode == 0
    assert {row["status"] for row in json.loads(otp("ps", "--json").stdout)} == {"running"}


def test_commands_fail_and_name_the_children_that_are_retried(otp, tmp_path):
    note = "shop/group/bad is not running and will be retried"
    write(tmp_path)
    assert otp("run", "-d").returncode == 0
    write(tmp_path, {"id": "group", "children": [{"id": "bad", "command": ["no-such-program"]}]})

    for done in (otp("reload"), otp("restart", "group")):
        assert done.returncode == 1
        assert note in done.stderr and note not in done.stdout

    otp("stop", "group")
    done = otp("start", "group", "--json")
    assert done.returncode == 1
    assert note in done.stderr


def test_a_reload_names_a_new_child_whose_group_has_exited(otp, tmp_path):
    gone = {"id": "gone", "restart": "temporary", "max_restarts": 0}
    first, new = {"id": "first", "command": SLEEP}, {"id": "new", "command": SLEEP}
    write(tmp_path, gone | {"children": [first]}, {"id": "up", "children": []}, production=False)
    assert otp("run", "-d").returncode == 0
    otp("kill", "gone/first")
    eventually(lambda: "shop/gone" not in otp("ps").stdout, within=SECONDS_MAX)

    groups = gone | {"children": [first, new]}, {"id": "up", "children": [new]}
    write(tmp_path, *groups, production=False)
    done = otp("reload", "--json")

    assert done.returncode == 0
    assert json.loads(done.stdout)["notes"] == [
        "shop/gone/new is not running, since shop/gone has exited; restart the node"
    ]


def test_run_waits_until_a_retry_of_the_first_start_succeeds(otp, tmp_path):
    script = "echo >>tries; test $(wc -l <tries) = 3"
    migrate = {"id": "migrate", "command": ["sh", "-c", script], "ready": "exit"}
    write(tmp_path, migrate, {"id": "web", "command": SLEEP})

    assert otp("run", "--wait").returncode == 0
    assert otp("status").returncode == 0
