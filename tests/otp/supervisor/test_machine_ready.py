"""Children that need time until they are ready, and first starts that fail."""

from __future__ import annotations

from typing import Any

import pytest

from otp.core.messages import NORMAL, SHUTDOWN, Reason
from otp.core.requests import (
    DeleteChild,
    RestartChild,
    StartChild,
    TerminateChild,
    WhichChildren,
)
from otp.core.tree import Backoff, HealthConfig, PoolConfig, WireChild, WireProbe, WireSupervisor
from otp.supervisor.events import (
    Begin,
    Call,
    Delay,
    Effect,
    EssentialExited,
    Input,
    Ok,
    ProcessDelayed,
    ProcessExited,
    ProcessFinished,
    ProcessStarted,
    ReplaceChild,
    Reply,
    RequestError,
    StartFailed,
    StartProcess,
    StopProcess,
    StopSupervisor,
    SupervisorDelayed,
    SupervisorExited,
    SupervisorStarted,
)
from tests.otp.supervisor.test_machine import CRASH, Shell, names

READY = HealthConfig(ready=WireProbe("tcp"))
BACKOFF = Backoff(initial=1.0, max=30.0, jitter=0.0)
WAIT: dict[str, Any] = {"give_up": 60.0, "max_restarts": 100}


def slow(id: str, **fields: Any) -> WireChild:
    """A program with a readiness probe."""
    return WireChild(id, health=READY, **fields)


class Slow(Shell):
    """A shell in which the children with a readiness probe become ready only when the test says."""

    def answers(self, effect: Effect) -> list[Input]:
        match effect:
            case StartProcess(_, WireChild(health=health)) if health is not None:
                return []
            case StartProcess(_, WireSupervisor()):
                return []
            case StopProcess(key, ""):
                return [StartFailed(key, SHUTDOWN)]
        return super().answers(effect)

    def run(self, *inputs: Input) -> list[str]:
        """What it does in the end: `+id` starts, `-id` stops, and the names of other effects."""
        ids = {entry.key: entry.id for entry in self.machine.entries()}
        done = []
        for effect in (effect for one in inputs for effect in self.settle(one)):
            match effect:
                case StartProcess(_, child):
                    done.append(f"+{child.id}")
                case StopProcess(key):
                    done.append(f"-{ids[key]}")
                case SupervisorStarted():
                    done.append("started")
                case SupervisorDelayed():
                    done.append("delayed")
                case SupervisorExited(_, error):
                    done.append(f"exited {error}".strip())
        return done

    def key(self, id: str) -> int:
        return next(entry.key for entry in self.machine.entries() if entry.id == id)

    def ready(self, id: str) -> ProcessStarted:
        self.pid += 1
        return ProcessStarted(self.key(id), f"<{self.pid}>")

    def failed(self, id: str, reason: Reason = CRASH) -> StartFailed:
        return StartFailed(self.key(id), reason)

    def exited(self, id: str, reason: Reason = CRASH) -> ProcessExited:
        entry = next(entry for entry in self.machine.entries() if entry.id == id)
        assert entry.pid is not None
        return ProcessExited(entry.key, entry.pid, reason)

    @property
    def states(self) -> str:
        """The first letter of each state; w: it waits for a child before it."""
        return "".join("w" if e.waits else e.state[1] for e in self.machine.entries())


RUNS, DOWN, RESTARTS, WAITS = "unew"  # the second letters of running, undefined and restarting


def test_the_next_children_wait_until_one_is_ready() -> None:
    shell = Slow("cache", slow("db"), "web", "mail")
    assert shell.run(Begin()) == ["+cache", "+db"]
    assert shell.states == RUNS + RUNS + WAITS + WAITS
    assert shell.run(shell.ready("db")) == ["+web", "+mail", "started"]


@pytest.mark.parametrize(
    ("strategy", "done", "then"),
    [
        ("one_for_one", ["+cache"], ["+web", "started"]),
        ("rest_for_one", ["-db", "+cache", "+db"], ["+web", "started"]),
        ("one_for_all", ["-db", "+cache", "+db"], ["+web", "started"]),
    ],
)
def test_a_killed_sibling_restarts_while_a_child_is_not_ready(
    strategy: str, done: list[str], then: list[str]
) -> None:
    shell = Slow("cache", slow("db"), "web", strategy=strategy, max_restarts=9)
    shell.run(Begin())
    assert shell.run(shell.exited("cache")) == done
    assert shell.run(shell.ready("db")) == then


def test_requests_are_answered_while_a_child_is_not_ready() -> None:
    shell = Slow("cache", slow("db"), "web", "mail")
    shell.run(Begin())
    assert [entry.state for entry in shell.call(WhichChildren())] == [
        "running",
        "running",
        "undefined",
        "undefined",
    ]
    assert shell.call(TerminateChild("cache")) == Ok()
    assert shell.call(RestartChild("db")) == RequestError("running")
    assert shell.call(DeleteChild("db")) == RequestError("running")
    assert isinstance(shell.call(RestartChild("mail")), Ok), "by hand, without its turn"
    assert shell.call(TerminateChild("web")) == Ok()
    assert shell.states == DOWN + RUNS + DOWN + RUNS
    assert shell.run(shell.ready("db")) == ["started"]


def test_a_child_that_is_not_ready_can_be_stopped_and_the_next_ones_keep_waiting() -> None:
    """No web server starts because somebody has stopped the migration."""
    shell = Slow(slow("migrate"), "web")
    shell.run(Begin())
    assert shell.run(Call(1, TerminateChild("migrate"))) == ["-migrate", "delayed"]
    assert shell.states == DOWN + WAITS
    assert shell.run(Call(2, RestartChild("migrate"))) == ["+migrate"]
    assert shell.run(ProcessFinished(shell.key("migrate"), "<7>")) == ["+web", "started"]


def test_a_child_that_is_removed_is_not_waited_for() -> None:
    shell = Slow(slow("migrate"), "web")
    shell.run(Begin())
    shell.call(TerminateChild("migrate"))
    assert shell.run(Call(2, DeleteChild("migrate"))) == ["+web", "started"]


@pytest.mark.parametrize("parallel", [False, True])
def test_a_stop_does_not_wait_until_a_child_is_ready(parallel: bool) -> None:
    shell = Slow("cache", slow("db"), slow("web"), parallel=parallel)
    shell.run(Begin())
    shell.run(StopSupervisor(SHUTDOWN))
    assert shell.machine.exited


def test_a_child_that_gets_ready_while_it_is_stopped_is_stopped() -> None:
    shell = Slow("cache", slow("db"))
    shell.run(Begin())
    assert shell.step(StopSupervisor(SHUTDOWN)) == [StopProcess(2, "", 5.0)]
    assert shell.step(ProcessStarted(2, "<2>")) == []
    assert names(shell.step(ProcessExited(2, "<2>", SHUTDOWN))) == ["-1"]


def test_a_child_that_gets_ready_and_exits_during_another_task_is_restarted() -> None:
    shell = Slow("cache", slow("db"), max_restarts=9)
    shell.run(Begin())
    assert names(shell.step(shell.exited("cache"))) == ["+1"]
    assert shell.step(ProcessStarted(2, "<8>")) == []
    assert shell.step(ProcessExited(2, "<8>", CRASH)) == []
    assert names(shell.step(ProcessStarted(1, "<9>"))) == ["+2"]


def replies(effects: list[Effect]) -> list[tuple[Any, Any]]:
    return [(one.request_id, one.result) for one in effects if isinstance(one, Reply)]


@pytest.mark.parametrize(
    ("end", "result", "states"),
    [
        (ProcessStarted(2, "<9>"), Ok("<9>"), RUNS + RUNS),
        (ProcessFinished(2, "<9>"), Ok(ignored=True), RUNS + DOWN),
        (StartFailed(2, CRASH), RequestError("start_failed", reason=CRASH), RUNS),
    ],
)
def test_who_starts_a_child_gets_the_reply_when_it_is_ready(
    end: Input, result: Any, states: str
) -> None:
    shell = Slow("a").begin()
    assert isinstance(shell, Slow)
    assert replies(shell.settle(Call(1, StartChild(slow("b"))))) == []
    assert len(replies(shell.settle(Call(2, WhichChildren())))) == 1
    assert replies(shell.settle(end)) == [(1, result)]
    assert shell.states == states


def test_who_starts_a_child_hears_that_another_has_stopped_it() -> None:
    shell = Slow("a").begin()
    shell.settle(Call(1, StartChild(slow("b"))))
    answers = replies(shell.settle(Call(2, TerminateChild("b"))))
    assert answers == [(1, RequestError("start_failed", reason=SHUTDOWN)), (2, Ok())]


def test_an_old_version_that_needs_time_is_resumed_again_and_again() -> None:
    shell = Slow(slow("a"))
    shell.run(Begin())
    shell.run(shell.ready("a"))
    shell.call(TerminateChild("a"))
    shell.settle(Call(1, ReplaceChild("a", if_failed="resume")))
    for seconds in (1.0, 2.0, 4.0):
        (delay,) = [one for one in shell.settle(shell.failed("a")) if isinstance(one, Delay)]
        assert delay.seconds == seconds
        assert shell.run(delay.input) == ["+a"]


# ---------------------------------------------------------------- first starts that fail


def test_a_failed_first_start_fails_the_supervisor_as_in_otp() -> None:
    for child in (WireChild("b"), slow("b")):
        shell = Slow("a", child, "c")
        shell.step(Begin())
        shell.step(ProcessStarted(1, "<1>"))
        assert shell.run(StartFailed(2, CRASH)) == ["-a", "exited child:b"]


@pytest.mark.parametrize(
    ("strategy", "failed", "states"),
    [
        # a program that no other waits for
        ("one_for_one", "b", RUNS + RESTARTS + RUNS),
        ("rest_for_one", "b", RUNS + RESTARTS + DOWN),
        ("one_for_all", "b", DOWN + RESTARTS + DOWN),
        # a migration: those after it wait under any strategy
        ("one_for_one", "slow", RUNS + RESTARTS + WAITS),
        ("rest_for_one", "slow", RUNS + RESTARTS + DOWN),
        ("one_for_all", "slow", DOWN + RESTARTS + DOWN),
    ],
)
@pytest.mark.parametrize("restart", ["permanent", "transient", "temporary"])
def test_with_give_up_a_failed_first_start_counts_as_a_crash(
    strategy: str, failed: str, states: str, restart: str
) -> None:
    """The strategy decides what happens to the others, as after a crash."""
    health = READY if failed == "slow" else None
    broken = WireChild("b", health=health, restart=restart, essential=True)
    shell = Slow("a", broken, "c", strategy=strategy, backoff=BACKOFF, **WAIT)
    pauses: list[float] = []
    todo: list[Input] = [Begin()]
    for _ in range(40):
        if not todo:
            break
        for effect in shell.step(todo.pop(0)):
            if isinstance(effect, StartProcess) and effect.child.id == "b":
                todo.append(StartFailed(effect.key, CRASH))
            elif isinstance(effect, Delay):
                pauses.append(effect.seconds)
                if len(pauses) < 3:
                    todo.append(effect.input)
            else:
                assert not isinstance(effect, SupervisorExited | EssentialExited)
                todo += shell.answers(effect)
    assert pauses == [1.0, 2.0, 4.0]
    assert shell.states == states


def test_the_start_is_reported_as_soon_as_the_rest_waits_for_a_failed_child() -> None:
    shell = Slow("a", slow("migrate"), "web", backoff=BACKOFF, **WAIT)
    shell.run(Begin())
    assert shell.run(shell.failed("migrate")) == ["delayed", "+migrate"]
    assert shell.run(shell.failed("migrate")) == []
    shell = Slow("a", "b", slow("db"), **WAIT)
    shell.step(Begin())
    shell.step(ProcessStarted(1, "<1>"))
    assert shell.run(StartFailed(2, CRASH)) == ["+db", "+b"], "db may still get ready"
    assert shell.run(shell.ready("db")) == ["started"]


@pytest.mark.parametrize("fields", [{}, {"backoff": BACKOFF}])
def test_the_start_is_reported_if_several_children_fail_again_and_again(fields: Any) -> None:
    """Without `backoff`, each starts again at once, so one of them is always starting."""
    shell = Slow(slow("db"), slow("queue"), "web", parallel=True, **fields, **WAIT)
    assert shell.run(Begin()) == ["+db", "+queue", "+web"]
    assert shell.run(shell.failed("db")) == ["+db"], "queue may still get ready"
    assert "delayed" in shell.run(shell.failed("queue"))
    assert shell.run(shell.ready("db")) == []
    assert shell.run(shell.ready("queue")) == ["started"]


def test_an_inner_supervisor_says_that_it_is_delayed() -> None:
    inner = WireSupervisor("inner", (slow("migrate"),), give_up=60.0)
    shell = Slow("a", inner, "web")
    assert shell.run(Begin()) == ["+a", "+inner"]
    assert shell.run(ProcessDelayed(2, "<s>")) == ["delayed"]
    assert shell.run(shell.exited("a")) == ["+a"]
    assert shell.run(shell.ready("inner")) == ["+web", "started"]


def test_who_starts_an_inner_supervisor_does_not_wait_for_a_broken_child() -> None:
    shell = Slow("a", max_restarts=9).begin()
    inner = WireSupervisor("inner", (slow("migrate"),), give_up=60.0)
    assert replies(shell.settle(Call(1, StartChild(inner)))) == []
    assert replies(shell.settle(ProcessDelayed(2, "<s>"))) == [(1, Ok("<s>"))]
    assert names(shell.settle(StartFailed(2, CRASH))) == ["+2"], "like a crash"


def test_a_broken_child_does_not_use_up_the_restarts_of_the_others() -> None:
    shell = Slow("a", "b", give_up=60.0, max_restarts=1).begin()
    assert isinstance(shell, Slow)
    for _ in range(2):
        shell.run(shell.exited("b"))
    assert shell.states == RUNS + RESTARTS
    assert shell.run(shell.exited("a", NORMAL)) == ["+a"]


def test_of_children_that_start_together_some_wait_for_others() -> None:
    web = WireChild("web", depends_on=("db", "migrate"))
    shell = Slow(web, slow("db"), slow("migrate"), "mail", parallel=True, **WAIT)
    assert shell.run(Begin()) == ["+db", "+migrate", "+mail"]
    assert shell.states == WAITS + 3 * RUNS
    assert shell.run(shell.ready("db")) == []
    assert shell.run(shell.failed("migrate")) == ["delayed", "+migrate"]
    assert shell.run(ProcessFinished(shell.key("migrate"), "<m>")) == ["+web", "started"]
    assert shell.run(shell.exited("db")) == ["+db"], "web runs on"


def test_a_child_also_waits_for_one_that_has_exited_meanwhile() -> None:
    web = WireChild("web", depends_on=("db", "queue"))
    shell = Slow(slow("db"), slow("queue"), web, parallel=True, **WAIT)
    shell.run(Begin())
    shell.run(shell.ready("db"))
    assert shell.run(shell.exited("db")) == ["+db"]
    assert shell.run(shell.ready("queue")) == []
    assert shell.run(shell.ready("db")) == ["+web", "started"]


def test_replicas_wait_for_their_dependencies_too() -> None:
    web = WireSupervisor("web", (WireChild("0"),), depends_on=("db",))
    shell = Slow(web, slow("db"), parallel=True, **WAIT)
    assert shell.run(Begin()) == ["+db"]
    assert "+web" in shell.run(shell.ready("db"))


def loading(**options: Any) -> Slow:
    """Three workers without a probe, which are all in `__init__`."""
    workers = (WireChild(id, health=HealthConfig()) for id in "012")
    shell = Slow(*workers, parallel=True, max_restarts=9, **options)
    assert shell.run(Begin()) == ["+0", "+1", "+2"]
    return shell


@pytest.mark.parametrize(("pool", "then"), [(PoolConfig(1, ""), ["+1", "+2"]), (None, [])])
def test_only_a_pool_restarts_workers_while_one_loads(
    pool: PoolConfig | None, then: list[str]
) -> None:
    shell = loading(pool=pool)
    assert shell.run(*map(shell.ready, "012")) == ["started"]
    assert shell.run(shell.exited("0")) == ["+0"]
    assert shell.run(shell.exited("1"), shell.exited("2")) == then


def test_a_pool_replaces_a_worker_during_its_own_start() -> None:
    shell = loading(pool=PoolConfig(1, ""))
    assert shell.run(*map(shell.ready, "12")) == []
    assert shell.run(shell.exited("1")) == ["+1"]
    assert shell.run(shell.failed("1")) == ["+1"]
    assert shell.run(*map(shell.ready, "10")) == ["started"]


def test_a_pool_whose_worker_fails_its_first_start_stops_those_that_load() -> None:
    shell = loading(pool=PoolConfig(1, ""))
    assert shell.run(shell.failed("1")) == ["-0", "-2", "exited child:1"]
