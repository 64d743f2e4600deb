"""Whether a command inside a project uses the only node. Markers stand for the nodes."""

from __future__ import annotations

import argparse
import asyncio
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

import otp
import otp.aio
from otp.cli import command
from otp.client import run_dir
from otp.client.control.own_releases import is_release_of
from otp.client.projects import project
from otp.client.projects.only_node import OnlyNode, Verdict, judge
from otp.client.projects.tree_identity import LiteralTree
from otp.core.errors import OtpError
from otp.core.node_files import run_marker
from otp.spec.tree import NodeOptions
from tests.support.errors import raises

USE = Verdict.USE
SAY = Verdict.USE_AND_SAY
REFUSE = Verdict.REFUSE
SHOP = "{id: shop, node: {name: shop}}"
BLOG = "{id: blog, node: {name: blog}}"


@pytest.mark.parametrize(
    ("trees", "root", "name", "by_project_file", "by_other_file"),
    [
        ([("shop", "eu")], "shop", "eu", USE, USE),
        ([("shop", "eu")], "blog", "eu", REFUSE, SAY),
        ([("shop", "eu")], "shop", "us", REFUSE, SAY),
        ([("shop", "eu")], "", "eu", SAY, SAY),
        ([("shop", "eu")], "", "us", REFUSE, SAY),
        ([("shop", "")], "shop", "eu", SAY, SAY),
        ([("shop", "")], "blog", "eu", REFUSE, SAY),
        ([("", "eu")], "shop", "eu", SAY, SAY),
        ([("", "eu")], "", "eu", SAY, SAY),
        ([("", "eu")], "shop", "us", REFUSE, SAY),
        ([("", "")], "shop", "eu", SAY, SAY),
        ([], "shop", "eu", SAY, SAY),
        ([("blog", "us"), ("shop", "eu")], "shop", "eu", USE, USE),
        ([("blog", "us"), ("shop", "")], "shop", "eu", SAY, SAY),
        ([("blog", "eu"), ("shop", "us")], "shop", "eu", REFUSE, SAY),
    ],
)
def test_the_decision(
    trees: list[tuple[str, str]],
    root: str,
    name: str,
    by_project_file: Verdict,
    by_other_file: Verdict,
) -> None:
    own = [LiteralTree(*tree) for tree in trees]
    assert judge(OnlyNode(name=name, root=root, has_project_file=True), own) == by_project_file
    assert judge(OnlyNode(name=name, root=root, has_project_file=False), own) == by_other_file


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


def write(path: str, text: str) -> str:
    """Writes a tree, and returns its file. A `path` without a suffix is a project's folder."""
    file = Path(path) if path.endswith(".yaml") else Path(path, project.FILE)
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)
    return os.path.abspath(file)


def node(name: str, file: str = "") -> str:
    return run_dir.make_run_dir(NodeOptions(name=name), file=file)


def verdict_in(folder: str, file: str = "") -> Verdict:
    os.chdir(folder)
    said: list[str] = []
    try:
        project.choose_unnamed(file, said.append)
    except OtpError:
        return REFUSE
    return SAY if said else USE


@pytest.mark.parametrize(
    ("here", "ours", "there", "theirs", "name", "verdict"),
    [
        ("shop", SHOP, "blog", BLOG, "blog", REFUSE),
        ("shop", SHOP, "shop2", BLOG, "blog", REFUSE),
        ("shop", SHOP, "blog", BLOG, "shop", REFUSE),
        ("shop", SHOP, "blog/live.yaml", BLOG, "blog", SAY),
        ("shop", "id: [", "blog", BLOG, "blog", SAY),
        ("shop", "id: shop", "blog", "id: blog", "local", REFUSE),
        ("shop", "id: app", "blog", "id: app", "local", SAY),
        ("shop", "{id: shop, node: {name: '${NAME:-a}'}}", "live", SHOP, "shop", SAY),
        ("checkout", SHOP, "live", SHOP, "shop", USE),
        ("live", SHOP, "staging", SHOP, "staging", REFUSE),
        ("shop", SHOP, "shop/live.yaml", BLOG, "blog", USE),
        ("shop", SHOP, "shop/blog", BLOG, "blog", USE),
        ("blog/shop", SHOP, "blog", BLOG, "blog", REFUSE),
        ("releases/2", SHOP, "releases/1", SHOP, "shop", USE),
        ("releases/2", SHOP, "releases/1", SHOP, "renamed", SAY),
        ("customers/2", SHOP, "customers/1", "{id: shop, node: {name: ann}}", "ann", REFUSE),
    ],
)
def test_a_command_does_not_reach_another_project(
    here: str, ours: str, there: str, theirs: str, name: str, verdict: Verdict
) -> None:
    write(here, ours)
    node(name, write(there, theirs))
    assert verdict_in(here) == verdict


def test_a_node_without_a_file_is_used() -> None:
    write("shop", SHOP)
    node("blog")
    assert verdict_in("shop") == USE


def test_outside_a_project_the_only_node_is_used() -> None:
    node("blog", write("blog", BLOG))
    assert verdict_in(".") == USE
    assert verdict_in(".", write("shop", SHOP)) == USE


@pytest.mark.parametrize(("link", "target"), [("shop/current", "disk"), ("alias", "shop/inner")])
def test_a_link_may_lead_into_the_project_or_out_of_it(link: str, target: str) -> None:
    write("shop", SHOP)
    write(target, BLOG)
    os.symlink(os.path.abspath(target), link)
    node("blog", os.path.abspath(f"{link}/{project.FILE}"))
    assert verdict_in("shop") == USE


@pytest.mark.parametrize(
    ("name", "path"), [("renamed", "shop"), ("local", "shop/live.yaml"), ("shop", "")]
)
def test_the_refusal_says_that_the_own_node_has_died(name: str, path: str) -> None:
    write("shop", SHOP)
    run_marker.record_exit(node(name, path and write(path, SHOP)), "it gave up", [])
    run_marker.record_exit(node("wiki", write("wiki", "id: wiki")), "it was killed", [])
    node("blog", write("blog", BLOG))
    os.chdir("shop")

    with raises(OtpError, f"node {name} exited", "it gave up"):
        otp.connect()


def test_programs_are_refused_like_commands() -> None:
    async def connect() -> None:
        async with otp.aio.connect():
            pass

    write("shop", SHOP)
    node("blog", write("blog", BLOG))
    os.chdir("shop")

    with raises(OtpError, "no node is running for", "/shop", "--name blog"):
        otp.connect()
    with raises(OtpError, "no node is running for"):
        asyncio.run(connect())


def test_a_command_names_an_uncertain_node_once(capsys: pytest.CaptureFixture[str]) -> None:
    write("shop", "id: [")
    file = write("blog", BLOG)
    blog = node("blog", file)
    os.chdir("shop")
    status = argparse.Namespace(command="status", name=None, run_dir=None)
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
