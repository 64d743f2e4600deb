"""`attempts`, `then` and the cancellation of jobs, without processes."""

import math
import time
from collections import Counter

import pytest

import otp
from otp.durable.backup.lines import lines_of, rows_in
from otp.durable.requests import DropCall
from otp.durable.rows import LOG_FORMAT, JobRow
from otp.durable.state import outbox
from otp.durable.state.attempt import Attempt
from otp.durable.state.job_refs import jobs_with, ref_of
from otp.testing import DurableKit
from tests.otp.durable.jobs import Batch, Worker
from tests.otp.durable.memory_shard import MemoryShard
from tests.otp.durable.state.test_later import deliver, due
from tests.otp.durable.state.test_outbox import ids, sender, take

CRASH = Attempt(RuntimeError("killed"), fault="crash")
SHARED_CRASH = Attempt(RuntimeError("killed"), fault="shared crash")


@pytest.fixture
def kit():
    return DurableKit({"batches": Batch, "workers": Worker()})


@pytest.fixture
def batch(kit):
    return kit.ref(Batch, "batches", key="a")


@pytest.fixture
def log(tmp_path):
    (tmp_path / "log").touch()
    return tmp_path / "log"


@pytest.mark.parametrize(
    ("job", "attempts", "runs", "error"),
    [
        ("good", 3, 1, ""),
        ("raise", 3, 3, "ValueError: bad page"),
        ("raise", None, 1, "ValueError: bad page"),
        ("object", 3, 1, "has already run"),
        ("text", 3, 1, "its result cannot be saved"),
    ],
)
def test_then_gets_the_result_or_the_final_error(kit, batch, log, job, attempts, runs, error):
    batch.submit(str(log), [job], attempts)
    kit.advance(hours=1)

    (outcome,) = batch.read()[job]
    assert error in outcome.error
    assert outcome.result == (None if error else 7)
    assert log.read_text().count(job) == runs
    assert kit.failed == []


def test_then_learns_of_each_cancellation(kit, batch, log):
    batch.submit(str(log), ["job"])
    batch.submit(str(log), ["job"])
    batch.change_mind(str(log))
    kit.advance()

    assert batch.read() == {"job": [otp.Outcome(None, "cancelled", True, "job")] * 3}
    assert log.read_text() == ""


def test_then_never_runs_after_delete_even_if_the_key_returns(kit, batch, log):
    batch.submit(str(log), ["old", "cancelled"])
    batch.cancel("cancelled")
    batch.close()
    batch.submit(str(log), ["new"])
    kit.advance()

    assert [*batch.read()] == ["new"]
    assert log.read_text() == "old\nnew\n"


@pytest.mark.parametrize(
    ("options", "text"),
    [
        (lambda _: {"attempts": 0}, "a whole number from 1"),
        (lambda _: {"attempts": 2, "retry": True}, "remove it or `attempts`"),
        (lambda _: {"then": print}, "a public method of this object"),
        (lambda _: {"then": Batch().ended}, "a public method of this object"),
        (lambda own: {"then": own.cancel}, "must take one otp.Outcome"),
        (lambda own: {"then": own.close}, "must take one otp.Outcome"),
    ],
)
def test_wrong_options_are_refused_in_the_method(options, text):
    own = Batch()
    with pytest.raises((TypeError, ValueError), match=text):
        own.otp.later(Worker, "workers", **options(own))


def submitted(attempts=None):
    shard = MemoryShard(Batch)
    shard.call("a", "submit", "log", ["job"], attempts)
    return shard


def test_the_count_of_attempts_survives_a_restart():
    shard = submitted(attempts=2)
    for attempt in (CRASH, SHARED_CRASH, Attempt(RuntimeError("a deploy")), CRASH):
        (job,) = due(shard)
        assert job.to == "workers"
        shard.outbox.ended(job, shard.now, attempt)
        shard.step()
        shard.restart(Batch)

    (then,) = due(shard)
    for _ in range(2):
        deliver(shard, then)
    assert len(shard.call("a", "read")["job"]) == 1


def test_a_running_job_is_cancelled_only_after_the_commit_and_its_answer_is_ignored():
    shard = submitted()
    (job,) = due(shard)
    shard.operate(DropCall(0, job.id))

    assert shard.outbox.take_withdrawn(shard.last - 1) == []
    assert shard.outbox.take_withdrawn(shard.last) == [job]
    shard.outbox.ended(job, shard.now, Attempt())
    deliver(shard, *due(shard))
    assert [one["cancelled"] for one in shard.call("a", "read")["job"]] == [True]


def test_a_new_writer_recognises_a_run_and_does_not_send_it_again():
    shard = submitted()
    (job,) = due(shard)
    ref = ref_of(job, "batches", is_alone=True)
    shard.restart(Batch)

    assert jobs_with([ref, ref + 4], shard.table, "batches") == {ref: job}
    assert shard.outbox.adopt(job)
    assert due(shard) == []


def test_a_run_alone_is_recognised_beside_the_answer_of_its_shared_crash():
    shard = submitted()
    (job,) = due(shard)
    refs = [ref_of(job, "batches", is_alone=True), ref_of(job, "batches")]

    assert jobs_with(refs, shard.table, "batches") == dict.fromkeys(refs, job)


def test_only_a_job_that_runs_too_long_is_overdue():
    shard = submitted()
    (job,) = due(shard)
    assert job.timeout == math.inf
    for seconds, overdue in ((3600, 0), (outbox.UNLIMITED_SECONDS - 1, 0), (1, 1)):
        shard.clock += seconds
        shard.outbox.is_running(job)
        assert shard.table.due_calls.count_overdue(time.time() + shard.clock) == overdue


def test_long_jobs_fill_their_receiver_and_no_more():
    shard = sender(*["pool"] * 300)
    sent = take(shard)
    shard.outbox.set_capacity(sent[0], 100)
    for _ in range(5):
        sent += take(shard)
        assert len(sent) == 100
        shard.clock += 1
        shard.outbox.ended(sent.pop(), 0, Attempt())


@pytest.mark.parametrize("capacity", [0, 2])
def test_jobs_are_repeated_one_at_a_time_after_a_shared_crash(capacity):
    shard = sender("pool", "pool")
    sent = take(shard)
    shard.outbox.set_capacity(sent[0], capacity)
    for job in sent:
        shard.outbox.ended(job, 0, SHARED_CRASH)

    (first,) = take(shard)
    assert shard.outbox.must_run_alone(first)
    shard.outbox.ended(first, 0, Attempt())
    assert ids(take(shard)) == ["01"]


def test_an_export_keeps_the_options_and_the_count():
    shard = submitted(attempts=3)
    shard.outbox.ended(*due(shard), shard.now, CRASH)

    (job,) = rows_in(lines_of("batches", shard.table.user_rows(), Counter()), "batches")
    assert type(job) is JobRow
    assert (job.name, job.attempts, job.failures, job.then) == ("job", 3, 1, "ended")
    assert shard.table.notes.format == LOG_FORMAT


def test_the_options_are_refused_while_a_copy_cannot_read_them():
    shard = MemoryShard(Batch)
    shard.commands.format_problem = "upgrade b"
    with pytest.raises(otp.Undecodable, match="upgrade b"):
        shard.call("a", "submit", "log", ["job"])
    assert shard.table.laters == 0
