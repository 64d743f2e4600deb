"""Migrations that are slow or hang, and outages. The last line must name the way out."""

from __future__ import annotations

import json
import os
import pty
import subprocess
import sys
from contextlib import contextmanager

import pytest

from otp.core.system.descriptors import is_readable
from otp.testing import eventually
from tests.going_back.judge import commands_in
from tests.system.help import PATIENCE_SECONDS
from tests.system.releases.projects import PRODUCTION
from tests.system.releases.test_going_back import MIGRATE, WEB, deploy_up_to, linked, release, runs

pytestmark = pytest.mark.long
GATED = "cd ../..; echo gated >> runs; until rm fail 2>/dev/null; do sleep 0.05; done; exit 1"
"""A migration that runs until the file `fail` appears."""


def advice(done):
    (command,) = commands_in(done.stderr.splitlines()[-1])
    return command


def state(project, id):
    return next(row.status for row in project.node.processes() if row.path.endswith(f"/{id}"))


def await_runs(project, count):
    eventually(lambda: runs(project).count("gated") >= count, within=PATIENCE_SECONDS)


def block_web(project, **fields):
    """Boots into a migration that has failed once, and is in its second attempt."""
    deploy_up_to(project, 2, MIGRATE, WEB, **{"give_up": "wait 1m", **fields})
    (project.folder / "current/migrate.sh").write_text(GATED)
    project.stop()
    (project.folder / "fail").touch()  # so that `otp run -d` returns
    done = project.otp("run", "-d")
    project.connect()
    assert "will be retried" in done.stderr
    await_runs(project, 2)


@contextmanager
def in_terminal(project, *words):
    """Yields the command, and a function that waits for a text on its terminal."""
    ours, theirs = pty.openpty()
    env = project.env | {"TERM": "xterm"}
    command = [sys.executable, "-m", "otp", *words]
    shown = bytearray()

    def await_text(text):
        while text.encode() not in shown:
            assert is_readable(ours, PATIENCE_SECONDS), shown
            shown.extend(os.read(ours, 4096))

    with subprocess.Popen(command, cwd=project.folder, env=env, stderr=theirs) as process:
        try:
            yield process, await_text
        finally:
            process.kill()
            os.close(ours)
            os.close(theirs)


def test_no_migrate_skips_a_migration_at_the_end_of_its_attempt(project):
    block_web(project, max_restarts=100)  # no pause between two attempts

    with in_terminal(project, "deploy", "--no-migrate") as (deploy, await_text):
        await_text("waiting for migrate; if the migration hangs, use `otp stop")
        with in_terminal(project, "wait") as (_, await_other):
            await_other("waiting for migrate")
        refused = project.otp("rollback")
        (project.folder / "fail").touch()
        assert deploy.wait(PATIENCE_SECONDS) == 0

    assert advice(refused)[0] == "stop"
    assert runs(project).count("gated") == 2
    eventually(lambda: state(project, "web") == "running", within=PATIENCE_SECONDS)


def test_the_last_lines_lead_past_a_migration_that_hangs(project):
    block_web(project)

    project.wait(project.begin(no_migrate=True), step="migrating")
    late = project.otp("wait", "--timeout", "0")
    stopped = project.otp(*advice(late))
    project.otp("wait")
    notes = project.node.status().notes
    skipped = project.otp(*advice(stopped))

    assert late.returncode == 1
    assert any("was stopped, and holds up" in note for note in notes)
    assert skipped.returncode == 0
    eventually(lambda: state(project, "web") == "running", within=PATIENCE_SECONDS)
    assert project.deploy(release(project, 3)).state == "done"
    assert runs(project)[-1] == "3"  # the migration has not stayed stopped


def test_no_migrate_fails_while_a_first_run_holds_children_up(project):
    deploy_up_to(project, 1, MIGRATE, WEB, strategy="one_for_all")
    (project.folder / "current/migrate.sh").write_text(GATED)
    project.otp("kill", "web")
    await_runs(project, 1)

    done = project.otp("deploy", "--no-migrate", "--json")

    answer = json.loads(done.stdout)
    assert (done.returncode, answer["state"], answer["committed"]) == (1, "failed", True)
    assert commands_in(answer["notes"][-1]) == [advice(done)]
    assert advice(done)[0] == "stop"


def test_a_rollback_during_an_outage_names_the_child_to_leave_out(project):
    script = "test ! -e ../../down && echo up && exec sleep 1000"
    worker = {**WEB, "id": "worker", "command": ["sh", "-c", script], "ready": {"log": "up"}}
    deploy_up_to(project, 2, WEB, worker, **PRODUCTION)
    (project.folder / "down").touch()
    project.otp("kill", "worker")
    eventually(lambda: state(project, "worker") == "restarting", within=PATIENCE_SECONDS)

    failed = project.otp("rollback")
    project.otp(*advice(failed))
    repeated = project.otp("rollback")

    assert (failed.returncode, repeated.returncode) == (1, 0)
    assert linked(project) == "1"


def test_no_migrate_lets_a_running_migration_finish_and_skips_the_next(project):
    first = {**MIGRATE, "id": "first", "command": ["sh", "first.sh"]}
    (release(project, 1) / "first.sh").write_text(GATED.replace("exit 1", "exit 0"))
    project.tree(first, MIGRATE, WEB)
    with in_terminal(project, "run", "-d") as (run, await_text):
        await_text("shop/first is still not ready")
        project.connect()
        deploy = project.wait(project.begin(no_migrate=True), step="migrating")
        (project.folder / "fail").touch()
        project.wait(deploy)
        assert run.wait(PATIENCE_SECONDS) == 0

    assert runs(project) == ["gated"]


def test_a_tree_that_serves_gets_no_advice(project):
    """Neither a server that is waking up nor one that has recovered is a reason to stop it."""
    script = "test ! -e broken && echo up && exec sleep 1000"
    web = {**WEB, "command": ["sh", "-c", script], "ready": {"log": "up"}}
    model = {"id": "model", "command": ["sleep", "1000"], "ready": {"log": "never"}}
    sleeper = {"id": "sleeper", "autostart": False, "children": [model]}
    deploy_up_to(project, 1, web, {**WEB, "id": "worker"}, sleeper, max_restarts=10)
    project.otp("start", "sleeper", "--timeout", "0.1")
    for _ in range(2):
        project.otp("kill", "web")
        eventually(lambda: state(project, "web") == "running", within=PATIENCE_SECONDS)
    (release(project, 2) / "broken").touch()

    ends = [project.deploy(), project.deploy(project.folder / "releases/2")]

    assert [(end.state, end.deploy.next_step) for end in ends] == [("done", ""), ("failed", "")]


def test_in_place_the_advice_deploys_nothing(project):
    """After a rollback, the files on disk are the bad ones."""
    (project.folder / "migrate.sh").write_text("true")
    in_place = [{**child, "cwd": "."} for child in (MIGRATE, WEB)]
    project.run(*in_place, strategy="one_for_all")
    (project.folder / "migrate.sh").write_text("exec sleep 1000")
    project.otp("kill", "web")
    eventually(lambda: state(project, "migrate") == "unready", within=PATIENCE_SECONDS)

    command = advice(project.otp("stop", "migrate"))
    project.otp(*command)

    assert command == ("start", "shop/web")
    assert state(project, "web") == "running"
