"""When a shard makes its deferred calls, and how many at a time."""

from __future__ import annotations

import math

import pytest

from otp.durable.rows import LATER_ID, Answered, Later, encode
from otp.durable.state import outbox
from tests.otp.durable.memory_shard import MemoryShard

TIMEOUT = 16.0
FOR_A_KEY = encode({LATER_ID: "id"})


def sender(*receivers, at=0.0, body=b"body", **fields):
    """Returns a shard with one committed call to each receiver. The ids count from "00"."""
    shard = MemoryShard()
    for number, to in enumerate(receivers):
        shard.table.write(Later("ann", f"{number:02}", at, to, body, TIMEOUT, **fields))
    shard.step()
    return shard


def take(shard, now=0.0):
    return shard.outbox.take(now, shard.last)


def ids(calls):
    return [call.id for call in calls]


def test_the_outbox_sleeps_until_a_call_is_due_or_its_pause_ends():
    shard = sender("mailer", at=30.0)
    assert [shard.outbox.seconds_to_wait(now) for now in (10, 40)] == [20, 0]
    assert take(shard, 29) == []
    (call,) = take(shard, 30)
    assert shard.outbox.seconds_to_wait(30) == math.inf

    shard.clock = 5.0
    assert shard.outbox.repeat(call) == 1
    assert shard.outbox.seconds_to_wait(30) == pytest.approx(outbox.PAUSE_SECONDS)
    assert take(shard, 30) == []
    shard.clock += outbox.PAUSE_SECONDS
    assert take(shard, 30) == [call]


def test_a_call_that_is_not_committed_pauses_briefly():
    shard = sender("mailer")
    assert shard.outbox.take(0, shard.last - 1) == []
    assert shard.outbox.seconds_to_wait(0) == outbox.COMMIT_SECONDS


def test_a_step_takes_only_so_many_calls_and_the_next_follows_at_once(monkeypatch):
    shard = sender(*["mailer"] * 5)
    for call in take(shard):
        shard.outbox.answered(call, 0)
    monkeypatch.setattr(outbox, "DUE_MAX", 2)
    assert ids(take(shard)) == ["02", "03"]
    assert shard.outbox.seconds_to_wait(0) == 0
    assert ids(take(shard)) == ["04"]
    assert shard.outbox.seconds_to_wait(0) == math.inf


@pytest.mark.parametrize(
    ("limit", "value"), [("SENT_MAX", 3), ("SENT_BYTES_MAX", 12), ("SENT_TO_ONE_MAX", 3)]
)
def test_unanswered_calls_are_limited(monkeypatch, limit, value):
    monkeypatch.setattr(outbox, limit, value)
    shard = sender(*[""] * 6)
    first, _, _ = take(shard)
    shard.outbox.answered(first, 0)
    assert ids(take(shard)) == ["03"]


@pytest.mark.parametrize(
    ("seconds", "is_answered", "window"),
    [(1, True, 4), (1, False, 2), (1.1, True, 2), (4, True, 2), (4.1, True, 1), (4.1, False, 1)],
)
def test_quick_answers_widen_the_window_and_slow_attempts_halve_it(seconds, is_answered, window):
    shard = sender(*["via:accounts:bob"] * 10, body=FOR_A_KEY)
    shard.clock = 100.0
    calls = take(shard)
    shard.clock += seconds
    for call in calls:
        if is_answered:
            shard.outbox.answered(call, 0)
        else:
            shard.outbox.repeat(call)
    assert len(take(shard)) == window


@pytest.mark.parametrize(("answers", "room"), [(2, 3), (3, outbox.WINDOW_FIRST)])
def test_a_receiver_keeps_its_window_only_while_it_has_calls(answers, room):
    shard = sender(*["mailer"] * 3)
    sent = take(shard)
    for _ in range(answers):
        shard.outbox.answered(sent.pop(), 0)
        sent += take(shard)
    for id in "abcdef":
        shard.table.write(Later("ann", id, 0, "mailer", b"", TIMEOUT))
    shard.step()
    assert len(take(shard)) == room


def test_each_shard_of_a_receiver_gets_its_own_window():
    shard = sender(*["via:accounts:ann"] * 5, "via:accounts:bob")
    assert ids(take(shard)) == ["00", "01"]
    shard.outbox.divide("accounts", 64)
    shard.outbox.divide("a child without calls", 2)
    assert ids(take(shard)) == ["02", "03", "05"]


def test_a_cancelled_call_is_not_made_whether_it_is_queued_or_pauses():
    shard = sender(*["mailer"] * 4)
    shard.outbox.repeat(take(shard)[0])
    for id in ("00", "02"):
        shard.table.write(Answered("ann", id))
    shard.clock += 1
    assert ids(take(shard)) == ["03"]


def test_an_ordered_call_waits_for_all_before_it_even_if_one_is_dropped():
    shard = sender(*["mailer"] * 3, turn=1)
    (first,) = take(shard)
    shard.table.write(Answered("ann", "01"))
    assert take(shard) == []
    shard.outbox.answered(first, 0)
    assert ids(take(shard)) == ["02"]
