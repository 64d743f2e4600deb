"""Commands report what they observe, also where that differs from what they intended."""

from __future__ import annotations

import os
import shutil
import signal

import pytest

from tests.system.help import assert_gone, family

pytestmark = pytest.mark.long

CARTS = {"id": "carts", "start": "shop:Carts"}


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
    os.kill(pid, signal.SIGTERM)
    assert_gone(pids)
    assert "no node is running" in project.otp("status").stderr


def test_a_script_has_time_to_enter_the_link_even_without_a_trial(project):
    for version in (1, 2):
        script = f"sleep 0.1; cd {project.folder}/current; exec sleep 1000"
        (project.release(version) / "start.sh").write_text(script)
    project.run({"id": "web", "command": ["sh", "start.sh"], "cwd": "current"})
    assert "shop/web runs from" in project.deploy(project.folder / "releases/2").problem
