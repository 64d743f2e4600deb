"""Placement: five different nodes, the right places, evenly, and no more moves than needed."""

from __future__ import annotations

import os
import subprocess
import sys
from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ballot.cluster.topology import (
    DATA_CENTRES,
    ZONES,
    MemberList,
    NodeName,
    TooFewNodes,
    TopologyError,
    embedded_members,
    parse_node,
    place,
)

ALL_NODES = embedded_members(32).nodes
GOLDEN: dict[str, tuple[str, ...]] = {
    "a": ("CA-A-1", "CA-B-1", "TX-B-1", "NY-B-1", "MI-A-1"),
    "elections/7": ("MI-A-1", "MI-B-1", "CA-A-1", "NY-A-1", "TX-B-1"),
}
KEYS = st.text(min_size=1, max_size=20)


def clusters(min_size: int = 5) -> st.SearchStrategy[MemberList]:
    nodes = st.lists(st.sampled_from(ALL_NODES), unique=True, min_size=min_size).map(tuple)
    return st.builds(MemberList, nodes, st.integers(1, 9))


def without(cluster: MemberList, node: str) -> MemberList:
    rest = tuple(n for n in cluster.nodes if n != node)
    return MemberList(rest, cluster.version + 1)


def data_centre(node: str) -> str:
    return parse_node(node).data_centre


@pytest.mark.parametrize(
    ("text", "parts"),
    [
        ("MI-A-1", ("MI", "A", 1)),
        ("NY-B-12", ("NY", "B", 12)),
        ("EU2-Z-99", ("EU2", "Z", 99)),
    ],
)
def test_a_node_name_is_data_centre_zone_number(text: str, parts: tuple[str, str, int]) -> None:
    assert parse_node(text) == NodeName(*parts)
    assert str(parse_node(text)) == text


@pytest.mark.parametrize(
    "text",
    ["", "MI", "MI-A", "MI-A-0", "MI-A-01", "MI-A-100", "mi-A-1", "M-A-1", "MI-AB-1", "MI-A-1\n",
     " MI-A-1", "MI-A-1-1", "2MI-A-1", "MI-A-\u0661"],  # an Arabic-Indic digit one
)  # fmt: skip
def test_a_malformed_name_is_refused_with_an_example(text: str) -> None:
    with pytest.raises(TopologyError, match="such as MI-A-1"):
        parse_node(text)
    with pytest.raises(TopologyError, match="such as MI-A-1"):
        MemberList((text,), 1)


def test_a_cluster_that_cannot_be_is_refused() -> None:
    with pytest.raises(TopologyError, match="duplicate node MI-A-1"):
        MemberList(("MI-A-1", "MI-A-2", "MI-A-1"), 1)
    with pytest.raises(TopologyError, match="version -1"):
        MemberList((), -1)


@pytest.mark.parametrize("count", range(8, 33))
def test_the_embedded_cluster_fills_its_zones_evenly(count: int) -> None:
    cluster = embedded_members(count)
    zones = Counter((parse_node(n).data_centre, parse_node(n).zone) for n in cluster.nodes)
    assert len(cluster.nodes) == count
    assert set(zones) == {(centre, zone) for centre in DATA_CENTRES for zone in ZONES}
    assert max(zones.values()) - min(zones.values()) <= 1
    assert max(parse_node(n).number for n in cluster.nodes) <= 4


@pytest.mark.parametrize("count", [-1, 0, 7, 33])
def test_an_embedded_cluster_of_another_size_is_refused(count: int) -> None:
    with pytest.raises(TopologyError, match="choose 8 to 32"):
        embedded_members(count)


@pytest.mark.parametrize("count", range(5))
def test_fewer_than_five_nodes_is_an_error_that_says_what_to_do(count: int) -> None:
    cluster = MemberList(ALL_NODES[:count], 3)
    with pytest.raises(
        TooFewNodes, match=f"version 3 of the member list has {count}; start more nodes"
    ):
        place(cluster, "elections/7")


@pytest.mark.long
@given(clusters(), KEYS)
def test_five_different_live_nodes_whatever_is_left(cluster: MemberList, key: str) -> None:
    members = place(cluster, key)
    assert len(set(members)) == 5
    assert set(members) <= set(cluster.nodes)


@pytest.mark.long
@given(clusters(), KEYS)
def test_a_copy_in_each_data_centre_and_two_zones_of_the_writers(
    cluster: MemberList, key: str
) -> None:
    placement = place(cluster, key)
    writer = parse_node(placement[0])
    assert {data_centre(n) for n in placement} == {data_centre(n) for n in cluster.nodes}
    near = [parse_node(n) for n in cluster.nodes if data_centre(n) == writer.data_centre]
    if any(n.zone != writer.zone for n in near):
        first = parse_node(placement[1])
        assert first.data_centre == writer.data_centre and first.zone != writer.zone


@pytest.mark.parametrize("count", [8, 9, 16, 32])
def test_whole_clusters_need_no_substitute(count: int) -> None:
    for i in range(200):
        placement = place(embedded_members(count), f"e{i}")
        centres = Counter(map(data_centre, placement))
        assert centres.pop(data_centre(placement[0])) == 2
        assert sorted(centres.values()) == [1, 1, 1]


@pytest.mark.long
@given(clusters(), KEYS)
def test_the_order_of_the_member_list_has_no_meaning(cluster: MemberList, key: str) -> None:
    backwards = MemberList(cluster.nodes[::-1], cluster.version)
    assert place(backwards, key) == place(cluster, key)


@pytest.mark.long
@given(clusters(6), KEYS, st.data())
def test_removing_a_node_moves_only_what_it_held(
    cluster: MemberList, key: str, data: st.DataObject
) -> None:
    gone = data.draw(st.sampled_from(cluster.nodes))
    before, after = place(cluster, key), place(without(cluster, gone), key)
    if gone not in before:
        assert after == before
    elif gone != before[0]:
        assert after[0] == before[0]
        # One takes its place; where that one was a substitute, it needs one itself.
        assert len(set(after) - set(before)) <= 2
    elif any(data_centre(n) == data_centre(gone) for n in cluster.nodes if n != gone):
        assert data_centre(after[0]) == data_centre(gone)


def test_the_loss_of_one_of_32_moves_one_copy_in_32() -> None:
    whole = embedded_members(32)
    gone = whole.nodes[0]
    pairs = [(place(whole, f"e{i}"), place(without(whole, gone), f"e{i}")) for i in range(500)]
    moved = sum(len(set(after) - set(before)) for before, after in pairs)
    held = sum(gone in before for before, _ in pairs)
    assert held <= moved <= 1.5 * held  # a lost writer may also change its near follower
    assert 30 <= held <= 140  # 500 elections of 5 copies on 32 nodes: 78 each


@pytest.mark.parametrize(
    ("count", "band"),
    [(8, (0.8, 1.3)), pytest.param(32, (0.65, 1.5), marks=pytest.mark.long)],
)
def test_writers_are_spread_evenly(count: int, band: tuple[float, float]) -> None:
    cluster = embedded_members(count)
    keys = 8000
    writers = Counter(place(cluster, f"elections/{i}")[0] for i in range(keys))
    shares = [writers[node] * count / keys for node in cluster.nodes]
    assert band[0] < min(shares) and max(shares) < band[1], sorted(shares)


def test_without_another_zone_the_fourth_follower_is_in_another_data_centre() -> None:
    cluster = MemberList(tuple(n for n in ALL_NODES if not n.startswith("MI-B-")), 1)
    key = next(k for k in map(str, range(200)) if place(cluster, k)[0].startswith("MI-"))
    assert not any(follower.startswith("MI-") for follower in place(cluster, key)[1:])


def test_the_writers_own_zone_is_the_last_resort() -> None:
    cluster = MemberList(("MI-A-1", "MI-A-2", "MI-B-1", "MI-B-2", "NY-A-1", "NY-A-2"), 1)
    for i in range(60):
        placement = place(cluster, f"e{i}")
        writer = parse_node(placement[0])
        twin = str(NodeName(writer.data_centre, writer.zone, 3 - writer.number))
        if writer.data_centre == "MI":
            assert twin not in placement[1:]
        else:  # NY has one zone: both MI zones come first, and five of six are needed
            assert sum(n.startswith("MI-") for n in placement[1:]) == 4


PRINT_PLACEMENTS = """
from ballot.cluster.topology import MemberList, embedded_members, place
cluster = MemberList(tuple({*embedded_members(16).nodes}), 1)  # a set: another order each time
print([place(cluster, f"elections/{i}") for i in range(100)])
"""


@pytest.mark.long
def test_every_hash_seed_gives_the_same_placement() -> None:
    said = {
        subprocess.run(
            [sys.executable, "-c", PRINT_PLACEMENTS],
            env=os.environ | {"PYTHONHASHSEED": seed, "PYTHONPATH": os.getcwd()},
            capture_output=True, text=True, check=True, timeout=30,
        ).stdout
        for seed in ("0", "1", "4242")
    }  # fmt: skip
    assert len(said) == 1
    assert "MI-A-1" in said.pop()


def test_the_placement_of_a_version_never_changes() -> None:
    """Golden rows: nodes of different releases share a cluster, so the rings may never move."""
    assert {k: place(embedded_members(), k) for k in ("a", "elections/7")} == GOLDEN
