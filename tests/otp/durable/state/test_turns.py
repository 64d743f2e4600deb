"""When a shard takes a turn, refuses calls, and hands over to another writer."""

from __future__ import annotations

from unittest.mock import Mock

import pytest
from msgspec.structs import replace

import otp
from otp.durable.requests import EraseKeys, GetImport, ListFailed
from otp.durable.rows import Answer, Calls, Mark, Retry, State, encode
from otp.durable.runner import Runner
from otp.durable.state import commands
from otp.replication import events as r
from otp.replication.messages import events_of
from tests.otp.durable.accounts import Changed
from tests.otp.durable.memory_shard import MemoryShard

ROW = State("ann", b"\x80")


@pytest.fixture
def shard():
    return MemoryShard()


def post(shard, *method_and_arguments):
    """Queues a batch with one call, without giving the shard a turn."""
    call = shard.new_call("ann", *method_and_arguments)
    shard.commands.handle(Calls("front", 0, [call]), shard)


def assert_no_turn(shard):
    post(shard, "deposit", 1)
    assert shard.commands.waiting and not shard.commands.has_work
    assert shard.step(quorum=False) == []


# ---------------------------------------------------------------- turns


def test_a_shard_has_work_until_its_change_is_proposed_and_waits_until_the_commit(shard):
    queue = shard.commands
    post(shard, "deposit", 1)
    assert queue.has_work
    queue.run_turn(0)
    assert queue.inputs(0) == [] and queue.has_work
    queue.inputs(1)
    assert queue.waiting and not queue.has_work
    queue.committed(queue.proposed)
    assert not queue.waiting


def test_a_step_has_one_turn(shard):
    shard.commands.run_turn(0)
    post(shard, "deposit", 1)
    assert shard.step() == []
    assert shard.step() != []


def test_a_follower_runs_no_call(shard):
    shard.commands.follow()
    assert_no_turn(shard)


def test_a_writer_has_work_until_its_log_is_trimmed(shard, monkeypatch):
    monkeypatch.setattr(commands, "TRIM_ENTRIES_MAX", 1)
    shard.call("ann", "deposit", 1)
    shard.table.write(Mark(shard.last))
    shard.step()
    assert shard.commands.has_work
    assert shard.step() == [r.Trim(2)]
    assert not shard.commands.has_work


def test_an_empty_batch_is_answered_and_need_not_be_repeated(shard):
    shard.commands.handle(Calls("front", 0, []), shard)
    shard.step()
    assert shard.replies == [[]]


def test_deleting_a_key_without_a_state_writes_nothing(shard):
    last = shard.last
    shard.call("ann", "close")
    assert shard.last == last


def test_a_call_that_a_hook_prevents_does_not_make_its_key_unreadable(shard, monkeypatch):
    outcome = commands.Outcome(commands.not_run("a hook has failed"), has_run=False)
    monkeypatch.setattr(Runner, "run", Mock(return_value=outcome))
    shard.step(shard.new_call("ann", "read"))
    assert shard.replies == [[outcome.answer]]
    assert not shard.commands.unreadable


def test_a_new_writer_runs_no_call_until_it_has_read_its_whole_log(shard):
    shard.commands.serve(shard.last + 1)
    assert_no_turn(shard)
    shard.commands.committed(shard.last + 1)
    assert shard.commands.has_work


@pytest.mark.parametrize("call", [("read",), ("deposit", 1)])
def test_only_so_many_turns_wait_for_a_majority(shard, monkeypatch, call):
    monkeypatch.setattr(commands, "UNANSWERED_MAX", 2)
    for _ in range(2):
        assert shard.step(shard.new_call("ann", *call), quorum=False)
    assert_no_turn(shard)


def test_only_so_many_batches_wait_for_a_turn(shard, monkeypatch):
    monkeypatch.setattr(commands, "REQUESTS_MAX", 2)
    for _ in range(3):
        post(shard, "read")
    assert shard.replies == [Retry("2 batches of calls waiting for the shard")]


def test_answers_count_towards_the_size_of_a_turn(shard, monkeypatch):
    monkeypatch.setattr(commands, "TURN_BYTES", 3)
    shard.step(*(shard.new_call("ann", "read") for _ in range(5)))
    assert shard.replies == [[Answer(b"\x00")] * 3]


def test_no_call_runs_after_a_failure_that_has_yet_to_be_reported():
    class Failing(otp.Durable):
        def deposit(self, amount: int) -> None:
            shard.commands.is_held = True

    shard = MemoryShard(Failing)
    shard.step(shard.new_call("ann", "deposit", 1), shard.new_call("bob", "deposit", 1))
    assert shard.replies == [[Answer()]]
    assert_no_turn(shard)


def test_each_read_needs_its_own_confirmation(shard):
    first, second = (shard.step(shard.new_call(key, "read"), quorum=False)[0] for key in "ab")
    for _ in range(2):
        shard.commands.read_confirmed(first.read)
    assert len(shard.replies) == 1
    shard.commands.read_confirmed(second.read)
    assert len(shard.replies) == 2


# ---------------------------------------------------------------- refusals


def test_calls_wait_until_all_copies_have_the_version_of_the_class(shard):
    shard.commands.version = 2
    shard.step(shard.new_call("ann", "deposit", 1))
    assert shard.replies == [Retry(commands.WAITS_FOR_VERSION.format(2))]
    shard.table.write(replace(shard.table.notes, version=2))
    assert shard.call("ann", "deposit", 1) == 1


def test_a_guard_delays_or_refuses_calls_but_no_operations(shard):
    guard = Mock(delay="checking", refusal="")
    shard.commands.guard = guard
    shard.step(shard.new_call("ann", "deposit", 1))
    assert shard.replies == [Retry("checking")]
    shard.operate(EraseKeys(0, ["ann"]))
    guard.rows_changed.assert_called_once()

    guard.delay = ""
    assert shard.call("ann", "deposit", 1) == 1
    guard.refusal = "does not fit"
    with pytest.raises(otp.Undecodable, match="does not fit"):
        shard.call("ann", "deposit", 1)


def test_a_shard_whose_data_is_missing_accepts_only_an_import_and_saves_nothing(shard):
    shard.commands.no_data = "the data is missing"
    with pytest.raises(otp.Undecodable, match="the data is missing"):
        shard.call("ann", "deposit", 1)
    with pytest.raises(otp.Undecodable, match="the data is missing"):
        shard.operate(ListFailed(0))
    assert shard.operate(GetImport(0)).is_empty
    assert shard.table.row_bytes == 0


def test_unreadable_keys_are_counted_up_to_a_limit_until_they_are_readable_or_erased(
    shard, monkeypatch
):
    monkeypatch.setattr(commands, "UNREADABLE_MAX", 2)
    shard.step(*(shard.new_call(key, "deposit", 1) for key in "abc"))
    shard.restart(Changed)
    (asked,) = shard.step(*(shard.new_call(key, "read") for key in "abc"))
    assert isinstance(asked, r.ConfirmRead)
    assert shard.commands.unreadable == {"a", "b"}

    shard.operate(EraseKeys(0, ["a"]))
    shard.table.write(State("b", b""))
    shard.call("b", "read")
    assert shard.commands.unreadable == set()


# ---------------------------------------------------------------- a change of the writer


@pytest.mark.parametrize("call", [("read",), ("deposit", 1)])
def test_a_handover_waits_for_earlier_calls_and_holds_back_later_ones(shard, call):
    queue = shard.commands
    post(shard, *call)
    queue.run_turn(0)
    assert not queue.pause()
    shard.step(quorum=False)
    assert not queue.pause()
    queue.read_confirmed(1)
    queue.committed(shard.last)
    assert queue.pause()

    assert_no_turn(shard)
    queue.resume(0)
    assert queue.has_work


def test_a_handover_waits_for_a_change_that_has_no_caller(shard):
    shard.table.write(ROW)
    assert not shard.commands.pause()


def test_a_shard_that_stops_asks_each_waiting_front_once_to_retry(shard):
    shard.step(shard.new_call("ann", "deposit", 1), quorum=False)
    shard.step(shard.new_call("ann", "read"), quorum=False)
    post(shard, "read")
    shard.commands.run_turn(0)
    post(shard, "read")
    shard.commands.stop("deposed")
    shard.commands.committed(shard.last)
    assert shard.replies == [Retry("deposed")] * 4
    assert not shard.commands.waiting


def test_a_barrier_carries_the_rows_that_were_meant_for_its_position(shard):
    shard.table.write(ROW)
    assert events_of(shard.commands.barrier()) == [encode(ROW)]
    assert shard.commands.writes


def test_a_barrier_makes_a_table_that_is_behind_skip_no_entry(shard):
    shard.commands.serve(shard.last + 1)
    shard.commands.barrier()
    assert (shard.table.position, shard.commands.proposed) == (shard.last, shard.last + 2)


# ---------------------------------------------------------------- trims


@pytest.mark.parametrize(("damaged_before", "end"), [(0, 2), (4, 4), (9, 5)])
def test_a_follower_trims_in_steps_that_never_end_among_damaged_entries(
    shard, monkeypatch, damaged_before, end
):
    monkeypatch.setattr(commands, "TRIM_ENTRIES_MAX", 2)
    queue = shard.commands
    shard.table.begin_after(5)
    shard.table.fold([encode(Mark(5))])
    shard.table.damaged_before = damaged_before
    queue.committed(6)
    assert not queue.has_work
    queue.follow()
    assert queue.has_work and queue.waiting
    assert (queue.trims(), queue.trims()) == ([r.Trim(end)], [])
