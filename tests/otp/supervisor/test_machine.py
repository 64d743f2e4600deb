"""The supervisor's rules as tables, and its conversation with a shell, step by step."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from otp.core.messages import KILLED, NORMAL, SHUTDOWN, Reason
from otp.core.requests import (
    ChildCounts,
    CountChildren,
    DeleteChild,
    GetChildSpec,
    RestartChild,
    StartChild,
    StartDynamic,
    TerminateChild,
    WhichChildren,
)
from otp.core.tree import WireChild, WireSupervisor
from otp.supervisor import children
from otp.supervisor.events import (
    AbandonProcess,
    Amend,
    Begin,
    Call,
    ChildReport,
    Effect,
    Input,
    KillSupervisor,
    Ok,
    ProcessExited,
    ProcessFinished,
    ProcessIgnored,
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
from otp.supervisor.machine import (
    SupervisorMachine,
)
from tests.conformance.__main__ import main


def supervisor(*children: WireChild | WireSupervisor | str, **options: Any) -> WireSupervisor:
    """A supervisor's spec; a name stands for a child with default options."""
    specs = (WireChild(child) if isinstance(child, str) else child for child in children)
    return WireSupervisor("s", tuple(specs), **options)


class Family:
    """A machine whose children start and stop at once."""

    def __init__(self, *ids: WireChild | str, **options: Any) -> None:
        self.machine = SupervisorMachine(supervisor(*ids, **({"max_restarts": 100} | options)))
        self.started: list[str] = []
        self._do(self.machine.step(Begin(), 0.0))

    def ask(self, op: Any) -> Any:
        replies = self._do(self.machine.step(Call(1, op), 0.0))
        assert len(replies) == 1
        return replies[0].result

    def kill(self, id: str, *, reason: Reason = KILLED, at: float = 0.0) -> None:
        entry = next(entry for entry in self.machine.entries() if entry.id == id)
        self._do(self.machine.step(ProcessExited(entry.key, entry.pid or "", reason), at))

    def _do(self, effects: list[Effect]) -> list[Reply]:
        replies: list[Reply] = []
        for effect in effects:
            if isinstance(effect, Reply):
                replies.append(effect)
            elif isinstance(effect, StartProcess):
                self.started.append(effect.child.id)
                pid = f"{effect.key}.{len(self.started)}"
                replies += self._do(self.machine.step(ProcessStarted(effect.key, pid), 0.0))
            elif isinstance(effect, StopProcess):
                ended = ProcessExited(effect.key, effect.pid, SHUTDOWN)
                replies += self._do(self.machine.step(ended, 0.0))
            else:
                assert (
                    isinstance(effect, SupervisorStarted)
                    or effect.__class__.__name__ == "ChildReport"
                )
        return replies

    @property
    def states(self) -> dict[str, str]:
        return {entry.id: entry.state for entry in self.machine.entries()}


def amend(*ids: str, fresh: tuple[str, ...] = (), **options: Any) -> Amend:
    return Amend(supervisor(*ids, **({"max_restarts": 100} | options)), fresh)


BY_HAND = WireChild("b", autostart=False)


@pytest.mark.parametrize("strategy", ["one_for_one", "rest_for_one", "one_for_all"])
def test_a_child_without_autostart_starts_only_by_request(strategy: str) -> None:
    family = Family("a", BY_HAND, "c", strategy=strategy)
    family.kill("a")
    assert family.states == {"a": "running", "b": "undefined", "c": "running"}
    assert isinstance(family.ask(RestartChild("b")), Ok)
    family.started.clear()
    family.kill("a")  # now it restarts with its siblings, as the strategy says
    assert ("b" in family.started) == (strategy != "one_for_one")
    assert family.states["b"] == "running"
    family.ask(TerminateChild("b"))
    family.kill("a")
    assert family.states["b"] == "undefined"


def test_only_an_early_failure_restarts_a_child_that_is_never_restarted() -> None:
    family = Family(WireChild("a", restart="never", retry_within=1.0), "b")
    family.kill("a", at=0.9)
    assert family.states["a"] == "running"
    family.kill("a", at=2.0)
    assert family.states == {"a": "undefined", "b": "running"}
    assert isinstance(family.ask(RestartChild("a")), Ok)  # it was not forgotten
    family.kill("a", reason=NORMAL)
    assert family.states["a"] == "undefined"


@pytest.mark.parametrize("strategy", ["one_for_one", "rest_for_one", "one_for_all"])
def test_a_temporary_child_that_is_started_by_hand_can_start_again(strategy: str) -> None:
    by_hand = WireChild("b", restart="temporary", autostart=False)
    family = Family("a", by_hand, "c", strategy=strategy)
    for end in (partial(family.kill, "b"), partial(family.ask, TerminateChild("b"))):
        assert isinstance(family.ask(RestartChild("b")), Ok)
        end()
        assert family.states == {"a": "running", "b": "undefined", "c": "running"}
    family.ask(RestartChild("b"))
    family.kill("a")  # a strategy never restarts it, as in OTP
    assert family.states["b"] == ("running" if strategy == "one_for_one" else "undefined")


def test_a_job_is_started_and_done_before_the_next_child_starts() -> None:
    machine = SupervisorMachine(supervisor("job", "web"))
    (start,) = machine.step(Begin(), 0.0)
    assert isinstance(start, StartProcess)
    effects = machine.step(ProcessFinished(start.key, "job.1"), 0.0)
    reports = [(e.kind, e.id, e.pid, e.restart) for e in effects if isinstance(e, ChildReport)]
    assert reports == [
        ("child_started", "job", "job.1", False),
        ("child_exited", "job", "job.1", False),
    ]
    following = effects[-1]
    assert isinstance(following, StartProcess) and following.child.id == "web"
    machine.step(ProcessStarted(following.key, "web.1"), 0.0)
    assert {entry.id: entry.state for entry in machine.entries()} == {
        "job": "undefined",
        "web": "running",
    }


def test_a_new_child_is_at_its_place_and_waits_to_be_started() -> None:
    family = Family("a", "c")
    assert family.ask(amend("a", "b", "c", fresh=("b",))) == Ok()
    assert family.states == {"a": "running", "b": "undefined", "c": "running"}
    assert isinstance(family.ask(RestartChild("b")), Ok)
    assert family.started == ["a", "c", "b"]


def test_the_new_order_is_that_of_rest_for_one() -> None:
    family = Family("a", "b", "c", strategy="rest_for_one")
    assert family.ask(amend("c", "a", "b", strategy="rest_for_one")) == Ok()
    family.started.clear()
    family.kill("a")
    assert family.started == ["a", "b"]


def test_what_is_declared_no_more_is_forgotten_once_it_is_stopped() -> None:
    family = Family("a", "b")
    assert family.ask(amend("a")) == RequestError("running")
    assert family.states == {"a": "running", "b": "running"}
    assert family.ask(TerminateChild("b")) == Ok()
    assert family.ask(amend("a")) == Ok()
    assert family.states == {"a": "running"}


def test_what_requests_have_added_stays_and_comes_last() -> None:
    family = Family("a")
    family.ask(StartChild(WireChild("added")))
    assert family.ask(amend("a", "b", fresh=("b",))) == Ok()
    assert list(family.states) == ["a", "b", "added"]


def test_what_was_deleted_stays_so() -> None:
    family = Family("a", "b")
    family.ask(TerminateChild("b"))
    family.ask(DeleteChild("b"))
    assert family.ask(amend("a", "b")) == Ok()
    assert list(family.states) == ["a"]


def test_a_new_budget_counts_what_was_before() -> None:
    family = Family("a", max_restarts=2)
    family.kill("a")
    assert family.ask(amend("a", max_restarts=1)) == Ok()
    with pytest.raises(AssertionError):
        family.kill("a")  # it gives up: `SupervisorExited` is no effect of a family that lives
    assert family.machine.exited


def test_a_template_is_that_of_the_next_start() -> None:
    family = Family("t", strategy="simple_one_for_one")
    template = WireChild("u", shutdown=9.0)
    assert family.ask(Amend(supervisor(template, strategy="simple_one_for_one"))) == Ok()
    assert family.machine.spec.children == (template,)
    assert family.ask(amend("u")) == RequestError("bad_spec", "invalid_strategy")


def test_what_is_wrong_changes_nothing() -> None:
    family = Family("a")
    assert family.ask(amend("a", "a")) == RequestError("bad_spec", "duplicate_child_name")
    assert family.ask(amend("a", max_restarts=-1)) == RequestError("bad_spec", "invalid_intensity")
    assert family.machine.spec == supervisor("a", max_restarts=100)


IDS = st.lists(st.sampled_from("abcdefg"), unique=True, max_size=6)


@given(IDS, IDS)
def test_any_order_from_any_other(before: list[str], after: list[str]) -> None:
    family = Family(*before)
    for id in set(before) - set(after):
        assert family.ask(TerminateChild(id)) == Ok()
    assert family.ask(amend(*after, fresh=tuple(after))) == Ok()
    states = {id: "running" if id in before else "undefined" for id in after}
    assert list(family.states.items()) == list(states.items())


CRASH = Reason("crash", "boom")
RECORDINGS = Path(__file__).resolve().parents[2] / "conformance" / "erlang"


# ---------------------------------------------------------------- a supervisor and its shell


class Shell:
    """Feeds a machine; starts that it asks for succeed at once unless held back."""

    def __init__(self, *children: WireChild | WireSupervisor | str, **options: Any) -> None:
        self.machine = SupervisorMachine(supervisor(*children, **options))
        self.pid = 0
        self.now = 0.0

    def begin(self) -> Shell:
        """Start all declared children."""
        self.settle(Begin())
        return self

    def step(self, message: Input) -> list[Effect]:
        """What the machine asks for, without its reports."""
        effects = self.machine.step(message, self.now)
        return [effect for effect in effects if not isinstance(effect, ChildReport)]

    def settle(self, message: Input) -> list[Effect]:
        """What it asks for in the end, if all starts succeed and all stops obey."""
        done, todo = [], self.step(message)
        while todo:
            effect = todo.pop(0)
            done.append(effect)
            for answer in self.answers(effect):
                todo += self.step(answer)
        return done

    def answers(self, effect: Effect) -> list[Input]:
        """How a shell in a perfect world answers."""
        match effect:
            case StartProcess(key):
                self.pid += 1
                return [ProcessStarted(key, f"<{self.pid}>")]
            case StopProcess(key, pid):
                return [ProcessExited(key, pid, SHUTDOWN)]
            case Requeue(message):
                return [message]
        return []

    def call(self, request: Any, *, pid_alive: bool = False) -> Any:
        """The answer to a call, once everything has settled."""
        effects = self.settle(Call("call", request, pid_alive))
        replies = [effect.result for effect in effects if isinstance(effect, Reply)]
        assert len(replies) == 1
        return replies[0]


def names(effects: list[Effect]) -> list[str]:
    """Starts and stops, by key: `+1` and `-1`."""
    signs = {StartProcess: "+", StopProcess: "-"}
    return [
        f"{signs[type(e)]}{e.key}" for e in effects if isinstance(e, StartProcess | StopProcess)
    ]


def test_children_start_one_after_the_other_and_stop_in_reverse() -> None:
    shell = Shell("a", "b")
    assert names(shell.step(Begin())) == ["+1"], "the second waits for the first"
    assert names(shell.step(ProcessStarted(1, "<11>"))) == ["+2"]
    assert shell.step(ProcessStarted(2, "<12>")) == [SupervisorStarted()]
    assert shell.step(StopSupervisor(SHUTDOWN)) == [StopProcess(2, "<12>", 5.0)]
    assert shell.step(ProcessExited(2, "<12>", SHUTDOWN)) == [StopProcess(1, "<11>", 5.0)]
    assert shell.step(ProcessExited(1, "<11>", CRASH)) == [SupervisorExited(SHUTDOWN)]


def test_an_invalid_specification_starts_nothing() -> None:
    shell = Shell("a", "a")
    (gone,) = shell.step(Begin())
    assert gone == SupervisorExited(
        Reason("crash", "duplicate_child_name"), "bad_spec:duplicate_child_name"
    )


def test_a_failed_child_undoes_the_start_of_its_supervisor() -> None:
    shell = Shell("a", "b")
    shell.step(Begin())
    shell.step(ProcessStarted(1, "<11>"))
    assert names(shell.step(StartFailed(2, CRASH))) == ["-1"]
    gone = SupervisorExited(Reason("shutdown", "failed_to_start_child"), "child:b")
    assert shell.step(ProcessExited(1, "<11>", SHUTDOWN)) == [gone]


@pytest.mark.parametrize(
    ("strategy", "asked"),
    [
        ("one_for_one", ["+2"]),
        ("one_for_all", ["-3", "-1", "+1", "+2", "+3"]),
        ("rest_for_one", ["-3", "+2", "+3"]),
    ],
)
def test_a_death_restarts_what_the_strategy_says(strategy: str, asked: list[str]) -> None:
    shell = Shell("a", "b", "c", strategy=strategy).begin()
    assert names(shell.settle(ProcessExited(2, "<2>", CRASH))) == asked


def test_two_deaths_in_a_group_are_one_restart() -> None:
    shell = Shell("a", "b", "c", strategy="one_for_all", max_restarts=1).begin()
    assert names(shell.step(ProcessExited(3, "<3>", CRASH))) == ["-2"]
    shell.step(ProcessExited(1, "<1>", CRASH))  # waits in the mailbox, and is found there
    assert names(shell.settle(ProcessExited(2, "<2>", SHUTDOWN))) == ["+1", "+2", "+3"]
    assert shell.machine.idle and not shell.machine.exited


def test_who_waits_is_served_before_the_next_attempt() -> None:
    shell = Shell("a", "b").begin()
    shell.step(ProcessExited(1, "<1>", CRASH))
    assert shell.step(Call("c", RestartChild("a"))) == []
    effects = shell.step(StartFailed(1, CRASH))
    assert effects == [Requeue(RetryStart("a")), Reply("c", RequestError("restarting"))]
    assert shell.call(TerminateChild("a")) == Ok()
    assert shell.step(RetryStart("a")) == [], "its attempts have been ended"


def test_more_restarts_than_allowed_end_the_supervisor() -> None:
    shell = Shell("a", "b", max_restarts=1, max_seconds=5.0).begin()
    shell.settle(ProcessExited(1, "<1>", CRASH))
    shell.now = 6.0
    assert names(shell.settle(ProcessExited(1, "<3>", CRASH))) == ["+1"], (
        "the first one is too long ago"
    )
    effects = shell.settle(ProcessExited(2, "<2>", CRASH))
    assert effects == [StopProcess(1, "<4>", 5.0), SupervisorExited(SHUTDOWN, gave_up=True)]


def test_a_shutdown_waits_for_a_start_in_progress() -> None:
    shell = Shell("a").begin()
    shell.step(ProcessExited(1, "<1>", CRASH))
    assert shell.step(StopSupervisor(NORMAL)) == []
    assert shell.settle(ProcessStarted(1, "<2>")) == [
        StopProcess(1, "<2>", 5.0),
        SupervisorExited(NORMAL),
    ]


def test_dynamic_children_stop_at_the_same_time() -> None:
    shell = Shell(WireChild("t", shutdown=0.3), strategy="simple_one_for_one").begin()
    for label in ("k1", "k2"):
        assert isinstance(shell.call(StartDynamic(label, b"x")), Ok)
    stops = [StopProcess(1, "<1>", 0.3), StopProcess(2, "<2>", 0.3)]
    assert shell.step(StopSupervisor(SHUTDOWN)) == stops
    assert shell.step(ProcessExited(2, "<2>", SHUTDOWN)) == []
    assert shell.step(ProcessExited(1, "<1>", SHUTDOWN)) == [SupervisorExited(SHUTDOWN)]


def test_dynamic_children_that_have_exited_leave_nothing_behind() -> None:
    shell = Shell(WireChild("t", restart="temporary"), strategy="simple_one_for_one").begin()
    sizes = []
    for key in (1, 2, 3):
        shell.call(StartDynamic("k", b"x"))
        shell.step(ProcessExited(key, f"<{key}>", NORMAL))
        fields = vars(shell.machine).items()
        sizes.append({name: len(one) for name, one in fields if isinstance(one, set | dict | list)})
    assert sizes[0] == sizes[-1]


def test_a_dynamic_child_restarts_with_its_label_and_arguments() -> None:
    shell = Shell("t", strategy="simple_one_for_one").begin()
    shell.call(StartDynamic("k1", b"x"))
    (start,) = shell.step(ProcessExited(1, "<1>", CRASH))
    assert start == StartProcess(1, WireChild("t"), "k1", b"x", restart=True)


@pytest.mark.parametrize(
    ("request_", "answer"),
    [
        (TerminateChild("t"), RequestError("simple_one_for_one")),
        (StartChild(WireChild("x")), RequestError("simple_one_for_one")),
        (TerminateChild("<9>"), RequestError("not_found")),
        (TerminateChild("<1>"), Ok()),
        (GetChildSpec("t"), WireChild("t")),
        (CountChildren(), ChildCounts(1, 1, 0, 1)),
    ],
)
def test_calls_to_a_simple_one_for_one_supervisor(request_: Any, answer: Any) -> None:
    shell = Shell("t", strategy="simple_one_for_one").begin()
    shell.call(StartDynamic("k1", b""))
    assert shell.call(request_, pid_alive=True) == answer


def test_a_pid_that_no_longer_runs_may_have_been_a_dynamic_child() -> None:
    shell = Shell("t", strategy="simple_one_for_one").begin()
    assert shell.call(TerminateChild("<9>")) == Ok()
    assert shell.call(GetChildSpec("<9>")) == WireChild("t")


def test_a_killed_supervisor_stops_nobody_and_leaves_orphans() -> None:
    shell = Shell("a", "b").begin()
    shell.step(ProcessExited(2, "<2>", CRASH))
    shell.step(Call("c", WhichChildren()))
    effects = shell.step(KillSupervisor())
    assert effects == [
        AbandonProcess(1, "<1>"),
        AbandonProcess(2),
        SupervisorExited(KILLED),
        Reply("c", RequestError("noproc")),
    ]
    assert shell.step(ProcessStarted(2, "<3>")) == [AbandonProcess(2, "<3>")], (
        "nobody waits for it any more"
    )
    assert shell.step(Call("d", WhichChildren())) == [Reply("d", RequestError("noproc"))]


def test_a_call_in_progress_is_answered_when_the_supervisor_is_killed() -> None:
    shell = Shell().begin()
    assert names(shell.step(Call("c", StartChild(WireChild("a"))))) == ["+1"]
    assert shell.step(KillSupervisor()) == [
        AbandonProcess(1),
        SupervisorExited(KILLED),
        Reply("c", RequestError("noproc")),
    ]


def test_what_is_killed_before_it_begins_never_begins() -> None:
    shell = Shell("a")
    assert shell.step(KillSupervisor()) == [SupervisorExited(KILLED)]
    assert shell.step(Begin()) == []


def test_too_many_waiting_calls_are_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(children, "CALLS_WAITING_MAX", 1)
    shell = Shell("a")
    shell.step(Begin())
    assert shell.step(Call("c", CountChildren())) == []
    assert shell.step(Call("d", CountChildren())) == [Reply("d", RequestError("overloaded"))]
    assert Reply("c", ChildCounts(1, 1, 0, 1)) in shell.step(ProcessStarted(1, "<1>"))


def test_stale_and_repeated_deaths_change_nothing() -> None:
    shell = Shell("a").begin()
    shell.settle(ProcessExited(1, "<1>", CRASH))
    assert shell.step(ProcessExited(1, "<1>", CRASH)) == []
    assert shell.step(ProcessExited(99, "<1>", CRASH)) == []
    assert shell.call(CountChildren()) == ChildCounts(1, 1, 0, 1)


def test_reports_say_what_happened_and_what_follows() -> None:
    shell = Shell("a", max_restarts=0)
    shell.step(Begin())
    (started, _) = shell.machine.step(ProcessStarted(1, "<7>"), 0.0)
    assert started == ChildReport("child_started", 1, "a", "<7>")
    effects = shell.machine.step(ProcessExited(1, "<7>", CRASH), 0.0)
    assert [e.kind for e in effects if isinstance(e, ChildReport)] == ["child_exited", "gave_up"]
    assert effects[0] == ChildReport("child_exited", 1, "a", "<7>", CRASH, restart=False)


def test_auto_shutdown_when_the_last_significant_child_has_ended() -> None:
    children = [WireChild(name, restart="transient", significant=True) for name in ("a", "b")]
    shell = Shell(*children, "c", auto_shutdown="all_significant").begin()
    assert shell.settle(ProcessExited(1, "<1>", NORMAL)) == []
    assert shell.settle(ProcessExited(2, "<2>", NORMAL)) == [
        StopProcess(3, "<3>", 5.0),
        SupervisorExited(SHUTDOWN),
    ]


def test_a_child_that_ignores_its_restart_is_left_alone() -> None:
    shell = Shell("a").begin()
    shell.step(ProcessExited(1, "<1>", CRASH))
    assert shell.step(ProcessIgnored(1)) == []
    assert shell.call(CountChildren()) == ChildCounts(1, 0, 0, 1)


def test_all_significant_waits_for_one_that_is_restarting() -> None:
    children = [WireChild(name, restart="transient", significant=True) for name in ("a", "b")]
    shell = Shell(*children, auto_shutdown="all_significant", max_restarts=3).begin()
    shell.step(ProcessExited(1, "<1>", CRASH))
    shell.step(ProcessExited(2, "<2>", NORMAL))
    assert shell.step(StartFailed(1, CRASH)) == [Requeue(RetryStart("a"))]
    assert names(shell.settle(RetryStart("a"))) == ["+1"]
    assert shell.settle(ProcessExited(1, "<3>", NORMAL)) == [SupervisorExited(SHUTDOWN)]


def test_a_failed_start_child_leaves_no_trace() -> None:
    shell = Shell().begin()
    shell.step(Call("c", StartChild(WireChild("a"))))
    refused = RequestError("start_failed", "child:x", reason=CRASH)
    assert shell.step(StartFailed(1, CRASH, "child:x")) == [Reply("c", refused)]
    assert shell.call(WhichChildren()) == ()


def test_a_child_between_two_attempts_is_present_but_not_started() -> None:
    shell = Shell("a").begin()
    shell.step(ProcessExited(1, "<1>", CRASH))
    shell.step(StartFailed(1, CRASH))
    assert shell.call(StartChild(WireChild("a"))) == RequestError("already_present")
    assert shell.call(CountChildren()) == ChildCounts(1, 0, 0, 1)


def test_a_temporary_child_that_wants_no_process_is_forgotten() -> None:
    shell = Shell(WireChild("a", restart="temporary"), "b")
    shell.step(Begin())
    shell.settle(ProcessIgnored(1))
    assert [entry.id for entry in shell.call(WhichChildren())] == ["b"]


def test_a_group_restart_does_not_bring_a_temporary_sibling_back() -> None:
    shell = Shell("a", WireChild("b", restart="temporary"), "c", strategy="one_for_all").begin()
    assert names(shell.settle(ProcessExited(1, "<1>", CRASH))) == ["-3", "-2", "+1", "+3"]
    assert [entry.id for entry in shell.call(WhichChildren())] == ["a", "c"]


def test_a_dynamic_child_between_two_attempts_has_its_old_pid() -> None:
    shell = Shell("t", strategy="simple_one_for_one").begin()
    shell.call(StartDynamic("k1", b""))
    shell.step(ProcessExited(1, "<1>", CRASH))
    shell.step(StartFailed(1, CRASH))
    assert shell.step(ProcessExited(1, "<1>", CRASH)) == [], "that death has been handled"
    assert shell.call(TerminateChild("<1>")) == Ok()
    assert shell.call(CountChildren()) == ChildCounts(1, 0, 0, 0)
    assert shell.step(RetryStart(1)) == []


def test_nothing_is_left_of_a_dynamic_child_that_is_not_restarted() -> None:
    shell = Shell(WireChild("t", restart="transient"), strategy="simple_one_for_one").begin()
    shell.call(StartDynamic("k1", b""))
    shell.step(ProcessExited(1, "<1>", NORMAL))
    assert shell.call(WhichChildren()) == ()


# ---------------------------------------------------------------- what real Erlang does


def test_it_behaves_like_the_recorded_supervisors(capsys: pytest.CaptureFixture[str]) -> None:
    failed = main([str(RECORDINGS)])
    printed = capsys.readouterr().out
    assert failed == 0, printed
    assert printed.splitlines()[-1] == "323 passed, 0 failed"
