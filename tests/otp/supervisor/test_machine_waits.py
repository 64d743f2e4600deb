"""What the machine does beyond OTP: pauses between restarts, essential and parallel children."""

from __future__ import annotations

from typing import Any

import pytest

from otp.core.messages import KILLED, NORMAL, SHUTDOWN, Reason
from otp.core.requests import (
    DeleteChild,
    RestartChild,
    StartChild,
    StartDynamic,
    TerminateChild,
    WhichChildren,
)
from otp.core.tree import Backoff, DurableConfig, PoolConfig, WireChild, WireSupervisor
from otp.supervisor.events import (
    AbandonProcess,
    Begin,
    Call,
    Delay,
    Effect,
    EssentialExited,
    KillSupervisor,
    Ok,
    ProcessExited,
    ProcessStarted,
    Reply,
    RequestError,
    Requeue,
    RetryStart,
    StartFailed,
    StartProcess,
    StopProcess,
    StopSupervisor,
    SupervisorExited,
    SupervisorStarted,
)
from otp.supervisor.machine import NO_RESOURCES_SECONDS
from tests.otp.supervisor.test_machine import CRASH, Shell, names

BACKOFF = Backoff(initial=1.0, factor=2.0, max=4.0, jitter=0.0, stable_after=60.0)


def shell(*ids: str, **flags: Any) -> Shell:
    children = [WireChild(id, backoff=BACKOFF) for id in ids]
    return Shell(*children, **({"max_restarts": 100, "max_seconds": 1000.0} | flags)).begin()


def die(machine: Shell, key: int, at: float, reason: Reason = CRASH) -> list[Effect]:
    """The child's process dies at this moment."""
    machine.now = at
    pid = next(e.pid or "" for e in machine.machine.entries() if e.key == key)
    return machine.settle(ProcessExited(key, pid, reason))


def delay_of(effects: list[Effect]) -> Delay:
    (found,) = [effect for effect in effects if isinstance(effect, Delay)]
    return found


def state(machine: Shell) -> list[str]:
    return [entry.state for entry in machine.machine.entries()]


# ---------------------------------------------------------------- backoff


def test_the_first_restart_is_at_once_the_next_ones_wait() -> None:
    machine = shell("a")
    assert names(die(machine, 1, 0.0)) == ["+1"]
    for seconds in (1.0, 2.0, 4.0, 4.0):
        delay = delay_of(die(machine, 1, 0.0))
        assert (delay.key, delay.id, delay.seconds, delay.gave_up) == (1, "a", seconds, False)
        assert state(machine) == ["restarting"]
        assert names(machine.settle(delay.input)) == ["+1"]


def test_after_a_start_by_request_the_next_restart_is_at_once() -> None:
    """Somebody has perhaps repaired the program."""
    machine = shell("a")
    for _ in range(3):
        assert names(die(machine, 1, 0.0)) == ["+1"]
        machine.settle(delay_of(die(machine, 1, 0.0)).input)
        machine.call(TerminateChild("a"))
        machine.call(RestartChild("a"))


@pytest.mark.parametrize("autostart", [True, False])
def test_with_give_up_a_failed_start_by_request_is_tried_again(autostart: bool) -> None:
    """A job that only people start is not."""
    machine = Shell(WireChild("a", autostart=autostart), "b", give_up=60.0).begin()
    machine.call(TerminateChild("a"))
    assert names(machine.step(Call(1, RestartChild("a")))) == ["+1"]
    effects = machine.step(StartFailed(1, CRASH))
    assert Reply(1, RequestError("start_failed", reason=CRASH)) in effects
    assert (Requeue(RetryStart("a")) in effects) == autostart
    assert state(machine)[0] == ("restarting" if autostart else "undefined")


def test_crashes_in_calls_do_not_delay_the_workers_of_a_pool_more_and_more() -> None:
    machine = shell("a", pool=PoolConfig(10))
    die(machine, 1, 0.0)
    for _ in range(5):
        delay = delay_of(die(machine, 1, 0.0))
        assert delay.seconds == 1.0
        machine.settle(delay.input)


def test_who_was_up_long_enough_begins_again_at_once() -> None:
    machine = shell("a")
    die(machine, 1, 0.0)
    delay = delay_of(die(machine, 1, 59.0))
    machine.settle(delay.input)
    assert names(die(machine, 1, 119.0)) == ["+1"]


def test_a_start_that_fails_is_one_more_step_of_the_ladder_and_of_the_intensity() -> None:
    machine = shell("a", max_restarts=3)
    machine.step(ProcessExited(1, "<1>", CRASH))
    assert machine.step(StartFailed(1, CRASH)) == [Requeue(RetryStart("a"))]
    (delay,) = machine.step(RetryStart("a"))
    assert isinstance(delay, Delay) and delay.seconds == 1.0
    assert names(machine.step(delay.input)) == ["+1"]
    assert machine.step(StartFailed(1, CRASH)) == [Requeue(RetryStart("a"))]
    second = delay_of(machine.step(RetryStart("a")))
    machine.step(second.input)
    machine.step(StartFailed(1, CRASH))
    assert machine.step(RetryStart("a")) == [SupervisorExited(SHUTDOWN, gave_up=True)]


def test_a_restart_without_resources_waits_and_does_not_count() -> None:
    machine = Shell("a", max_restarts=1).begin()
    effects = machine.step(ProcessExited(1, "<1>", CRASH))
    for _ in range(5):
        assert names(effects) == ["+1"]
        delay = delay_of(machine.step(StartFailed(1, CRASH, no_resources=True)))
        assert delay.seconds == NO_RESOURCES_SECONDS and state(machine) == ["restarting"]
        effects = machine.step(delay.input)


@pytest.mark.parametrize(
    ("strategy", "failed", "stopped", "started"),
    [
        ("one_for_one", 2, [], ["+2"]),
        ("one_for_all", 2, ["-3", "-1"], ["+1", "+2", "+3"]),
        ("rest_for_one", 2, ["-3"], ["+2", "+3"]),
    ],
)
def test_a_group_stops_at_once_and_starts_after_the_pause(
    strategy: str, failed: int, stopped: list[str], started: list[str]
) -> None:
    machine = shell("a", "b", "c", strategy=strategy)
    die(machine, failed, 0.0)
    effects = die(machine, failed, 0.0)
    assert [name for name in names(effects) if name[0] in "+-"] == stopped
    assert names(machine.settle(delay_of(effects).input)) == started
    assert state(machine) == ["running"] * 3


def test_requests_are_answered_meanwhile_as_in_otp() -> None:
    machine = shell("a")
    die(machine, 1, 0.0)
    delay = delay_of(die(machine, 1, 0.0))
    assert machine.call(RestartChild("a")) == RequestError("restarting")
    assert machine.call(DeleteChild("a")) == RequestError("restarting")
    assert machine.call(StartChild(WireChild("a"))) == RequestError("already_present")
    assert machine.call(TerminateChild("a")) == Ok()
    assert machine.step(delay.input) == [], "its pause was ended"
    assert isinstance(machine.call(RestartChild("a")), Ok)


def test_a_pause_that_was_ended_does_not_shorten_the_next_one() -> None:
    machine = shell("a")
    die(machine, 1, 0.0)
    stale = delay_of(die(machine, 1, 0.0))
    machine.call(TerminateChild("a"))
    machine.call(RestartChild("a"))
    die(machine, 1, 0.0)
    fresh = delay_of(die(machine, 1, 0.0))
    assert fresh.seconds == 1.0
    assert machine.step(stale.input) == []
    assert state(machine) == ["restarting"]
    assert names(machine.settle(fresh.input)) == ["+1"]


def test_a_sibling_that_was_started_by_hand_meanwhile_is_part_of_the_group() -> None:
    machine = shell("a", "b", strategy="one_for_all")
    die(machine, 1, 0.0)
    delay = delay_of(die(machine, 1, 0.0))
    assert state(machine) == ["restarting", "undefined"]
    assert isinstance(machine.call(RestartChild("b")), Ok)
    assert names(machine.settle(delay.input)) == ["-2", "+1", "+2"]


def test_a_shutdown_or_a_kill_does_not_wait_for_the_pause() -> None:
    for message, last in ((StopSupervisor(SHUTDOWN), SHUTDOWN), (KillSupervisor(), KILLED)):
        machine = shell("a")
        die(machine, 1, 0.0)
        delay = delay_of(die(machine, 1, 0.0))
        assert machine.step(message) == [SupervisorExited(last)]
        assert machine.step(delay.input) == []


def test_a_dynamic_child_waits_under_its_old_pid() -> None:
    template = WireChild("t", backoff=BACKOFF)
    machine = Shell(template, strategy="simple_one_for_one", max_restarts=100).begin()
    assert isinstance(machine.call(StartDynamic("k", b"")), Ok)
    die(machine, 1, 0.0)
    delay = delay_of(die(machine, 1, 0.0))
    assert delay.input == RetryStart(1, 1)
    assert machine.call(WhichChildren())[0].state == "restarting"
    assert names(machine.settle(delay.input)) == ["+1"]


# ---------------------------------------------------------------- give_up: wait


def test_who_was_too_much_stays_down_and_is_tried_again_with_an_empty_log() -> None:
    machine = Shell("a", "b", max_restarts=1, max_seconds=5.0, give_up=30.0).begin()
    assert names(die(machine, 1, 0.0)) == ["+1"]
    delay = delay_of(die(machine, 1, 1.0))
    assert (delay.seconds, delay.jitter, delay.gave_up) == (30.0, 0.0, True)
    assert state(machine) == ["restarting", "running"]
    machine.now = 2.0
    assert names(machine.settle(delay.input)) == ["+1"]
    assert names(die(machine, 2, 2.0)) == ["+2"], "the log is empty again"


def test_it_waits_for_who_does_not_start_as_well() -> None:
    machine = Shell("a", max_restarts=0, give_up=30.0).begin()
    delay = delay_of(machine.step(ProcessExited(1, "<1>", CRASH)))
    machine.step(delay.input)
    assert machine.step(StartFailed(1, CRASH)) == [Requeue(RetryStart("a"))]
    assert delay_of(machine.step(RetryStart("a"))).gave_up


# ---------------------------------------------------------------- essential


@pytest.mark.parametrize(
    ("restart", "reason"), [("temporary", CRASH), ("transient", NORMAL), ("temporary", NORMAL)]
)
def test_the_end_for_good_of_an_essential_child_is_told(restart: Any, reason: Reason) -> None:
    machine = Shell(WireChild("a", restart=restart, essential=True), "b").begin()
    assert die(machine, 1, 0.0, reason) == [EssentialExited(1, "a")]


def test_restarting_or_stopping_it_by_hand_is_no_end_for_good() -> None:
    machine = Shell(WireChild("a", essential=True)).begin()
    assert names(die(machine, 1, 0.0)) == ["+1"]
    assert machine.call(TerminateChild("a")) == Ok()


def test_giving_up_because_of_it_or_by_it_is() -> None:
    machine = Shell(WireChild("a", essential=True), "b", max_restarts=0).begin()
    effects = die(machine, 1, 0.0)
    assert effects == [
        EssentialExited(1, "a"),
        StopProcess(2, "<2>", 5.0),
        SupervisorExited(SHUTDOWN, gave_up=True),
    ]
    outer = Shell(WireSupervisor("s", essential=True)).begin()
    assert outer.settle(ProcessExited(1, "<1>", SHUTDOWN, gave_up=True)) == [
        EssentialExited(1, "s")
    ]
    assert state(outer) == ["undefined"]


# ---------------------------------------------------------------- parallel


def test_parallel_children_start_and_stop_at_the_same_time() -> None:
    machine = Shell("a", "b", parallel=True)
    assert names(machine.step(Begin())) == ["+1", "+2"]
    assert machine.step(ProcessStarted(2, "<12>")) == []
    assert machine.step(ProcessExited(2, "<12>", CRASH)) == [], "in its turn, when all have started"
    effects = machine.step(ProcessStarted(1, "<11>"))
    assert effects[0] == SupervisorStarted() and names(effects[1:]) == ["+2"]
    machine.step(ProcessStarted(2, "<22>"))
    stops = [StopProcess(1, "<11>", 5.0), StopProcess(2, "<22>", 5.0)]
    assert machine.step(StopSupervisor(SHUTDOWN)) == stops
    assert machine.step(ProcessExited(1, "<11>", SHUTDOWN)) == []
    assert machine.step(ProcessExited(2, "<22>", SHUTDOWN)) == [SupervisorExited(SHUTDOWN)]


def durable(id: str, *depends_on: str) -> WireSupervisor:
    config = DurableConfig("data", 1, 60.0)
    return WireSupervisor(id, (WireChild("front"),), durable=config, depends_on=depends_on)


def program(id: str, *depends_on: str) -> WireChild:
    return WireChild(id, "program", command=(id,), depends_on=depends_on)


def rounds_of_stops(*children: WireChild | WireSupervisor, parallel: bool = False) -> list[str]:
    """Returns the ids of the children that are told to stop together, round by round."""
    machine = Shell(*children, parallel=parallel).begin()
    rounds, effects = [], machine.step(StopSupervisor(SHUTDOWN))
    while stops := [effect for effect in effects if isinstance(effect, StopProcess)]:
        rounds.append(" ".join(children[stop.key - 1].id for stop in stops))
        effects = [one for stop in stops for one in machine.step(*machine.answers(stop))]
    assert effects == [SupervisorExited(SHUTDOWN)]
    return rounds


def test_a_durable_child_stops_after_the_workers_before_it_and_no_later() -> None:
    pool = WireSupervisor("pool", (WireChild("1"),))
    tree = program("db"), pool, program("cron"), durable("a"), durable("b"), program("web")
    assert rounds_of_stops(*tree) == ["web", "cron", "pool", "b", "a", "db"]
    assert rounds_of_stops(program("db"), durable("a"), pool) == ["pool", "a", "db"]
    assert rounds_of_stops(program("db"), durable("a"), durable("b")) == ["b", "a", "db"]


@pytest.mark.parametrize(
    ("tree", "rounds"),
    [
        ([WireChild("actor"), durable("a"), program("db")], ["actor db", "a"]),
        ([WireChild("actor"), durable("a"), program("web", "actor")], ["web", "actor", "a"]),
        ([WireChild("actor"), durable("a", "db"), program("db")], ["actor", "a", "db"]),
        ([WireChild("actor"), durable("a", "actor")], ["a", "actor"]),
        ([WireChild("actor"), durable("a"), durable("b", "actor")], ["b", "actor", "a"]),
        ([durable("a"), program("db")], ["a db"]),
    ],
)
def test_in_parallel_a_durable_child_outlasts_the_workers_that_it_does_not_name(tree, rounds):
    assert rounds_of_stops(*tree, parallel=True) == rounds


def test_a_parallel_supervisor_stops_children_that_only_requests_have_added() -> None:
    machine = Shell(parallel=True)
    machine.step(Begin())
    machine.step(Call("a", StartChild(WireChild("a", "program", command=("a",), shutdown=2.0))))
    machine.step(ProcessStarted(1, "<11>"))
    assert machine.step(StopSupervisor(SHUTDOWN)) == [StopProcess(1, "<11>", 2.0)]


def test_if_one_of_them_does_not_start_the_others_are_stopped() -> None:
    machine = Shell("a", "b", "c", parallel=True)
    assert all(isinstance(effect, StartProcess) for effect in machine.step(Begin()))
    assert machine.step(StartFailed(2, CRASH)) == []
    assert machine.step(Call("c", WhichChildren())) == []
    machine.step(ProcessStarted(1, "<11>"))
    stops = [StopProcess(1, "<11>", 5.0), StopProcess(3, "<13>", 5.0)]
    assert machine.step(ProcessStarted(3, "<13>")) == stops
    machine.step(ProcessExited(1, "<11>", SHUTDOWN))
    gone, *replies = machine.step(ProcessExited(3, "<13>", SHUTDOWN))
    assert gone == SupervisorExited(Reason("shutdown", "failed_to_start_child"), "child:b")
    assert len(replies) == 1


def test_killed_in_the_middle_all_of_them_are_orphans() -> None:
    machine = Shell("a", "b", parallel=True)
    machine.step(Begin())
    machine.step(ProcessStarted(2, "<12>"))
    assert machine.step(KillSupervisor()) == [
        AbandonProcess(1),
        AbandonProcess(2, "<12>"),
        SupervisorExited(KILLED),
    ]


# ---------------------------------------------------------------- starts in a batch

DURABLE = DurableConfig("data", shards=2, remember=60.0)


def test_a_batch_starts_together_between_its_siblings() -> None:
    machine = Shell("records", "0", "1", "front", durable=DURABLE)
    assert names(machine.step(Begin())) == ["+1"]
    assert names(machine.step(ProcessStarted(1, "<1>"))) == ["+2", "+3"]
    assert names(machine.step(ProcessStarted(3, "<3>"))) == []
    assert names(machine.step(ProcessStarted(2, "<2>"))) == ["+4"]


def test_numbered_children_of_a_plain_supervisor_are_no_batch() -> None:
    assert names(Shell("0", "1").step(Begin())) == ["+1"]


@pytest.mark.parametrize(("durable", "error"), [(DURABLE, "disk full"), (None, "child:0")])
def test_a_failed_start_names_no_internal_child(durable: DurableConfig | None, error: str) -> None:
    machine = Shell("0", durable=durable)
    machine.step(Begin())
    effects = machine.step(StartFailed(1, Reason("crash", "disk full")))
    assert effects == [SupervisorExited(Reason("shutdown", "failed_to_start_child"), error)]
