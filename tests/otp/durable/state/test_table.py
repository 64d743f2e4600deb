"""How a table expires ids, sweeps its log, and is rebuilt by a follower."""

from __future__ import annotations

import math

import pytest

from otp.durable.rows import (
    NEVER,
    Answer,
    Answered,
    Later,
    Mark,
    Remembered,
    Session,
    ShardNotes,
    State,
    decode_row,
    encode,
)
from otp.durable.state import table as limits
from otp.durable.state.table import Table

REMEMBER = 100.0


def request(id, at=0.0):
    return Remembered("ann", id, at, b"digest", Answer())


def timer(id, at=1.0):
    return Later("ann", id, at, "", b"", 60.0)


def table_with(*rows, started=0.0):
    table = Table(0, REMEMBER, started)
    table.fold(map(encode, rows))
    return table


def due_ids(table):
    ids = []
    while table.next_due < math.inf:
        ids.append(table.pop_due(0.0)[1])
    return ids


def sweep(table):
    table.sweep()
    return [decode_row(data) for data in table.next_entry()]


def test_a_step_forgets_only_so_many_ids_and_says_whether_it_is_done(monkeypatch):
    monkeypatch.setattr(limits, "EXPIRED_MAX", 2)
    table = table_with(*map(request, "abc"), request("young", 1.0))
    assert [table.expire(REMEMBER) for _ in range(3)] == [False, True, True]
    assert list(table.user_rows()) == [request("young", 1.0)]


def test_an_id_that_is_used_again_expires_by_its_latest_use():
    table = table_with(request("a"), request("b"), request("a", 50.0))
    table.expire(REMEMBER)
    assert list(table.user_rows()) == [request("a", 50.0)]
    table.expire(50 + REMEMBER)
    assert table.row_bytes == 0


@pytest.mark.parametrize(("at", "started", "opened"), [(9, 0, 0), (0, 9, 0), (0, 0, 9)])
def test_the_id_of_a_deferred_call_counts_from_its_run_the_start_or_an_import(at, started, opened):
    table = table_with(ShardNotes("", True, opened=opened), started=started)
    row = Remembered("ann", "id", at, b"", Answer())
    end = 9 + limits.LATER_ID_SECONDS_MIN
    assert [table.has_expired(row, now) for now in (end - 1, end)] == [False, True]


def test_a_follower_forgets_the_ids_and_sessions_that_a_sweep_has_left_out():
    table = table_with(request("old"), request("swept"), Session("front", 0.0, 7, {}))
    table.fold(map(encode, [request("swept"), Mark(1)]))
    assert table.snapshot() == [(2, encode(request("swept")))]
    assert [table.is_complete_after(first) for first in (1, 2)] == [True, False]
    table.expire(REMEMBER)
    assert table.snapshot() == []


def test_a_follower_still_has_the_open_calls_after_a_mark():
    table = table_with(timer("a"), Mark(0))
    table.fold(map(encode, [timer("a"), Mark(1)]))
    assert (due_ids(table), table.laters) == (["a"], 1)


def test_a_call_is_scheduled_again_only_if_its_row_differs():
    assert due_ids(table_with(timer("a"), timer("a"))) == ["a"]
    table = table_with(timer("a", 9.0), timer("a", 5.0))
    assert (table.next_due, table.laters) == (5, 1)


def test_a_row_that_changes_twice_in_one_entry_counts_once():
    table = Table(0, REMEMBER)
    for fields in (b"the first", b"last"):
        table.write(State("ann", fields))
    data = encode(State("ann", b"last"))
    assert table.new_bytes == table.row_bytes == len(data)
    assert (table.next_entry(), table.new_bytes) == ([data], 0)
    for _ in range(2):
        table.fold([data])
    assert table.log_bytes == 3 * (len(data) + limits.ENTRY_BYTES)


def test_a_damaged_entry_is_replaced_once():
    table = table_with(State("ann", b"fields"))
    table.replace_entry(1)
    assert sweep(table) == [table.notes]
    assert sweep(table) == [State("ann", b"fields"), table.notes, Mark(2)]
    table.replace_entry(1)
    assert sweep(table) == []
    table.replace_entry(2)
    assert table.has_changes


def test_a_sweep_keeps_the_calls_that_are_added_meanwhile(monkeypatch):
    monkeypatch.setattr(limits, "SWEEP_BYTES", 1)
    table = table_with(*map(timer, "abcd"), ShardNotes("", True, erased=1))
    table.write(timer("e"))
    assert sweep(table) == [timer("e"), timer("a")]
    table.write(timer("f"))
    table.write(Answered("ann", "d"))
    assert Mark(1) in sweep(table) + sweep(table)
    assert due_ids(table) == list("abcef")


def test_an_urgent_sweep_is_finished_even_if_the_log_is_no_longer_too_long(monkeypatch):
    monkeypatch.setattr(limits, "SWEEP_BYTES", 1)
    monkeypatch.setattr(limits, "LOG_BYTES_MIN", 1)
    table = table_with(State("ann", b"1"), State("bob", b"2"))
    assert sweep(table) == [State("ann", b"1")]
    table.write(State("cat", bytes(1000)))
    table.next_entry()
    assert sweep(table) == [State("bob", b"2"), Mark(1)]
    assert not table.needs_sweep


def test_calls_that_are_dropped_leave_nothing_in_the_index():
    ordered = [Later("ann", str(turn), 1.0, "mailer", b"", 60.0, turn=turn) for turn in (1, 2)]
    calls = [*ordered, timer("failed", NEVER), Later("ann", "named", 1.0, "", b"", 60.0, name="n")]
    table = table_with(*calls)
    assert table.calls.park(ordered[1])
    for call in reversed(calls):
        table.write(Answered(call.key, call.id))
    assert vars(table.calls) == vars(table_with().calls)


def test_an_early_sweep_goes_on_although_new_rows_have_raised_its_threshold(monkeypatch):
    monkeypatch.setattr(limits, "EARLY_ENTRIES_MIN", 1)
    monkeypatch.setattr(limits, "EARLY_BYTES_PER_ENTRY", 1000)
    monkeypatch.setattr(limits, "EARLY_SWEEP_BYTES", 1)
    table = Table(0, REMEMBER, trims_early=True)
    table.fold(encode(State(key, b"old")) for key in "abcde")
    table.write(State("f", b"new"))
    assert Mark not in map(type, sweep(table))
    table.write(State("f", bytes(10_000)))
    assert Mark in map(type, sweep(table))
