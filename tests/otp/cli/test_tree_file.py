"""Commands without FILE, and files from other folders, with real nodes."""

from __future__ import annotations

import json
import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from otp.client.nodes.run_dir import running
from otp.testing import eventually
from tests.otp.programs import SECONDS_MAX, Command, is_one_line, run_otp, write


@pytest.fixture(autouse=True)
def stops_nodes(otp_main: Command, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setenv("PWD", os.getcwd())  # commands without FILE change it
    yield
    for node in running():
        otp_main("stop", "--run-dir", node.run_dir)


def tree_in(folder: Path, *ids: str) -> Path:
    """Writes a project with these children, and changes to its folder. `otp_main` changes back."""
    (folder / "src").mkdir(parents=True, exist_ok=True)
    children = ", ".join(f"{{command: [sleep, '300'], id: {id}}}" for id in ids)
    write(folder, supervisors_yaml=f"id: root\nchildren: [{children}]\n")
    os.chdir(folder)
    return folder


def rows(otp_main: Command) -> dict[str, str]:
    found = json.loads(otp_main("ps", "--json").stdout)
    return {row["path"]: row["status"] for row in found if row["type"] in ("node", "program")}


def test_check_finds_the_file_above(otp_main: Command, tmp_path: Path) -> None:
    os.chdir(tree_in(tmp_path / "a", "web") / "src")
    assert otp_main("check").stdout == "ok: 1 child\n"
    os.chdir(tmp_path.parent)
    is_one_line(
        otp_main("run"), 2, "there is no supervisors.yaml in this folder or any parent folder"
    )


@pytest.mark.skipif(os.getuid() != 0, reason="only root can give files to other users")
def test_the_file_of_another_user_must_be_named(otp_main: Command) -> None:
    os.chown("supervisors.yaml", 65534, 65534)
    for command in ("run", "check", "diff", "reload"):
        is_one_line(otp_main(command), 2, "belongs to user 65534", "pass it as FILE")
    assert otp_main("check", "supervisors.yaml").returncode == 0


def test_a_project_has_its_own_node_and_reloads_keep_only(
    otp_main: Command, tmp_path: Path
) -> None:
    shop = tree_in(tmp_path / "my shop", "web", "mail")
    done = run_otp("run", "-d", "--only", "web", "--log", "log", cwd=shop / "src")
    assert (done.stdout.split()[0], done.stderr) == ("my-shop", "")
    assert (shop / "src/log").exists()
    assert os.readlink(f"/proc/{done.stdout.split()[1]}/cwd") == str(shop)
    assert otp_main("diff").returncode == 0
    tree_in(tmp_path / "blog", "web")
    for command in ("stop", "reload"):
        is_one_line(otp_main(command), 1, "no node is running for", "--name: my-shop")
    os.chdir(tree_in(shop, "web", "mail", "new") / "src")
    assert otp_main("start", "mail").returncode == otp_main("reload").returncode == 0
    assert [*rows(otp_main).values()] == ["running", "running", "running", "inactive"]


@pytest.mark.long
def test_a_project_reaches_its_node_whose_tree_is_mounted_elsewhere(
    otp_main: Command, tmp_path: Path
) -> None:
    mounted = tree_in(tmp_path / "config", "report") / "supervisors.yaml"
    mounted.write_text(mounted.read_text().replace("id: root", "id: reports"))
    assert run_otp("run", "-d", str(mounted), cwd=tree_in(tmp_path / "app", "web")).returncode == 0
    assert "reports/report" in rows(otp_main)

    tree_in(tmp_path / "blog", "web")
    is_one_line(otp_main("stop"), 1, "no node is running for")


@pytest.mark.long
def test_two_projects_run_side_by_side_and_sighup_reloads_one(
    otp_main: Command, tmp_path: Path
) -> None:
    pid = int(run_otp("run", "-d", cwd=tree_in(tmp_path / "a/app", "a") / "src").stdout.split()[1])
    assert run_otp("run", "-d", cwd=tree_in(tmp_path / "b/app", "b")).stdout.startswith("app-")
    assert "root/b" in rows(otp_main)
    tree_in(tmp_path / "a/app", "a", "more")
    os.kill(pid, signal.SIGHUP)
    eventually(lambda: "root/more" in rows(otp_main), within=SECONDS_MAX)


@pytest.mark.long
def test_a_copy_of_a_project_reloads_its_own_node_whatever_the_file_names(
    otp_main: Command, tmp_path: Path
) -> None:
    for folder, words in (("a", ()), ("b", ("--name", "copy"))):
        with (tree_in(tmp_path / folder, folder) / "supervisors.yaml").open("a") as file:
            file.write("node: {name: shop}\n")
        assert run_otp("run", "-d", *words, cwd=tmp_path / folder).returncode == 0
    assert [node.name for node in running()] == ["copy", "shop"]
    assert otp_main("diff").returncode == 0


def test_a_file_from_another_folder_removes_no_child_without_a_name(
    otp_main: Command, tmp_path: Path
) -> None:
    first = tree_in(tmp_path / "1", "db", "web, replicas: 2")
    assert run_otp("run", "-d", "supervisors.yaml", cwd=first).stdout.startswith("local ")
    tree_in(tmp_path / "2", "db", "web, replicas: 1")
    tree_in(tmp_path / "3-blog", "web, replicas: 1")
    os.chdir(first)
    done = otp_main("reload", "../2/supervisors.yaml")
    assert done.returncode == 0 and f"node local was started from {first}, but" in done.stderr
    blog = "../3-blog/supervisors.yaml"
    assert otp_main("diff", blog).returncode == 3
    is_one_line(otp_main("reload", blog), 1, "remove root/db; ", "--name local")
    assert rows(otp_main)["root/db"] == "running"
    done = otp_main("reload", blog, "--name", "local")
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.long
def test_a_kept_child_stays_stopped_only_in_its_folder_and_is_named(
    otp_main: Command, tmp_path: Path
) -> None:
    def run(folder: str, *words: str) -> tuple[str, str]:
        otp_main("stop")
        said = run_otp("run", "-d", *words, cwd=tree_in(tmp_path / folder, "web")).stderr
        return said, rows(otp_main)["root/web"]

    run("a", "supervisors.yaml")
    assert otp_main("stop", "--keep", "web").returncode == 0
    said, status = run("b", "supervisors.yaml")
    assert status == "running" and f"root/web is kept stopped for {tmp_path / 'a'}, but" in said
    said, status = run("a")
    assert status == "stopped" and "root/web stays stopped after `otp stop --keep`" in said
    assert otp_main("start", "web").returncode == 0


@pytest.mark.long
def test_the_next_release_may_remove_a_child(otp_main: Command, tmp_path: Path) -> None:
    run_otp("run", "-d", "supervisors.yaml", cwd=tree_in(tmp_path / "v1.9", "web", "legacy"))
    file = tree_in(tmp_path / "v2.0", "web") / "supervisors.yaml"
    write(file.parent, blog_yaml=file.read_text().replace("id: root", "id: blog"))
    os.chdir(tmp_path / "v1.9")
    is_one_line(otp_main("reload", "../v2.0/blog.yaml"), 2, "the new tree's root is 'blog'")
    assert otp_main("reload", str(file)).returncode == 0
    assert [*rows(otp_main)] == ["local", "root/web"]


@pytest.mark.long
def test_a_kept_child_stays_stopped_in_the_next_release(otp_main: Command, tmp_path: Path) -> None:
    run_otp("run", "-d", "supervisors.yaml", cwd=tree_in(tmp_path / "41", "billing"))
    assert otp_main("stop", "--keep", "billing").returncode == otp_main("stop").returncode == 0
    run_otp("run", "-d", "supervisors.yaml", cwd=tree_in(tmp_path / "42", "billing"))
    assert rows(otp_main)["root/billing"] == "stopped"
    assert otp_main("start", "billing").returncode == 0


@pytest.mark.long
@pytest.mark.parametrize("name", ["${SHOP_NODE}", "node-${SHOP_NODE:-b}"])
def test_a_reload_finds_a_node_whose_name_needs_a_variable(
    otp_main: Command, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    def write_tree(folder: str, *ids: str) -> None:
        with (tree_in(tmp_path / folder, *ids) / "supervisors.yaml").open("a") as file:
            file.write(f"node: {{name: '{name}'}}\n")

    write_tree("shop", "web")
    monkeypatch.setenv("SHOP_NODE", "a")
    assert run_otp("run", "-d", "supervisors.yaml", cwd=tmp_path / "shop").returncode == 0
    monkeypatch.delenv("SHOP_NODE")
    write_tree("blog", "web", "other")
    is_one_line(otp_main("reload", "supervisors.yaml"), 1, "no node is running for", "--name")
    write_tree("shop", "web", "more")
    assert otp_main("reload", "supervisors.yaml").returncode == 0
    assert rows(otp_main)["root/more"] == "running"
