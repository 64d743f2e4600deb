"""Children with a `schedule`, with a clock that the test sets."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from otp.core.protocol.frames import Failure
from otp.core.reports import RunSkipped
from otp.core.requests import RestartChild, TerminateChild
from otp.core.tree import WireChild, WireSupervisor
from otp.jobs import schedules
from otp.supervisor.events import Begin
from otp.supervisor.running import RunningSupervisor
from otp.supervisor.state_file import StateFile
from tests.support.containing import PROBLEM, containing, explode

JOBS = (
    WireChild("web"),
    WireChild("often", autostart=False, schedule="*/5 * * * *", timezone="UTC"),
    WireChild("noon", autostart=False, schedule="0 12 * * *", timezone="UTC"),
)
BACKUP = WireChild("backup", autostart=False, schedule="0 2 * * *", timezone="UTC", missed="run")


class World:
    """A clock, a reactor and a node with one supervisor, which records what is started."""

    singletons = None

    def __init__(self, monkeypatch: pytest.MonkeyPatch, *jobs: WireChild) -> None:
        self.now = 11 * 3600 + 52 * 60 + 1.0
        self.supervisor = RunningSupervisor(
            WireSupervisor("root", children=jobs or JOBS), "root", "", ""
        )
        self.supervisor._machine.step(Begin(), 0.0)
        self.supervisor.has_started = True
        self.answer: object = None
        self.started: list[str] = []
        self.reports: list[Any] = []
        self.delayed: list[tuple[float, Callable[[], None]]] = []
        self.due: Callable[[], None] = lambda: None
        monkeypatch.setattr(schedules.time, "time", lambda: self.now)
        self.start_node()

    def start_node(self) -> None:
        """Starts the schedules, as a new node does."""
        last_runs = schedules.LastRuns(StateFile("runs", "a", "root"))
        schedules.Schedules(self, self, self.reports.append, last_runs).start()  # type: ignore[arg-type]

    def after(self, seconds: float, action: Callable[[], None]) -> None:
        if action.__name__ != "_check":  # a random delay
            self.delayed.append((seconds, action))
            return
        assert 0 < seconds <= 60
        self.due = action

    def all(self) -> list[RunningSupervisor]:
        return [self.supervisor]

    def request(self, pid: str, request: RestartChild, respond: Callable[[object], None]) -> None:
        self.started.append(request.id)
        respond(self.answer)

    def at(self, hour: int, minute: int, day: int = 0) -> list[str]:
        """What starts when the clock shows this time, and the timer is due."""
        self.now, self.started = day * 86400 + hour * 3600 + minute * 60 + 0.01, []
        self.due()
        return self.started


@pytest.fixture(autouse=True)
def state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("OTP_RUNS_DIR", str(tmp_path))


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch) -> World:
    return World(monkeypatch)


def test_jobs_start_at_their_times(world: World) -> None:
    assert [world.at(11, minute) for minute in (53, 54, 55, 56)] == [[], [], ["often"], []]
    assert world.at(12, 0) == ["often", "noon"]
    assert world.at(12, 1) == []


def test_a_job_that_still_runs_is_not_started_again(world: World) -> None:
    world.answer = Failure("supervisor", "running")
    world.at(11, 55)
    assert world.reports == [RunSkipped("root/often", world.now, "the last run has not ended")]


def test_no_job_starts_before_its_supervisor(world: World) -> None:
    """Otherwise a job could run before the migration that it needs."""
    world.supervisor.has_started = False
    assert world.at(11, 55) == []
    assert [report.path for report in world.reports] == ["root/often"]


def test_a_clock_that_jumps_starts_no_job_twice(world: World) -> None:
    assert world.at(13, 10) == ["often", "noon"]  # 78 minutes were skipped: each job runs once
    assert world.at(11, 59) == world.at(12, 0) == world.at(13, 10) == []  # set back
    assert world.at(13, 15) == ["often"]


def test_a_clock_that_is_set_right_starts_nothing(world: World) -> None:
    assert world.at(12, 0, day=20_000) == []  # a machine without a battery begins in 1970
    assert world.at(12, 5, day=20_000) == ["often"]
    assert world.at(11, 59) == []  # and back
    assert world.at(12, 0) == ["often", "noon"]


def test_a_job_that_was_stopped_waits_until_it_is_started(world: World) -> None:
    world.supervisor._answered(TerminateChild("often"))
    assert world.at(11, 55) == []
    world.supervisor._answered(RestartChild("often"))
    assert world.at(12, 0) == ["often", "noon"]


def test_a_missed_job_runs_once_when_the_machine_is_back(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World(monkeypatch, BACKUP)
    assert world.at(11, 53) == []  # a new job waits for its first time
    assert world.at(9, 0, day=3) == ["backup"]  # the machine was asleep for days
    assert world.at(9, 1, day=3) == []
    assert world.at(2, 0, day=4) == ["backup"]
    world.now += 2 * 86400  # it was off
    world.start_node()
    assert world.at(7, 0, day=6) == ["backup"]
    assert world.at(7, 1, day=6) == []


def test_a_missed_job_waits_until_its_supervisor_has_started(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world = World(monkeypatch, BACKUP)
    world.at(11, 53)
    world.supervisor.has_started = False
    assert world.at(9, 0, day=1) == []
    world.supervisor.has_started = True
    assert world.at(9, 1, day=1) == ["backup"]


def test_a_job_misses_nothing_while_it_is_a_singleton(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World(monkeypatch, BACKUP)
    world.at(11, 53)
    with monkeypatch.context() as patch:
        patch.setattr(world, "singletons", SimpleNamespace(singleton_of=lambda address: address))
        assert world.at(2, 0, day=1) == []
    assert world.at(9, 0, day=1) == []
    assert world.at(2, 0, day=2) == ["backup"]


def test_another_schedule_begins_anew(monkeypatch: pytest.MonkeyPatch) -> None:
    World(monkeypatch, BACKUP).at(11, 53)
    hourly = msgspec.structs.replace(BACKUP, schedule="@hourly")
    world = World(monkeypatch, hourly)
    assert world.at(11, 55) == [] and world.at(12, 0) == ["backup"]


def test_a_random_delay_spreads_runs_and_ends_with_the_schedule(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world = World(monkeypatch, msgspec.structs.replace(JOBS[1], random_delay=600.0))
    assert world.at(11, 55) == []
    ((seconds, run),) = world.delayed
    assert 0 <= seconds <= 600
    run()
    assert world.started == ["often"]
    world.supervisor._answered(TerminateChild("often"))
    run()
    assert world.started == ["often"]


def test_the_jobs_of_singletons_are_left_to_the_cluster(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World(monkeypatch, msgspec.structs.replace(JOBS[1], schedule="* * * * *"))
    assert world.at(11, 55)
    monkeypatch.setattr(world, "singletons", SimpleNamespace(singleton_of=lambda address: address))
    assert world.at(11, 56) == []


def test_one_missed_run_is_pending_and_is_recorded_when_it_starts(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world = World(monkeypatch, msgspec.structs.replace(BACKUP, random_delay=600.0))
    world.at(11, 53)
    assert world.at(2, 0, day=1) == world.at(2, 1, day=1) == []
    assert len(world.delayed) == 1
    world.delayed.clear()  # the node stops during the delay
    world.start_node()
    world.at(2, 5, day=1)
    ((_, run),) = world.delayed
    run()
    assert world.started == ["backup"]
    world.start_node()
    assert world.at(2, 6, day=1) == [] and len(world.delayed) == 1


def test_a_delay_beyond_the_interval_costs_no_run(monkeypatch: pytest.MonkeyPatch) -> None:
    job = msgspec.structs.replace(JOBS[1], missed="run", random_delay=3600.0)
    world = World(monkeypatch, job)
    for minute in range(53, 71):
        world.at(11, minute)
    assert len(world.delayed) == 4
    for _, run in reversed(world.delayed):
        run()
    assert world.started == ["often"] * 4
    assert world.at(12, 11) == [] and len(world.delayed) == 4


def test_a_run_that_a_stopped_job_left_out_counts_as_missed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world = World(monkeypatch, msgspec.structs.replace(BACKUP, random_delay=600.0))
    world.at(11, 53)
    world.at(2, 0, day=1)
    with monkeypatch.context() as stopped:
        stopped.setattr(world.supervisor, "scheduled", list)
        world.delayed.pop()[1]()
    assert world.at(2, 9, day=1) == []
    world.delayed.pop()[1]()
    assert world.started == ["backup"]


def test_a_late_run_for_an_earlier_time_repeats_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World(monkeypatch, msgspec.structs.replace(JOBS[1], missed="run", random_delay=3600.0))
    for minute in (53, 55, 60):
        world.at(11, minute)
    world.delayed.pop()[1]()
    world.at(11, 58)  # the clock is set back
    world.delayed.pop()[1]()
    world.start_node()
    assert world.at(12, 0) == [] and world.delayed == []


def rescheduled_during_delay(monkeypatch: pytest.MonkeyPatch, schedule: str) -> World:
    """The backup of 2:00 still waits at 2:05, when it gets this schedule."""
    job = msgspec.structs.replace(BACKUP, random_delay=600.0)
    world = World(monkeypatch, job)
    world.at(11, 53)
    world.at(2, 0, day=1)
    world.at(2, 5, day=1)
    changed = msgspec.structs.replace(job, schedule=schedule)
    monkeypatch.setattr(world.supervisor, "scheduled", lambda: [changed])
    return world


def test_a_run_is_recorded_for_a_schedule_that_changed_during_its_delay(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world = rescheduled_during_delay(monkeypatch, "0 3 * * *")
    world.at(2, 6, day=1)
    world.delayed.pop()[1]()
    world.start_node()
    world.at(4, 0, day=1)
    assert len(world.delayed) == 1


def test_a_schedule_that_changed_during_a_delay_has_missed_nothing(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world = rescheduled_during_delay(monkeypatch, "3 2 * * *")
    world.delayed.pop()[1]()
    assert world.started == ["backup"]
    world.at(2, 6, day=1)
    assert world.delayed == []


@pytest.mark.parametrize(
    ("broken", "skipped"),
    [
        ("Schedules._check_job", ["often"]),
        ("run_job", ["often"]),
        ("next_run", ["often", "noon"]),  # then nobody knows which are due
    ],
)
def test_a_run_that_a_bug_prevents_is_reported(world, monkeypatch, broken, skipped):
    monkeypatch.setattr(f"otp.jobs.schedules.{broken}", explode)
    with containing():
        world.at(11, 55)
    assert world.reports == [RunSkipped(f"root/{id}", world.now, PROBLEM) for id in skipped]


@pytest.mark.parametrize("missed", ["skip", "run"])
def test_a_bug_after_the_random_delay_is_reported_too(monkeypatch, missed):
    world = World(monkeypatch, msgspec.structs.replace(JOBS[1], random_delay=9, missed=missed))
    world.at(11, 55)
    monkeypatch.setattr(schedules, "_scheduled", explode)
    ((_, run),) = world.delayed
    with containing():
        run()
    assert world.reports == [RunSkipped("root/often", world.now, PROBLEM)]
