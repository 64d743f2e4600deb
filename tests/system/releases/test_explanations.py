"""The output of a deploy, and the status afterwards, point at the right cause."""

from __future__ import annotations

import shutil

import pytest

import otp
from otp.core.requests import WatchUpdate

pytestmark = pytest.mark.long

MODEL = {"id": "model", "start": "shop:Model"}
CARTS = {"id": "carts", "start": "shop:Carts"}


def test_a_crash_is_blamed_on_its_child_while_another_one_is_replaced(project):
    (project.release(1) / "ready").touch()
    script = "until test -e ready; do sleep 0.02; done; echo up; exec sleep 1000"
    web = {"id": "web", "command": ["sh", "-c", script], "cwd": "current", "ready": {"log": "up"}}
    node = project.run(MODEL, web)
    folder = project.release(2)
    info = project.begin(folder)
    while info.child != "shop/web":
        assert not info.has_ended, info
        info = project.ask(WatchUpdate(info.id, info.version))
    with node.expect(otp.ChildExited, "shop/model"):
        node.kill("model")
    (folder / "ready").touch()
    end = project.wait(info)
    assert (end.state, end.child) == ("failed", "shop/model")


def test_a_resized_pool_is_not_called_added_or_removed(project):
    project.code(1)
    project.run(MODEL | {"pool": {"size": 1}})
    project.code(2)
    project.tree(MODEL | {"pool": {"size": 2}}, CARTS)
    assert "would be scaled up by 1" in project.otp("deploy", "--dry-run").stdout
    lines = project.otp("deploy").stdout.splitlines()
    assert lines[:2] == ["shop/model     scaled up by 1", "shop/carts     added"]
    assert "shop/model     scaled down by 1" in project.otp("rollback").stdout


def test_the_status_warns_if_the_running_release_was_deleted(project):
    folder = project.release(1)
    node = project.run(MODEL)
    shutil.rmtree(folder)
    (warning,) = node.status().warnings
    assert warning.kind == "undeployed_code" and str(folder) in warning.text
    assert project.deploy(project.release(2)).state == "done"
    assert not node.status().warnings


@pytest.mark.parametrize("options", [{}, {"release": "."}])
def test_a_folder_for_a_node_without_a_link_leaves_no_warning(project, options):
    project.code(1)
    other = project.code(2, folder="other")
    node = project.run(MODEL, node=options)
    with pytest.raises(otp.OtpError, match="symbolic link"):
        node.deploy(other)
    assert not node.status().warnings
    if options:
        assert node.deploy(project.folder).release
