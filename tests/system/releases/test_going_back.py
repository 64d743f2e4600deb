"""The way back after a restart, without a node, and past a migration."""

from __future__ import annotations

import json
import os
import shutil
import signal
from pathlib import Path

import pytest

import otp
from otp.testing import eventually
from tests.system.help import PATIENCE_SECONDS, assert_gone, family
from tests.system.releases.projects import BROKEN_MODEL, Project

MIGRATE = {"id": "migrate", "command": ["sh", "migrate.sh"], "ready": "exit", "cwd": "current"}
PREPARE = {"id": "prepare", "command": ["sh", "-c", "echo prepared >> steps"], "ready": "exit"}
MODEL = {"id": "model", "start": "shop:Model"}
WEB = {"id": "web", "command": ["sleep", "1000"], "cwd": "current"}
RETRIES = {"max_restarts": 10, "backoff": {"initial": "1m", "max": "1m"}, "give_up": "wait 1m"}
long = pytest.mark.long


def release(project: Project, version: int, more: str = "") -> Path:
    """Like Alembic, its migration rejects a newer database, unless the file `lenient` exists."""
    folder = project.release(version, more)
    (folder / "migrate.sh").write_text(f"""
        cd ../..; echo {version} >> runs
        if [ "$(cat database || echo 0)" -gt {version} ]; then test -e lenient; exit; fi
        echo {version} > database
    """)
    return folder


def deploy_up_to(project: Project, last: int, *children, **fields) -> None:
    release(project, 1)
    project.run(*children, **fields)
    for version in range(2, last + 1):
        assert project.deploy(release(project, version)).state == "done"


def restart(project: Project) -> None:
    """A node that retries a child runs, although the command fails."""
    project.stop()
    done = project.otp("run", "-d")
    assert done.returncode == 0 or "will be retried" in done.stderr, done.stderr
    project.connect()


def linked(project: Project) -> str:
    return (project.folder / "current").resolve().name


def state_file(project: Project) -> Path:
    (file,) = Path(project.env["OTP_RUNS_DIR"]).glob("releases-*.json")
    return file


def migration_notes(project: Project) -> list[str]:
    return [note for note in project.node.status().notes if "migrat" in note]


def runs(project: Project) -> list[str]:
    return (project.folder / "runs").read_text().split()


def test_a_rollback_works_after_a_restart_and_keeps_the_tree(project):
    deploy_up_to(project, 2, MODEL)
    restart(project)

    result = project.node.rollback()

    assert project.versions("model") == [1]
    assert linked(project) == "1"
    assert "keeps the current tree" in result.notes[0]


@long
def test_rollbacks_go_through_the_nodes_own_history_and_then_the_remembered_one(project):
    deploy_up_to(project, 5, WEB)
    restart(project)
    for version in (6, 7):
        project.deploy(release(project, version))
    project.deploy(force=True)
    project.rollback(dry_run=True)

    seen = []
    for step in range(6):
        assert project.rollback().state == "done"
        seen.append(linked(project))
        if step == 3:
            restart(project)

    assert seen == ["7", "6", "5", "4", "3", "2"]
    assert "no earlier release" in project.otp("rollback").stderr
    assert project.node.status().warnings == []


@long
@pytest.mark.parametrize("broken", ["import", "start", "foreground", "tree", "deleted"])
@pytest.mark.sampled(3)
def test_a_release_that_keeps_the_node_from_starting_is_rolled_back_offline(project, broken):
    deploy_up_to(project, 2, MODEL)
    assert "a node is running" in project.otp("rollback", "--offline").stderr
    project.stop()
    tree = project.folder / "supervisors.yaml"
    good_tree = tree.read_text()
    project.release(2, "raise KeyError" if broken == "import" else BROKEN_MODEL)
    if broken == "tree":
        tree.write_text("{{{")
    if broken == "deleted":
        shutil.rmtree(project.folder / "releases/2")

    for done in (
        project.otp("run", *([] if broken == "foreground" else ["-d"])),
        project.otp("rollback"),
    ):
        assert done.returncode != 0
        assert f"{project.folder}/releases/1; `otp rollback --offline" in done.stderr
    plan = json.loads(project.otp("rollback", "--offline", "--dry-run", "--json").stdout)
    assert plan["committed"] is False
    assert linked(project) == "2"

    done = json.loads(project.otp("rollback", "--offline", "--json").stdout)
    assert done["committed"] is True
    assert done["release"] == plan["release"] == f"{project.folder}/releases/1"
    tree.write_text(good_tree)
    project.run()
    assert project.versions("model") == [1]


@long
def test_offline_finds_the_link_of_a_broken_tree_inside_the_release(project):
    for version in (1, 2):
        tree = {"id": "shop", "node": {"release": "."}, "children": [MODEL]}
        (release(project, version) / "supervisors.yaml").write_text(json.dumps(tree))
    assert project.otp("run", "-d", "current/supervisors.yaml").returncode == 0
    project.connect().deploy(project.folder / "releases/2")
    project.stop()
    (project.folder / "current/supervisors.yaml").write_text("{{{")

    assert "releases/1" in project.otp("run", "-d", "current/supervisors.yaml").stderr
    assert project.otp("rollback", "--offline").returncode == 0
    assert linked(project) == "1"


@long
def test_offline_sees_a_node_whose_sockets_it_cannot_find(project):
    deploy_up_to(project, 2, WEB)
    project.env["OTP_RUNS_DIR"] = str(project.folder / "other")

    done = project.otp("rollback", "--offline")

    assert done.returncode == 1
    assert "a node is running" in done.stderr


@long
def test_an_unusable_file_or_folder_is_explained_and_never_stops_a_boot(project):
    deploy_up_to(project, 3, WEB)
    project.stop()
    shutil.rmtree(project.folder / "releases/2")
    project.run()
    advice = f"`otp deploy --no-migrate {project.folder}/releases/1`"
    assert advice in project.otp("rollback").stderr

    project.stop()
    state_file(project).write_text('{"format": 1, "li')
    assert "damaged" in project.otp("run", "-d").stderr
    project.connect()
    assert "damaged" in project.otp("rollback").stderr
    assert linked(project) == "3"


@long
def test_a_file_that_cannot_be_written_prevents_neither_deploy_nor_rollback(project):
    deploy_up_to(project, 2, WEB)
    file = state_file(project)
    file.unlink()
    file.mkdir()

    assert "a restart may forget" in project.node.deploy(release(project, 3)).notes[0]
    assert "a restart may forget" in project.node.rollback().notes[0]

    file.rmdir()
    assert project.node.deploy().notes == []
    restart(project)
    project.node.rollback()
    assert linked(project) == "1"


def test_the_status_has_a_note_until_the_old_migration_has_passed(project):
    deploy_up_to(project, 2, MIGRATE, WEB)
    assert migration_notes(project) == []

    assert "otp deploy --migrate" in project.node.rollback().notes[0]
    assert project.deploy(migrate=True).state == "failed"
    project.deploy()
    assert "shop/migrate" in migration_notes(project)[0]
    assert project.node.status().warnings == []

    (project.folder / "lenient").touch()
    project.deploy(migrate=True)
    assert migration_notes(project) == []


@long
def test_only_a_request_by_name_runs_the_old_migration(project):
    deploy_up_to(project, 2, PREPARE, MIGRATE, WEB)
    project.rollback()

    for _ in range(2):  # a skip is no pass
        restart(project)
    for words in (
        ("restart", "shop"),
        ("deploy", "--force"),
        ("stop", "mig*"),
        ("start", "mig*"),
        ("stop", "mig*"),
        ("restart", "mig*"),
    ):
        assert project.otp(*words).returncode == 0, words

    assert runs(project) == ["1", "2"]
    assert (project.folder / "steps").read_text().count("prepared") == 4
    assert "otp skipped this migration" in project.otp("logs", "migrate").stdout
    assert project.node.status().ok

    for command in (("deploy", "--migrate"), ("start", "migrate")):
        assert project.otp(*command).returncode == 1
    assert runs(project) == ["1", "2", "1", "1"]


@long
@pytest.mark.parametrize("ending", ["restart", "start", "deploy"])
@pytest.mark.sampled(3)
def test_the_note_follows_an_undo_and_survives_a_boot(project, ending):
    deploy_up_to(project, 1, MIGRATE, MODEL, **RETRIES)
    undone = project.deploy(release(project, 2, BROKEN_MODEL))
    assert "otp deploy --migrate" in undone.deploy.warnings[-1]
    restart(project)
    assert "release 2" in migration_notes(project)[0]

    (project.folder / "lenient").touch()
    if ending == "restart":
        project.node.restart("migrate")
    elif ending == "start":
        project.node.restart_child("/", "migrate")
    else:
        project.node.deploy(release(project, 3))

    eventually(lambda: migration_notes(project) == [], within=PATIENCE_SECONDS)
    eventually(lambda: '"migrated": ""' in state_file(project).read_text(), within=PATIENCE_SECONDS)


@long
def test_the_note_survives_a_kill_during_the_migration(project):
    deploy_up_to(project, 1, MIGRATE, WEB, **RETRIES)
    folder = release(project, 2)
    with open(folder / "migrate.sh", "a") as script:
        script.write("touch migrated; sleep 1000")
    project.begin(folder)
    eventually((project.folder / "migrated").exists, within=PATIENCE_SECONDS)
    pids = family(node := project.node.processes()[0].pid)
    os.kill(node, signal.SIGKILL)
    assert_gone(pids)

    restart(project)

    assert "release 2" in migration_notes(project)[0]


@long
def test_the_note_follows_a_rollback_in_place_only_if_a_migration_has_run(project):
    project.code(1)
    project.run({"id": "migrate", "command": ["true"], "ready": "exit"}, MODEL)
    for version, migrate in ((2, False), (3, True)):
        project.code(version)
        project.deploy(migrate=migrate)
        project.rollback()
        assert bool(migration_notes(project)) is migrate


@long
def test_no_migrate_deploys_an_old_folder_and_runs_no_added_or_changed_migration(project):
    deploy_up_to(project, 2, MIGRATE, MODEL)
    project.tree(MIGRATE | {"env": {"A": "1"}}, MIGRATE | {"id": "added"}, MODEL)

    done = project.otp("deploy", "--no-migrate", "releases/1")

    assert done.returncode == 0
    assert project.versions("model") == [1]
    assert runs(project) == ["1", "2"]
    assert migration_notes(project)

    project.tree({"id": "app", "children": [MIGRATE]}, MODEL)
    assert project.otp("deploy", "--no-migrate").returncode == 0
    assert project.otp("deploy", "--no-migrate", "--migrate").returncode == 2
    with pytest.raises(otp.OtpError, match="contradict"):
        project.node.deploy(migrate=True, no_migrate=True)
    assert runs(project) == ["1", "2"]


@long
@pytest.mark.parametrize("parallel", [False, True])
@pytest.mark.sampled(2)
def test_no_migrate_starts_the_children_that_wait_for_a_failing_migration(project, parallel):
    model = MODEL | {"depends_on": ["migrate", "second"]} if parallel else MODEL
    second = MIGRATE | {"id": "second", "command": ["sh", "-c", "echo second >> ../../runs"]}
    second |= {"depends_on": ["migrate"]} if parallel else {}
    deploy_up_to(project, 2, MIGRATE, WEB, second, model, parallel=parallel, **RETRIES)
    (project.folder / "database").write_text("3")
    restart(project)

    project.node.deploy(no_migrate=True)

    eventually(lambda: project.node.status().ok, within=PATIENCE_SECONDS)
    assert project.versions("model") == [2]
    assert migration_notes(project)
    restart(project)
    assert project.node.status().ok
    assert runs(project).count("second") == 2  # at the first boot, and in the deploy


@long
def test_a_rollback_undoes_the_deploy_before_a_reload_that_has_added_a_class(project):
    project.code(1)
    project.run(MODEL)
    project.code(22)
    project.deploy()
    project.code(22, "class Mailer(Plain): ...")
    project.tree(MODEL, {"id": "mailer", "start": "shop:Mailer"})
    assert project.otp("reload").returncode == 0

    result = project.node.rollback()

    assert project.versions("model") == [1]
    assert "shop/mailer" not in [row.path for row in project.node.processes()]
    assert any("shop/mailer since the deploy" in note for note in result.notes)
