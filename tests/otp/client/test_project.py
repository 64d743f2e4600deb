"""The file, the name and the node of a project. Markers stand for the nodes."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from otp.client.finding import find_run_dir
from otp.client.nodes import run_dir
from otp.client.projects import project
from otp.core.errors import OtpError
from otp.core.node_files import run_marker
from otp.core.text import is_id
from otp.spec.tree import NodeOptions
from tests.support.errors import raises

Enter = Callable[[str], str]


@pytest.fixture
def enter(home: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Enter]:
    """Creates a project, changes to its folder, and returns its file."""

    def create(name: str) -> str:
        (tmp_path / name).mkdir(parents=True, exist_ok=True)
        (tmp_path / name / project.FILE).touch()
        monkeypatch.chdir(tmp_path / name)
        return str(tmp_path / name / project.FILE)

    monkeypatch.setattr(run_dir, "is_running", runs)
    yield create
    for path, _, _ in [*run_dir.run_dirs()]:
        run_marker.remove(path)


def runs(folder: str) -> bool:
    found = run_marker.read(folder)
    return found is not None and not found.exited_at


def node(name: str, file: str = "", *, is_project: bool = False) -> str:
    return run_dir.make_run_dir(NodeOptions(name=name), file=file, is_project=is_project)


def changed(file: str = "") -> str:
    return find_run_dir(None, file, "change")


def test_the_nearest_file_counts(enter: Enter, tmp_path: Path) -> None:
    enter("a")
    file = enter("a/b")
    os.makedirs("c/d")
    os.chdir("c/d")
    assert project.find() == file
    os.chdir(tmp_path)
    assert project.find() == ""


@pytest.mark.skipif(os.getuid() != 0, reason="only root can give files to other users")
@pytest.mark.parametrize("theirs", [".", project.FILE, "target"])
def test_what_another_user_owns_is_not_trusted(enter: Enter, theirs: str) -> None:
    file = enter("a")
    os.rename(file, "target")
    os.symlink("target", file)
    assert project.distrust(file) == ""
    os.lchown(theirs, 65534, 65534)
    assert "belongs to user 65534" in project.distrust(file)


@pytest.mark.parametrize(
    ("folder", "name"),
    [
        ("/x/shop.v2", "shop.v2"),
        ("/x/-my shop@home:", "my-shop-home"),
        ("/x/a" + "ü" * 100, "a" + "ü" * 15),
        ("/x/<>", "project"),
        ("/", "project"),
    ],
)
def test_each_folder_gives_a_valid_name(home: Path, folder: str, name: str) -> None:
    assert project.name_for(os.path.join(folder, project.FILE)) == name and is_id(name)


def test_folders_with_one_name_have_different_nodes(enter: Enter) -> None:
    first = node("app", enter("a/app"), is_project=True)
    file = enter("b/app")
    with raises(OtpError, "no node", "--name: app (from ", "/a/app"):
        changed()
    assert project.name_for(file).startswith("app-")
    assert project.name_for(enter("local")).startswith("local-")
    second = node(project.name_for(file), enter("b/app"), is_project=True)
    assert changed() == second
    assert changed("../../a/app/supervisors.yaml") == first


def test_a_project_keeps_its_node_without_the_file_and_after_an_exit(enter: Enter) -> None:
    node("other")
    own = node("a", file := enter("a"), is_project=True)
    os.unlink(file)
    assert changed() == own
    enter("a")
    run_marker.record_exit(own, "it gave up", [])
    assert changed() == own


def test_one_file_does_not_run_twice_by_mistake(enter: Enter) -> None:
    node("local", file := enter("a"))
    project.require_not_running(file, is_project=False)
    with raises(OtpError, "already running", "node local"):
        project.require_not_running(file, is_project=True)
    node("second", file, is_project=True)
    with raises(OtpError, "2 nodes", "--name", "local, second"):
        changed()


def test_a_link_in_the_path_of_the_shell_is_kept(
    enter: Enter, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = enter("releases/1")
    (tmp_path / "current").symlink_to("releases/1")
    monkeypatch.setenv("PWD", str(tmp_path / "current"))
    assert project.as_typed(project.FILE) == str(tmp_path / "current" / project.FILE)
    monkeypatch.setenv("PWD", str(tmp_path))
    assert project.as_typed(project.FILE) == file
