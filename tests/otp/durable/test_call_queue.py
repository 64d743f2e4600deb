"""What a front sends to a shard, without processes."""

from __future__ import annotations

import pytest

from otp.core.messages import KILLED
from otp.durable import call_queue
from otp.durable.call_queue import CallQueue
from otp.durable.rows import Answer


def queue_with(count, until=10.0, body=b""):
    queue = CallQueue("front")
    for _ in range(count):
        queue.add("key", body, None, until, 0.0)
    return queue


def numbers(batch):
    return [call.number for call in batch.calls]


def test_one_batch_is_on_its_way_and_what_was_not_begun_comes_first():
    queue = queue_with(3)
    assert numbers(queue.next_batch(0)) == [1, 2, 3]
    queue.add("key", b"", None, 10.0, 0.0)
    assert queue.next_batch(0) is None
    queue.answered([Answer()])
    batch = queue.next_batch(0)
    assert (numbers(batch), batch.floor) == ([2, 3, 4], 2)
    assert not any(call.repeated for call in batch.calls)


def test_a_call_is_repeated_with_its_number_until_its_timeout():
    queue = queue_with(2)
    queue.next_batch(0)
    for _ in range(5):
        queue.failed(None, 0)
        batch = queue.next_batch(9)
        assert numbers(batch) == [1, 2] and all(call.repeated for call in batch.calls)
    queue.failed(None, 0)
    assert queue.next_batch(10) is None
    assert [answer for _, answer in queue.finished] == [None, None]


def test_after_a_crash_calls_go_one_by_one_and_fail_at_their_second():
    queue = queue_with(3)
    queue.next_batch(0)
    queue.failed(KILLED, 0)
    queue.add("key", b"", None, 10.0, 0.0)
    for number in (1, 2, 3):
        assert numbers(queue.next_batch(0)) == [number]
        queue.failed(KILLED, 0) if number == 2 else queue.answered([Answer()])
    kinds = [answer.failure and answer.failure.kind for _, answer in queue.finished]
    assert kinds == [None, "serverdown", None]


def test_batches_and_the_queue_are_limited(monkeypatch):
    assert len(queue_with(300).next_batch(0).calls) == call_queue.BATCH_CALLS_MAX
    assert len(queue_with(5, body=bytes(600_000)).next_batch(0).calls) == 2
    monkeypatch.setattr(call_queue, "WAITING_MAX", 2)
    queue = queue_with(3)
    assert [answer.failure.kind for _, answer in queue.finished] == ["overloaded"]
    queue.add("key", b"", None, 20.0, 10.0)
    assert numbers(queue.next_batch(10)) == [4]


def test_a_call_for_later_that_crashes_its_shard_pauses_although_its_sender_forgets():
    queue, now, pauses = CallQueue("front"), 0.0, []
    for _ in range(8):
        paused_at = now
        queue.add("key", b"", None, now + 1, now, "id")
        while queue.next_batch(now) is None:
            now += 0.5
            queue.add("key", b"", None, now + 1, now, "id")
        pauses.append(now - paused_at)
        queue.failed(KILLED, now)
        now += 0 if len(pauses) > 1 else 2  # the first attempt has timed out meanwhile
    assert pauses == [0, 0, 1, 3.5, 13, 51.5, 60, 60]


@pytest.mark.long
def test_many_hanging_timers_leave_most_of_the_time_to_other_calls():
    queue, now, hung = CallQueue("front"), 1.0, 0.0
    while now < 3000:
        for id in range(15):
            queue.add("key", b"", None, now + 0.5, now, str(id))
            if queue.next_batch(now) is not None:
                now, hung = now + 5, hung + 5
                queue.failed(KILLED, now)
        now += 1
    assert hung < 0.2 * now


def test_the_limit_of_bytes_counts_only_the_calls_that_wait(monkeypatch):
    monkeypatch.setattr(call_queue, "WAITING_BYTES_MAX", 8)
    queue = CallQueue("front")
    for _ in range(2):
        calls = [queue.add("key", b"body", None, 10.0, 0.0) for _ in range(3)]
        assert list(queue.unsent) == calls[:2]
        assert "8 bytes" in queue.finished[-1][1].failure.text
        queue.next_batch(0)
        queue.answered([Answer()] * 2)


def test_a_refusal_reaches_the_unsent_calls_that_somebody_waits_for():
    queue = queue_with(2)
    first, second = queue.unsent
    first.give_up()
    queue.refuse_unsent(Answer(b"no"))
    assert queue.finished == [(first, None), (second, Answer(b"no"))]


def test_a_deferred_call_is_refused_only_after_its_second_crash():
    queue = CallQueue("front")
    queue.add("key", b"", None, 10.0, 0.0, "id")
    for _ in range(2):
        assert numbers(queue.next_batch(0)) == [1]
        queue.failed(KILLED, 0)
    queue.add("key", b"", None, 10.0, 0.0, "id")
    assert queue.next_batch(0) is None
    assert [answer.failure.reason.kind for _, answer in queue.finished] == [KILLED.kind, "crash"]


def test_a_call_that_has_crashed_shares_no_batch_with_new_ones():
    queue = CallQueue("front")
    queue.add("key", b"", None, 1.0, 0.0, "id")
    queue.next_batch(0)
    queue.failed(KILLED, 0)
    for later in ("", "id", ""):
        queue.add("key", b"", None, 10.0, 1.0, later)
    for number in (2, 3, 4):
        assert numbers(queue.next_batch(1)) == [number]
        queue.answered([Answer()])


def test_no_call_is_to_blame_for_one_announced_exit():
    queue = queue_with(1)
    queue.may_exit = True
    for crash in (None, KILLED, KILLED, KILLED):
        assert numbers(queue.next_batch(0)) == [1]
        queue.failed(crash, 0)
    assert queue.next_batch(0) is None


def test_a_lost_connection_neither_fails_nor_pauses_a_call_that_has_crashed_before():
    queue = CallQueue("front")
    queue.add("key", b"", None, 100.0, 0.0, "id")
    for _ in range(2):
        queue.next_batch(0)
        queue.failed(KILLED, 0)
    queue.add("key", b"", None, 100.0, 50.0, "id")
    queue.next_batch(50)
    queue.failed(None, 50)
    assert numbers(queue.next_batch(50)) == [2]


def test_the_pause_after_a_hanging_call_does_not_refuse_other_calls():
    queue = CallQueue("front")
    queue.add("key", b"", None, 100.0, 0.0, "id")
    for now in (0, 5):
        queue.next_batch(now)
        queue.failed(KILLED, now + 5)
    for later in ("id", "other"):
        queue.add("key", b"", None, 100.0, 20.0, later)
    assert numbers(queue.next_batch(20)) == [3]
