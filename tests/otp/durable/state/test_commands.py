"""The rules of a shard, without processes."""

from __future__ import annotations

import dataclasses
import itertools

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

import otp
from otp.durable.rows import (
    Answer,
    Answered,
    Call,
    JobRow,
    Later,
    Mark,
    Remembered,
    Session,
    ShardNotes,
    State,
    decode_row,
    encode,
    shard_of,
)
from otp.durable.runner import digest
from otp.durable.state import commands, table
from otp.replication import events as r
from tests.otp.durable.accounts import Changed, Item, NoMoney, Older
from tests.otp.durable.memory_shard import REMEMBER, MemoryShard


@pytest.fixture
def shard():
    return MemoryShard()


def repeated(call):
    return msgspec.structs.replace(call, repeated=True)


# ---------------------------------------------------------------- states


def test_an_exception_discards_the_whole_change(shard):
    shard.call("ann", "deposit", 5)
    with pytest.raises(NoMoney, match="ann lacks 2"):
        shard.call("ann", "withdraw", 7)
    assert shard.call("ann", "read") == 5


def test_keys_share_no_default_and_no_object(shard):
    shard.call("ann", "add", Item("a", set()))
    assert shard.call("bob", "add", Item("b", set())) == [{"name": "b", "tags": []}]
    shard.call("ann", "set", "_cache", 1)
    assert b"_cache" not in shard.table.state("ann")


@pytest.mark.parametrize(
    ("call", "error", "text"),
    [
        (("set", "balance", "5"), TypeError, "Account.balance would not be read"),
        (("set", "balnce", 5), TypeError, "Account.balnce is not a field"),
        (("misbehave", "tuple"), TypeError, "Account.items would not"),
        (("misbehave", "date"), TypeError, "Account.opened would not"),
        (("misbehave", "object"), TypeError, "Account.note would not"),
        (("misbehave", "result"), TypeError, "Account.misbehave has saved nothing"),
        (("misbehave", "nested"), otp.RemoteError, "Account.misbehave raised NoProcess"),
        (("misbehave", "huge error"), otp.RemoteError, "raised ValueError: xxx"),
        (("fill", 1 << 20), ValueError, "the limit is 1048576: split it"),
    ],
)
def test_a_state_that_would_not_come_back_equal_is_not_saved(shard, call, error, text):
    shard.call("ann", "deposit", 5)
    before = shard.table.state("ann")
    with pytest.raises(error, match=text):
        shard.call("ann", *call)
    assert shard.table.state("ann") == before


def test_saved_fields_that_the_class_does_not_have_are_kept(shard):
    shard.call("ann", "add", Item("a", {"x"}))
    shard.restart(Older)
    assert shard.call("ann", "deposit", 5) == 5
    shard.restart()
    assert len(shard.call("ann", "add", Item("b", set()))) == 2


def test_a_state_that_the_class_cannot_read_stays_and_uses_up_no_request_id(shard):
    shard.call("ann", "deposit", 5)
    shard.restart(Changed)
    with pytest.raises(otp.Undecodable, match="Changed cannot read the saved field 'balance'"):
        shard.call("ann", "read", request_id="a")
    assert shard.call("bob", "read") == ""
    shard.restart()
    assert shard.call("ann", "read", request_id="a") == 5


def test_delete_removes_the_key(shard):
    shard.call("ann", "deposit", 5)
    shard.call("ann", "close")
    shard.restart()
    assert (shard.call("ann", "read"), shard.table.keys) == (0, 0)


@pytest.mark.parametrize("body", [b"\xc1", b"\x01", encode({"type": "rob"}), encode({})])
def test_a_wrong_call_is_refused(shard, body):
    with pytest.raises(otp.Undecodable, match="Account does not accept it"):
        shard.send(Call(1, "ann", body))


# ---------------------------------------------------------------- when answers leave


def test_a_change_is_answered_after_its_commit(shard):
    shard.step(shard.new_call("ann", "deposit", 5), quorum=False)
    assert shard.replies == []
    shard.commands.committed(shard.last)
    assert shard.replies == [[Answer(b"\x05")]]


def test_a_read_saves_nothing_and_waits_for_a_majority(shard):
    (asked,) = shard.step(shard.new_call("ann", "read"), quorum=False)
    assert isinstance(asked, r.ConfirmRead)
    assert (shard.replies, shard.table.keys) == ([], 0)
    shard.commands.read_confirmed(asked.read)
    assert shard.replies == [[Answer(b"\x00")]]


def test_a_read_waits_for_the_commit_of_what_it_has_seen(shard):
    shard.step(shard.new_call("ann", "deposit", 5), quorum=False)
    (asked,) = shard.step(shard.new_call("ann", "read"), quorum=False)
    shard.commands.read_confirmed(asked.read)
    assert shard.replies == []


def test_a_turn_is_limited_in_time_and_in_bytes(shard):
    shard.step(*(shard.new_call(f"k{n}", "fill", 600_000) for n in range(5)))
    assert len(shard.replies.pop()) == 2
    shard.commands._clock = itertools.count(0, commands.TURN_SECONDS).__next__
    shard.step(*(shard.new_call("ann", "deposit", 1) for _ in range(5)))
    assert len(shard.replies.pop()) == 1


# ---------------------------------------------------------------- repeated calls


def test_a_repeated_call_gets_the_saved_answer(shard):
    call = shard.new_call("ann", "deposit", 5)
    shard.step(call, quorum=False)
    shard.restart()
    assert shard.send(repeated(call)) == 5
    assert shard.call("ann", "read") == 5


def test_a_late_attempt_cannot_succeed_after_a_refusal(shard):
    call = shard.new_call("ann", "withdraw", 5)
    with pytest.raises(NoMoney):
        shard.send(repeated(call))
    shard.step(shard.new_call("ann", "deposit", 5), floor=call.number)
    with pytest.raises(NoMoney):
        shard.send(call)
    assert shard.call("ann", "read") == 5


def test_a_call_below_the_floor_does_not_run_and_its_answer_is_dropped(shard):
    call = shard.new_call("ann", "deposit", 5)
    shard.send(call)
    shard.call("ann", "deposit", 1)
    assert list(shard.table.session("front").answers) == [2]
    shard.step(call)
    assert shard.call("ann", "read") == 6


def test_a_request_id_runs_once_within_remember(shard):
    assert shard.call("ann", "deposit", 5, request_id="a") == 5
    with pytest.raises(NoMoney):
        shard.call("ann", "withdraw", 7, request_id="b")
    shard.call("ann", "deposit", 10)
    shard.restart()
    shard.now += REMEMBER - 1
    assert shard.call("ann", "deposit", 5, request_id="a") == 5
    with pytest.raises(NoMoney):
        shard.call("ann", "withdraw", 7, request_id="b")
    assert shard.call("bob", "deposit", 1, request_id="a") == 1
    shard.now += 1
    assert shard.call("ann", "deposit", 5, request_id="a") == 20


def test_one_request_id_for_two_calls_is_refused(shard):
    shard.call("ann", "deposit", 5, request_id="a")
    for other in (("deposit", 6), ("withdraw", 5)):
        with pytest.raises(otp.Undecodable, match="'a' was used for another call"):
            shard.call("ann", *other, request_id="a")
    assert shard.call("ann", "deposit", 5, request_id="a") == shard.call("ann", "read") == 5


def test_calls_differ_by_the_tag_of_a_struct_and_by_none_for_an_empty_list():
    fields = [("tags", list | None, msgspec.field(default_factory=list))]
    credit, debit = (msgspec.defstruct(name, fields, tag=True) for name in ("Credit", "Debit"))
    assert len({digest("m", {"a": one}) for one in (credit(), debit(), debit(None))}) == 3


def test_the_order_of_sets_and_maps_does_not_make_another_call():
    one = digest("m", {"a": {0, 8}, "b": {"x": 1, "y": [Item("i", {"p", "q"})]}})
    assert one == digest("m", {"b": {"y": [Item("i", {"q", "p"})], "x": 1}, "a": {8, 0}})
    assert digest("m", {"a": [1, 2]}) != digest("m", {"a": [2, 1]})


def test_expired_ids_and_sessions_leave_the_memory(shard):
    for number in range(10):
        shard.call("ann", "read", request_id=str(number))
    shard.now += table.SESSION_SECONDS
    shard.step()
    assert shard.table.row_bytes == 0


# ---------------------------------------------------------------- trimming


def test_a_log_is_trimmed_from_4_mib_on(shard):
    sizes = []
    for _ in range(100):
        shard.call("ann", "fill", 100_000)
        sizes.append(shard.log_bytes)
    assert (4 << 20) - 200_000 < max(sizes) < (4 << 20) + 200_000


def test_a_log_is_trimmed_at_three_times_its_contents_in_small_steps(shard, monkeypatch):
    monkeypatch.setattr(commands, "TRIM_ENTRIES_MAX", 16)
    for number in range(290):
        shard.call(f"k{number % 100}", "fill", 20_000)
    assert not shard.table.needs_sweep and shard.log_bytes > 5 << 20
    while not shard.table.needs_sweep:
        shard.call("k0", "fill", 20_000)
    assert shard.log_bytes == pytest.approx(3 * shard.table.row_bytes, rel=0.02)
    while shard.commands.has_work:
        first, last = shard.first, shard.last
        shard.step()
        assert shard.last - last <= 1 and shard.first - first <= 16
        assert sum(map(len, shard.log[shard.last])) < 2 * table.SWEEP_BYTES
    assert shard.log_bytes < 1.1 * shard.table.row_bytes
    shard.restart()
    assert shard.table.keys == 100


def test_nothing_is_dropped_before_the_mark_is_committed(shard):
    for _ in range(10):
        shard.step(shard.new_call("ann", "fill", 500_000), quorum=False)
    assert shard.first == 0
    shard.commands.committed(shard.last)
    shard.step()
    assert shard.first > 0


ACTIONS = st.sampled_from(["deposit", "deposit", "close", "once", "restart", "retry"])


@pytest.mark.long
@given(st.lists(st.tuples(ACTIONS, st.sampled_from("abcde")), min_size=30, max_size=80))
def test_restarts_at_any_point_of_a_sweep_lose_nothing(steps):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(table, "LOG_BYTES_MIN", 1)
        patch.setattr(table, "SWEEP_BYTES", 1)
        patch.setattr(commands, "TRIM_ENTRIES_MAX", 2)
        shard, balances, firsts = MemoryShard(), dict.fromkeys("abcde", 0), {}
        for action, key in steps:
            if action == "restart":
                shard.restart()
            elif action == "close":
                shard.call(key, "close")
                balances[key] = 0
            elif action == "once":
                balances[key] += key not in firsts
                first = firsts.setdefault(key, balances[key])
                assert shard.call(key, "deposit", 1, request_id="a") == first
            else:
                call = shard.new_call(key, "deposit", 1)
                if action == "retry":
                    shard.step(call)
                    shard.restart()
                balances[key] += 1
                assert shard.send(repeated(call)) == balances[key]
        shard.restart()
        assert {key: shard.call(key, "read") for key in balances} == balances


# ---------------------------------------------------------------- formats that never change


@pytest.mark.parametrize(
    ("row", "stored"),
    [
        (State("k", b"\x80"), [0, "k", b"\x80"]),
        (Session("f", 1.5, 2, {3: Answer(b"\x05")}), [1, "f", 1.5, 2, {3: [b"\x05", None]}]),
        (Remembered("k", "i", 1.5, b"d", Answer()), [2, "k", "i", 1.5, b"d", [b"\xc0", None]]),
        (Mark(7), [3, 7]),
        (
            Later("k", "i", 1.5, "to", b"b", 60.0, retry=True, turn=2, name="n", error="e"),
            [4, "k", "i", 1.5, "to", b"b", 60.0, False, True, 2, "n", "e", 0.0, 0, 0, ""],
        ),
        (
            JobRow("k", "i", 1.5, "to", b"b", 60.0, failures=1, attempts=3, then="t"),
            [7, "k", "i", 1.5, "to", b"b", 60.0, False, False, 0, "", "", 0.0, 1, 3, "t"],
        ),
        (
            ShardNotes("f", True, erased=3, discarded=4, version=2),
            [6, "f", True, 3, 4, False, 0.0, 2, {}, 1],
        ),
        (Answered("k", "i"), [5, "k", "i"]),
    ],
)
def test_the_format_of_rows(row, stored):
    assert encode(row) == encode(stored)
    assert decode_row(encode([*stored, "a later field"])) == row


def test_the_shorter_rows_of_version_0_2_are_read():
    fields = ("k", "i", 1.5, "to", b"b", 60.0)
    assert decode_row(encode([4, *fields])) == Later(*fields)
    assert decode_row(encode([6, "f", True])) == ShardNotes("f", True)


def test_the_shard_of_a_key_and_the_digest_of_a_call_never_change():
    assert [shard_of(key, 64) for key in ("ann", "bob", "zoë")] == [46, 26, 37]
    assert (
        digest("add", {"item": Item("a", {"y", "x"}), "n": 1}).hex()
        == "20e19e578539179bb77f3c0131ee7325"
    )


def test_a_new_field_with_a_default_does_not_change_the_digest_of_a_call():
    old = dataclasses.make_dataclass("Order", ["item"])
    more = [("note", str, ""), ("tags", list, dataclasses.field(default_factory=list))]
    new = dataclasses.make_dataclass("Order", ["item", *more])
    assert digest("m", {"a": old("tea")}) == digest("m", {"a": new("tea")})
    assert digest("m", {"a": old("tea")}) != digest("m", {"a": new("tea", "hot")})
