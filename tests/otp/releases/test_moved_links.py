"""A rollback pins each link that has moved, wherever a program names it."""

from __future__ import annotations

import pytest

from otp.core.system.typed_paths import absolute
from otp.core.tree import HealthConfig, WireChild, WireProbe
from otp.releases.moved_links import links_of, pinned


@pytest.fixture
def shop(tmp_path):
    for name in ("1", "2"):
        (tmp_path / "releases" / name).mkdir(parents=True)
        (tmp_path / "releases" / name / "python").symlink_to("/bin/sh")
    (tmp_path / "current").symlink_to("releases/1")
    return tmp_path


def rolled_back(shop, **fields):
    spec = WireChild("web", "program", **fields)
    links = links_of(spec, str(shop))
    assert pinned(spec, str(shop), links) == spec
    (shop / "current").unlink()
    (shop / "current").symlink_to("releases/2")
    return pinned(spec, str(shop), links)


def test_paths_in_arguments_lead_to_the_old_release_and_other_words_stay(shop):
    words = {
        f"{shop}/current/python": f"{shop}/releases/1/python",
        "current": "current",
        "current/worker": "./releases/1/worker",
        "--chdir=current": "--chdir=./releases/1",
        f"-I{shop}/current": f"-I{shop}/releases/1",
        f"file://{shop}/current/a": f"file://{shop}/releases/1/a",
        "cd current && exec './current/a b'": "cd ./releases/1 && exec './releases/1/a b'",
        f"{shop}/currently/a": f"{shop}/currently/a",
        "other/current/a": "other/current/a",
    }
    assert rolled_back(shop, command=(*words,)).command == (*words.values(),)


def test_variables_probes_and_the_inherited_path_lead_to_the_old_release(shop, monkeypatch):
    monkeypatch.setenv("PATH", f"/bin:{shop}/current/bin")
    health = HealthConfig(ready=WireProbe("exec", command=("current/check",)))
    spec = rolled_back(shop, env={"PYTHONPATH": "current"}, health=health)
    assert spec.env == {"PYTHONPATH": "./releases/1", "PATH": f"/bin:{shop}/releases/1/bin"}
    assert spec.health.ready.command == ("./releases/1/check",)


def test_a_path_keeps_the_link_of_the_shell_only_if_that_leads_to_the_same_place(shop, monkeypatch):
    monkeypatch.chdir(shop / "current")
    monkeypatch.setenv("PWD", f"{shop}/current")
    assert absolute(".env") == f"{shop}/current/.env"
    assert absolute("../2") == f"{shop}/releases/2"
    monkeypatch.chdir(shop / "releases/2")
    assert absolute() == f"{shop}/releases/2"
