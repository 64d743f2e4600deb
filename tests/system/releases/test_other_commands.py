"""Commands other than `otp deploy`, for a tree whose file and libraries are in each release."""

from __future__ import annotations

import json

import pytest

import otp
from tests.system.releases.environments import make_venv

pytestmark = pytest.mark.long
FILE = "current/supervisors.yaml"
BENCH = ("--yes", "--kills", "1", "--settle", "10ms", "--observe", "10ms")


@pytest.fixture
def releases(project):
    tree = {
        "id": "shop",
        "node": {"name": "shop", "release": ".", "python": ".venv/bin/python"},
        "children": [{"id": "model", "start": "shop:Model"}],
    }
    for version in (1, 2):
        folder = project.release(version, "import only_in_release\n")
        make_venv(folder, only_in_release="")
        (folder / "supervisors.yaml").write_text(json.dumps(tree))
    return project.folder / "releases"


def test_bench_uses_the_libraries_of_the_release(project, releases):
    done = project.otp("bench", FILE, *BENCH)
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("place", ["release", "cwd"])
def test_bench_finds_modules_where_run_does(project, place):
    project.code(1, folder="app")
    child = {"id": "model", "start": "shop:Model"}
    if place == "cwd":
        project.tree({**child, "cwd": "app"})
    else:
        project.tree(child, node={"release": "app"})
    done = project.otp("bench", *BENCH)
    assert done.returncode == 0, done.stderr


def test_the_file_of_another_release_is_not_reloaded(project, releases):
    node = project.run(options=(FILE,))
    other = releases / "2/supervisors.yaml"
    done = project.otp("reload", str(other))
    assert done.returncode == 1 and f"`otp deploy {other.parent}`" in done.stderr
    assert FILE in done.stderr  # a shell that was in the link has stayed in the old release
    with pytest.raises(otp.OtpError, match="another release"):
        node.reload(other)
    with pytest.raises(otp.OtpError, match="is a file"):
        node.deploy(other)
    assert not node.reload(releases / "1/supervisors.yaml").changes


def test_a_command_beside_the_link_suggests_the_file_in_it(project, releases):
    done = project.otp("diff")
    assert done.returncode == 2 and f"such as {FILE}" in done.stderr
