"""Deploys and rollbacks in place, after a change to an env file that all children share."""

from __future__ import annotations

import pytest

pytestmark = pytest.mark.long

CARTS = {"id": "carts", "start": "shop:Carts"}
SCRIPT = "echo $A >> runs; test $A != bad"
MIGRATE = {"id": "migrate", "command": ["sh", "-c", SCRIPT], "ready": "exit"}
WEB = {"id": "web", "command": ["sleep", "600"]}


def start_and_edit(project, value):
    project.code(1)
    (project.folder / ".env").write_text("A=1")
    node = project.run(MIGRATE, CARTS, WEB, env_file=".env", options=("--wait",))
    (project.folder / ".env").write_text(f"A={value}")
    return node


def runs(project):
    return (project.folder / "runs").read_text().split()


def test_a_deploy_reports_a_changed_migration_and_a_rollback_skips_it(project):
    node = start_and_edit(project, "2")
    assert f"({project.folder}/.env)" in project.otp("status", "--strict").stdout
    assert "shop/migrate ran after" in node.deploy().notes[0]
    back = project.otp("rollback")
    assert runs(project) == ["1", "2"]
    assert "a rollback skips migrations" in back.stdout
    assert "from the files on disk: shop/web;" in back.stderr
    first = node.deploy(migrate=True).children[0]
    assert (first.action, runs(project)) == ("migrate", ["1", "2", "2"])
    forced = project.otp("deploy", "--force")
    assert "left alone: it runs with --migrate" in forced.stdout
    assert "deploy: shop/web still runs the old code" in forced.stderr


def test_a_migration_that_fails_after_the_commit_names_who_keeps_old_values(project):
    start_and_edit(project, "bad")
    assert "not applied to shop/migrate, shop/web" in project.otp("deploy").stderr


@pytest.mark.parametrize("last", ["A=1", "A=2"])
def test_after_deploys_without_a_tree_a_rollback_compares_the_deployed_values(project, last):
    project.code(1)
    file = project.folder / "vars.env"
    file.write_text("A=1")
    node = project.run(CARTS, env_file="vars.env")
    for version, text in ((2, "A=2"), (3, last)):
        file.write_text(text)
        project.code(version)
        assert project.deploy().state == "done"
    assert node.rollback().not_restored == ([] if last == "A=2" else [str(file)])


def test_exec_passes_on_a_value_that_the_locale_cannot_encode(project):
    (project.folder / ".env").write_text("A=café", encoding="utf-8")
    project.tree(WEB, env_file=".env")
    project.env |= {"LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"}
    assert project.otp("exec", "web", "--", "printenv", "A").stdout == "café\n"
