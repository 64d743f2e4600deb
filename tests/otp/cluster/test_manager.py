"""What a simulated node leaves on the board when it goes."""

import pytest

from tests.simulation.cluster.checks import require
from tests.simulation.cluster.machine import LEASE
from tests.simulation.cluster.world import run


@pytest.mark.parametrize("is_running", [True, False])
def test_a_node_that_exits_frees_its_singleton_only_if_that_has_no_process(is_running):
    """A node that gives up closes its manager first, and kills its processes afterwards."""

    def script(world):
        world.start_node("a")
        node = world.nodes["a"]
        world.wait(LEASE)
        if not is_running:
            world.stop_child(node, "beat")
            world.wait(LEASE)
        node._manager.close()
        require(bool(world.board.members) == is_running, f"the board is {world.board}")

    assert run(0, script, parts=["beat"]).problem is None
