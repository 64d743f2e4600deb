"""Singletons under their supervisors, on two nodes that the tests share."""

import os
import signal
import sqlite3
import sys
from contextlib import closing, suppress

import psutil
import pytest

from otp.core.requests import GetCluster
from otp.testing import eventually
from tests.system.singletons.nodes import KEYS, WAIT_SECONDS_MAX, three_nodes

pytestmark = pytest.mark.long


def actor(id, **fields):
    return {"id": id, "start": "witness:Witness", "args": {"label": id}, **fields}


def program(id, seconds, **fields):
    return {"id": id, "command": [sys.executable, "witness.py", id, str(seconds)], **fields}


def sleeper(id, **fields):
    return {"id": id, "command": ["sleep", "86400"], **fields}


FRAGILE = {
    "id": "fragile",
    "strategy": "one_for_all",
    "max_restarts": 0,
    "give_up": "exit",
    "children": [
        sleeper("sibling"),
        program("leaf", 86400, singleton=True),
        sleeper("replicas", replicas=2, singleton=True),
        {"id": "tree", "singleton": True, "max_restarts": 0, "children": [actor("inner")]},
    ],
}
CHILDREN = (
    KEYS,
    FRAGILE,
    {
        "id": "group",
        "max_restarts": 1,
        "max_seconds": 600,
        "children": [actor("loop", singleton=True)],
    },
    actor("plain", singleton=True),
    actor("manual", singleton=True, autostart=False),
    program("job", 0, singleton=True, schedule="0 0 29 2 *"),
    program("finishes", 0, singleton=True, restart="transient"),
)


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with three_nodes(tmp_path_factory.mktemp("life"), *CHILDREN, start="ab") as nodes:
        wait(lambda: len(view(nodes, "a").members) == len(view(nodes, "b").members) == 2)
        yield nodes


def wait(condition):
    return eventually(condition, within=WAIT_SECONDS_MAX)


def view(nodes, name):
    return nodes[name].control.ask(GetCluster())


def other(name):
    return "ab".replace(name, "")


def row(nodes, name, address):
    return next(row for row in nodes[name].processes() if row.path == f"root/{address}")


def run(nodes, name, *words):
    done = nodes.command(name, *words)
    assert done.returncode == 0, done.stdout
    return done.stdout


def lease_holder(nodes, name):
    for child in psutil.Process(nodes.processes[name].pid).children():
        with suppress(psutil.NoSuchProcess):
            if "lease" in child.name():
                return child
    return None


def test_a_finished_singleton_stays_with_its_node(nodes):
    holder = wait(lambda: nodes.starts("finishes"))[-1].node
    wait(lambda: row(nodes, holder, "finishes").status == "finished")
    count = len(nodes.starts("finishes"))
    nodes[other(holder)].restart_child("/", "finishes")
    assert [*view(nodes, other(holder)).holders["finishes"]] == [holder]
    assert len(nodes.starts("finishes")) == count


def test_a_child_without_autostart_runs_only_where_it_was_started(nodes):
    assert not nodes.starts("manual")
    nodes["b"].restart_child("/", "manual")
    assert nodes.holder("manual") == "b"
    assert nodes["a"].restart_child("/", "manual").state == "undefined"
    nodes["b"].terminate_child("/", "manual")
    assert nodes.holder("manual", other_than="b") == "a"
    assert view(nodes, "a").moves["manual"]["stopped"] == 1
    wait(lambda: "manual: moved here from node b: it was stopped on node b" in nodes.log("a"))


def test_only_its_holder_runs_a_job_by_hand(nodes):
    [holder] = wait(lambda: view(nodes, "a").holders.get("job"))
    refused = nodes.command(other(holder), "start", "job")
    assert refused.returncode == 1
    assert f"node {holder}" in refused.stdout
    nodes[holder].restart_child("/", "job")
    assert [start.node for start in wait(lambda: nodes.starts("job"))] == [holder]


def test_restarts_are_local_until_the_supervisor_gives_up(nodes):
    holder = nodes.holder("loop")
    for expected in (holder, other(holder)):
        wait(lambda: row(nodes, holder, "group/loop").status == "running")
        count = len(nodes.starts("loop"))
        os.kill(nodes.starts("loop")[-1].pid, signal.SIGKILL)
        assert wait(lambda count=count: nodes.starts("loop")[count:])[0].node == expected
    assert view(nodes, other(holder)).moves["group/loop"]["gave_up"] == 1


def test_a_crash_loop_stops_no_supervisor(tmp_path):
    script = f"echo started >>{tmp_path}/siblings; exec sleep 86400"
    sibling = {"id": "sibling", "command": ["sh", "-c", script]}
    children = [sibling, program("crashes", 0, singleton=True)]
    group = {"id": "group", "max_restarts": 1, "max_seconds": 600, "children": children}
    with three_nodes(tmp_path, group, start="ab") as nodes:
        # Each node gives up after two starts, so a fifth is a new attempt after a lease.
        wait(lambda: len(nodes.starts("crashes")) >= 5)
        wait(lambda: {start.node for start in nodes.starts("crashes")} == {"a", "b"})
        wait(lambda: nodes.command("a", "status", "--cluster").returncode == 3)
        assert (tmp_path / "siblings").read_text() == "started\n" * 2


def test_a_crash_loop_moves_a_singleton_of_a_production_tree(tmp_path):
    crashes = program("crashes", 0, singleton=True, backoff={"initial": "1ms"})
    with three_nodes(tmp_path, crashes, sleeper("sibling"), start="ab", production=True) as nodes:
        wait(lambda: {start.node for start in nodes.starts("crashes")} == {"a", "b"})

        assert len({start.node for start in nodes.starts("crashes")[:6]}) == 1
        for name in "ab":
            sibling = row(nodes, name, "sibling")
            assert (sibling.status, sibling.restarts) == ("running", 0)


def test_restarting_the_parent_moves_nothing(nodes):
    holder = nodes.holder("leaf")
    count = len(nodes.starts("leaf"))
    run(nodes, holder, "restart", "fragile")
    assert wait(lambda: nodes.starts("leaf")[count:])[0].node == holder


def test_a_node_stands_back_after_a_failed_start(nodes):
    holder = nodes.holder("plain")
    broken = nodes.folder / f"broken-{other(holder)}"
    broken.touch()
    try:
        nodes[holder].terminate_child("/", "plain")
        wait(lambda: "plain: it did not start on node" in nodes.log(other(holder)))
        nodes[holder].restart_child("/", "plain")
        assert nodes.holder("plain") == holder
    finally:
        broken.unlink()


def test_reloads_add_and_remove_a_singleton(nodes):
    for name in "ab":
        nodes.trees[name]["children"].append(actor("added", singleton=True))
        nodes.write_tree(name)
        run(nodes, name, "reload", "tree.yaml")
        assert nodes.holder("added") == "a"
    nodes.trees["a"]["children"].pop()
    nodes.write_tree("a")
    run(nodes, "a", "reload", "tree.yaml")
    assert nodes.holder("added", other_than="a") == "b"


def test_a_lost_lease_counts_as_no_restart_and_stops_no_sibling(nodes):
    holder = nodes.holder("leaf")
    wait(lambda: row(nodes, holder, "fragile/leaf").status == "running")
    nodes.ref("a", "fragile/tree/inner").node()
    sibling = row(nodes, holder, "fragile/sibling").pid
    count = len(nodes.starts("leaf"))

    wait(lambda: lease_holder(nodes, holder)).kill()
    wait(lambda: nodes.starts("leaf")[count:])

    assert nodes.ref("a", "fragile/tree/inner").node()
    assert nodes.ref("a", "keys", key="key").node()
    leaf = row(nodes, holder, "fragile/leaf")
    assert (leaf.restarts, leaf.crashes) == (0, 0)
    assert row(nodes, holder, "fragile/sibling").pid == sibling
    assert leaf.last_exit.startswith("killed")


def test_a_lease_that_is_not_renewed_stops_its_children_in_order(tmp_path):
    with three_nodes(tmp_path, FRAGILE, start="") as nodes:
        # The kill would follow within a second, which a busy machine can miss. A later one is safe
        # here, since no other node could take over.
        nodes.override("otp.cluster.rule", "KILL", 100)
        nodes.start("a")
        nodes.holder("leaf")
        wait(lambda: row(nodes, "a", "fragile/leaf").status == "running")
        assert nodes.ref("a", "fragile/tree/inner").node()
        sibling = row(nodes, "a", "fragile/sibling").pid

        with closing(sqlite3.connect(tmp_path / "records", timeout=WAIT_SECONDS_MAX)) as store:
            store.execute("BEGIN IMMEDIATE")  # no renewal gets past this lock
            last_exit = wait(lambda: row(nodes, "a", "fragile/leaf").last_exit)
            assert last_exit.startswith("shutdown")
            count = len(nodes.starts("leaf"))
            lease_holder(nodes, "a").kill()  # as the kernel would

        wait(lambda: nodes.starts("leaf")[count:])
        assert nodes.ref("a", "fragile/tree/inner").node()
        leaf = row(nodes, "a", "fragile/leaf")
        assert (leaf.restarts, leaf.crashes) == (0, 0)
        assert row(nodes, "a", "fragile/sibling").pid == sibling


def test_a_stopping_node_releases_each_singleton_at_its_exit(tmp_path):
    slow = {"id": "slow", "command": ["sh", "-c", "trap '' TERM; sleep 86400"], "shutdown": 600}
    children = (slow, actor("kept", singleton=True), actor("quick", singleton=True))
    with three_nodes(tmp_path, *children, start="a") as nodes:
        nodes.holder("quick")
        run(nodes, "a", "stop", "--keep", "kept")
        nodes.start("b")
        nodes.holder("kept", other_than="a")
        nodes.processes["a"].terminate()
        assert nodes.holder("quick", other_than="a") == "b"
        assert nodes.processes["a"].poll() is None
        assert view(nodes, "b").moves["quick"]["node_stopped"] == 1

        nodes.stop("a")  # the second signal ends it
        nodes.start("a")
        nodes.kill("b")
        assert nodes.holder("quick", other_than="b") == "a"
        assert "kept" not in view(nodes, "a").holders
        run(nodes, "a", "start", "kept")
        assert nodes.holder("kept", other_than="b") == "a"
