"""A due time runs at most once, whatever the holders and their clocks do."""

from typing import Any

import pytest
from msgspec.structs import replace

from otp.cluster.board import Board, Run
from otp.cluster.jobs import CLOCK_AHEAD, GIVEN_UP, NO_HOLDER, Jobs
from otp.core.tree import WireChild

MIDNIGHT = 20_000 * 86_400
HOUR = 3_600
YEAR = 365 * 24 * HOUR


class Cluster:
    """One hourly job, first seen at 00:30. Times are seconds after midnight."""

    def __init__(self, **fields: Any) -> None:
        self.job = WireChild("job", schedule="0 * * * *", timezone="UTC", **fields)
        self.board = Board(id="board")
        self.skips: list[str] = []
        self._holder = ""
        assert not self.runs("a", HOUR / 2)

    def runs(self, holder: str, at: float, *, is_written: bool = True) -> bool:
        if holder != self._holder:
            self._holder = holder
            self.jobs = Jobs(skipped=lambda address, why: self.skips.append(why))
        runs = self.jobs.claim({"job": self.job}, self.board, holder, MIDNIGHT + at)
        if is_written:
            self.board = replace(self.board, runs=self.board.runs | runs)
        return self.jobs.granted(self.board) == ["job"]


def test_a_due_time_runs_once_and_only_after_its_write():
    cluster = Cluster()
    assert not cluster.runs("a", HOUR - 1)
    assert not cluster.runs("a", HOUR, is_written=False)
    assert cluster.runs("a", HOUR + 1)
    assert not cluster.runs("a", HOUR + 2)
    assert not cluster.runs("b", HOUR + 3)
    assert cluster.runs("b", 2 * HOUR)


@pytest.mark.parametrize(("late", "runs"), [(59, True), (60, False)])
def test_a_run_that_falls_into_a_move_starts_within_its_minute(late, runs):
    cluster = Cluster()
    assert cluster.runs("b", HOUR + late) == runs
    assert not cluster.runs("b", HOUR + late + 1)
    assert cluster.skips == ([] if runs else [NO_HOLDER])


def test_a_run_that_a_fast_clock_has_passed_over_is_reported_once():
    cluster = Cluster(missed="run")
    assert cluster.runs("fast", 2 * HOUR)
    assert not any(cluster.runs("b", HOUR + late) for late in (-1, 0, 1, HOUR))
    assert cluster.skips == [CLOCK_AHEAD]


@pytest.mark.parametrize("is_written", [True, False])
def test_a_run_whose_write_got_no_reply_is_reported_or_left_to_the_next_holder(is_written):
    cluster = Cluster()
    runs = cluster.jobs.claim({"job": cluster.job}, cluster.board, "a", MIDNIGHT + HOUR)
    cluster.jobs.claim({}, cluster.board, "a", MIDNIGHT + HOUR + 10)
    if is_written:
        cluster.board = replace(cluster.board, runs=runs)
    assert not cluster.jobs.granted(cluster.board)
    assert cluster.runs("b", HOUR + 20) != is_written
    assert cluster.skips == ([GIVEN_UP] if is_written else [])


def test_a_run_that_was_given_up_is_reported_once():
    cluster = Cluster()
    runs = cluster.jobs.claim({"job": cluster.job}, cluster.board, "a", MIDNIGHT + HOUR)
    board = replace(cluster.board, runs=runs)
    for late in (10, 20):
        cluster.jobs.claim({}, board, "a", MIDNIGHT + HOUR + late)
        assert not cluster.jobs.granted(board)
    assert cluster.skips == [GIVEN_UP]


@pytest.mark.parametrize("missed", ["skip", "run"])
def test_a_job_that_becomes_a_singleton_again_repeats_no_run(missed):
    cluster = Cluster(missed=missed)
    cluster.jobs.take_over(["job"], MIDNIGHT + HOUR + 5)
    assert not any(cluster.runs(node, HOUR + 6) for node in "aab")
    assert cluster.runs("b", 2 * HOUR)
    assert not cluster.skips


def test_missed_runs_are_caught_up_once_in_the_cluster():
    cluster = Cluster(missed="run")
    assert cluster.runs("b", 50.5 * HOUR)
    assert not cluster.runs("c", 50.6 * HOUR)
    assert cluster.runs("c", 51 * HOUR)


def test_a_changed_schedule_has_missed_nothing():
    cluster = Cluster(missed="run")
    cluster.job = replace(cluster.job, schedule="40 * * * *")
    assert not cluster.runs("b", 0.9 * HOUR)
    assert not cluster.runs("b", 0.95 * HOUR)
    assert cluster.runs("c", 1.9 * HOUR)


@pytest.mark.parametrize("missed", ["skip", "run"])
def test_moves_during_a_random_delay_neither_lose_nor_repeat_the_run(missed):
    cluster = Cluster(random_delay=600.0, missed=missed)
    delays = []
    for due in (HOUR, 2 * HOUR, 3 * HOUR):
        [delay] = [late for late in range(0, 700, 20) if cluster.runs(f"n{late}", due + late)]
        delays.append(delay)
    assert len({*delays}) > 1
    assert max(delays) <= 600


def test_small_jumps_of_the_clock_skip_and_repeat_nothing():
    cluster = Cluster()
    assert cluster.runs("a", 2.5 * HOUR)
    assert not cluster.runs("a", HOUR)
    assert not cluster.runs("a", 2 * HOUR)
    assert cluster.runs("a", 3 * HOUR)


def test_a_large_jump_starts_nothing():
    assert not Cluster().runs("a", 9.5 * HOUR)


@pytest.mark.parametrize("missed", ["skip", "run"])
@pytest.mark.parametrize("error", [YEAR, -YEAR])
def test_a_node_with_a_wrong_year_neither_blocks_nor_repeats_a_run(error, missed):
    cluster = Cluster(missed=missed)
    assert cluster.runs("a", HOUR)
    cluster.runs("wrong", error + HOUR + 10)
    assert not cluster.runs("a", HOUR + 20)
    assert cluster.runs("a", 2 * HOUR)
    assert not cluster.runs("wrong", error + HOUR + 30)


def test_a_job_recovers_after_many_runs_in_the_future():
    cluster = Cluster()
    assert all(cluster.runs("wrong", YEAR + hour * HOUR) for hour in range(20))
    assert not cluster.runs("a", 20.5 * HOUR)
    assert cluster.runs("a", 21 * HOUR)


def test_only_a_new_run_of_another_node_replaces_the_last_result() -> None:
    cluster = Cluster()
    assert cluster.runs("a", HOUR)
    assert cluster.jobs.ran_elsewhere(cluster.board) == []
    assert cluster.jobs.ran_elsewhere(Board(runs={"job": Run(1)})) == []
    later = Board(runs={"job": Run(2, "b")})
    assert cluster.jobs.ran_elsewhere(later) == ["job"]
    assert cluster.jobs.ran_elsewhere(later) == []  # a manual run here may have failed since
