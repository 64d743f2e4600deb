"""Durable children whose records are in a Lease of a real API server."""

import time
from functools import partial

import pytest

import otp
from otp.copies.document_records import LOST
from otp.testing import eventually
from tests import kubernetes_server
from tests.kubernetes_proxy import api_proxy
from tests.otp.durable.nodes import WAIT_SECONDS, Nodes

pytestmark = kubernetes_server.MARKS

LEASE = "otp-prod-root-accounts-bcb74524"  # later versions must find it, too
wait_for = partial(eventually, within=WAIT_SECONDS, ignoring=(otp.OtpError,))


@pytest.fixture
def nodes(pod, otp_start, folder):
    return Nodes(partial(otp_start, cluster={"kubernetes": "prod"}), folder, etcd=None)


def refuse_to_take_over(nodes):
    for node in nodes.running.values():
        (text,) = wait_for(lambda n=node: [w.text for w in n.status().warnings if LOST in w.text])
        assert f"leases/{LEASE}" in text and "stop all pods" in text
    with pytest.raises(otp.CallTimeout):
        nodes.ref("a", timeout=3).deposit(100)
    assert {copy.role for copy in nodes.copies().values()} == {"follower"}


def test_a_lease_that_is_lost_while_all_nodes_are_down_is_refused(pod, nodes):
    def put_back(lease):
        metadata = {"name": LEASE, "annotations": lease["metadata"]["annotations"]}
        pod.server.request("POST", pod.leases, lease | {"metadata": metadata})

    url = f"{pod.leases}/{LEASE}"
    assert nodes.start("abc").ref("a").deposit(1) == 1
    nodes.complete()
    older = pod.server.request("GET", url)
    nodes.kill(writer := nodes.writer())
    assert nodes.ref(min(nodes.running)).deposit(1) == 2
    nodes.start(writer).complete()
    newest_epoch = max(copy.epoch for copy in nodes.copies().values())
    wait_for(lambda: {copy.epoch for copy in nodes.copies().values()} == {newest_epoch})
    for name in "abc":
        nodes.running.pop(name).stop()

    latest = pod.server.request("GET", url)
    pod.server.request("DELETE", url)
    refuse_to_take_over(nodes.start("abc"))

    nodes.kill("abc")
    put_back(older)  # this would fail if the nodes had created another Lease
    refuse_to_take_over(nodes.start("abc"))

    # Nothing was changed meanwhile, so the latest Lease still fits.
    nodes.kill("abc")
    pod.server.request("DELETE", url)
    put_back(latest)
    assert nodes.start("abc").ref("b").read() == 2


def test_an_idle_child_makes_at_most_one_request_a_second_on_each_node(pod, nodes, monkeypatch):
    with api_proxy(pod.server) as proxy:
        monkeypatch.setenv("KUBERNETES_SERVICE_PORT", str(proxy.port))
        nodes.options["shards"] = 4
        nodes.start("abc").complete()

        def is_calm():
            since = time.monotonic() - 4
            paths = [one for one in proxy.requests if one.at > since and LEASE in one.path]
            return 0 < len(paths) <= 4 * len(nodes.running)

        wait_for(is_calm)
        nodes.kill("abc")
