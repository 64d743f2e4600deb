"""`ref_all` with "@*": each node answers or is named, through partitions, freezes and kills."""

import os
import signal
import subprocess
import sys
import threading
from contextlib import contextmanager

import pytest

import otp
from otp.testing import eventually
from tests.support.earlier import PREVIOUS_RELEASE, ROOT, code_of
from tests.support.ports import free_ports
from tests.system.help import PATIENCE_SECONDS
from tests.system.messages.all_workers import Base, Model
from tests.system.messages.test_frozen_nodes import stop
from tests.system.messages.test_ref_all import every, kinds
from tests.system.messages.test_two_nodes import Cluster

pytestmark = pytest.mark.long


def tree(cls=Model):
    return otp.Supervisor("root", [otp.Pool("models", cls, size=2)])


def workers(*nodes):
    return [f"models/{number}@{node}" for node in nodes for number in range(2)]


def tell(node, version):
    return every(node, "models@*", return_exceptions=True).load(version)


def versions(node):
    return {version for version, _ in every(node).state().values()}


@pytest.fixture
def cluster(otp_start, tmp_path):
    return Cluster(otp_start, tmp_path, "ab")


def test_a_node_that_is_down_is_named_and_returns_with_fresh_state(cluster):
    a = cluster.start("a", tree=tree())
    with pytest.raises(otp.SomeFailed, match=r"failed for models@b \(NodeDown\); 2 succeeded"):
        every(a, "models@*").load(2)

    b = cluster.start("b", tree=tree())
    eventually(lambda: list(tell(a, 2)) == workers("a", "b"))
    assert list(every(a, "models@b").state()) == workers("b")
    with a.expect(otp.PeerDown, "b"):
        os.kill(b.pid, signal.SIGKILL)
    assert str(tell(a, 3)["models@b"]).startswith("call Model.load to models@b: node b is not")
    assert (
        kinds(every(a, "models@*", return_exceptions=True).load.cast(3))["models@b"] == "NodeDown"
    )

    with a.expect(otp.PeerUp, "b"):
        cluster.start("b", tree=tree())
    assert list(tell(a, 4).values()) == [3, 3, 1, 1]


def test_each_side_of_a_partition_updates_its_own_workers(cluster, otp_wire):
    wires = {name: otp_wire(address) for name, address in cluster.peers.items()}
    peers = {name: wire.address for name, wire in wires.items()}
    a, b = (cluster.start(name, tree=tree(), peers=peers) for name in "ab")
    assert list(tell(a, 1)) == workers("a", "b")

    for wire in wires.values():
        wire.cut()
    assert kinds(tell(a, 2)) == {**dict.fromkeys(workers("a"), "int"), "models@b": "NodeDown"}
    assert kinds(tell(b, 3)) == {**dict.fromkeys(workers("b"), "int"), "models@a": "NodeDown"}
    for wire in wires.values():
        wire.heal()

    states = eventually(every(a, "models@*").state, ignoring=(otp.SomeFailed,), within=60)
    assert [version for version, _ in states.values()] == [2, 2, 3, 3]


def test_a_frozen_node_does_not_hold_up_the_others(cluster):
    a, b = (cluster.start(name, tree=tree()) for name in "ab")
    tell(a, 1)
    stop(b.pid)
    try:
        # Far less than it takes to notice the freeze.
        brief = every(a, "models@*", timeout=1, return_exceptions=True).load(2)
        eventually(lambda: versions(a) == {2})
        assert isinstance(brief["models@b"], otp.CallTimeout | otp.NodeDown)
        assert kinds(tell(a, 3))["models@b"] == "NodeDown"
    finally:
        os.kill(b.pid, signal.SIGCONT)
    assert versions(b) == {1}


def test_a_node_whose_code_lacks_the_method_fails_alone(cluster):
    a = cluster.start("a", tree=tree())
    cluster.start("b", tree=tree(Base))

    answers = every(a, "models@*", return_exceptions=True).where()

    assert list(kinds(answers).values()) == ["str", "str", "Undecodable", "Undecodable"]


def test_an_argument_that_cannot_cross_nodes_reaches_nobody(cluster):
    a, _ = (cluster.start(name, tree=tree()) for name in "ab")

    with pytest.raises(otp.Undecodable):
        every(a, "models@*").keep(threading.Thread)

    assert {runs for _, runs in every(a, "models@*").state().values()} == {0}
    assert list(every(a).keep(threading.Thread)) == ["models/0", "models/1"]


def test_the_running_keys_answer_if_only_another_node_declares_them(cluster):
    a = cluster.start("a", tree=tree())
    b = cluster.start("b", tree=otp.Supervisor("root", [otp.PerKey("rooms", Model)]))
    for key in "xy":
        b.ref(Model, "rooms", key=key).load(2)

    assert list(every(a, "rooms@b").load(3).values()) == [2, 2]


def test_a_node_that_has_not_discovered_the_others_does_not_pass_for_all(cluster):
    store = otp.EtcdOptions(endpoints=[f"http://127.0.0.1:{free_ports(1)[0]}"])  # nobody listens
    options = otp.ClusterOptions(etcd=store, discover=True)
    a = cluster.start("a", tree=tree(), peers={}, cluster=options)

    with pytest.raises(ValueError, match="has not learned the others"):
        tell(a, 2)
    assert versions(a) == {1}


@contextmanager
def released_node(cluster, folder):
    """Runs node b with the code of the previous release."""
    options = f"name: b, listen: '{cluster.peers['b']}', peers: {cluster.peers}"
    child = f"{{id: models, start: '{Base.__module__}:Base', pool: {{size: 2}}}}"
    node = f"{options}, authkey_file: '{cluster._key}', run_dir: '{folder}/b'"
    (folder / "b.yaml").write_text(f"id: root\nnode: {{{node}}}\nchildren: [{child}]")
    code = code_of(PREVIOUS_RELEASE, folder)
    (code / "tests").symlink_to(ROOT / "tests")
    command = [sys.executable, "-m", "otp", "run", folder / "b.yaml"]
    environ = os.environ | {"PYTHONPATH": str(code), "OTP_RUNS_DIR": f"{folder}/runs"}
    with subprocess.Popen(command, cwd=code, env=environ) as process:
        try:
            with otp.Node(f"{folder}/b") as b:
                ask = b.ref(Base, "models/1").state
                eventually(ask, ignoring=(otp.OtpError,), within=PATIENCE_SECONDS)
                yield b
        finally:
            process.terminate()


def test_a_peer_with_the_previous_release_answers(cluster, tmp_path):
    with released_node(cluster, tmp_path) as b:
        a = cluster.start("a", tree=tree())

        assert tell(a, 2) == dict.fromkeys(workers("a", "b"), 1)
        assert tell(b, 3) == dict.fromkeys(workers("a", "b"), 2)
