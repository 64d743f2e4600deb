"""Deploys that meet frozen processes, a changed user, or an `otp` that has changed on disk."""

from __future__ import annotations

import os
import shutil
import tempfile
from pathlib import Path

import psutil
import pytest

import otp
from otp.core.requests import GetReleases
from tests.support.ports import free_ports
from tests.support.process_settings import umask
from tests.system.help import assert_gone
from tests.system.releases.projects import BROKEN_MODEL

pytestmark = pytest.mark.long

CARTS = {"id": "carts", "start": "shop:Carts"}
ROOMS = {"id": "rooms", "start": "shop:Carts", "per_key": {"idle": "1h"}}
MODEL = {"id": "model", "start": "shop:Model", "pool": {"size": 2}}
PROGRAM = {"id": "program", "command": ["sleep", "600"], "cwd": "current"}


def processes(project, prefix="shop/"):
    rows = project.node.processes()
    return [psutil.Process(row.pid) for row in rows if row.pid and row.path.startswith(prefix)]


def test_frozen_processes_are_replaced_after_their_shutdown_time(project):
    web = {**PROGRAM, "id": "web", "socket": f"127.0.0.1:{free_ports(1)[0]}"}
    project.release(1)
    project.run(*({**child, "shutdown": 0.1} for child in (CARTS, ROOMS, MODEL, PROGRAM, web)))
    assert project.deploy(project.release(2)).state == "done"
    project.actor("rooms", "a").add()
    frozen = [*processes(project), *processes(project, "zygote/")]
    for process in frozen:
        process.suspend()
    info = project.deploy(project.release(3), discard_state=True)
    assert info.state == "done", info.problem
    assert sum("lost its state" in warning for warning in info.deploy.warnings) == 2
    assert_gone(process.pid for process in frozen)
    assert project.versions("carts", "model") == [3, 3]
    assert project.actor("rooms", "a").version() == 3


@pytest.mark.skipif(os.getuid() != 0, reason="only root can change the user")
def test_the_user_changes_with_the_release_and_root_loads_no_state_of_another_user(project):
    def release(version, more=""):
        with umask(0o022):  # both users must be able to read it
            return project.release(version, more)

    def deploy(version, user, more=""):
        project.tree(*({**child, "user": user} for child in children))
        return project.otp("deploy", str(release(version, more)))

    def check(version, user, count):
        for actor in (project.actor("carts"), project.actor("rooms", "a")):
            assert (actor.version(), actor.add()) == (version, count)
        assert {process.username() for process in processes(project)} == {user}

    children = CARTS, ROOMS, PROGRAM, MODEL
    with tempfile.TemporaryDirectory() as folder:  # other users cannot enter that of pytest
        project.folder = Path(folder)
        project.folder.chmod(0o755)
        release(1)
        project.run(*children)
        check(1, "root", 1)
        done = deploy(2, "nobody", BROKEN_MODEL)
        assert "KeyError" in done.stderr
        assert "lost its state: the new process runs as another user" in done.stderr
        check(1, "root", 1)
        done = deploy(3, "nobody")
        assert done.returncode == 0, done.stderr
        check(3, "nobody", 2)
        assert project.rollback().state == "done"
        check(1, "root", 1)


def test_a_node_survives_requests_about_releases_while_otp_is_broken_on_disk(project, tmp_path):
    installed = shutil.copytree(Path(otp.__file__).parent, tmp_path / "site-packages" / "otp")
    project.env["PYTHONPATH"] = str(installed.parent)
    project.folder = tmp_path / "app"
    project.release(1)
    project.run(CARTS)
    assert project.versions("carts") == [1]
    for file in installed.rglob("*.py"):
        file.write_text("raise ImportError('half upgraded')")
    releases = project.ask(GetReleases(compare=True))
    assert releases.on_disk == releases.current
    assert project.deploy(project.release(2)).state == "failed"
    project.release(1, "# changed")
    with pytest.raises(otp.OtpError):
        project.node.restart("carts", new_code=True)
    assert project.versions("carts") == [1]
