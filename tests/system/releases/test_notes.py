"""What the commands add about a result that may not be what the user expects."""

import os
import shutil

import pytest

import otp
from tests.system.releases.commits import commit_all

pytestmark = pytest.mark.long

SLEEP = ["sleep", "1000"]


def test_a_deploy_names_each_liveness_probe_that_has_not_passed(project):
    def child(id, **probe):
        return {"id": id, "command": SLEEP, "cwd": "current", "liveness": probe}

    wait = "test -e good -a -e bad && rm good bad && echo >>seen && test $(wc -l <seen) -ge 3"
    project.release(1)
    project.release(2)
    project.run(
        child("late", exec=["true"], interval="1h") | {"replicas": 2},
        child("good", exec=["touch", "good"], interval="50ms"),
        child("bad", exec=["sh", "-c", "touch bad; false"], interval="50ms", failures=1000),
        child("untouched", exec=["true"], interval="1h") | {"cwd": "/"},
        # Keeps the deploy going until the probes have had a result, and begun their next attempt.
        {"id": "last", "command": SLEEP, "cwd": "current", "ready": {"exec": ["sh", "-c", wait]}},
    )
    done = project.otp("deploy", "releases/2")
    assert done.returncode == 0 and "liveness" not in done.stdout
    late, bad = done.stderr.splitlines()
    assert "shop/late has ended, but its `liveness` probe has not had a result yet" in late
    assert "shop/bad has ended, but its `liveness` probe is failing" in bad


@pytest.mark.parametrize("order", ["stop_first", "start_first"])
def test_a_restart_names_the_process_that_it_had_to_kill(project, order):
    deaf = ["sh", "-c", "trap '' TERM; echo deaf; sleep 1000; true"]
    db = {"id": "db", "command": deaf, "ready": {"log": "deaf"}, "shutdown": "50ms"}
    brutal = {"id": "brutal", "command": SLEEP, "shutdown": "brutal_kill"}
    node = project.run(db | {"update": {"order": order}}, brutal, {"id": "web", "command": SLEEP})
    with node.expect(otp.OrphansKilled, "shop/db") as orphans:
        done = project.otp("restart", "db", "brutal", "web")
    assert done.returncode == 0 and "killed" not in done.stdout
    (note,) = done.stderr.splitlines()
    assert "shop/db was killed: it did not exit within 0.05 s (shutdown)" in note
    assert "`stop_signal`" in note and "`stop_signal`" in orphans.report.text


def test_an_error_says_that_the_old_process_wrote_to_the_same_log(project):
    script = "test -e broken && { echo oops; exit 1; }; echo up; exec sleep 1000"
    web = {"id": "web", "command": ["sh", "-c", script], "ready": {"log": "up"}}
    project.run(web | {"update": {"order": "start_first"}})
    (project.folder / "broken").touch()
    error = project.otp("restart", "web").stderr
    assert "last output of the old and the new process: " in error and "oops" in error


def test_a_reload_ends_with_the_need_for_an_upgrade(project):
    web = {"id": "web", "command": SLEEP}
    project.run(web)
    project.tree(web, node={"on_give_up": ["true"]})
    done = project.otp("reload")
    assert done.returncode == 0
    assert done.stdout.splitlines()[-1].startswith("no changes to children; use `otp upgrade`")
    project.tree(web | {"shutdown": "9s"})
    assert project.otp("reload").stdout.splitlines()[-1] == "done: 1 change"


@pytest.mark.skipif(not shutil.which("git"), reason="needs git")
def test_a_deploy_names_the_folder_that_it_has_compared(project):
    project.code(1)
    project.tree({"id": "carts", "start": "shop:Carts"})
    commit_all(project.folder)
    project.run()
    assert f"files that git tracks in {project.folder.resolve()})" in project.otp("deploy").stdout


def test_the_status_names_an_upgraded_package(project):
    site = project.folder / "site-packages"
    (site / "library-1.dist-info").mkdir(parents=True)
    project.env["PYTHONPATH"] = os.pathsep.join(
        [str(site), *filter(None, [os.getenv("PYTHONPATH")])]
    )
    project.code(1)
    node = project.run({"id": "carts", "start": "shop:Carts"})
    (site / "library-1.dist-info").rename(site / "library-2.dist-info")
    (warning,) = node.status().warnings
    assert "the files have changed (package library)" in warning.text
