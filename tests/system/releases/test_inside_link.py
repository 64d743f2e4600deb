"""A tree without `release` whose file is in each release folder."""

from __future__ import annotations

import json
import os
import shutil

import pytest


@pytest.mark.long
def test_a_node_that_was_started_inside_the_link_follows_it(project):
    base = project.folder
    link = base / "current"
    sleeper = {"command": ["sleep", "1000"]}
    children = [{"id": "dot", "cwd": ".", **sleeper}, {"id": "none", **sleeper}]
    tree = {"id": "shop", "node": {"name": "shop"}, "update": {"stable_for": 0}}
    for version in (1, 2, 3):
        file = project.release(version) / "supervisors.yaml"
        file.write_text(json.dumps({**tree, "children": children}))
    project.folder = link
    project.env["PWD"] = str(link)
    node = project.run()
    unit = project.otp("install-service", "--print", "supervisors.yaml").stdout
    # `RequiresMountsFor=` only selects a volume, and still works after the folder is deleted.
    service = unit.partition("[Service]")[2]
    assert f"{link}/supervisors.yaml" in service and "releases/1" not in service
    assert not node.reload(base / "releases/1/supervisors.yaml").changes
    for version, command in ((2, ["reload"]), (3, ["restart", "dot", "none"])):
        link.unlink()
        link.symlink_to(f"releases/{version}")
        shutil.rmtree(base / f"releases/{version - 1}")
        assert (done := project.otp(*command)).returncode == 0, done.stderr
        pids = [row.pid for row in node.processes() if row.type == "program"]
        assert [os.readlink(f"/proc/{pid}/cwd") for pid in pids] == [str(link.resolve())] * 2
    assert project.otp("exec", "none", "--", "pwd", "-P").stdout == f"{link.resolve()}\n"
