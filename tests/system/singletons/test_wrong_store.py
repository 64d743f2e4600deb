"""A node that points at another record store than its peers."""

import pytest

from otp.testing import eventually
from tests.system.singletons.nodes import ACTOR, WAIT_SECONDS_MAX, three_nodes

ERROR = "uses a different record store than its peers"


@pytest.mark.long
def test_a_node_with_another_store_starts_no_second_copy(tmp_path):
    with three_nodes(tmp_path, ACTOR, start="a", lease=15) as nodes:
        assert nodes.holder("actor") == "a"
        nodes.trees["b"]["node"]["cluster"]["records_file"] += "-typo"
        nodes.start("b")
        eventually(lambda: ERROR in nodes.log("b"), within=WAIT_SECONDS_MAX)
        assert ERROR in " ".join(nodes["b"].cluster_status().problems)
        assert len(nodes.starts("actor")) == 1
        assert nodes.log("b").count(ERROR) == 1
