"""Deploys in which a child waits for its turn, behind an added sibling that no longer starts."""

import pytest

from otp.core import requests
from otp.core.tree import WireSupervisor
from otp.spec.replicas import expanded
from otp.updates.replace import TURN_SECONDS_MAX
from tests.otp.updates.simulated_node import CRASH, SimulatedNode
from tests.otp.updates.test_crash_loops import PATIENT, child, release_of

pytestmark = pytest.mark.parametrize("strategy", ["one_for_all", "rest_for_one"])
EVENTS_MAX = 30_000


def held_up_deploy(strategy, **new_fields):
    def tree(*children):
        return expanded(WireSupervisor("shop", children, strategy=strategy, **PATIENT))

    node = SimulatedNode(tree(child("b"), child("c")))
    new = tree(child("added"), child("b", **new_fields), child("c"))
    node.updates.begin(requests.Deploy("deploy", tree=new))
    while node.info.child != "shop/b":
        assert node.advance(1)

    node.spawner.is_broken = lambda process: process.address == "added"
    node.spawner.exit(next(filter(node.spawner.is_broken, node.processes)), CRASH)
    assert node.advance(200)
    return node


def releases_at_the_end(node):
    node.advance(EVENTS_MAX)
    assert node.info.has_ended
    node.settle()
    return {process.address: release_of(process) for process in node.processes}


@pytest.mark.long
@pytest.mark.parametrize("fields", [{}, {"replicas": 2}], ids=["replaced", "rebuilt"])
@pytest.mark.sampled(3)
def test_the_deploy_is_undone_at_the_limit(strategy, fields):
    node = held_up_deploy(strategy, **fields)

    node.advance(EVENTS_MAX)

    assert node.reactor.now() == pytest.approx(TURN_SECONDS_MAX, abs=10)
    assert (node.info.state, node.info.child) == ("failed", "shop/added")
    assert node.info.problem.startswith("shop/added exited during the trial")
    assert releases_at_the_end(node) == {"b": "v1", "c": "v1"}


def test_a_cancelled_deploy_leaves_no_new_code_in_a_rebuilt_child(strategy):
    node = held_up_deploy(strategy, replicas=2)

    node.updates.cancel("deploy")

    assert releases_at_the_end(node) == {"b": "v1", "c": "v1"}


def test_the_outcome_names_a_state_that_no_successor_could_take(strategy):
    node = held_up_deploy(strategy)
    [replacement] = node.mailroom.replacements
    replacement.has_state = True

    node.updates.cancel("deploy")

    assert "shop/b lost its state" in node.finish().problem
