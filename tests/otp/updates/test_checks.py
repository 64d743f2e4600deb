"""A child's `check` comes before every update that touches its process, and before no repair."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from otp.core import requests
from otp.core.tree import WireChild, WireSupervisor
from otp.spec.diff import digest
from otp.spec.replicas import expanded
from tests.otp.updates.simulated_node import CRASH, SimulatedNode


def child(id, **fields):
    return WireChild(id, modules=("shop",), **fields)


def tree(*children, **fields):
    return expanded(WireSupervisor("shop", children, max_restarts=100, **fields))


def shop(version="1", check="good"):
    env = {"VERSION": version}
    return tree(child("first", env=env), child("web", env=env, check=(check,)))


def reload(node, new):
    return requests.Update("x", tree=new, seen=digest(node.supervisors.tree))


def restart(*addresses, rolling=False):
    groups = tuple((address,) for address in addresses)
    return requests.Update("x", restart=groups, rolling=rolling)


UPDATES = {
    "restart": lambda node, check: restart("first", "web"),
    "rolling": lambda node, check: restart("first", "web", rolling=True),
    "new code": lambda node, check: requests.UpdateCode(restart("first", "web")),
    "reload": lambda node, check: reload(node, shop("2", check)),
    "reload with new code": lambda node, check: requests.UpdateCode(reload(node, shop("2", check))),
    "deploy": lambda node, check: requests.Deploy("x", tree=shop("2", check)),
}


@pytest.mark.parametrize("kind", UPDATES)
@pytest.mark.parametrize(
    ("check", "problem"), [("bad", "failed: injected"), ("hangs", "did not finish within 30 s")]
)
def test_nothing_stops_if_a_check_fails(kind, check, problem):
    node = SimulatedNode(shop(check=check))
    before = node.processes

    info = node.run(UPDATES[kind](node, check))
    node.settle()

    assert info.problem == f"the check of shop/web {problem}; nothing was changed"
    assert node.processes == before
    assert node.supervisors.tree == shop(check=check)


@pytest.mark.parametrize("kind", UPDATES)
def test_a_check_runs_once_and_gets_the_new_variables(kind):
    node = SimulatedNode(shop())

    assert node.run(UPDATES[kind](node, "good")).state == "done"

    (check,) = node.spawner.checks
    assert check.env["VERSION"] == node.processes[-1].spec.env["VERSION"]


@pytest.mark.parametrize("kind", ["restart", "reload", "deploy"])
def test_a_cancellation_at_any_step_leaves_no_check_running(kind):
    for events in range(12):
        node = SimulatedNode(shop(check="hangs"))
        before = node.processes
        node.updates.begin(UPDATES[kind](node, "hangs"))
        node.advance(events)

        node.updates.cancel("x")

        assert node.finish().state == "cancelled"
        node.settle()
        assert node.processes == before


def test_neither_a_crash_nor_a_rollback_runs_a_check():
    node = SimulatedNode(shop(check="bad"))
    assert node.run(requests.Deploy("deploy", tree=shop("2", "good"))).state == "done"
    node.spawner.checks.clear()

    assert node.run(requests.Rollback("rollback")).state == "done"
    node.spawner.exit(node.processes[-1], CRASH)
    node.settle()

    assert len(node.processes) == 2
    assert not node.spawner.checks


def test_a_crash_during_a_check_is_repaired_at_once():
    node = SimulatedNode(shop(check="hangs"))
    node.updates.begin(restart("web"))
    node.spawner.exit(node.supervisors.child("web").process, CRASH)

    node.advance(10)

    assert node.supervisors.child("web").process.has_started
    assert node.info.state == "running"


def test_a_new_check_restarts_nothing_and_untouched_children_are_not_checked():
    node = SimulatedNode(shop())
    web = node.processes[-1]

    assert node.run(reload(node, shop(check="bad"))).state == "done"
    assert node.run(replace(restart("first"), id="y")).state == "done"

    assert web in node.processes
    assert not node.spawner.checks


def test_a_sibling_that_would_follow_is_checked():
    node = SimulatedNode(replace(shop(check="bad"), strategy="rest_for_one"))

    assert node.run(restart("first")).problem.startswith("the check of shop/web failed")


@pytest.mark.parametrize(("old", "new"), [(0, 2), (2, 0), (2, 2)])
def test_each_new_replica_is_checked(old, new):
    node = SimulatedNode(tree(child("web", replicas=old)))
    changed = child("web", replicas=new, env={"A": "b"}, check=("good", "{replica}"))

    assert node.run(reload(node, tree(changed))).state == "done"

    numbers = [check.command[1] for check in node.spawner.checks]
    assert numbers == (["0", "1"] if new else ["{replica}"])
