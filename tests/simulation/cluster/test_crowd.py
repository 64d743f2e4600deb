"""Nodes keep their leases in a slow or distant store, and lose them there if they never yield."""

from __future__ import annotations

import itertools

import pytest

from otp.core.views.cluster import NodeReport
from tests.simulation.cluster.crowd import Crowd, etcd, pods, run_crowd
from tests.simulation.cluster.store import Link

CLUSTERS = {
    "eight nodes at 200 ms": (etcd(0.2, 0.2, *[0.4] * 6), 15),
    "ten pods with slow writes": (pods(10, write=0.6), 15),
    "one pod with slow requests": (pods(1, read=2.2, write=2.2), 15),
    "three pods with slow requests": (pods(3, read=2.2, write=2.2), 60),
    "two distant nodes among near ones": (etcd(*[0.004] * 7, 0.5, 0.5), 15),
}


def slowed_down(links, lease=15, seed=0):
    """Returns a cluster that has formed in a fast store, which is now as slow as `links`."""
    crowd = Crowd(seed, [Link(yields=link.yields) for link in links], lease).wait(lease + 1)
    crowd.links = dict(zip(crowd.links, links, strict=True))
    return crowd


def never_yielding(links):
    return [link._replace(yields=False) for link in links]


@pytest.mark.parametrize("leases", [2, pytest.param(20, marks=pytest.mark.long)])
@pytest.mark.parametrize("name", CLUSTERS)
def test_no_node_stops_its_singletons_in_a_slow_store(name, leases):
    links, lease = CLUSTERS[name]
    assert slowed_down(links, lease).wait(leases * lease).stops == []


@pytest.mark.long
@pytest.mark.parametrize(
    "name",
    ["eight nodes at 200 ms", "ten pods with slow writes", "two distant nodes among near ones"],
)
def test_without_turns_the_same_nodes_lose_leases(name):
    links, lease = CLUSTERS[name]
    assert slowed_down(never_yielding(links), lease).wait(20 * lease).losses


@pytest.mark.long
def test_a_dead_holder_does_not_hold_up_the_queue():
    crowd = slowed_down(pods(8, write=0.6)).wait(30)
    (holder,) = crowd.holders()
    holder.power_off()

    crowd.wait(20)

    assert len(crowd.holders()) == 1
    assert crowd.stops == []


def after_an_election(seed, seconds, *, yields=True):
    """Three nodes at 300 ms lose etcd's leader and its node. One has to use a distant member."""
    before = [link._replace(yields=yields) for link in etcd(0.3, 0.6, 0.6)]
    after = [link._replace(yields=yields) for link in etcd(0.6, 0.35, 0.95)]
    crowd = slowed_down(before, seed=seed)
    crowd.wait(crowd.luck.uniform(6, 10))

    crowd.links = dict(zip(crowd.links, after, strict=True))
    crowd.nodes[0].power_off()
    crowd.interrupt_store(seconds)
    return crowd.wait(15)


def test_after_an_outage_nobody_waits_for_the_turn_of_a_lost_node():
    assert after_an_election(15, 5).stops == []


@pytest.mark.long
def test_an_election_in_etcd_stops_no_more_singletons_than_without_turns():
    def stops(yields):
        crowds = (after_an_election(seed, 3 + seed / 25, yields=yields) for seed in range(100))
        return sum(len(crowd.stops) for crowd in crowds)

    assert stops(yields=True) <= stops(yields=False)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(10))
def test_the_documented_lease_outlasts_an_election_at_300_ms(seed):
    crowd = slowed_down(etcd(0.6, 0.6, 0.9), lease=30, seed=seed).wait(20)
    crowd.nodes[0].power_off()
    crowd.interrupt_store(2 * 2 * 3)  # a split vote: two rounds of twice `election-timeout`

    assert crowd.wait(40).stops == []


@pytest.mark.long
def test_nodes_do_not_starve_beside_those_that_never_yield():
    links = pods(8, write=0.4)
    assert slowed_down([*never_yielding(links[:2]), *links[2:]]).wait(300).losses == []


@pytest.mark.long
def test_reports_that_always_change_do_not_jump_the_queue():
    crowd = slowed_down(pods(10, write=0.6))
    texts = map(str, itertools.count())
    for node in crowd.nodes:
        node.report = lambda: NodeReport(warnings=(next(texts),))

    assert crowd.wait(100).stops == []


@pytest.mark.parametrize("seed", [0, *(pytest.param(n, marks=pytest.mark.long) for n in (1, 2, 3))])
def test_in_a_fast_store_a_failover_takes_as_long_as_without_turns(seed):
    def failover_seconds(links):
        crowd = Crowd(seed, links).wait(20)
        assert max(crowd.gaps) < 1.6
        (holder,) = crowd.holders()
        holder.power_off()
        while not crowd.holders():
            crowd.clock.step()
        return crowd.clock.now() - 20

    links = etcd(0.002, 0.002, 0.002)
    before = failover_seconds(never_yielding(links))
    assert failover_seconds(links) == pytest.approx(before, abs=0.02)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(10))
def test_random_clusters_within_the_documented_limit(seed):
    problem = run_crowd(seed).problem
    assert problem is None, "see `python -m tests.simulation.cluster --crowd --trace --seed`"
