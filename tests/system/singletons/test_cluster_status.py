"""What operators see of three real nodes."""

import asyncio
import json
import socket

import pytest

import otp
import otp.aio
from otp.core.requests import GetCluster
from otp.core.views.cluster import ACTIVE, NodeReport
from otp.testing import eventually
from tests.support.etcd import etcd_members, installed
from tests.system.singletons.nodes import ACTOR, KEYS, WAIT_SECONDS_MAX, three_nodes

pytestmark = pytest.mark.long


def wait_for(condition):
    return eventually(condition, within=WAIT_SECONDS_MAX)


def test_commands_follow_a_singleton_through_the_cluster(tmp_path):
    with three_nodes(tmp_path, ACTOR, KEYS, start="a") as nodes:

        def run(name, *words, code=0):
            done = nodes.command(name, *words)
            assert done.returncode == code, done.stdout
            return done.stdout

        def kinds(name):
            return [warning.kind for warning in nodes[name].status().warnings]

        async def from_asyncio():
            async with otp.aio.connect(run_dir=nodes.trees["a"]["node"]["run_dir"]) as node:
                return await node.cluster_status()

        nodes.holder("actor")
        assert asyncio.run(from_asyncio()).nodes["b"].verdict == "missing"
        nodes.trees["c"]["children"][0] = {
            "id": "actor",
            "command": ["sleep", "600"],
            "restart": "never",
        }
        nodes.start("bc")
        wait_for(lambda: all(kinds(name) == ["singleton_mismatch"] for name in "abc"))
        wait_for(lambda: nodes["b"].cluster_status().ok)
        answer = json.loads(run("b", "status", "--cluster", "--strict", "--json", code=3))
        assert answer["singletons"]["actor"] == ["a"]
        assert len(answer["warnings"]) == 1  # the same code in three folders is one release
        assert run("b", "start", "actor") == "root/actor: standby (runs on a)\n"
        assert nodes["b"].restart("actor").steps == [
            otp.ChildNews("root/actor", "standby", why="runs on a")
        ]

        nodes["c"].kill("actor")
        wait_for(lambda: "node c: root/actor: failed" in nodes["a"].cluster_status().problems)
        assert not nodes["c"].status().ok

        nodes.stop("c")
        assert "moves to another node" in run("a", "stop", "actor")
        nodes.holder("actor", other_than="a")
        run("b", "stop", "actor")
        wait_for(lambda: kinds("a") == kinds("b") == ["singleton_down"])
        assert "actor: runs nowhere" in run("a", "status", "--cluster", code=3)
        assert nodes["a"].status().ok


def reported_state(node, member, address):
    report = node.control.ask(GetCluster()).members.get(member, NodeReport())
    return report.singletons.get(address)


def test_a_holder_that_cannot_be_reached_is_a_warning_and_the_cause_of_a_timeout(tmp_path):
    with three_nodes(tmp_path, ACTOR, start="") as nodes, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        for name, peer in ("ab", "ba"):
            nodes.trees[name]["node"]["peers"] = {peer: f"127.0.0.1:{closed.getsockname()[1]}"}
        nodes.start("a")
        nodes.holder("actor")
        nodes.start("b")
        wait_for(lambda: "unreachable_member" in [w.kind for w in nodes["b"].status().warnings])
        wait_for(lambda: "node b: root: cannot reach" in str(nodes["a"].cluster_status().warnings))

        # Until b has the report of a, the cause is that the actor is still starting.
        wait_for(lambda: reported_state(nodes["b"], "a", "actor") == ACTIVE)
        assert nodes.timed_out_call("b", "actor", "cannot reach node a") == 1


@pytest.mark.skipif(not installed(), reason="etcd is not installed")
def test_a_dead_etcd_member_is_noted_without_a_durable_child(tmp_path):
    with etcd_members(tmp_path / "etcd") as etcd, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        dead = f"http://127.0.0.1:{closed.getsockname()[1]}"
        with three_nodes(tmp_path, etcd=[*etcd.endpoints, dead], lease=15, start="a") as nodes:
            wait_for(lambda: dead in str(nodes["a"].cluster_status().notes))
            done = nodes.command("a", "status", "--strict")
            assert done.returncode == 0 and dead in done.stdout and "all is well" not in done.stdout
