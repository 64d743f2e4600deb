"""Which node a command means. Markers stand for the nodes."""

from __future__ import annotations

import argparse
import os
from collections.abc import Iterator
from contextlib import chdir
from pathlib import Path

import msgspec
import pytest

import otp
from otp.cli import command
from otp.client.control.own_releases import is_release_of
from otp.client.finding import WrongNode, find_run_dir
from otp.client.nodes import run_dir
from otp.client.projects import project
from otp.core.errors import OtpError
from otp.core.node_files import run_marker
from otp.spec.tree import NodeOptions
from tests.support.errors import raises


@pytest.fixture(autouse=True)
def markers(home: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    def runs(folder: str) -> bool:
        found = run_marker.read(folder)
        return found is not None and not found.exited_at

    monkeypatch.setattr(run_dir, "is_running", runs)
    monkeypatch.delenv("OTP_NODE", raising=False)
    monkeypatch.chdir(tmp_path)
    yield
    for path, _, _ in [*run_dir.run_dirs()]:
        run_marker.remove(path)


def write(path: str) -> str:
    """Creates a tree file. A `path` without a suffix is a project's folder."""
    file = Path(path) if path.endswith(".yaml") else Path(path, project.FILE)
    file.parent.mkdir(parents=True, exist_ok=True)
    file.touch()
    return os.path.abspath(file)


def enter(folder: str) -> chdir:
    os.makedirs(folder, exist_ok=True)
    return chdir(folder)


def node(name: str, file: str = "", *, started_in: str = "start", release: str = "") -> str:
    options = NodeOptions(name=name, release=os.path.abspath(release) if release else None)
    with enter(started_in):
        return run_dir.make_run_dir(options, file=file)


def changed_in(folder: str, file: str = "") -> str | None:
    with enter(folder):
        try:
            return find_run_dir(None, file, "change")
        except WrongNode:
            return None


@pytest.mark.parametrize(
    ("folder", "belongs"),
    [
        ("start", True),
        ("start/below", False),
        ("etc", True),
        ("etc/below", True),
        ("etc/blog", False),
        ("etc/blog/below", False),
        ("srv", True),
        ("srv/shared/uploads", True),
        ("srv/current", True),
        ("srv/releases/1/src", True),
        ("srv/checkout", False),
        ("elsewhere", False),
        (".", False),
    ],
)
def test_the_folders_of_a_node(folder: str, belongs: bool) -> None:
    for other in ("etc/blog", "srv/checkout", "srv/releases/1", "srv/releases/2"):
        write(other)
    os.symlink("releases/2", "srv/current")
    shop = node("shop", write("etc/shop.yaml"), release="srv/current")

    assert changed_in(folder) == (shop if belongs else None)


def test_a_promoted_release_does_not_give_staging_to_production() -> None:
    write("staging/releases/1")
    write("staging/releases/2")
    file = write("live")
    os.symlink("../staging/releases/2", "live/current")
    node("shop", file, release="live/current")

    assert changed_in("staging") is None
    assert changed_in("staging/releases/1") is None


def test_the_nearest_node_counts() -> None:
    outer = node("outer", write("a/outer.yaml"))
    inner = node("inner", write("a/b/inner.yaml"))

    assert changed_in("a/b/c") == inner
    assert changed_in("a/c") == outer


def test_a_change_needs_a_name_if_several_fit() -> None:
    shop = node("shop", write("shop"))
    node("mail", write("shop/mail.yaml"))

    with enter("shop"):
        assert find_run_dir(None, "", "read") == shop
        with raises(WrongNode, "2 nodes", "--name: mail, shop"):
            find_run_dir(None, "", "change")


def test_the_refusal_lists_the_nodes() -> None:
    file = write("shop")
    node("shop", file)
    node("script", started_in="scripts")

    with raises(WrongNode, "nothing was changed", f"shop (from {file})", "/scripts)"):
        find_run_dir(None, "", "change")


def test_the_node_that_runs_a_file_comes_before_that_of_the_folder() -> None:
    shop = node("shop", write("shop"))
    blog = node("blog", write("blog"))

    assert changed_in("shop", "../blog/supervisors.yaml") == blog
    assert changed_in("shop", write("next.yaml")) == shop


def test_a_child_reaches_its_own_node_from_anywhere(monkeypatch: pytest.MonkeyPatch) -> None:
    node("blog", write("blog"))
    shop = node("shop", write("shop"))
    monkeypatch.setenv(run_dir.NODE_DIR, shop)

    assert changed_in("elsewhere") == shop


def test_a_marker_without_folders_has_those_of_its_file() -> None:
    shop = node("shop", write("shop/shop.yaml"))
    run_marker.write(shop, msgspec.structs.replace(run_marker.read(shop), started_in=b""))

    assert changed_in("shop/src") == shop
    assert changed_in("blog") is None


def test_a_folder_whose_name_is_not_utf8_has_its_node() -> None:
    folder = os.fsdecode(b"caf\xe9")
    shop = node("shop", started_in=folder)

    assert changed_in(folder) == shop


def test_a_message_reaches_the_only_node_but_not_from_staging() -> None:
    shop = node("shop", write("live"))
    write("staging")

    with enter("staging"):
        assert find_run_dir(None, "", "message") == shop
        os.symlink("releases/1", "current")
        with pytest.raises(WrongNode):
            find_run_dir(None, "", "message")


@pytest.mark.parametrize("path", ["shop", "shop/live.yaml", ""])
def test_a_dead_node_of_this_folder_says_why_it_died(path: str) -> None:
    run_marker.record_exit(node("shop", path and write(path), started_in="shop"), "it gave up", [])
    run_marker.record_exit(node("wiki", write("wiki")), "it was killed", [])
    node("blog", write("blog"))

    with enter("shop"), raises(OtpError, "node shop exited", "it gave up"):
        otp.connect()


def test_a_command_that_reads_names_the_only_node_once(capsys: pytest.CaptureFixture[str]) -> None:
    file = write("blog")
    blog = node("blog", file)
    status = argparse.Namespace(command="status", name=None, run_dir=None, access="read")
    completion = argparse.Namespace(name=None, run_dir=None)

    found = [command.run_dir(arguments) for arguments in (status, status, completion)]

    assert found == [blog] * 3
    output = capsys.readouterr()
    assert output.out == ""
    [line] = output.err.splitlines()
    assert "node blog" in line
    assert file in line


@pytest.mark.parametrize(
    ("target", "folder", "is_release"),
    [
        ("releases/1", "shop/releases/new", True),
        ("releases/1", "shop/current", True),
        ("releases/1/app", "shop/releases/2/app", True),
        ("../disk/1", "disk/2", True),
        ("v1", "shop/v2", True),
        ("releases/1", "shop/build", False),
        ("releases/1", "shop/blog/releases/2", False),
        ("releases/1", "blog/releases/1", False),
    ],
)
def test_the_releases_of_a_link(target: str, folder: str, is_release: bool) -> None:
    os.mkdir("shop")
    os.symlink(target, "shop/current")
    assert is_release_of(folder, os.path.abspath("shop/current")) == is_release
