"""Durable actors with three copies, on real nodes."""

from __future__ import annotations

import json
import shutil
import sqlite3
from contextlib import closing

import pytest

import otp
from otp.copies.directory import NodeList
from otp.durable.cluster.membership import place
from otp.durable.folder import log_key
from otp.testing import eventually
from tests.otp.durable.nodes import WAIT_SECONDS, Nodes
from tests.support import etcd


def others(names, *without):
    return "".join(name for name in names if name not in without)


def times_out(account, cause):
    """Deposits until the timeout names this cause."""

    def names_it():
        with pytest.raises(otp.CallTimeout) as caught:
            account.deposit(1)
        return cause in str(caught.value)

    eventually(names_it, within=WAIT_SECONDS)


def started(otp_start, folder, names="abc", **options):
    """Returns the first three nodes, with all copies of a balance of 1."""
    nodes = Nodes(otp_start, folder, names, **options).start("abc")
    nodes.ref("a").deposit(1)
    nodes.complete()
    # On a busy machine another copy may have begun, and would hand over during the test.
    eventually(lambda: nodes.writer() == placed("abc")[0], within=WAIT_SECONDS)
    return nodes


def placed(names):
    return place(3, "accounts", NodeList(tuple(names), 1), log_key(0, 1))


def test_calls_continue_when_the_node_of_the_writer_is_killed(otp_start, folder):
    nodes = Nodes(otp_start, folder).start("abc")
    assert [nodes.ref(name).deposit(1) for name in "abc"] == [1, 2, 3]
    nodes.complete()
    writer = nodes.writer()
    nodes.kill(writer)
    assert [nodes.ref(name).deposit(1) for name in others("abc", writer)] == [4, 5]


@pytest.mark.long
def test_the_nodes_continue_after_all_were_killed_together(otp_start, folder):
    nodes = Nodes(otp_start, folder, shards=2).start("abc")
    assert [nodes.ref("a", key).deposit(5) for key in "wxyz"] == [5] * 4
    nodes.complete()
    nodes.kill("abc")
    nodes.start("cb")
    assert [nodes.ref("b", key).deposit(5) for key in "wxyz"] == [10] * 4


@pytest.mark.long
def test_calls_wait_for_as_many_nodes_as_copies_and_say_so(otp_start, folder):
    nodes = Nodes(otp_start, folder).start("ab")

    times_out(nodes.ref("a", timeout=1), "`copies: 3` needs 3 nodes, but only a, b have joined")
    nodes.start("c")
    assert nodes.ref("a").deposit(1) == 1


@pytest.mark.long
def test_one_of_three_copies_answers_nothing(otp_start, folder):
    nodes = started(otp_start, folder)
    writer = nodes.writer()
    nodes.kill(others("abc", writer))
    with pytest.raises(otp.CallTimeout):
        nodes.ref(writer, timeout=1).read()
    with pytest.raises(otp.CallTimeout):
        nodes.ref(writer, timeout=2, request_id="third").deposit(1)
    nodes.start(others("abc", writer)[0])
    assert nodes.ref(writer, request_id="third").deposit(1) == 2


@pytest.mark.long
@pytest.mark.parametrize("damage", ["lost folder", "damaged log", "only behind"])
@pytest.mark.sampled(2)
def test_a_copy_is_filled_again_from_a_trimmed_log(otp_start, folder, damage):
    def size(name):
        return nodes.running[name].get_state("accounts/0", timeout=WAIT_SECONDS)

    nodes = Nodes(otp_start, folder).start("abc")
    nodes.ref("a").deposit(7)
    nodes.complete()
    writer = nodes.writer()
    victim, third = others("abc", writer)
    nodes.kill(victim)
    if damage == "lost folder":
        shutil.rmtree(folder / victim)
    elif damage == "damaged log":
        (folder / victim / "shard-0" / "data.mdb").write_bytes(b"damaged" * 5000)
    for _ in range(20):
        nodes.ref(writer, "large").fill(500_000)
    for name in (writer, third):
        eventually(lambda name=name: size(name)["entries"] < 15, within=WAIT_SECONDS)
    nodes.start(victim).complete()
    nodes.kill(third)
    assert nodes.ref(victim).deposit(1) == 8  # only the victim and the writer have this
    nodes.kill(writer)
    nodes.start(third)
    assert nodes.ref(victim).deposit(1) == 9
    assert nodes.writer() in (victim, third)
    eventually(lambda: size(victim)["keys"] == 2, within=WAIT_SECONDS)


@pytest.mark.long
def test_shards_move_to_a_new_node_and_away_from_a_lost_one(otp_start, folder):
    nodes = Nodes(otp_start, folder, "abcd", shards=4, replace_after=1).start("abc")
    keys = [f"key {number}" for number in range(20)]
    assert {nodes.ref("a", key).deposit(1) for key in keys} == {1}
    nodes.start("d")
    assert {nodes.ref("d", key).deposit(1) for key in keys} == {2}
    eventually(lambda: "d" in "".join(nodes.complete()), within=WAIT_SECONDS)
    nodes.complete()
    nodes.kill("a")
    eventually(lambda: nodes.complete() == ["bcd"] * 4, within=WAIT_SECONDS)
    assert {nodes.ref("d", key).deposit(1) for key in keys} == {3}


@pytest.mark.long
def test_a_method_of_seconds_costs_no_take_over(otp_start, folder):
    nodes = started(otp_start, folder)
    before = nodes.copies()[nodes.writer()].epoch
    assert nodes.ref("a").deposit_slowly(1, 2.0) == 2
    assert nodes.copies()[nodes.writer()].epoch == before


@pytest.mark.long
def test_a_node_does_not_start_with_records_that_do_not_fit_its_folder(otp_start, folder):
    nodes = started(otp_start, folder, "abcd")
    nodes.kill("a")
    for name, options, problem in [
        (
            "a",
            {"records_file": folder / "new.sqlite"},
            "but the record store is empty",
        ),
        ("a", {"copies": 5}, "it was created with `copies: 3`, not 5; set `copies: 3`"),
        ("d", {"dir": folder / "a"}, "it belongs to the node a; set `name: a`"),
        ("d", {"shards": 2}, "has 1 shards, not 2; set `shards: 1`"),
    ]:
        with pytest.raises(otp.StartError, match=problem):
            nodes.start(name, **options)
    assert nodes.start("a").ref("a").deposit(1) == 2


@pytest.mark.long
def test_a_node_without_a_copy_does_not_found_its_group_again(otp_start, folder):
    nodes = started(otp_start, folder, "abcd")
    assert nodes.start("d").ref("d").read() == 1
    eventually(
        lambda: "has_records" in (folder / "d" / "durable.json").read_text(), within=WAIT_SECONDS
    )
    nodes.kill("abcd")
    shutil.rmtree(folder / "d" / "shard-0", ignore_errors=True)  # it may have got a copy by now
    with pytest.raises(otp.StartError, match="its group has data, but the record store is empty"):
        nodes.start("d", records_file=folder / "new.sqlite")


@pytest.mark.long
def test_a_second_deployment_with_the_same_record_store_does_not_join(otp_start, folder):
    first = started(otp_start, folder)
    second = Nodes(otp_start, folder / "second")
    second.start("abc", records_file=first.options["records_file"])
    times_out(second.ref("a", timeout=1), "none of them has confirmed this new folder")
    first.kill(writer := first.writer())
    assert first.ref(others("abc", writer)[0]).deposit(1) == 2


@pytest.mark.long
def test_a_second_node_with_the_name_of_a_running_one_gets_no_copy(otp_start, folder):
    nodes = started(otp_start, folder)
    before = nodes.copies()
    # It has the id of the group, as if a member had replied to it.
    layout = json.loads((folder / "a" / "durable.json").read_text())
    twin = Nodes(otp_start, folder / "twin")
    (twin.folder / "a").mkdir()
    layout |= {"id": "another", "has_records": False}
    (twin.folder / "a" / "durable.json").write_text(json.dumps(layout))
    twin.start("a", records_file=nodes.options["records_file"])
    times_out(twin.ref("a", timeout=1), "another running node has the name a")
    assert not (twin.folder / "a" / "shard-0").exists()
    assert nodes.copies().keys() == before.keys()


@pytest.mark.long
def test_a_folder_that_is_deleted_under_its_node_is_filled_again(otp_start, folder):
    nodes = started(otp_start, folder)
    writer = nodes.writer()
    old = (folder / writer).rename(folder / "old")
    assert nodes.ref(writer).deposit(1) == 2
    nodes.complete()
    assert (folder / writer / "shard-0" / "data.mdb").exists()
    nodes.kill(writer)
    with pytest.raises(otp.StartError, match="has since joined with another folder"):
        nodes.start(writer, dir=old)


@pytest.mark.long
def test_a_single_copy_answers_nothing_after_its_folder_was_deleted(otp_start, folder):
    nodes = Nodes(otp_start, folder, "a").start("a")
    nodes.ref("a").deposit(1)
    shutil.rmtree(folder / "a")
    with pytest.raises((otp.CallTimeout, otp.ServerDown), match="was deleted"):
        nodes.ref("a", timeout=3).deposit(1)


@pytest.mark.long
def test_a_record_store_from_a_backup_is_named_as_the_cause(otp_start, folder):
    nodes, backup = started(otp_start, folder), folder / "backup.sqlite"
    with closing(sqlite3.connect(nodes.options["records_file"])) as records:
        records.execute("VACUUM INTO ?", (str(backup),))
        with closing(sqlite3.connect(backup)) as saved:
            saved.execute("PRAGMA journal_mode = WAL")
    nodes.kill(writer := nodes.writer())
    left = others("abc", writer)
    nodes.ref(left[0]).deposit(1)
    nodes.kill(left)
    nodes.start(left, records_file=backup)
    times_out(nodes.ref(left[0], timeout=3), "the record store is older than the logs")


@pytest.mark.long
def test_the_copies_of_a_stopped_child_move_although_its_node_runs(otp_start, folder):
    nodes = started(otp_start, folder, "abcd", replace_after=1).start("d")
    eventually(lambda: nodes.complete() == ["".join(sorted(placed("abcd")))], within=WAIT_SECONDS)
    victim = placed("abcd")[0]
    nodes.running.pop(victim).terminate_child("/", "accounts")
    assert nodes.complete() == [others("abcd", victim)]


@pytest.mark.long
@pytest.mark.skipif(not etcd.installed(), reason="needs the program `etcd`")
def test_while_etcd_is_down_calls_continue_and_take_overs_wait(otp_start, folder):
    with etcd.etcd_members(folder.with_name("etcd")) as members:
        nodes = started(otp_start, folder, etcd={"endpoints": members.endpoints})
        writer = nodes.writer()
        second, third = others("abc", writer)
        members.kill()
        nodes.kill(second)
        assert nodes.ref(third).deposit(1) == 2
        assert nodes.start(second).ref(second).deposit(1) == 3
        nodes.kill(writer)
        times_out(nodes.ref(third, timeout=3, request_id="four"), "record store")
        members.start()
        assert nodes.ref(third, request_id="four").deposit(1) == 4
