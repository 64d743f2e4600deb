"""A node holds a singleton only if it will run it. `a` starts as the holder of each."""

import os
import signal
from contextlib import closing, nullcontext

import pytest
from msgspec.structs import replace

from otp.cluster.store import BoardStore
from otp.core.tree import ClusterConfig
from tests.system.singletons.nodes import three_nodes
from tests.system.singletons.test_lifecycle import actor, other, program, row, view, wait

pytestmark = pytest.mark.long

CHAIN = {
    "id": "chain",
    "strategy": "rest_for_one",
    "children": [
        {
            "id": "first",
            "command": ["sleep", "86400"],
            "ready": {"exec": ["test", "!", "-e", "unready"], "timeout": 600},
        },
        actor("second", singleton=True),
    ],
}
EXITS = {
    "id": "exits",
    "singleton": True,
    "restart": "transient",
    "max_restarts": 0,
    "give_up": "exit",
    "children": [actor("inner")],
}
JOB = {"id": "job", "command": ["./job"], "schedule": "0 0 29 2 *", "singleton": True}


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    once = program("once", 0, singleton=True, restart="transient")
    detached = program("detached", 86400, singleton=True)
    detached["command"] = ["setsid", "--wait", *detached["command"]]
    missed = JOB | program("missed", 0, missed="run")
    children = (once, detached, missed, CHAIN, EXITS, JOB, actor("plain", singleton=True))
    with three_nodes(tmp_path_factory.mktemp("take"), *children, start="") as nodes:
        for name in "ab":
            (nodes.folder / name / "job").symlink_to("/bin/true")
            nodes.start(name)
            wait(lambda name=name: len(view(nodes, name).holders) == len(children))
        yield nodes


def test_a_singleton_that_waits_for_a_sibling_moves(nodes):
    assert nodes.holder("second") == "a"
    (nodes.folder / "a" / "unready").touch()
    os.kill(row(nodes, "a", "chain/first").pid, signal.SIGKILL)
    assert nodes.holder("second", other_than="a") == "b"
    (nodes.folder / "a" / "unready").unlink()


def test_a_supervisor_that_has_given_up_starts_when_it_comes_back(nodes):
    os.kill(nodes.ref("a", "exits/inner").pid(), signal.SIGKILL)
    assert nodes.holder("inner", other_than="a") == "b"
    nodes["b"].terminate_child("/", "exits")
    assert nodes.holder("inner", other_than="b") == "a"


def test_a_job_that_cannot_start_moves(nodes):
    (nodes.folder / "a" / "job").unlink()
    assert nodes.command("a", "start", "job").returncode == 1
    wait(lambda: view(nodes, "b").moves["job"]["start_failed"])


def test_a_missed_run_is_caught_up_or_logged(nodes):
    def years_ago(board):
        runs = {at: replace(run, minute=run.minute // 2) for at, run in board.runs.items()}
        return replace(board, version=board.version + 1, runs=runs)

    config = ClusterConfig(records_file=str(nodes.folder / "records"))
    with closing(BoardStore(config, "root", while_locked=nullcontext)) as store:
        store.change(years_ago)
    wait(lambda: nodes.starts("missed"))
    nodes["a"].terminate_child("/", "missed")
    wait(lambda: "b" in view(nodes, "b").holders.get("missed", ()))
    [holder] = view(nodes, "b").holders["job"]
    nodes[holder].terminate_child("/", "job")
    wait(lambda: "job: a scheduled run was skipped" in nodes.log(other(holder)))
    assert len(nodes.starts("missed")) == 1


def test_a_job_that_is_turned_off_forgets_a_refused_start(nodes):
    [holder] = wait(lambda: view(nodes, "b").holders.get("missed"))
    standby = other(holder)
    nodes.command(standby, "start", "missed")
    [job] = (child for child in nodes.trees[standby]["children"] if child["id"] == "missed")
    job["autostart"] = False
    nodes.write_tree(standby)
    assert nodes.command(standby, "reload", "tree.yaml").returncode == 0
    wait(lambda: row(nodes, standby, "missed").status != "standby")


def test_an_early_release_waits_for_subprocesses_in_other_sessions(nodes):
    assert nodes.holder("detached") == "a"
    nodes["a"].terminate_child("/", "detached")
    assert nodes.holder("detached", other_than="a") == "b"
    assert not nodes.starts("detached")[-1].overlaps


def test_a_restart_reports_the_failure_of_a_singleton_that_no_node_held(nodes):
    for name in "ba":
        nodes[name].terminate_child("/", "plain")
    wait(lambda: "plain" not in view(nodes, "b").holders)
    (nodes.folder / "broken-b").touch()
    done = nodes.command("b", "restart", "plain")
    (nodes.folder / "broken-b").unlink()
    assert done.returncode == 1, done.stdout
    assert "broken on this node" in done.stdout


def test_a_former_holder_can_run_a_finished_child_again(nodes):
    wait(lambda: row(nodes, "a", "once").status == "finished")
    with nodes.frozen("a"):
        wait(lambda: nodes.starts("once")[-1].node == "b")
    nodes.stop("b")
    wait(lambda: nodes.starts("once")[-1].node == "a")
