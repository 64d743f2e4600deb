"""A receiver knows forever which deferred calls it has run, and needs little space for that."""

import io
import os
from collections import Counter

import pytest
from msgspec.structs import replace

import otp
from otp.client.calls.keys import CountShards
from otp.durable.backup.importing import import_file
from otp.durable.backup.lines import lines_of, rows_in
from otp.durable.missing.messages import AcceptData, DataStatus, GetDataStatus
from otp.durable.requests import EraseKeys, ReadSnapshot, TakeSnapshot
from otp.durable.rows import Answer, Call, Later, Remembered, encode, shard_of
from otp.durable.state import failed_calls, receipts
from otp.durable.state.table import Table
from tests.otp.durable.memory_shard import MemoryShard

YEAR = 365 * 24 * 3600
KEYS = [f"key {number}" for number in range(12)]


class Till(otp.Durable):
    cents: int = 0
    is_closed: bool = False

    def pay(self, keys: list[str]) -> None:
        for key in keys:
            self.otp.later(Till, "tills", key=key).add()

    def add(self) -> None:
        if self.is_closed:
            raise ValueError("closed")
        self.cents += 1

    def close(self, is_closed: bool) -> None:
        self.is_closed = is_closed

    def read(self) -> int:
        return self.cents


def open_calls(sender):
    return [row for row in sender.table.user_rows() if isinstance(row, Later)]


def new_calls(keys, shards=1):
    sender = MemoryShard(Till)
    sender.commands._methods.numbers.shards["tills"] = shards
    sender.call("payer", "pay", keys)
    return open_calls(sender)


class Receiver:
    def __init__(self, shards=1):
        self.shards = [MemoryShard(Till) for _ in range(shards)]

    def of(self, key):
        return self.shards[shard_of(key, len(self.shards))]

    def take(self, calls):
        for call in calls:
            shard = self.of(key := call.to.rpartition(":")[2])
            shard.number += 1
            shard.send(Call(shard.number, key, call.body))

    def wait_a_year(self):
        for shard in self.shards:
            shard.now += YEAR
            shard.step()

    def total(self):
        return sum(self.of(key).call(key, "read") for key in KEYS)

    def rows(self):
        for shard in self.shards:
            id, _ = shard.operate(TakeSnapshot(0, pause=False))
            yield from shard.operate(ReadSnapshot(0, id, 0))[0]

    def backup(self):
        return b"".join(lines_of("tills", self.rows(), Counter()))

    def restore(self, backup):
        def ask(request):
            if isinstance(request, CountShards):
                return len(self.shards)
            if isinstance(request, AcceptData):
                return ""
            if isinstance(request, GetDataStatus):
                return DataStatus()
            return self.shards[request.shard].operate(request)

        import_file(io.BytesIO(backup), "tills", ask)


def test_a_call_runs_once_however_late_it_is_repeated():
    calls, receiver = new_calls(KEYS), Receiver()
    receiver.take(calls[::2])
    receiver.shards[0].now += YEAR
    for _ in range(2):
        receiver.take(calls)
        receiver.wait_a_year()
        receiver.shards[0].restart(Till)
    assert receiver.total() == len(KEYS)
    assert [row.key for row in receiver.rows() if isinstance(row, Remembered)] == ["otp.receipt"]


def test_new_calls_of_a_wiped_or_restored_sender_are_no_duplicates():
    receiver = Receiver()
    for _ in range(3):
        receiver.take(new_calls(KEYS))
        receiver.wait_a_year()
    assert receiver.total() == 3 * len(KEYS)


@pytest.mark.parametrize(
    ("assumed", "before", "after"), [(4, 4, 4), (4, 4, 6), (1, 3, 2), (2, 3, 8)]
)
def test_a_backup_keeps_them_for_any_number_of_shards(assumed, before, after):
    calls, old, new = new_calls(KEYS * 3, assumed), Receiver(before), Receiver(after)
    old.take(calls[:12])
    old.wait_a_year()
    old.take(calls[12:24])
    for shard in old.shards:
        shard.now += YEAR
    new.restore(old.backup())
    new.wait_a_year()
    new.take(calls)
    assert new.total() == len(calls)


def test_a_child_that_is_emptied_and_restored_runs_the_open_calls_again():
    calls, receiver = new_calls(KEYS), Receiver()
    (shard,) = receiver.shards
    receiver.take(calls[:4])
    backup = receiver.backup()
    receiver.take(calls[4:8])
    receiver.wait_a_year()
    receiver.take(calls[8:])
    shard.operate(EraseKeys(0, KEYS))
    receiver.restore(backup)
    shard.restart(Till)
    receiver.take(calls * 2)
    assert receiver.total() == len(KEYS)


def test_an_erased_key_does_not_return():
    calls, receiver = new_calls(KEYS), Receiver()
    receiver.take(calls)
    receiver.wait_a_year()
    receiver.shards[0].operate(EraseKeys(0, [*KEYS, receipts.RECEIPT_KEY]))
    receiver.take(calls)
    assert receiver.total() == 0


def test_a_call_that_has_raised_runs_again_only_on_request():
    sender, receiver, key = MemoryShard(Till), Receiver(), KEYS[0]
    sender.call("payer", "pay", [key])
    first = open_calls(sender)
    receiver.of(key).call(key, "close", True)
    with pytest.raises(ValueError, match="closed"):
        receiver.take(first)
    receiver.of(key).call(key, "close", False)
    receiver.wait_a_year()
    with pytest.raises(otp.OtpError, match="raised an exception"):
        receiver.take(first)
    failed_calls.keep(sender.table, *first, "closed", 0.0)
    failed_calls.retry(sender.table, *open_calls(sender), 0.0)
    for _ in range(2):
        receiver.take([*open_calls(sender), *first])
        receiver.wait_a_year()
    assert receiver.total() == 1


def test_ids_of_earlier_versions_still_expire():
    (call,), receiver = new_calls(KEYS[:1]), Receiver()
    receiver.take([replace(call, body=encode({"type": "add", "otp.later": "0" * 32}))] * 2)
    receiver.wait_a_year()
    assert receiver.total() == 1
    assert not any(isinstance(row, Remembered) for row in receiver.rows())


def test_a_damaged_receipt_is_not_imported():
    receipt = replace(receipts.new_receipt("#" + "0" * 19 + "1"), answer=Answer(b"\0\0\1junk"))
    with pytest.raises(ValueError, match=r"line 2: .* is damaged"):
        list(rows_in(lines_of("tills", [receipt], Counter()), "tills"))


@pytest.mark.long
def test_the_state_stays_small_although_a_call_is_stuck():
    """`OTP_CHANGES=1000000` makes a million calls."""
    numbers = receipts.CallNumbers(lambda: "x" * 16)
    writer, follower = Table(0, YEAR), Table(0, YEAR)
    stuck = numbers.next_id("tills", "ann")
    for _ in range(int(os.environ.get("OTP_CHANGES", "100000")) // 100):
        for _ in range(100):
            writer.write(Remembered("ann", numbers.next_id("tills", "ann"), 1.0, b"", Answer()))
        writer.merge_full_streams()
        follower.fold(writer.next_entry())
        assert follower.row_bytes == writer.row_bytes < 16_000
        assert len(follower._ends) <= 2 * receipts.UNMERGED_MAX
    writer.expire(2 * YEAR)
    assert writer.row_bytes < 1000
    assert writer.numbered_answer(stuck) is None


STREAM = "#" + "s" * 16 + "0001"


def numbered(number):
    id = str(receipts.CallId(STREAM, number))
    return Remembered("key", id, 0.0, b"", Answer())


def test_a_backup_has_one_receipt_for_each_stream_that_has_run_a_call():
    parts = [receipts.with_bits(STREAM, None, [bit]) for bit in (2, 40)]
    rows = receipts.with_receipts_combined([*parts, receipts.new_receipt("empty"), numbered(0)])
    assert list(rows) == [numbered(0), receipts.with_bits(STREAM, None, [2, 40])]


def test_a_step_merges_only_so_many_calls(monkeypatch):
    monkeypatch.setattr(receipts, "UNMERGED_MAX", 1)
    monkeypatch.setattr("otp.durable.state.table.EXPIRED_MAX", 2)
    table = Table(0, 100.0)
    table.fold(encode(numbered(number)) for number in range(7))
    for merged in (2, 4, 6, 7):
        table.merge_full_streams()
        assert table.rows_of({"key"}) == [numbered(number) for number in range(merged, 7)]
    assert table.unmerged.full == set()


def test_a_numbered_call_counts_until_it_is_merged_however_old_it_is():
    assert not Table(0, 100.0).has_expired(numbered(0), YEAR)


def test_a_full_stream_is_followed_by_a_new_one(monkeypatch):
    monkeypatch.setattr(receipts, "STREAM_CALLS_MAX", 2)
    names = ["a" * 16, "b" * 16]
    numbers = receipts.CallNumbers(names.pop)
    ids = [receipts.parse_id(numbers.next_id("tills", "key")) for _ in range(3)]
    assert [id.number for id in ids] == [0, 1, 0]
    assert ids[0].stream == ids[1].stream != ids[2].stream


@pytest.mark.parametrize("edit", [{"key": "ann"}, {"id": "no stream"}])
def test_a_receipt_with_another_name_is_damaged(edit):
    with pytest.raises(ValueError, match="damaged"):
        receipts.check_receipt(replace(receipts.new_receipt(STREAM), **edit))


def test_a_call_that_has_raised_does_not_count_as_returned_for_its_retry():
    table = Table(0, 100.0)
    table.write(replace(numbered(0), answer=receipts.RAISED_EARLIER))
    assert table.numbered_answer(str(receipts.CallId(STREAM, 0, retries=1))) is None


def test_a_request_id_expires_even_if_it_looks_like_a_numbered_call():
    assert Table(0, 100.0).has_expired(replace(numbered(0), digest=b"digest"), YEAR)


def test_a_merge_removes_a_row_whose_bit_was_already_set(monkeypatch):
    monkeypatch.setattr(receipts, "UNMERGED_MAX", 1)
    table = Table(0, 100.0)
    bit = receipts.CallId(STREAM, 0).returned_bit
    table.fold(map(encode, [receipts.with_bits(STREAM, None, [bit]), numbered(0)]))
    table.merge_full_streams()
    assert table.rows_of({"key"}) == []
