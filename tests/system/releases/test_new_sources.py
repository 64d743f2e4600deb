"""The cases in which a child gets newer sources without a deploy."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from otp.core.requests import GetReleases
from otp.testing import eventually
from tests.system.help import PATIENCE_SECONDS
from tests.system.releases.projects import Project
from tests.system.releases.test_one_version import FORKED, FRESH, READS_ENV, crash

pytestmark = pytest.mark.long

STEP = {"id": "step", "command": ["sh", "-c", "cp next/*.py ."], "ready": "exit"}
COUNTS = """
import multiprocessing
COUNT = multiprocessing.Value("i", 0)
class Plain(otp.Actor):
    def version(self) -> int:
        COUNT.value += 1
        return COUNT.value
"""


def plain(id: str, **fields: object) -> dict[str, object]:
    return {"id": id, "start": "shop:Plain", **fields}


def test_children_get_the_sources_of_earlier_steps_only_at_the_start(project: Project) -> None:
    project.code(1)
    project.code(22, folder="next")
    nested = {"id": "inner", "children": [STEP]}
    node = project.run(plain("early"), nested, plain("late"), options=("--wait",), max_restarts=9)
    assert project.versions("early", "late") == [1, 22]
    assert project.ask(GetReleases(False)).history == ()
    project.code(333, folder="next")
    node.restart("inner")
    assert "333" in (project.folder / "shop_lazy.py").read_text()
    crash(project, "early")
    crash(project, "late")
    assert project.versions("early", "late") == [1, 22]


def test_a_node_starts_although_a_step_breaks_its_sources(project: Project) -> None:
    project.code(1)
    project.code(22, "raise KeyError('broken')", folder="next")
    project.run(STEP, plain("late"), options=("--wait",))
    assert project.versions("late") == [1]


def test_a_stop_does_not_wait_for_the_import_after_a_step(project: Project) -> None:
    project.code(1)
    project.code(22, "open('importing', 'w').close(); time.sleep(999)", folder="next")
    project.tree(STEP, plain("late"))
    command = [sys.executable, "-m", "otp", "run"]
    with subprocess.Popen(command, cwd=project.folder, env=project.env) as run:
        try:
            eventually((project.folder / "importing").exists, within=PATIENCE_SECONDS)
        finally:
            run.terminate()
        assert run.wait(PATIENCE_SECONDS) == 0


def test_a_reload_loads_code_only_for_an_added_class_that_is_new(project: Project) -> None:
    project.code(1)
    project.run(plain("changed"))
    project.code(22, "class Mailer(Plain): ...")
    project.tree(plain("changed", args={"key": 1}), plain("old"), plain("new", start="shop:Mailer"))
    done = project.otp("reload")
    assert done.returncode == 0, done.stderr
    (note,) = [line for line in done.stderr.splitlines() if "shares no objects" in line]
    assert "shop/new" in note and "shares no objects" not in done.stdout
    crash(project, "new")
    assert project.versions("changed", "old", "new") == [1, 1, 22]


def test_a_child_with_a_new_module_shares_objects_after_the_advised_deploy(project):
    project.code(1, COUNTS)
    project.run(plain("old"))
    (project.folder / "mail.py").write_text("import shop\nclass Mailer(shop.Plain): ...")
    project.tree(plain("old"), plain("new", start="mail:Mailer"))
    done = project.otp("reload", "--json")
    assert done.returncode == 0, done.stderr
    assert any("shares no objects" in note for note in json.loads(done.stdout)["notes"])
    assert project.versions("old", "new") == [1, 1]
    assert not project.deploy().problem
    first, second = project.versions("old", "new")
    assert second == first + 1


def test_a_worker_with_undeployed_files_is_shown_and_replaced(project: Project) -> None:
    project.code(1, READS_ENV)
    node = project.run(FORKED, FRESH, max_restarts=9)
    project.code(1, READS_ENV)
    crash(project, "fresh")
    assert not project.ask(GetReleases(False)).mixed
    project.code(22, READS_ENV)
    crash(project, "fresh")
    project.code(1, READS_ENV)
    releases = project.ask(GetReleases(False))
    assert releases.mixed == {"shop/fresh": f"{releases.current}+disk"}
    assert f"{releases.current}+disk" in [row.release for row in node.processes()]
    assert not project.deploy().problem
    assert project.versions("forked", "fresh") == [1, 1]


def test_the_node_sees_what_the_check_of_the_tree_has_written(project: Project) -> None:
    project.code(1, "LOG = open('log.csv', 'a')\nif not LOG.tell(): LOG.write('head')")
    project.run(plain("a"))
    assert (project.folder / "log.csv").read_text() == "head"
