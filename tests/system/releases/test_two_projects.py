"""Commands in the folder of a project whose node is down, while another project's node runs."""

from __future__ import annotations

import json
import os
import pickle
import shutil
import subprocess
import sys

import pytest

import otp
from otp.cli.main import main
from tests.support.errors import raises
from tests.system.help import PATIENCE_SECONDS
from tests.system.releases.projects import Project

pytestmark = pytest.mark.long
WEB = {"id": "web", "command": ["sleep", "999"], "cwd": "current"}
REFUSAL = "so nothing was changed"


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


def test_no_command_changes_the_other_project(project: Project) -> None:
    blog = beside_running(project, root="blog", name="shop")

    for words in ("deploy releases/2", "rollback", "stop", "test-alert"):
        done = blog.otp(*words.split())
        assert done.returncode == 1
        assert REFUSAL in done.stderr
    for command in ("status", "logs", "top"):
        assert "using node shop" in blog.otp(command).stderr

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

    for words in ("status", "tree", "top"):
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
    assert REFUSAL in json.loads(refused.stdout)["problem"]
    with otp.connect() as node, raises(otp.OtpError, REFUSAL):
        node.deploy("releases/2")
    assert os.readlink(project.folder / "current") == "releases/1"

    assert REFUSAL in staging.otp("deploy", "../shop/releases/2").stderr
    assert staging.otp("deploy", "releases/2", "--name", "shop").returncode == 0


def test_a_broken_file_does_not_let_a_release_stray(project: Project) -> None:
    blog = beside_running(project, root="blog", name="blog")
    (blog.folder / "supervisors.yaml").write_text("id: [")

    listed = blog.otp("ps", "--json")
    assert json.loads(listed.stdout)[0]["path"] == "shop"
    assert "using node shop" in listed.stderr

    assert REFUSAL in blog.otp("deploy", "releases/2").stderr
    assert os.readlink(project.folder / "current") == "releases/1"


def test_the_link_is_found_from_inside_the_current_release(project: Project) -> None:
    staging = beside_running(project, root="shop", name="shop")
    staging.folder /= "current"
    staging.env["PWD"] = str(staging.folder)
    staging.env["OTP_NODE"] = "shop"
    staging.tree(WEB, id="staging", node={"release": "."})

    assert "is a release of" in staging.otp("deploy", "../2").stderr


def test_a_project_with_its_own_link_changes_no_other_node(project, monkeypatch, capsys):
    staging = beside_running(project, root="shop", name="shop")
    project.deploy(project.folder / "releases/2")
    processes = [row.pid for row in project.node.processes()]
    monkeypatch.setenv("OTP_RUNS_DIR", project.env["OTP_RUNS_DIR"])
    shutil.copy(staging.folder / "supervisors.yaml", staging.folder / "releases/2")

    for folder in (staging.folder, staging.folder / "releases/2"):
        monkeypatch.chdir(folder)
        for words in ("rollback", "rollback --list", "stop", "stop web", "restart web"):
            assert main(words.split()) == 1
            assert REFUSAL in capsys.readouterr().err
    with otp.connect() as node:
        for change in (node.rollback, node.stop, lambda: node.restart("web")):
            with raises(otp.OtpError, REFUSAL):
                change()
    assert [row.pid for row in project.node.processes()] == processes

    assert main(["restart", "web", "--name", "shop"]) == 0
    with monkeypatch.context() as shell:
        shell.setenv("OTP_NODE", "shop")
        assert main(["rollback", "--dry-run"]) == 0
    with monkeypatch.context() as worker:
        worker.setenv("OTP_NODE_DIR", project.run_dir)
        with otp.connect() as node:
            assert node.rollback(dry_run=True).release.startswith("1@")

    # An earlier release is still a folder of the node, although it has a tree file.
    shutil.copy(staging.folder / "supervisors.yaml", project.folder / "releases/1")
    monkeypatch.chdir(project.folder / "releases/1")
    assert main(["restart", "web"]) == 0
    assert main(["rollback", "--dry-run"]) == 0

    (staging.folder / "supervisors.yaml").replace(staging.folder / "current/supervisors.yaml")
    monkeypatch.chdir(staging.folder)
    assert main(["rollback", "--dry-run"]) == 1
    assert REFUSAL in capsys.readouterr().err


def test_outside_any_project_a_deploy_needs_a_name(project, monkeypatch, capsys):
    beside_running(project, root="wiki", name="wiki")
    monkeypatch.setenv("OTP_RUNS_DIR", project.env["OTP_RUNS_DIR"])
    monkeypatch.chdir(project.folder.parent)

    assert main(["deploy", "--dry-run", "shop/releases/2"]) == 1
    assert REFUSAL in capsys.readouterr().err
    assert main(["deploy", "--dry-run", "shop/releases/2", "--name", "shop"]) == 0
