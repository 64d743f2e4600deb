"""What `otp status` says about the tree's file and the log files of a real node."""

import json
import os

import pytest

from otp.client.nodes.run_dir import running
from otp.testing import eventually
from tests.otp.programs import SECONDS_MAX, run_otp, write

WELL = "all is well\n"
APP = """
import os, otp
open(os.environ["IMPORTS"], "a").close()

class Plain(otp.Actor):
    def __init__(self, size: int = 0, replica: int = 0): ...
    def ping(self) -> None: ...

class Saved(otp.Durable):
    count: int = 0
    def ping(self) -> None: ...
"""
TREE = """
id: root
children:
  - {id: web, command: [sleep, "${SECONDS_OF_WEB}"], cwd: ., replicas: 1}
  - {include: more.yaml}
"""
MORE = """
- {id: pool, start: "shop:Plain", args: {size: 1}, pool: {size: 1}}
- {id: keys, start: "shop:Plain", per_key: {idle: 1m}}
- {id: saved, start: "shop:Saved", durable: {dir: data, shards: 1}}
"""


@pytest.fixture(autouse=True)
def stops_nodes(otp_main, home, monkeypatch):
    monkeypatch.setenv("PWD", os.getcwd())  # commands without FILE change it
    yield
    for node in running():
        otp_main("stop", "--run-dir", node.run_dir)
    for file in home.glob("data-*.json"):  # a node remembers that it has seen durable data
        file.unlink()


def strict(otp_main):
    done = otp_main("status", "--strict")
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_a_file_that_no_longer_loads_takes_the_place_of_all_is_well(otp_main, project):
    tree = "{id: root, children: [{id: web, command: [sleep, '600'], shutdown: 1s}]}"
    write(project, supervisors_yaml=tree)
    assert run_otp("run", "-d", cwd=project).returncode == 0
    assert strict(otp_main) == WELL
    write(project, supervisors_yaml=tree.replace("shutdown", "shutdwon"))
    (note,) = strict(otp_main).splitlines()
    assert "no longer loads" in note and "shutdwon" in note
    answer = json.loads(otp_main("status", "--json").stdout)
    assert (answer["ok"], answer["warnings"], answer["notes"]) == (True, [], [note])
    write(project, supervisors_yaml=tree)
    assert strict(otp_main) == WELL
    typo = "node: {alerts: {command: [mail], ping https://monitor.example/secret}}, children"
    write(project, supervisors_yaml=tree.replace("children", typo))
    assert "ping URL" in strict(otp_main)


@pytest.mark.long
def test_a_file_above_a_linked_folder_is_found(otp_main, project, monkeypatch):
    (project / "app/src").mkdir(parents=True)
    (project / "link").symlink_to("app/src")
    tree = "{id: root, children: [{id: web, command: [sleep, '600'], cwd: .}]}"
    write(project / "app", tree_yaml=tree)
    monkeypatch.setenv("PWD", str(project / "link"))
    assert run_otp("run", "-d", "../tree.yaml", cwd=project / "link").returncode == 0
    write(project / "app", tree_yaml=f"{tree} # only a comment")
    assert strict(otp_main) == WELL


@pytest.mark.long
def test_edits_are_noted_without_imports_and_with_the_variables_of_the_node(
    otp_main, project, monkeypatch
):
    write(project, supervisors_yaml=TREE, more_yaml=MORE, shop_py=APP)
    imports = project / "imported"
    monkeypatch.setenv("IMPORTS", str(imports))
    monkeypatch.setenv("SECONDS_OF_WEB", "600")
    done = run_otp("run", "-d", cwd=project)
    assert done.returncode == 0, done.stderr
    monkeypatch.delenv("SECONDS_OF_WEB")
    eventually(lambda: otp_main("status").stdout == WELL, within=SECONDS_MAX)
    assert otp_main("scale", "web", "2").returncode == 0
    assert strict(otp_main) == WELL
    assert otp_main("scale", "web", "1").returncode == 0

    imports.unlink()
    write(project, supervisors_yaml=f"{TREE}# only a comment\n")
    assert strict(otp_main) == WELL
    write(project, more_yaml=MORE.replace("args: {size: 1}", "args: {size: 2}"))
    note, last = strict(otp_main).splitlines(keepends=True)
    assert "has changed since it was loaded" in note and last == WELL
    assert not imports.exists()
    assert run_otp("reload", cwd=project).returncode == 0
    assert strict(otp_main) == WELL

    write(project, supervisors_yaml=f"{TREE}node: {{on_give_up: ['true']}}\n")
    note, last = strict(otp_main).splitlines(keepends=True)
    assert "node.on_give_up has changed" in note and last == WELL
    (project / "more.yaml").unlink()
    assert "no longer loads" in strict(otp_main)


@pytest.mark.long
def test_dropped_lines_are_a_warning_until_the_file_is_written_again(otp_main, project):
    web = "command: [sh, -c, 'while sleep 0.1; do echo hi; done'], logs: {file: disk/logs/web.log}"
    write(project, supervisors_yaml=f"{{id: root, children: [{{id: web, {web}}}]}}")
    (project / "disk").mkdir()
    assert run_otp("run", "-d", cwd=project).returncode == 0
    eventually((project / "disk/logs/web.log").exists, within=SECONDS_MAX)
    (project / "disk").rename(project / "away")
    eventually(lambda: otp_main("status", "--strict").returncode == 3, within=SECONDS_MAX)
    assert "log lines are being dropped" in otp_main("status").stdout
    (project / "away").rename(project / "disk")
    eventually(lambda: otp_main("status", "--strict").stdout == WELL, within=SECONDS_MAX)


@pytest.mark.long
def test_a_restart_of_the_node_does_not_hide_a_failed_job(otp_main, project):
    job = "{id: backup, command: ['false'], restart: never, autostart: false}"
    write(project, supervisors_yaml=f"{{id: root, children: [{job}]}}")
    assert run_otp("run", "-d", cwd=project).returncode == 0
    otp_main("start", "backup")
    eventually(lambda: otp_main("status").returncode == 3, within=SECONDS_MAX)

    assert otp_main("stop").returncode == 0
    assert run_otp("run", "-d", cwd=project).returncode == 0

    assert otp_main("status").returncode == 3
    assert otp_main("jobs", "--dismiss", "backup").returncode == 0
    assert strict(otp_main) == WELL
