"""Which nodes may share a board with `discover`, and which of them a node dials."""

import msgspec
import pytest
from msgspec.structs import replace

import otp
from otp.client.starting.fixed_options import fixed_options
from otp.cluster.board import Board, Claim, Member
from otp.cluster.discovery import Discovery
from otp.cluster.reach import Reach
from otp.cluster.rule import Refused, Rule
from otp.core.reports import PeerDown, PeerUp
from otp.core.tree import WireChild
from otp.core.views.cluster import ClusterView, NodeReport
from otp.node.connected_nodes import ConnectedNodes
from otp.telemetry import exporter

A = Member(node="a", lease=10, address="127.0.0.1:1", authkey_hash="1")
B = replace(A, node="b", address="[::1]:2")


def board(*members):
    """The sessions are "0", "1" and so on."""
    return Board(members={str(number): member for number, member in enumerate(members)})


def join(first, second):
    """Returns the board after `second` has seen `first` renew its lease."""
    rules = [Rule(one.node, one, dead=(), last_board=Board()) for one in (first, second)]
    now = Board()
    for time, rule in enumerate(2 * rules):
        if proposal := rule.propose(now, Claim(wants={"beat": 1}), time):
            rule.confirm(now := proposal)
    return now


def test_nodes_that_do_not_list_each_other_share_one_singleton():
    members = join(replace(A, address=""), replace(B, address="")).members
    assert (members["a"].holds, members["b"].holds) == ({"beat": 1}, {})


@pytest.mark.parametrize(
    ("first", "second", "error"),
    [
        (A, replace(B, address=None), "set `discover: true` on all nodes"),
        (replace(A, address=None), B, "set `discover: true` on all nodes"),
        (A, replace(B, authkey_hash="2"), "different authkey"),
    ],
)
def test_the_guard_against_another_cluster_stays(first, second, error):
    with pytest.raises(Refused, match=error):
        join(first, second)


def test_discover_can_be_added_to_one_node_after_the_other():
    assert len(join(replace(A, address=None, peers=("b",)), B).members) == 2
    assert len(join(A, replace(B, address=None, peers=("a",))).members) == 2


@pytest.mark.parametrize(
    ("own", "other", "encrypted", "is_found"),
    [
        (A, B, False, True),
        (A, replace(B, address="192.0.2.1:2"), True, True),
        (A, replace(B, address="192.0.2.1:2"), False, False),
        (A, replace(B, address="no port"), True, False),
        (A, replace(B, node="b@c"), True, False),
        (A, replace(B, address=""), True, False),
        (A, replace(B, address=None), True, False),
        (A, replace(B, authkey_hash="2"), True, False),
        (replace(A, address=""), B, True, False),
    ],
)
def test_a_node_dials_only_what_it_could_have_in_peers(own, other, encrypted, is_found):
    found = Discovery(own, encrypted=encrypted).observe(board(own, other), "0", ())
    assert found == ({"b": other.address} if is_found else {})


def test_of_two_sessions_with_one_name_the_later_one_is_dialled():
    moved = replace(B, address="127.0.0.1:3")
    discovery = Discovery(A, encrypted=False)

    for members in ({"0": A, "1": B, "2": moved}, {"2": moved, "1": B, "0": A}):
        assert discovery.observe(Board(members=members), "0", ()) == {"b": moved.address}


def test_a_node_that_waits_for_its_name_dials_only_if_it_has_the_namesakes_port():
    discovery = Discovery(A, encrypted=False)
    assert discovery.observe(board(replace(A, address="127.0.0.1:9"), B), "new", ()) == {}
    assert discovery.observe(board(A, B), "new", ()) == {"b": B.address}


def test_a_node_without_a_lease_is_expected_as_long_as_it_is_connected():
    discovery = Discovery(A, encrypted=False)
    discovery.observe(board(A, B), "0", ())
    assert discovery.observe(board(A), "0", {"b", "visitor"}) == {}
    assert discovery.still_running({"b", "visitor"}) == ["b"]
    assert discovery.still_running(()) == []


def test_a_found_holder_without_a_connection_is_noticed():
    reach = Reach("a", (), discovers=True)
    holder = replace(B, holds={"actor": 1})
    reach.observe(board(A, holder), {"actor": WireChild("actor", kind="server")}, (), 1)
    assert reach.unconnected((), 3) == {"b": 2}


def test_a_node_forgets_generated_names_but_not_its_peers():
    reports = []
    nodes = ConnectedNodes(reports.append, lambda *_: None, ["listed"])
    nodes.disconnected("listed", "refused")
    for name in ("x7k2p", "9qd4m"):
        nodes.discovered([name])
        nodes.disconnected(name, "refused")
    assert nodes.states() == {"listed": False, "9qd4m": False}
    assert [report.path for report in reports] == ["listed", "x7k2p", "9qd4m"]


def test_the_metrics_forget_retired_nodes(monkeypatch):
    monkeypatch.setattr(exporter, "PEERS_COUNTED_MAX", 4)
    counts = exporter.ReportCounts()
    counts.add(PeerUp("up", 0))
    for name in ("oldest", "retired", "listed", "member"):
        counts.add(PeerDown(name, 0, "refused"))
    view = ClusterView("a", 10, peers=("listed",), members={"member": NodeReport()})
    counts.forget_retired(view)
    assert [*counts.peers] == ["up", "retired", "listed", "member"]
    counts.forget_retired(replace(view, discover=True))
    assert counts.peers == {"up": True, "listed": False, "member": False}


def load(node):
    cluster = "cluster: {records_file: r, discover: true}"
    return otp.loads(
        f"{{id: r, children: [], node: {{name: a, insecure: true, {cluster}, {node}}}}}"
    )


@pytest.mark.parametrize(
    ("node", "words"),
    [
        ("listen: '0.0.0.0:1'", "under this node's own name"),
        ("listen: '[::]:1'", "under this node's own name"),
        ("listen: '127.0.0.1:0'", "a fixed port"),
        ("listen: '192.0.2.1:1'", "finds no node on another machine"),
    ],
)
def test_an_address_that_others_cannot_use_is_refused(node, words):
    with pytest.raises(otp.SpecError) as raised:
        load(node)
    (problem,) = raised.value.problems
    assert words in problem.message


def test_the_own_entry_in_peers_stands_in_for_a_wildcard():
    assert load("listen: '0.0.0.0:1', peers: {a: '127.0.0.1:1'}").node.cluster.discover


def test_without_discover_other_versions_see_no_new_field():
    cluster = otp.ClusterOptions(records_file="r")
    text = fixed_options(otp.NodeOptions(cluster=cluster))["cluster"]
    assert text == '{"etcd":null,"records_file":"r","lease":15.0}'
    assert b"address" not in msgspec.json.encode(replace(A, address=None))
