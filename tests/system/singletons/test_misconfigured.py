"""A node with another record store than its peers, or with the name of one of them."""

import psutil
import pytest

from otp.testing import eventually
from tests.system.singletons.nodes import ACTOR, WAIT_SECONDS_MAX, three_nodes

ERROR = "uses a different record store than its peers"


@pytest.mark.long
def test_a_misconfigured_node_stands_back(tmp_path):
    with three_nodes(tmp_path, ACTOR, start="a", lease=15) as nodes:
        assert nodes.holder("actor") == "a"
        nodes.trees["b"]["node"]["cluster"]["records_file"] += "-typo"
        # As the manual warns, b can run its own copy until it has connected to a.
        nodes.trees["b"]["children"][0]["args"] = {"label": "stray"}
        nodes.start("b")
        eventually(lambda: ERROR in nodes.log("b"), within=WAIT_SECONDS_MAX)
        assert ERROR in " ".join(nodes["b"].cluster_status().problems)
        refusal = f"{ERROR}, such as a"
        eventually(lambda: refusal in nodes.log("b"), within=WAIT_SECONDS_MAX)
        assert not any(psutil.pid_exists(start.pid) for start in nodes.starts("stray"))

        twin = nodes.trees["c"]["node"]
        twin["name"] = "a"
        del twin["peers"]["a"]
        nodes.start("c")
        taken = "another node with the name 'a'"
        eventually(lambda: taken in nodes.log("c"), within=WAIT_SECONDS_MAX)
        connections = nodes.log("c").count("node b: connected")
        with pytest.raises(TimeoutError):  # a fight for the name reconnects five times a second
            eventually(lambda: nodes.log("c").count("b: connected") > connections + 1, within=1)
        assert nodes.log("b").count(refusal) == 1
        assert len(nodes.starts("actor")) == 1
