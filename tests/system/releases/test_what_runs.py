"""Commands report what they observe, also where that differs from what they intended."""

from __future__ import annotations

import json
import os
import shutil
import signal

import pytest

from tests.system.help import assert_gone, family

pytestmark = pytest.mark.long

CARTS = {"id": "carts", "start": "shop:Carts"}
ENTERS_LINK = """
import os, subprocess
class Enters(Plain):
    def __init__(self):
        os.chdir("{folder}/current")
        self.helper = subprocess.Popen({command})
"""


def test_a_script_that_names_the_link_fails_the_deploy(project):
    for version in (1, 2):
        script = f"cd {project.folder}/current; echo up; exec sleep 1000"
        (project.release(version) / "start.sh").write_text(script)
    web = {"id": "web", "command": ["sh", "start.sh"], "cwd": "current", "ready": {"log": "up"}}
    project.run(CARTS, web)
    problem = project.deploy(project.folder / "releases/2").problem
    assert f"shop/web runs from {project.folder}/releases/1" in problem
    assert project.versions("carts") == [1]


def test_a_note_recommends_migrate_which_works_afterwards(project):
    project.code(1)
    step = {"id": "db", "command": ["sh", "-c", "echo ran >> runs"], "ready": "exit"}
    node = project.run(step, CARTS)
    project.code(2)
    (note,) = [note for note in node.deploy().notes if "shop/db" in note]
    assert "`otp deploy --migrate`" in note
    assert note not in node.deploy(migrate=True).notes
    assert (project.folder / "runs").read_text().split() == ["ran", "ran"]


def test_a_node_whose_run_directory_was_deleted_is_named(project):
    project.code(1)
    pid = project.run(CARTS).control.node_pid()
    pids = family(pid)
    shutil.rmtree(project.run_dir)
    assert f"`kill {pid}`" in project.otp("status").stderr
    assert f"`kill {pid}`" in project.otp("run", "-d").stderr
    os.kill(pid, signal.SIGTERM)
    assert_gone(pids)
    assert "no node is running" in project.otp("status").stderr


def test_a_script_has_time_to_enter_the_link_even_without_a_trial(project):
    for version in (1, 2):
        script = f"sleep 0.1; cd {project.folder}/current; exec sleep 1000"
        (project.release(version) / "start.sh").write_text(script)
    project.run({"id": "web", "command": ["sh", "start.sh"], "cwd": "current"})
    assert "shop/web runs from" in project.deploy(project.folder / "releases/2").problem


def test_a_worker_that_enters_the_link_is_deployed_with_a_note(project):
    for version in (1, 2):
        project.release(
            version, ENTERS_LINK.format(folder=project.folder, command=["sleep", "999"])
        )
    kinds = {
        "one": {},
        "pool": {"pool": {"size": 2}},
        "many": {"replicas": 2},
        "fresh": {"fork": False},
    }
    project.run(*({"id": id, "start": "shop:Enters", **fields} for id, fields in kinds.items()))
    for command, old, new in ((["deploy", "releases/2"], 1, 2), (["rollback"], 2, 1)):
        done = project.otp(*command, "--json")
        assert done.returncode == 0, done.stderr
        (note,) = json.loads(done.stdout)["notes"]
        assert "shop/one" in note and f"{project.folder}/releases/{old}" in note
        assert project.versions("one", "pool", "many/1", "fresh") == [new] * 4
        status = project.otp("status", "--strict")
        assert status.returncode == 0, status.stdout


def test_a_worker_that_runs_a_script_of_the_old_release_fails_the_deploy(project):
    code = ENTERS_LINK.format(folder=project.folder, command=["sh", "help.sh"])
    for version in (1, 2):
        (project.release(version, code) / "help.sh").write_text("sleep 999; true")
    project.run({"id": "one", "start": "shop:Enters"})
    assert "releases/1/help.sh" in project.deploy(project.folder / "releases/2").problem


def test_the_cwd_that_the_note_advises_follows_the_release(project):
    for version in (1, 2):
        project.release(version)
    node = project.run({**CARTS, "cwd": "current"})
    assert not node.deploy(project.folder / "releases/2").notes
    (pid,) = [row.pid for row in node.processes() if row.path == "shop/carts"]
    assert os.readlink(f"/proc/{pid}/cwd") == f"{project.folder}/releases/2"
