"""Updates in which a child waits for its turn, behind a sibling that no longer starts."""

import itertools

import pytest

from otp.core import requests
from otp.core.tree import WireSupervisor
from tests.otp.updates.simulated_node import CRASH, SimulatedNode
from tests.otp.updates.test_crash_loops import PATIENT, child, release_of


@pytest.mark.parametrize("strategy", ["one_for_all", "rest_for_one"])
@pytest.mark.parametrize("fields", [{"max_restarts": 0}, PATIENT], ids=["strict", "patient"])
@pytest.mark.parametrize("before", ["a b c", "b c", "c"])
def test_new_code_that_crashes_and_never_starts_again_is_undone_at_once(strategy, fields, before):
    def tree(ids):
        return WireSupervisor("shop", tuple(map(child, ids.split())), strategy=strategy, **fields)

    def is_broken(process):
        return process.address == "a" and release_of(process) == "v2"

    crashes = 0
    for events in itertools.count():
        node = SimulatedNode(tree(before))
        node.updates.begin(requests.Deploy("deploy", tree=tree("a b c")))
        if not node.advance(events) or node.info.deploy.step == "trial":
            break
        if (victim := next(filter(is_broken, node.processes), None)) is None:
            continue
        crashes += 1
        node.spawner.is_broken = is_broken
        node.spawner.exit(victim, CRASH)

        info = node.finish()

        assert node.reactor.now() < 30, events
        assert (info.state, info.child) == ("failed", "shop/a"), (events, info.problem)
        assert info.problem.startswith("shop/a "), events
        node.settle()
        running = {process.address: release_of(process) for process in node.processes}
        assert running == dict.fromkeys(before.split(), "v1"), events
    assert crashes > 5
