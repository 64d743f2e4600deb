"""The pure parts of a group of several nodes."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from otp.copies.copy_requests import Changes, ClusterNodes
from otp.copies.directory import NodeList
from otp.durable.cluster.membership import Group, group_of, holders_of, joined, mismatch, place
from otp.durable.cluster.writer_search import WriterSearch
from otp.durable.folder import log_key
from otp.replication.messages import Record

OWN = Group("ours", 2, 3)
NEW = Record(1, "a", ("a", "b", "c"), "pending", None, 0, "owner")
USED = replace(NEW, incarnations={"a": 1})


def stored(group, *records):
    nodes = group and joined(None, "a", group, "folder")
    return Changes(1, [(str(number), record) for number, record in enumerate(records)], nodes)


def test_a_node_joins_once():
    nodes = joined(joined(None, "a", OWN, "one"), "b", OWN, "two", "three")
    assert (nodes.version, group_of(nodes)) == (2, OWN)
    assert [holders_of(nodes, name) for name in "abc"] == [("one", ""), ("two", "three"), ("", "")]
    assert joined(nodes, "a", OWN, "one") == nodes


@pytest.mark.parametrize(
    ("has_logs", "store", "problem"),
    [
        (False, stored(None), None),
        (False, stored(OWN._replace(id="theirs"), USED, USED), None),
        (False, stored(OWN, NEW), None),  # a node was killed while it created the records
        (True, stored(OWN, USED, USED), None),
        (True, stored(None), "its group has data, but the record store is empty"),
        (True, stored(OWN._replace(id="theirs"), USED, USED), "belongs to another group"),
        (True, stored(OWN), "has lost records"),
        (False, stored(OWN, USED), "has lost records"),
        (False, stored(OWN._replace(shards=4)), "has 4 shards, not 2"),
        (False, stored(OWN._replace(copies=5)), "has 5 copies, not 3"),
        (False, Changes(1, [], ClusterNodes(1, {"MI-A-1": "a:1"})), "another program"),
    ],
)
def test_a_node_joins_only_a_record_store_that_fits(has_logs, store, problem):
    found = mismatch(OWN, has_logs, store)
    assert found is None if problem is None else problem in found.problem


def test_a_new_node_moves_only_the_copies_that_it_gets():
    moved = 0
    for number in range(64):
        before, after = (placed(names, number) for names in ("abcd", "edcba"))
        assert len({*after}) == 3
        assert {*after} - {*before} <= {"e"}
        moved += "e" in after
    assert 25 < moved < 50


def test_three_nodes_share_the_writing():
    assert sorted(placed("abc", number)[0] for number in range(6)) == [*"aabbcc"]


def placed(names, number):
    return place(3, "accounts", NodeList(tuple(names), 1), log_key(number, 64))


def test_a_front_follows_hints_and_then_asks_each_node_that_is_not_away():
    search = WriterSearch("a")
    search.others = "bcda"
    asked = [(search.missed(hint, {"c"}), search.node) for hint in ("d", "", "d", "")]
    assert asked == [(True, "d"), (True, "b"), (False, "a"), (True, "b")]
    search.found()
    assert (search.node, search.missed("", ()), search.node) == ("b", True, "a")


def test_a_node_that_names_an_unreachable_writer_relays_the_batch():
    search = WriterSearch("a")
    search.others = "bca"
    asked = [(search.missed(hint, {"b"}), search.relay, search.node) for hint in ("b", "b", "")]
    assert asked == [(True, "", "c"), (True, "c", "b"), (False, "", "a")]
