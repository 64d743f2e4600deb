"""A node holds a singleton only if it will run it. `a` starts as the holder of each."""

import os
import signal

import pytest

from tests.system.singletons.nodes import three_nodes
from tests.system.singletons.test_lifecycle import actor, program, row, view, wait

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
    children = (once, CHAIN, EXITS, JOB, actor("plain", singleton=True))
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
