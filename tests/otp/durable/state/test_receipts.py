"""A receiver knows forever which deferred calls it has run, and needs little space for that."""

import io
import os
import random
from collections import Counter

import pytest
from msgspec.structs import replace

import otp
from otp.client.keys import CountShards
from otp.durable.backup.importing import import_file
from otp.durable.backup.lines import lines_of, rows_in
from otp.durable.missing.messages import AcceptData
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


def test_the_backlog_of_an_upgrade_is_merged_afterwards(monkeypatch):
    monkeypatch.setattr(receipts, "UNMERGED_MAX", 2)
    calls, receiver = new_calls(KEYS * 3), Receiver()
    (shard,) = receiver.shards
    random.Random(1).shuffle(calls)
    receiver.take(calls[:2])
    shard.commands.may_merge_early = lambda: False
    receiver.take(calls[2:30])
    assert sum(bool(receipts.call_of(row)) for row in receiver.rows()) == 28
    shard.restart(Till)
    shard.step()
    assert not any(map(receipts.call_of, receiver.rows()))
    receiver.take(calls)
    assert receiver.total() == len(calls)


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
