"""The helpers refuse two kinds of race: polling a page, and killing what other tests use."""

from __future__ import annotations

import pytest

from ballot.requests import HOST
from otp.testing import eventually
from tests.system.elections.clusters import SHARED, SHARED_NODES, RealCluster
from tests.system.visitors import waits
from tests.system.visitors.pages import request


@pytest.mark.long
@SHARED
def test_only_the_named_waits_ask_for_a_page_again(cluster: RealCluster) -> None:
    url = cluster.sites.urls["CA"]
    with pytest.raises(pytest.fail.Exception, match="read it once"):
        eventually(lambda: request(url), ignoring=(Exception,))
    assert waits.answered(lambda: request(url)).status == 200


@SHARED_NODES
def test_no_process_of_the_shared_cluster_can_be_killed(cluster: RealCluster) -> None:
    with pytest.raises(AssertionError, match="use KILLS_NODES or KILLS_SITES"):
        cluster.kill(HOST, f"nodes/{cluster.nodes[0]}")
