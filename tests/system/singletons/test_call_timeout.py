"""`otp call` says why a singleton did not reply."""

import socket

import pytest

from tests.system.singletons.nodes import ACTOR, KEYS, three_nodes


@pytest.mark.long
def test_a_timeout_names_the_missing_lease(tmp_path):
    with socket.socket() as down:  # refuses connections, since it does not listen
        down.bind(("127.0.0.1", 0))
        etcd = [f"http://127.0.0.1:{down.getsockname()[1]}"]
        with three_nodes(tmp_path, ACTOR | {"name": "named"}, KEYS, etcd=etcd, start="a") as nodes:
            for address in ("root/actor", "named", "via:keys:ann"):
                cause = "is a singleton, and this node has no lease"
                assert nodes.timed_out_call("a", address, cause) == 1
