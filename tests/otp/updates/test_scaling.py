"""The number of `otp scale` stays until somebody edits it in the file, or reloads."""

import pytest

from otp.core import requests
from otp.core.tree import WireChild, WireSupervisor
from otp.spec.diff import digest
from otp.spec.replicas import expanded
from tests.otp.updates.simulated_node import SimulatedNode


def file(replicas):
    worker = WireChild("worker", modules=("shop",), replicas=replicas)
    return expanded(WireSupervisor("shop", (worker,)))


def scaled_node(size):
    node = SimulatedNode(file(2))
    assert node.run(requests.Update("scale", scale=("worker", str(size)))).state == "done"
    return node


def size_after(node, request):
    assert node.run(request).problem == ""
    node.settle()
    return len(node.processes)


@pytest.mark.parametrize("size", [0, 1, 5])
def test_deploys_and_rollbacks_keep_the_number(size):
    node = scaled_node(size)

    assert size_after(node, requests.Deploy("first", tree=file(2))) == size
    assert f"shop/worker stays at {size}" in node.info.deploy.warnings[0]
    assert size_after(node, requests.Rollback("back")) == size
    assert size_after(node, requests.Deploy("second", tree=file(2))) == size


@pytest.mark.parametrize("edited", [3, 5])
def test_an_edit_of_the_number_wins_for_good(edited):
    node = scaled_node(5)

    assert size_after(node, requests.Deploy("edit", tree=file(edited))) == edited
    assert size_after(node, requests.Deploy("edit again", tree=file(2))) == 2


def test_a_failed_deploy_of_an_edit_forgets_nothing():
    node = scaled_node(5)
    node.releases.problem = "injected"
    assert node.run(requests.Deploy("edit", tree=file(3))).state == "failed"
    node.releases.problem = ""

    assert size_after(node, requests.Deploy("unedited", tree=file(2))) == 5


def test_a_reload_ends_the_scaling():
    node = scaled_node(5)
    reload = requests.Update("reload", tree=file(3), seen=digest(node.supervisors.tree))

    assert size_after(node, reload) == 3
    assert size_after(node, requests.Deploy("edit", tree=file(2))) == 2
