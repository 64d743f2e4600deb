"""The snapshots of a shard, and its pause for a backup."""

from __future__ import annotations

import pytest

import otp
from otp.durable.requests import EraseKeys, ReadSnapshot, TakeSnapshot
from otp.durable.rows import Call, Calls, Later, Remembered, State, encode
from otp.durable.state import snapshots
from tests.otp.durable.memory_shard import REMEMBER, MemoryShard

PAUSE = Call(0, "", encode(TakeSnapshot(0, pause=True)))


@pytest.fixture
def shard():
    return MemoryShard()


def take(shard, *, pause=False, extra_seconds=0.0):
    return shard.operate(TakeSnapshot(0, pause, extra_seconds))[0]


def assert_lost(shard, id):
    with pytest.raises(otp.Undecodable, match=snapshots.LOST):
        shard.operate(ReadSnapshot(0, id, 0))


def test_a_pause_holds_back_the_rest_of_its_batch(shard):
    shard.step(PAUSE, shard.new_call("ann", "deposit", 1))
    assert len(shard.replies.pop()) == 1
    assert shard.table.state("ann") is None


def test_a_pause_holds_back_the_batches_of_other_fronts(shard):
    shard.commands.handle(Calls("other front", 0, [PAUSE]), shard)
    shard.step(shard.new_call("ann", "deposit", 1))
    assert shard.table.state("ann") is None
    assert shard.commands.waiting and not shard.commands.has_work


@pytest.mark.parametrize(("extra_seconds", "limit"), [(0, 2), (1, 3), (60, 4)])
def test_a_pause_ends_by_itself_and_then_cannot_be_confirmed(shard, extra_seconds, limit):
    id = take(shard, pause=True, extra_seconds=extra_seconds)
    shard.clock = limit - 0.01
    shard.step(shard.new_call("ann", "deposit", 1))
    assert shard.table.keys == 0
    shard.clock = limit
    shard.step()
    assert shard.table.keys == 1
    assert shard.commands.snapshots.resume(id) is None


def test_only_the_backup_that_began_a_pause_ends_it(shard):
    other = take(shard)
    shard.clock = 10
    id = take(shard, pause=True)
    shard.clock = 11
    assert shard.commands.snapshots.resume(other) is None
    assert shard.commands.snapshots.resume(id) == 1
    assert shard.call("ann", "deposit", 1) == 1


@pytest.mark.parametrize("limit", ["PAGE_ROWS", "PAGE_BYTES"])
def test_pages_are_limited_and_leave_out_later_changes(shard, monkeypatch, limit):
    rows = [State(key, b"fields") for key in "abc"]
    for row in rows:
        shard.table.write(row)
    monkeypatch.setattr(snapshots, limit, 2 if limit == "PAGE_ROWS" else 2 * len(encode(rows[0])))
    id = take(shard)
    shard.table.write(State("c", b""))
    assert shard.operate(ReadSnapshot(0, id, 0)) == (rows[:2], 2)
    assert shard.operate(ReadSnapshot(0, id, 2)) == (rows[2:], 0)
    assert_lost(shard, id)


@pytest.mark.parametrize(
    ("only_calls", "age", "kinds"),
    [
        (False, 0, {State, Later, Remembered}),
        (False, REMEMBER, {State, Later}),
        (True, 0, {Later}),
    ],
)
def test_a_page_has_the_requested_rows_without_expired_ids(shard, only_calls, age, kinds):
    shard.call("ann", "deposit", 1, request_id="id")
    shard.call("ann", "plan", "ann", 5, "read")
    shard.now += age
    rows, _ = shard.operate(ReadSnapshot(0, take(shard), 0, only_calls))
    assert {type(row) for row in rows} == kinds


def test_snapshots_are_limited_in_number_and_in_age(shard):
    ids = [take(shard) for _ in range(snapshots.SNAPSHOTS_MAX + 1)]
    assert_lost(shard, ids[0])
    assert shard.operate(ReadSnapshot(0, ids[1], 0)) == ([], 0)
    shard.clock += snapshots.KEEP_SECONDS
    shard.step()
    assert_lost(shard, ids[-1])


def test_an_erasure_drops_the_snapshots_but_its_dry_run_does_not(shard):
    first = take(shard)
    second = take(shard)
    shard.operate(EraseKeys(0, ["ann"], dry_run=True))
    assert shard.operate(ReadSnapshot(0, first, 0)) == ([], 0)
    shard.operate(EraseKeys(0, ["ann"]))
    assert_lost(shard, second)


def test_a_change_of_the_writer_ends_the_pause_and_drops_the_snapshots(shard):
    id = take(shard, pause=True)
    shard.commands.follow()
    assert shard.commands.snapshots.resume(id) is None
    shard.commands.serve(shard.last)
    assert_lost(shard, id)
