"""Commands in the folder of a project whose node is down, while another project's node runs."""

from __future__ import annotations

import json
import os
import pickle
import subprocess
import sys

import pytest

import otp
from tests.support.errors import raises
from tests.system.help import PATIENCE_SECONDS
from tests.system.releases.projects import Project

pytestmark = pytest.mark.long
WEB = {"id": "web", "command": ["sleep", "999"], "cwd": "current"}


def beside_running(project: Project, root: str, name: str) -> Project:
    """Starts the node `shop` with FILE, and returns another project, which has two releases."""
    other = Project(project.folder / "other", project.env["OTP_RUNS_DIR"])
    other.release(1)
    other.release(2)
    other.tree(WEB, id=root, node={"name": name})

    project.folder /= "shop"
    project.release(1)
    project.release(2)
    project.run(WEB, options=("supervisors.yaml",))
    return other


def json_of_merged_output(project, *words):
    """Returns the first value that `otp ... --json 2>&1` prints. Each line must be JSON."""
    output = subprocess.check_output(
        [sys.executable, "-m", "otp", *words, "--json"],
        cwd=project.folder,
        env=project.env,
        stderr=subprocess.STDOUT,
        timeout=2 * PATIENCE_SECONDS,
    )
    first, *_ = map(json.loads, output.splitlines())
    return first


def test_no_command_reaches_the_other_project(project: Project) -> None:
    blog = beside_running(project, root="blog", name="shop")
    (project.folder / "supervisors.yaml").unlink()  # so only the node knows its root

    for words in ("deploy releases/2", "rollback", "stop", "status", "logs", "top", "test-alert"):
        done = blog.otp(*words.split())
        assert done.returncode == 1
        assert f"no node is running for {blog.folder}" in done.stderr

    assert blog.otp("status", "--name", "shop").returncode == 0
    blog.env["OTP_NODE"] = "shop"
    assert "is a release of" in blog.otp("deploy", "releases/2").stderr
    assert os.readlink(project.folder / "current") == "releases/1"


def test_a_named_node_gets_the_release_of_another_project_with_a_note(project, monkeypatch):
    staging = beside_running(project, root="staging", name="staging")
    staging.env["OTP_NODE"] = "shop"
    for name in ("OTP_RUNS_DIR", "OTP_NODE"):
        monkeypatch.setenv(name, staging.env[name])
    monkeypatch.chdir(staging.folder)

    with otp.connect() as node:
        pickled = pickle.dumps(node)
    with pickle.loads(pickled) as node, raises(otp.OtpError, "is a release of"):
        node.deploy("releases/2")
    with otp.connect("shop") as node:
        assert "is a release of" in node.deploy("releases/2", dry_run=True).notes[0]
        words = "deploy", "releases/2", "--dry-run", "--run-dir", node.run_dir
        assert "is a release of" in json_of_merged_output(staging, *words)["notes"][0]

    done = staging.otp("deploy", "releases/2", "--name", "shop")
    assert done.returncode == 0
    assert "is a release of" in done.stderr
    assert (project.folder / "current").samefile(staging.folder / "releases/2")


def test_json_has_the_note_about_the_node_and_stays_parseable_with_stderr(project):
    blog = beside_running(project, root="blog", name="blog")
    (blog.folder / "supervisors.yaml").write_text("id: [")

    for words in ("status", "tree", "top", "restart web", "wait", "deploy --dry-run"):
        assert "using node shop" in json_of_merged_output(blog, *words.split())["notes"][-1]
    assert json_of_merged_output(blog, "ps")[0]["path"] == "shop"
    assert json_of_merged_output(blog, "jobs") == []


def test_a_copy_with_the_same_names_deploys_its_release_only_by_name(
    project: Project, monkeypatch: pytest.MonkeyPatch
) -> None:
    staging = beside_running(project, root="shop", name="shop")
    monkeypatch.setenv("OTP_RUNS_DIR", project.env["OTP_RUNS_DIR"])
    monkeypatch.chdir(staging.folder)

    refused = staging.otp("deploy", "releases/2", "--json")
    assert refused.returncode == 1
    assert "is a release of" in json.loads(refused.stdout)["problem"]
    with otp.connect() as node, raises(otp.OtpError, "is a release of"):
        node.deploy("releases/2")
    assert os.readlink(project.folder / "current") == "releases/1"

    assert staging.otp("deploy", "../shop/releases/2").returncode == 0
    assert staging.otp("deploy", "releases/2", "--name", "shop").returncode == 0


def test_a_broken_file_does_not_let_a_release_stray(project: Project) -> None:
    blog = beside_running(project, root="blog", name="blog")
    (blog.folder / "supervisors.yaml").write_text("id: [")

    listed = blog.otp("ps", "--json")
    assert json.loads(listed.stdout)[0]["path"] == "shop"
    assert "using node shop" in listed.stderr

    assert "is a release of" in blog.otp("deploy", "releases/2").stderr
    assert os.readlink(project.folder / "current") == "releases/1"


def test_the_link_is_found_from_inside_the_current_release(project: Project) -> None:
    staging = beside_running(project, root="shop", name="shop")
    staging.folder /= "current"
    staging.env["PWD"] = str(staging.folder)
    staging.tree(WEB, node={"release": "."})

    assert "is a release of" in staging.otp("deploy", "../2").stderr
