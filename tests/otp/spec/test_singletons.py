"""`singleton` and `cluster`: what is refused, and what a node receives."""

import os
import sys

import pytest

import otp
from otp.bench.plan import make_plan
from otp.client.control.singletons import encode_for, removal_notes
from otp.client.starting.fixed_options import fixed_options, option_notes, with_paths
from otp.core.requests import Declared
from otp.core.tree import WireChild, WireSupervisor, walk
from otp.spec import encode
from otp.spec.replicas import expanded
from otp.spec.rules import added_child_problem
from otp.updates.policy import options_of

PROGRAM = "id: p, command: [x]"
SINGLE = f"{PROGRAM}, singleton: true"
DURABLE = "id: d, start: 'a:B', durable: {dir: d, copies: 3}"
ETCD = "etcd: {endpoints: ['https://a:2379'], ca: ca.pem}"
CLUSTER = f"node: {{cluster: {{{ETCD}}}}}"


class Account(otp.Durable):
    balance: int = 0


class Room(otp.Actor):
    pass


def load(child, root=""):
    return otp.loads(f"{{id: root, children: [{{{child}}}], {root}}}", imports=False)


def below(child):
    return f"id: top, singleton: true, children: [{{id: inner, children: [{{{child}}}]}}]"


def running(tree, **fields):
    fixed = fixed_options(with_paths(tree.node or otp.NodeOptions(), os.path.abspath))
    return Declared(encode.tree(tree), fixed=fixed, **fields)


@pytest.mark.parametrize(
    ("child", "root", "words"),
    [
        (PROGRAM, "singleton: true", "the root runs on every node"),
        (SINGLE, "strategy: simple_one_for_one", "a template cannot"),
        (f"id: t, children: [{{{SINGLE}}}]", "strategy: simple_one_for_one", "a template cannot"),
        (below(SINGLE), "", "already moves with the singleton 'top'"),
        (below(DURABLE), CLUSTER, "would not move"),
        (f"{DURABLE}, singleton: true", CLUSTER, "would not move"),
        (f"{SINGLE}, update: {{order: start_first}}", "", "two processes"),
        (SINGLE, "update: {order: start_first}", "of 'root' would run two"),
        (f"{below(PROGRAM)}, update: {{order: start_first}}", "", "two processes"),
        (f"{SINGLE}}}, {{id: q, command: [x], depends_on: [p]", "parallel: true", "another node"),
        (f"{SINGLE}, ready: exit", "", "never wait"),
        (f"{SINGLE}, restart: never", "", "after each move"),
        (f"{SINGLE}, daemon: true", "", "foreground"),
        (below(f"{PROGRAM}, essential: true"), "", "one node after another"),
        (
            f"{SINGLE}, restart: transient, significant: true",
            "auto_shutdown: any_significant",
            "exits on only one node",
        ),
        (
            "id: k, start: 'a:B', per_key: {}, singleton: true",
            "node: {topologies: {k: {start: 'a:T'}}}",
            "remove the topology",
        ),
        (SINGLE, "node: {peers: {b: '127.0.0.1:1'}}", "`peers` but no `cluster`"),
        (SINGLE, "node: {cluster: {records_file: r, lease: 1s}}", "a lease of at least 2s"),
        (SINGLE, "node: {cluster: {}}", "exactly one record store"),
        (SINGLE, "node: {cluster: {kubernetes: a, records_file: r}}", "exactly one record store"),
        (SINGLE, "node: {cluster: {kubernetes: a/b}}", "a valid id"),
        (SINGLE, "node: {cluster: true}", "use a mapping such as"),
        (SINGLE, f"node: {{cluster: {{records_file: r, {ETCD}}}}}", "exactly one record store"),
        (SINGLE, "node: {cluster: {etcd: {endpoints: ['http://a']}}}", "not encrypted"),
        (
            SINGLE,
            "node: {cluster: {records_file: r}, insecure: true, peers: {b: 'b:1'}}",
            "have its own file",
        ),
        (DURABLE, "node: {cluster: {records_file: r}}", "only the `etcd` of `cluster`"),
        (
            "id: d, start: 'a:B', durable: {dir: d, copies: 3, records_file: r}",
            "node: {cluster: {records_file: r}}",
            "already uses this file",
        ),
    ],
)
def test_a_wrong_combination_gets_one_error(child, root, words):
    with pytest.raises(otp.SpecError) as raised:
        load(child, root)
    (problem,) = raised.value.problems
    assert words in problem.message


def test_only_the_group_of_a_pool_or_of_keys_is_a_singleton():
    pool = otp.Pool("pool", Room, size=2, singleton=True)
    tree = otp.Supervisor("root", [pool, otp.PerKey("keys", Room, singleton=True)])
    otp.check(tree)
    specs = walk(expanded(encode.tree(tree)))
    assert [path for path, spec, _ in specs if spec.singleton] == ["pool", "keys"]


def test_a_singleton_with_a_socket_stops_first():
    (spec,) = encode.tree(load(f"{SINGLE}, socket: '127.0.0.1:1'")).children
    assert options_of(spec, None).order == "stop_first"


def test_a_benchmark_starts_no_singleton_of_a_cluster():
    tree = encode.tree(load(f"{SINGLE}}}, {{id: q, command: [x]"))
    plan = make_plan(tree, has_cluster=True)
    assert [child.id for child in plan.tree.children] == ["q"]
    assert "another node" in plan.left_out["root/p"]
    assert make_plan(tree).targets == ("root/p", "root/q")


def test_a_request_cannot_add_a_singleton():
    with pytest.raises(otp.SpecError, match="added at run time"):
        otp.start_child(load(SINGLE))
    assert added_child_problem(
        WireSupervisor("s", (WireChild("c", singleton=True),)), in_singleton=False
    )
    daemon = WireChild("c", daemon=True)
    assert added_child_problem(daemon, in_singleton=True)
    assert not added_child_problem(daemon, in_singleton=False)


def test_a_durable_child_without_a_store_gets_the_etcd_of_the_node():
    def tree(node=None, **store):
        child = otp.ChildSpec("d", Account, durable={"dir": "d", "copies": 3, **store})
        return otp.Supervisor("root", [otp.Supervisor("inner", [child])], node=node)

    node = load(PROGRAM, CLUSTER).node
    otp.check(tree(node))
    explicit = encode.tree(tree(etcd=node.cluster.etcd))
    assert encode.tree(tree(node)) == explicit
    reloaded = encode_for(running(tree(node)), tree())
    assert reloaded.children[0].children[0].durable == explicit.children[0].children[0].durable
    assert encode.tree(tree(node, records_file="r")) == encode.tree(tree(records_file="r"))


def test_a_reload_cannot_add_a_singleton_that_every_node_would_run():
    with pytest.raises(otp.SpecError, match="started without `cluster`"):
        encode_for(running(load(PROGRAM)), load(SINGLE, CLUSTER))
    with pytest.raises(otp.SpecError, match="started without `cluster`"):
        encode_for(running(load(PROGRAM), peers={"b": "127.0.0.1:1"}), load(SINGLE))
    assert encode_for(running(load(PROGRAM)), load(SINGLE)).children[0].singleton


def test_a_singleton_that_loses_its_path_gets_a_note():
    def notes(old, new, node=CLUSTER):
        declared = running(load(old, node))
        return removal_notes(declared, encode_for(declared, load(new, node)))

    renamed = "id: q, command: [x], singleton: true"
    moved = f"id: group, singleton: true, children: [{{{PROGRAM}}}]"
    replicas = f"{SINGLE}, replicas: 2"
    for old in (SINGLE, replicas):
        for new in (renamed, moved, PROGRAM):
            (note,) = notes(old, new)
            assert "/p only from this node" in note
        assert not notes(old, SINGLE)
        assert not notes(old, replicas)
    assert not notes(PROGRAM, SINGLE)
    assert not notes(SINGLE, renamed, node="")


def test_a_changed_cluster_needs_a_restart():
    tree = load(PROGRAM, CLUSTER)
    note = ["node.cluster has changed; restart the node to apply it"]
    of_older_node = Declared(encode.tree(tree))
    assert option_notes(running(tree), tree.node) == []
    assert option_notes(running(tree), None) == note
    assert option_notes(of_older_node, tree.node) == note
    assert option_notes(of_older_node, None) == []


def test_a_cluster_on_etcd_needs_the_extra(monkeypatch):
    monkeypatch.setitem(sys.modules, "etcd3gw", None)
    load(SINGLE, "node: {cluster: {records_file: records}}")
    with pytest.raises(otp.SpecError, match=r"the extra `etcd` is not installed: .* pip install"):
        load(SINGLE, CLUSTER)


def test_a_restore_can_give_a_durable_child_a_new_prefix_and_keep_that_of_the_fence():
    etcd = ETCD.replace("ca.pem", "ca.pem, prefix: two")
    tree = load(DURABLE.replace("copies: 3", f"copies: 3, {etcd}"), CLUSTER)

    (child,) = encode.tree(tree, tree.node.cluster, imports=False).children

    assert child.durable.etcd["prefix"] == "two"
    assert tree.node.cluster.etcd.prefix == "otp"
