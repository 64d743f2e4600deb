"""A few seeds of the simulated cluster. `make simulate` runs many."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from otp.core import requests
from tests.simulation.cluster.checks import require
from tests.simulation.cluster.machine import LEASE
from tests.simulation.cluster.world import run

SEEDS = range(18)
"""About a quarter of them fail if a node releases a slot while its process runs."""


@pytest.mark.long
@pytest.mark.parametrize("seed", SEEDS)
def test_a_cluster_keeps_its_rules_through_random_faults(seed):
    assert run(seed).problem is None, "see `python -m tests.simulation.cluster --trace --seed`"


def holders(world):
    return [
        node
        for node in world.nodes.values()
        for process in node.kernel.alive()
        if process.address == "beat"
    ]


def stop_child(world, node):
    node.ask(requests.StopChild("beat"), lambda answer: None, "/")


def cut(world, node):
    node.cut_until = world.clock.now() + 3 * LEASE


FAULTS = {
    "stop_child": stop_child,
    "cut": cut,
    "stop_node": lambda world, node: world.stop_node(node),
    "power_off": lambda world, node: world.power_off(node),
}


@pytest.mark.parametrize("fault", FAULTS)
def test_a_standby_takes_over(fault):
    def script(world):
        world.start_nodes()
        world.wait(LEASE)
        (first,) = holders(world)
        FAULTS[fault](world, first)
        world.wait(2 * LEASE)
        (second,) = holders(world)
        require(second is not first, "the singleton has not moved")

    assert run(0, script, parts=["beat"]).problem is None


def test_a_deploy_skips_a_stopped_migration():
    def script(world):
        world.start_node("a")
        node = world.nodes["a"]
        world.wait(LEASE)
        world.stop_child(node, "migrate")
        world.wait(1)
        node.get(requests.Deploy("deploy"))
        world.wait(2 * LEASE)  # the checks fail if the migration runs
        require(node.get(requests.ListUpdates())[0].state == "done", "the deploy has not succeeded")

    assert run(0, script, parts=["beat"]).problem is None


@pytest.mark.long
def test_the_digest_is_the_same_in_every_process():
    def output(hash_seed):
        return subprocess.check_output(
            [sys.executable, "-m", "tests.simulation.cluster", "--seeds", "10"],
            cwd=Path(__file__).parents[3],
            env=os.environ | {"PYTHONHASHSEED": hash_seed},
            timeout=120,
        )

    assert output("1") == output("2")
