"""`/ready` of real nodes, while children, peers and the record store fail."""

import sqlite3
import urllib.error
import urllib.request
from contextlib import closing

import pytest

import otp
from otp.testing import eventually
from tests.support.ports import ports_in_a_row
from tests.system.help import PATIENCE_SECONDS
from tests.system.singletons.nodes import WAIT_SECONDS_MAX, three_nodes

READY = (200, "ready\n")


def probe(port, path="ready"):
    try:
        url = f"http://127.0.0.1:{port}/{path}"
        with urllib.request.urlopen(url, timeout=PATIENCE_SECONDS) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()


def wait_for(port, status, text):
    def matches():
        answer = probe(port)
        assert answer[0] == status and text in answer[1], answer
        return True

    eventually(matches, within=WAIT_SECONDS_MAX, ignoring=(AssertionError, OSError))


def test_a_child_that_is_down_counts_but_not_one_replica_or_a_stopped_child(otp_start):
    port, sleep = ports_in_a_row(1), ["sleep", "1000"]
    children = [
        otp.ChildSpec("web", command=sleep, restart="never"),
        otp.ChildSpec("pool", command=sleep, restart="never", replicas=2),
    ]
    node = otp_start(otp.Supervisor("root", children=children), metrics=f"127.0.0.1:{port}")
    assert probe(port) == READY
    for path, answer in (("pool/0", READY), ("web", (503, "root/web: failed\n"))):
        with node.expect(otp.ChildExited, f"root/{path}"):
            node.kill(path)
        assert probe(port) == answer
    node.restart_child("/", "web")
    node.terminate_child("/", "web")
    assert probe(port) == READY


@pytest.mark.long
def test_a_node_stays_ready_without_peers_store_or_singleton(otp_disk_path):
    durable = {"dir": "data", "copies": 3, "shards": 1}
    durable["records_file"] = str(otp_disk_path / "shards")
    accounts = {"id": "accounts", "start": "tests.chaos.durable.bank:Account", "durable": durable}
    broken = {"id": "beat", "command": ["no-such-program"], "singleton": True}
    with three_nodes(otp_disk_path, accounts, broken, start="") as nodes:
        taken = {int(tree["node"]["listen"].rpartition(":")[2]) for tree in nodes.trees.values()}
        first = ports_in_a_row(4)
        port = min({*range(first, first + 4)} - taken)
        nodes.trees["a"]["node"]["metrics"] = f"127.0.0.1:{port}"
        for tree in nodes.trees.values():
            tree["give_up"] = "wait 1m"
        nodes.start("a")
        wait_for(port, 503, "root/accounts: a shard has no writer yet")
        nodes.start("bc")
        wait_for(port, *READY)
        nodes.stop("b")
        nodes.stop("c")
        with closing(sqlite3.connect(otp_disk_path / "records", timeout=WAIT_SECONDS_MAX)) as store:
            store.execute("BEGIN EXCLUSIVE")

            def has_noticed():
                page = probe(port, "metrics")[1]
                no_lease = 'otp_lease_held{node="a"} 0.0' in page
                return no_lease and 'writer=""} 0.0' in page

            eventually(has_noticed, within=WAIT_SECONDS_MAX)
            assert probe(port) == READY
