"""Deploys, rollbacks and the status after changes to files other than Python sources."""

from __future__ import annotations

from pathlib import Path

import pytest

import otp
from otp.client.control import status
from tests.otp.releases.disk import commit
from tests.system.releases.projects import BROKEN_MODEL

CARTS = {"id": "carts", "start": "shop:Carts"}
MODEL = {"id": "model", "start": "shop:Model"}
READS_DATA = """
import pathlib
DATA = pathlib.Path("data").read_text()
class Carts(Plain):
    def data(self):
        return DATA
"""


def write_app(project):
    project.code(1, READS_DATA)
    data = project.folder / "data"
    data.write_text("old")
    return data


def warnings(project):
    return [warning.kind for warning in status.status(project.node.control, strict=True).warnings]


def test_a_template_is_deployed_and_going_back_names_it(project):
    data = write_app(project)
    commit(project.folder)
    project.run(CARTS, MODEL)
    commit(project.folder)  # the tree file
    assert project.deploy().deploy.is_unchanged
    data.write_text("new")
    commit(project.folder)
    assert warnings(project) == ["undeployed_code"]
    project.deploy()
    assert (project.actor("carts").data(), warnings(project)) == ("new", [])
    assert project.node.rollback().not_restored == [str(data)]
    project.code(2, BROKEN_MODEL)
    undone = project.deploy()
    assert (undone.state, undone.deploy.not_restored) == ("failed", (str(data),))


@pytest.mark.long
def test_untracked_data_needs_a_fresh_import(project):
    data = write_app(project)
    node = project.run(CARTS, MODEL)
    carts = project.actor("carts")
    data.write_text("forced")
    assert "--force" in node.restart("carts", new_code=True).notes[0]
    first = node.deploy(force=True).previous
    assert carts.data() == "forced"
    data.write_text("restarted")
    node.restart("shop", new_code=True)
    assert project.deploy().deploy.is_unchanged
    assert (carts.data(), warnings(project)) == ("restarted", [])
    assert node.rollback().release == first
    for version in (2, 1):  # a commit and its revert
        project.code(version, READS_DATA)
        project.deploy()
    assert carts.data() == "restarted"


@pytest.mark.long
def test_a_rollback_names_an_env_file_and_refuses_an_installed_project(project):
    site = project.code(1, folder="site-packages")
    project.env["PYTHONPATH"] = str(site)
    variables = project.folder / "vars.env"
    variables.write_text("A=1")
    node = project.run(CARTS | {"env_file": "vars.env"})
    variables.write_text("A=2")
    node.deploy()
    assert node.rollback().not_restored == [str(variables)]
    node.restart("carts")
    variables.write_text("A=1")
    assert not project.deploy().deploy.is_unchanged
    (site / "shop-2.dist-info").mkdir()
    with pytest.raises(otp.OtpError, match="installed package"):
        node.rollback()


@pytest.mark.long
def test_a_skipped_check_and_deleted_sources_are_not_well(project, monkeypatch):
    write_app(project)
    commit(project.folder)
    node = project.run(CARTS)
    monkeypatch.setattr(status, "COMPARE_SECONDS_MAX", 1e-6)
    assert [warning.kind for warning in node.status().warnings] == ["not_compared"]
    for file in Path(project.run_dir).glob("*/*.sources"):
        file.unlink()
    assert warnings(project) == ["lost_sources"]
    (project.folder / ".git/index").write_text("damaged")
    assert "not compared" in project.deploy().deploy.warnings[0]
    assert warnings(project) == ["not_compared"]
    assert project.deploy(force=True).state == "done"
    assert "git failed" in project.otp("status", "--strict").stdout


def step(script):
    return {"id": "step", "command": ["sh", "-c", script], "ready": "exit"}


@pytest.mark.long
def test_a_dotenv_from_a_step_causes_no_warning_and_one_fresh_import(project):
    project.release(1)
    node = project.run(step("echo A=$$ > .env") | {"cwd": "current"}, CARTS, options=("--wait",))
    assert warnings(project) == []
    assert ".env" in node.deploy(project.release(2)).notes[0]
    assert warnings(project) == []
    assert [node.deploy().is_unchanged for _ in range(2)] == [False, True]


@pytest.mark.long
def test_a_step_that_rewrites_a_tracked_file_causes_no_deploy(project):
    write_app(project)
    commit(project.folder)
    node = project.run(step("printf old > data"), CARTS, options=("--wait",))
    assert node.deploy(migrate=True).is_unchanged
    assert node.deploy().is_unchanged


@pytest.mark.long
def test_a_failed_reload_with_new_code_names_what_it_has_not_restored(project):
    project.code(1)
    project.run(MODEL)
    project.code(2, BROKEN_MODEL)
    (project.folder / ".env").write_text("A=1")
    project.tree(MODEL | {"args": {"key": 1}})
    assert f"not restored: {project.folder}/.env" in project.otp("reload", "--new-code").stderr


@pytest.mark.long
def test_new_code_after_a_mere_touch_does_not_divert_the_rollback(project):
    data = write_app(project)
    commit(project.folder)
    node = project.run(CARTS, MODEL)
    first = node.deploy(force=True).previous
    data.touch()
    node.restart("carts", new_code=True)
    assert node.rollback().release == first
