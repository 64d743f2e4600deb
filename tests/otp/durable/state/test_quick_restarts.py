"""A single copy keeps its log short and loads it quickly, at little cost to its callers."""

import gc

import pytest

from otp.durable.rows import Session, State, encode
from otp.durable.shard import _without_collector
from otp.durable.state import indexes, table
from tests.otp.durable.memory_shard import MemoryShard

ENTRIES = 10


@pytest.fixture(autouse=True)
def few_entries(monkeypatch):
    monkeypatch.setattr(table, "EARLY_ENTRIES_MIN", ENTRIES)


@pytest.fixture
def due():
    """A shard whose early sweep is about to begin, and takes many steps."""
    shard = MemoryShard(trims_early=True)
    for number in range(200):
        shard.table.write(State(f"k{number}", bytes(1000)))
    while not shard.table.needs_sweep:
        shard.call("ann", "deposit", 1)
    return shard


@pytest.mark.parametrize("trims_early", [True, False])
def test_only_a_single_copy_is_trimmed_by_its_entries(trims_early):
    shard = MemoryShard(trims_early=trims_early)
    firsts = set()
    for _ in range(35):
        shard.call("ann", "deposit", 1)
        firsts.add(shard.first)
    assert firsts == ({0, 10, 21, 32} if trims_early else {0})


def test_a_larger_shard_waits_for_more_entries(due):
    assert due.last == due.table.row_bytes // table.EARLY_BYTES_PER_ENTRY > ENTRIES


def test_an_early_sweep_only_adds_a_little_to_each_change(due):
    for _ in range(30):
        last = due.last
        balance = due.call("ann", "deposit", 1)
        assert not due.commands.has_work
        due.call("ann", "read")
        assert due.last == last + 1
        assert sum(map(len, due.log[due.last])) < 1.2 * table.EARLY_SWEEP_BYTES
    assert due.first > 0
    due.restart()
    assert (due.table.keys, due.call("ann", "read")) == (201, balance)


def test_a_resting_sweep_does_not_delay_a_repair(due):
    due.call("ann", "deposit", 1)
    due.table.replace_entry(damaged := due.last)
    while due.commands.has_work:
        due.step()
    assert due.first > damaged


@pytest.mark.parametrize("keys", ["", "d", "hbfd", "hbjfd"])
def test_keys_are_sorted_once_after_loading(keys, monkeypatch):
    monkeypatch.setattr(indexes, "BUCKET_KEYS_MAX", 2)
    rows = table.Table(0, 60.0)
    with rows.loading():
        rows.fold(encode(State(key, b"fields")) for key in [*keys, "gone", *keys])
        rows.fold([encode(State("gone", b"")), encode(Session("front", 0.0, 0, {}))])
        assert rows.sorted_keys.after("", 10) == []
    assert rows.sorted_keys.after("", 10) == sorted(keys)
    for key in "zea":
        rows.write(State(key, b"fields"))
    for key in keys:
        rows.write(State(key, b""))
    assert rows.sorted_keys.after("", 10) == ["a", "e", "z"]


def test_the_garbage_collector_resumes_even_after_an_error():
    with pytest.raises(LookupError), _without_collector():
        assert not gc.isenabled()
        raise LookupError
    assert gc.isenabled()
