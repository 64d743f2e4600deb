"""What makes a node unready, and what does not."""

import pytest
from msgspec.structs import replace

from otp.core.requests import Metric, ProcessInfo
from otp.core.tree import DurableConfig, WireChild, WireSupervisor, walk
from otp.core.views.cluster import ClusterView
from otp.durable.cluster.health import CopyStats, shard_health
from otp.node.monitoring.readiness import why_not_ready
from otp.spec.replicas import expanded
from otp.telemetry.durable_health import NO_COPY, RECORDS_LOST, Health

DECLARED = WireSupervisor(
    "shop",
    (
        WireChild("web"),
        WireChild("pool", replicas=2),
        WireChild("backup", autostart=False),
        WireChild("beat", singleton=True),
        WireSupervisor("single", (WireChild("inner"),), singleton=True),
        WireSupervisor("jobs", (WireChild("job"),), strategy="simple_one_for_one"),
        WireSupervisor("accounts", (WireChild("0"),), durable=DurableConfig("data", 1, 1.0)),
    ),
)
TREE = expanded(DECLARED)
JOINED = ClusterView("a", 15, has_lease=True, age=1)


def metric(name, value):
    return Metric(f"durable_{name}", value, {"group": "accounts"})


def row(path, status, kind="worker"):
    return ProcessInfo(path, kind, "", 0, "", 0, 0, status=status)


def reasons(states, *, tree=TREE, metrics=None, cluster=JOINED, has_started=True):
    running = {address: "running" for address, _, _ in walk(TREE)}
    rows = [row("otp/mailroom", states.get("mailroom", "running"), "mailroom")]
    rows.append(row("shop", states.get("/", "running"), "supervisor"))
    rows += [row(f"shop/{address}", status) for address, status in (running | states).items()]
    metrics = [metric("ready", 1)] if metrics is None else metrics
    return why_not_ready(tree, rows, metrics, cluster, has_started=has_started)


@pytest.mark.parametrize("tree", [TREE, DECLARED])
@pytest.mark.parametrize(
    ("states", "expected"),
    [
        ({}, []),
        ({"web": "unready"}, ["shop/web: not ready"]),
        ({"web": "failed"}, ["shop/web: failed"]),
        ({"web": "stopped", "accounts": "stopped", "accounts/0": "failed"}, []),
        ({"web": "finished"}, []),
        ({"pool/0": "restarting"}, []),
        ({"pool/0": "restarting", "pool/1": "stopped"}, ["shop/pool/0: restarting"]),
        ({"pool": "restarting"}, ["shop/pool: restarting"]),
        ({"backup": "starting", "jobs/job": "starting", "added": "failed"}, []),
        ({"beat": "failed", "single/inner": "restarting"}, []),
        ({"accounts/0": "starting"}, ["shop/accounts/0: starting"]),
        ({"mailroom": "starting"}, ["otp/mailroom: starting"]),
        ({"/": "stopping"}, ["the node is stopping"]),
    ],
)
def test_only_children_that_this_node_needs_count(tree, states, expected):
    assert reasons(states, tree=tree) == expected


def test_a_node_is_not_ready_before_its_tree_has_started():
    assert reasons({}, has_started=False) == ["the tree is still starting"]
    only_node = [row("shop", "running", "node")]
    assert why_not_ready(TREE, only_node, [], None, has_started=False)


def test_the_store_counts_only_until_the_first_lease():
    lost = replace(JOINED, has_lease=False, age=600, store_error="no\nright")
    assert reasons({}, cluster=lost) == reasons({}, cluster=None) == []
    (reason,) = reasons({}, cluster=replace(lost, age=None))
    assert reason.startswith("the node has not joined its cluster yet: no") and "\n" not in reason


@pytest.mark.parametrize(
    ("metrics", "text"),
    [
        ([], "have not caught up"),
        ([metric("ready", 0), metric("shard_writer", 0)], "no writer"),
        ([metric("ready", 0), metric("missing_data", 1)], "`otp durable accounts --init`"),
        ([metric("ready", 0), metric("records_problem", 1)], "its record store cannot be used"),
    ],
)
def test_a_durable_child_says_what_it_waits_for(metrics, text):
    (reason,) = reasons({}, metrics=metrics)
    assert reason.startswith("shop/accounts: ") and text in reason


WRITER = CopyStats(writes=True, has_log=True, position=1_000_000)
FOLLOWER = replace(WRITER, writes=False)
BEHIND = replace(FOLLOWER, position=1)
GONE = "is not responding"
WELL = {"a": FOLLOWER, "b": WRITER, "c": FOLLOWER}
ALONE = {"a": FOLLOWER, "b": GONE, "c": GONE}
WITHOUT_A = {"b": WRITER, "c": FOLLOWER, "d": GONE}


@pytest.mark.parametrize(
    ("surveys", "expected"),
    [
        ([ALONE, WELL | {"a": BEHIND}, WELL | {"c": GONE}], [False, False, True]),
        ([WELL, ALONE, WELL | {"b": replace(WRITER, away=["a"])}], [True, True, True]),
        ([WELL | {"b": replace(WRITER, away=["a"])}], [False]),
        ([WELL, WELL | {"a": replace(FOLLOWER, is_silent=True)}], [True, True]),
        ([WELL, WELL | {"a": BEHIND}, ALONE, WELL], [True, False, False, True]),
        ([WELL, WELL | {"a": NO_COPY}], [True, False]),
        ([WELL, WELL | {"a": replace(FOLLOWER, problem="full disk")}], [True, False]),
        ([WELL, WELL | {"b": replace(WRITER, stalled=["a"])}], [True, False]),
        ([WELL | {"a": replace(FOLLOWER, save_seconds=9)}], [True]),
        ([WITHOUT_A, WELL | {"a": BEHIND}, WELL, WELL | {"a": BEHIND}], [True, True, True, False]),
    ],
)
def test_once_a_shard_has_served_only_the_own_copy_counts(surveys, expected):
    ready, found = {}, []
    for members in surveys:
        health = Health(3, [shard_health(0, 3, "b", members)], "the store is down", node="a")
        ready = health.ready_shards(ready)
        found.append(bool(ready))
    assert found == expected
    assert not replace(health, data="missing").ready_shards(ready)


def test_lost_records_keep_a_new_node_unready_but_not_a_running_one():
    health = Health(3, [shard_health(0, 3, "b", WELL)], "", node="a")
    ready = health.ready_shards({})
    lost = replace(health, note=f"record store leases/orders: {RECORDS_LOST}; stop all pods")
    assert lost.ready_shards({}) == {}
    assert lost.ready_shards(ready) == ready == {0: True}
