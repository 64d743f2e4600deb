"""Warnings begin with their cause, end with it, and are the same wherever they are shown."""

import json
import re
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from msgspec.structs import replace

import otp
from otp.core.messages import KILLED, NORMAL
from otp.core.requests import ProcessInfo, UpdateInfo
from otp.core.status.states import LOOP_SECONDS
from otp.supervisor.crashes import CrashHistory, Series
from otp.telemetry.health import KINDS, Facts, judge
from otp.testing import eventually
from tests.otp.programs import SECONDS_MAX
from tests.support.ports import ports_in_a_row
from tests.system.processes.test_dashboard import Visitor

NOW = 1000.0
WEB = ProcessInfo("root/web", "program", "running", 7, "", 9, NOW - 1, "killed", crashes=0)


@pytest.mark.parametrize(
    ("fields", "is_loop"),
    [
        ({"crashes": 1}, False),
        ({"crashes": 1, "status": "restarting"}, False),
        ({"crashes": 2}, True),
        ({"crashes": 2, "started": NOW - LOOP_SECONDS}, False),
        ({"crashes": 2, "started": 0.0, "status": "restarting"}, True),
        ({"crashes": 2, "status": "stopped"}, False),
        ({"crashes": None}, False),
    ],
)
def test_what_counts_as_a_crash_loop(fields, is_loop):
    found = judge(Facts(NOW, [replace(WEB, **fields)]))
    assert [one.kind for one in found] == ["crash_loop"] * is_loop


@pytest.mark.parametrize(
    ("reason", "uptime", "was_stopped", "series"),
    [
        (KILLED, 1, False, Series(2, 5.0)),
        (KILLED, LOOP_SECONDS, False, Series(1, NOW)),
        (KILLED, 1, True, Series(1, 5.0)),
        (KILLED, LOOP_SECONDS, True, Series()),
        (NORMAL, 1, False, Series()),
    ],
)
def test_the_exit_after_a_crash(reason, uptime, was_stopped, series):
    history = CrashHistory()
    history.exited("a", KILLED, 1, 5.0)
    history.confirm("a")
    history.exited("a", reason, uptime, NOW, was_stopped=was_stopped)
    history.confirm("a")
    assert history.of("a") == series


def test_the_manual_lists_every_kind():
    manual = (Path(__file__).parents[3] / "docs/otp/logs-and-metrics.md").read_text()
    section = manual.partition("## Warnings")[2].partition("\n## ")[0]
    assert re.findall(r"^\| `(\w+)`", section, re.M) == [kind for kind in KINDS if "/" not in kind]


def test_a_reload_that_could_not_add_its_child_is_a_warning():
    info = UpdateInfo("1", ("root/new",), "failed", ended=5.0, is_reload=True)
    (found,) = judge(Facts(NOW, [WEB], [info]))
    assert (found.path, found.kind, found.since) == ("root/new", "failed_update", 5.0)


@pytest.mark.long
def test_a_failed_update_stays_a_warning_until_the_next_one_has_ended(
    otp_main, otp_start, tmp_path
):
    script = "test -e fixed || exit 1; touch begun; until test -e may-end; do sleep 0.05; done"
    step = otp.ChildSpec(
        "step", command=["sh", "-c", script], cwd=str(tmp_path), ready="exit", autostart=False
    )
    node = otp_start(otp.Supervisor("root", [step]))
    assert otp_main("restart", "step").returncode == 1

    (tmp_path / "fixed").touch()
    with ThreadPoolExecutor() as threads:
        again = threads.submit(node.restart, "step")
        try:
            eventually((tmp_path / "begun").exists)
            assert "failed_update" in [warning.kind for warning in node.status().warnings]
        finally:
            (tmp_path / "may-end").touch()
        again.result()
    assert node.status().warnings == []


@pytest.mark.long
def test_a_failed_update_ends_with_the_removal_of_its_child(otp_main, otp_start):
    child = otp.ChildSpec("bad", command=["false"], ready="exit", autostart=False)
    node = otp_start(otp.Supervisor("root", [child]))
    assert otp_main("restart", "bad").returncode == 1
    assert "update failed" in otp_main("status").stdout
    node.terminate_child("/", "bad")
    node.delete_child("/", "bad")
    assert otp_main("status").stdout == "all is well\n"


@pytest.mark.long
@pytest.mark.parametrize("max_restarts", [9, 0], ids=["restarted", "with its supervisor"])
def test_everything_shows_a_crash_loop(otp_main, otp_start, max_restarts):
    pytest.importorskip("jinja2")
    port = ports_in_a_row(2)
    metrics = f"127.0.0.1:{port + 1}"
    children = [otp.ChildSpec(id, command=["sleep", "1000"], shutdown="brutal_kill") for id in "ab"]
    pair = otp.Supervisor("pair", children, strategy="one_for_all", max_restarts=max_restarts)
    tree = otp.Supervisor("root", [pair], max_restarts=9)
    node = otp_start(tree, web=f"127.0.0.1:{port}", metrics=metrics)
    for code in (0, 3):
        with node.expect(otp.ChildStarted, "root/pair/b"):
            node.kill("pair/a")
        eventually(lambda: otp_main("status").returncode == 0)
        strict = otp_main("status", "--strict")
        assert (strict.returncode, "all is well" in strict.stdout) == (code, not code)
    (warning,) = json.loads(otp_main("status", "--json").stdout)["warnings"]
    assert warning["path"] == "root/pair/a" and warning["since"] > 0
    assert otp_main("status", "--strict", "pair/b").returncode == 0
    assert warning["text"] in otp_main("top", "--once").stdout
    assert "crash loop, 2 crashes in a row" in Visitor(node).ask("/")[1]
    with urllib.request.urlopen(f"http://{metrics}/metrics", timeout=SECONDS_MAX) as answer:
        assert b'child="root/pair/a",kind="crash_loop"} 1.0' in answer.read()
    otp_main("stop", "pair/a")
    note, last = otp_main("status").stdout.splitlines()
    assert "`otp start root/pair/a`" in note
    assert last == "all is well"
