"""Jobs on a node: crashes, restarts of their shard, and cancellation."""

import asyncio
import time
from pathlib import Path

import pytest

import otp
from otp.core.messages import replica_number
from otp.core.protocol import jobs
from otp.testing import eventually
from tests.otp.durable.jobs import Batch, Concurrent, Killable, Worker, note

SECONDS = 30


class Farm:
    def __init__(self, start, folder, log, workers, **options):
        batches = otp.ChildSpec("batches", Batch, durable={"dir": str(folder), "shards": 1})
        self.node = start(otp.Supervisor("root", [batches, workers], **options))
        self.batch = self.node.ref(Batch, "batches", key="a", timeout=SECONDS)
        self.log = str(log)
        log.touch()

    def lines(self, count=0):
        eventually(lambda: len(Path(self.log).read_text().splitlines()) >= count, within=SECONDS)
        return Path(self.log).read_text().splitlines()

    def outcome(self, job):
        eventually(lambda: job in self.batch.read(), within=SECONDS)
        (outcome,) = self.batch.read()[job]
        return outcome


@pytest.fixture
def farm(otp_start, folder, tmp_path):
    return lambda workers, **options: Farm(otp_start, folder, tmp_path / "log", workers, **options)


def test_a_key_learns_of_results_and_of_the_third_crash(farm):
    farm = farm(otp.Pool("workers", Worker, size=2))
    farm.batch.submit(farm.log, ["crash", "good", "object"])

    assert farm.outcome("good") == otp.Outcome(7, name="good")
    assert "has already run" in farm.outcome("object").error
    assert farm.outcome("crash").error.startswith("ServerDown")
    assert sorted(farm.lines()) == ["crash", "crash", "crash", "good", "object"]


def test_a_shared_crash_fails_only_the_job_that_crashes_alone(farm):
    farm = farm(otp.ChildSpec("workers", Concurrent), max_restarts=10)
    farm.batch.submit(farm.log, ["one", "two", "crash"], 1)

    assert [farm.outcome(job).ok for job in ("one", "two", "crash")] == [True, True, False]
    assert farm.lines().count("crash") == 2


class Fragile(Worker):
    def crash_later(self, log: str) -> None:
        self.run(log, "wait")
        self.run(log, "crash")


def test_a_job_that_waits_behind_a_cast_is_not_blamed_for_its_crash(farm):
    farm = farm(otp.ChildSpec("workers", Fragile))
    farm.node.ref(Fragile, "workers").crash_later.cast(farm.log)
    farm.lines(1)
    farm.batch.submit(farm.log, ["one", "two"], 1)
    farm.batch.read()  # the shard has sent the jobs before it answers this
    Path(f"{farm.log}.go").touch()

    assert [farm.outcome(job).ok for job in ("one", "two")] == [True, True]


def test_a_crash_counts_if_an_earlier_cast_has_ended(farm):
    farm = farm(otp.ChildSpec("workers", Worker))
    farm.node.ref(Worker, "workers").run.cast(farm.log, "cast")
    farm.batch.submit(farm.log, ["crash"], 1)

    assert not farm.outcome("crash").ok
    assert farm.lines() == ["cast", "crash"]


class Patient(Concurrent):
    async def run(self, log: str, job: str) -> int:
        note(log, job)
        while not Path(f"{log}.go").exists():
            await asyncio.sleep(0.005)  # noqa: TID251
        return 7


@pytest.mark.long
def test_a_job_that_is_repeated_alone_outlives_its_shard(farm):
    farm = farm(otp.ChildSpec("workers", Patient))
    farm.batch.submit(farm.log, ["one", "two"])
    farm.lines(2)
    farm.node.kill("workers")
    farm.lines(3)

    with farm.node.expect(otp.ChildStarted, "root/batches/0", timeout=SECONDS):
        farm.node.kill("batches/0")
    farm.batch.submit(farm.log, ["three"])
    Path(f"{farm.log}.go").touch()

    assert all(farm.outcome(job).ok for job in ("one", "two", "three"))
    assert sorted(farm.lines()) == ["one", "one", "three", "two", "two"]


def test_jobs_fill_a_growing_pool_and_outlive_their_shard(farm):
    farm = farm(otp.Pool("workers", Worker, size=3))
    names = [f"wait {number}" for number in range(5)]
    farm.batch.submit(farm.log, names)
    farm.lines(3)
    farm.node.scale("workers", 4)
    farm.lines(4)

    with farm.node.expect(otp.ChildStarted, "root/batches/0", timeout=SECONDS):
        farm.node.kill("batches/0")
    farm.batch.cancel("wait 0")
    assert "cancelled" in farm.lines(6)
    Path(f"{farm.log}.go").touch()

    assert [farm.outcome(job).ok for job in names] == [False, True, True, True, True]
    assert sorted(farm.lines()) == ["cancelled", *names]


def test_a_job_overtakes_those_that_wait_for_another_worker(farm):
    farm = farm(otp.Pool("workers", Worker, size=2, hash_by="job"))
    names = [f"wait {number}" for number in range(30)]
    for_first = [name for name in names if replica_number(name, 2) == replica_number(names[0], 2)]
    for_second = next(name for name in names if name not in for_first)
    farm.batch.submit(farm.log, [*for_first, for_second])

    assert sorted(farm.lines(2)) == sorted([for_first[0], for_second])
    Path(f"{farm.log}.go").touch()


def test_a_kill_for_a_cancellation_is_no_crash_and_spares_the_next_job(farm):
    farm = farm(otp.ChildSpec("workers", Killable), max_restarts=0)
    farm.batch.submit(farm.log, ["hang in C", "next"], 1)
    farm.lines(1)
    farm.batch.cancel("hang in C")

    assert farm.outcome("hang in C").cancelled
    assert farm.outcome("next").ok
    assert farm.lines() == ["hang in C", "next"]


def test_a_restart_of_its_worker_uses_up_no_attempt(farm):
    farm = farm(otp.Pool("workers", Worker, size=1, shutdown="brutal_kill"))
    farm.batch.submit(farm.log, ["wait"], 1)
    farm.lines(1)
    farm.node.restart("workers")
    farm.lines(2)
    Path(f"{farm.log}.go").touch()

    assert farm.outcome("wait").ok


class Slow(Worker):
    def run(self, log: str, job: str) -> int:
        note(log, job)
        time.sleep(0.5)  # noqa: TID251 (the work, which outlasts the stop of a durable child)
        return 7


@pytest.mark.parametrize("parallel", [False, True])
def test_a_job_that_ends_during_a_stop_is_not_repeated(otp_start, folder, tmp_path, parallel):
    log = tmp_path / "log"
    batches = otp.ChildSpec("batches", Batch, durable={"dir": str(folder), "shards": 1})
    workers = otp.Pool("workers", Slow, size=1, shutdown=SECONDS)
    node = otp_start(otp.Supervisor("root", [workers, batches], parallel=parallel))
    node.ref(Batch, "batches", key="a", timeout=SECONDS).submit(str(log), ["job"])
    eventually(log.exists, within=SECONDS)
    node.stop()

    farm = Farm(otp_start, folder, log, otp.Pool("workers", Worker, size=1))
    assert farm.outcome("job").ok
    assert farm.lines() == ["job"]


class Impatient(otp.Actor):
    def __init__(self) -> None:
        jobs.ATTEMPT_SECONDS = 0.05

    async def run(self, log: str, job: str) -> None:
        await asyncio.Event().wait()


def test_a_hung_async_job_is_cancelled_and_the_error_names_both_options(farm):
    farm = farm(otp.ChildSpec("workers", Impatient))
    farm.batch.submit(farm.log, ["hang"], 1)

    error = farm.outcome("hang").error
    assert "@otp.method(timeout=...)" in error
    assert "call_timeout" in error
