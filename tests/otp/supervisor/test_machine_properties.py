"""Whatever happens in whatever order: what must always hold of a supervisor and its processes."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from otp.core.messages import KILLED, NORMAL, SHUTDOWN, Reason
from otp.core.requests import (
    ChildCounts,
    CountChildren,
    DeleteChild,
    RestartChild,
    StartChild,
    StartDynamic,
    TerminateChild,
    WhichChildren,
)
from otp.core.tree import Backoff, HealthConfig, WireChild, WireProbe, WireSupervisor
from otp.supervisor.events import (
    AbandonProcess,
    Begin,
    Call,
    ChildReport,
    Delay,
    Effect,
    EssentialExited,
    Input,
    KillSupervisor,
    ProcessDelayed,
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
    SupervisorDelayed,
    SupervisorExited,
    SupervisorStarted,
)
from otp.supervisor.machine import SupervisorMachine
from tests.otp.supervisor.invariants import assert_invariants

BACKOFF = Backoff(initial=1.0, factor=2.0, max=3.0, jitter=0.1, stable_after=6.0)
EARLIEST_END = 5  # most walks should get somewhere first
READY = HealthConfig(ready=WireProbe("tcp"))
IDS = ("a", "b", "c", "d")
REASONS = st.sampled_from([NORMAL, SHUTDOWN, KILLED, Reason("shutdown", "bye"), Reason("crash")])
RESTARTS: Any = st.sampled_from(["permanent", "transient", "temporary"])
GROUPS: Any = st.sampled_from(["one_for_one", "one_for_all", "rest_for_one"])
AUTO: Any = st.sampled_from(["never", "any_significant", "all_significant"])
STATIC_CALLS: list[Callable[[str], Any]] = [
    TerminateChild,
    RestartChild,
    DeleteChild,
    lambda name: StartChild(WireChild(name)),
    lambda name: StartChild(WireChild(name, restart="temporary")),
    lambda name: StartChild(WireChild(name, health=READY)),
    lambda name: TerminateChild(f"<{name}>"),
]


class Everything(RuleBasedStateMachine):
    """A shell that keeps the rules of `otp.supervisor.events` and else does as hypothesis likes."""

    def __init__(self) -> None:
        super().__init__()
        self.machine: SupervisorMachine
        self.now = 0.0
        self.serial = 0
        self.live: dict[str, int] = {}  # pid -> key
        self.starting: int | None = None
        self.unready: set[int] = set()  # the keys of those that need time to get ready
        self.stopping: dict[str, int] = {}  # pid -> key
        self.requeued: list[RetryStart] = []
        self.waiting: set[int] = set()
        self.gone = self.started = False
        self.killed = False
        self.ordered: dict[int, tuple[float, Any]] = {}  # key -> time and spec of its last start
        self.planned: set[str] = set()  # the pids whose exit `recycle` allows

    # ------------------------------------------------------------ begin

    @initialize(
        strategy=GROUPS,
        auto=AUTO,
        limit=st.integers(0, 4),
        restarts=st.lists(RESTARTS, max_size=4),
        significant=st.lists(st.booleans(), min_size=4, max_size=4),
        slow=st.lists(st.sampled_from([None, None, READY]), min_size=4, max_size=4),
        backoff=st.sampled_from([None, BACKOFF]),
        give_up=st.sampled_from([0.0, 0.0, 3.0]),
        recycling=st.sets(st.sampled_from(IDS)),
    )
    def begin_static(
        self,
        strategy: Any,
        auto: Any,
        limit: int,
        restarts: list[Any],
        significant: list[bool],
        slow: list[HealthConfig | None],
        backoff: Backoff | None,
        give_up: float,
        recycling: set[str],
    ) -> None:
        children = tuple(
            WireChild(
                name,
                restart=restart,
                significant=sig and auto != "never" and restart != "permanent",
                backoff=backoff,
                essential=name == "d",
                health=health,
                recycle=name in recycling and restart == "permanent",
            )
            for name, restart, sig, health in zip(IDS, restarts, significant, slow, strict=False)
        )
        spec = WireSupervisor("s", children, strategy, limit, 5.0, auto, give_up=give_up)
        self.machine = SupervisorMachine(spec)
        self.feed(Begin())

    @property
    def dynamic(self) -> bool:
        return self.machine.spec.strategy == "simple_one_for_one"

    # ------------------------------------------------------------ the shell's side of the contract

    def feed(self, message: Input) -> list[Effect]:
        effects = self.machine.step(message, self.now)
        for effect in effects:
            self.check(effect)
        assert_invariants(self.machine)
        return effects

    def check(self, effect: Effect) -> None:
        match effect:
            case StartProcess(key, child):
                assert not self.gone and self.starting is None and not self.stopping
                assert key not in {*self.live.values(), *self.unready}, "two processes in one slot"
                self.ordered[key] = self.now, child
                if isinstance(child, WireChild) and child.health is not None:
                    self.unready.add(key)
                else:
                    self.starting = key
            case StopProcess(key, pid):
                self.check_stop(key, pid)
            case AbandonProcess(key, pid):
                assert self.killed
                assert pid is None or self.live.pop(pid) == key
                self.unready.discard(key)
            case Reply(request_id):
                self.waiting.remove(self.number(request_id))
            case Requeue(message):
                self.requeued.append(message)
            case Delay(seconds=seconds, input=message):
                assert seconds > 0 and not self.gone
                self.requeued.append(message)
            case SupervisorExited():
                assert not self.gone
                self.gone = True
            case SupervisorStarted():
                assert not self.gone and not self.started
                self.started = True
            case SupervisorDelayed():
                assert not self.gone and not self.started
            case ChildReport("child_exited", pid=pid, recycled=True):
                assert pid in self.planned and not self.gone, "a failure is not counted"
            case ChildReport() | EssentialExited():
                assert not self.gone

    def check_stop(self, key: int, pid: Any) -> None:
        runs = self.live[pid] == key if pid else key in self.unready
        assert runs, "asked to stop what does not run"
        assert self.starting is None and (self.dynamic or not self.stopping)
        self.stopping[pid] = key

    @staticmethod
    def number(value: Any) -> int:
        assert isinstance(value, int)
        return value

    # ------------------------------------------------------------ what may happen

    @precondition(lambda self: self.starting is not None)
    @rule(outcome=st.sampled_from(["started", "started", "started", "ignored", "failed"]))
    def a_start_ends(self, outcome: str) -> None:
        key, self.starting = self.number(self.starting), None
        if outcome == "started":
            self.serial += 1
            pid = f"<{self.serial}>"
            self.live[pid] = key
            self.feed(ProcessStarted(key, pid))
        else:
            failed = StartFailed(key, Reason("crash"))
            self.feed(ProcessIgnored(key) if outcome == "ignored" else failed)

    @precondition(lambda self: self.unready)
    @rule(data=st.data(), outcome=st.sampled_from(["ready", "ready", "done", "failed"]))
    def a_slow_start_ends(self, data: st.DataObject, outcome: str) -> None:
        key = data.draw(st.sampled_from(sorted(self.unready)))
        self.unready.discard(key)
        if is_stopped := self.stopping.get("") == key:
            del self.stopping[""]
        self.serial += 1
        pid = f"<{self.serial}>"
        if outcome == "ready":
            self.live[pid] = key
            if is_stopped:
                self.stopping[pid] = key
            self.feed(ProcessStarted(key, pid))
        else:
            failed = StartFailed(key, Reason("crash"))
            self.feed(ProcessFinished(key, pid) if outcome == "done" else failed)

    @precondition(lambda self: self.unready)
    @rule(data=st.data())
    def a_slow_start_is_delayed(self, data: st.DataObject) -> None:
        key = data.draw(st.sampled_from(sorted(self.unready)))
        self.feed(ProcessDelayed(key, "<delayed>"))

    @precondition(lambda self: self.live)
    @rule(data=st.data(), reason=REASONS)
    def a_process_ends(self, data: st.DataObject, reason: Reason) -> None:
        pid = data.draw(st.sampled_from(sorted(self.live)))
        self.end(pid, reason)

    @precondition(lambda self: self.live)
    @rule(data=st.data(), seconds=st.sampled_from([0.0, 0.5, 1.0]))
    def a_process_finishes(self, data: st.DataObject, seconds: float) -> None:
        self.now += seconds
        self.end(data.draw(st.sampled_from(sorted(self.live))), NORMAL)

    def end(self, pid: str, reason: Reason) -> None:
        self.stopping.pop(pid, None)
        key = self.live.pop(pid)
        began, spec = self.ordered[key]
        if spec.recycle is True and reason == NORMAL and self.now - began >= 1:
            self.planned.add(pid)
        was_idle = self.machine.idle
        counted = self.counted_restarts()

        effects = self.feed(ProcessExited(key, pid, reason))

        if was_idle and pid in self.planned:
            assert [type(effect) for effect in effects] == [ChildReport, StartProcess]
            assert key == self.starting or key in self.unready
            assert self.counted_restarts() == counted

    def counted_restarts(self) -> list[list[float]]:
        own = (slot.restarts for slot in self.machine._children.in_start_order())
        return [[*log._times] for log in (self.machine._restarts, *own) if log is not None]

    @precondition(lambda self: self.stopping)
    @rule()
    def a_stop_is_obeyed(self) -> None:
        pid, key = next(iter(self.stopping.items()))
        del self.stopping[pid]
        if pid:
            del self.live[pid]
            self.feed(ProcessExited(key, pid, SHUTDOWN))
        else:
            self.unready.discard(key)
            self.feed(StartFailed(key, SHUTDOWN))

    @precondition(lambda self: self.requeued)
    @rule()
    def it_hears_itself(self) -> None:
        self.feed(self.requeued.pop(0))

    @rule(seconds=st.floats(0, 4.0))
    def time_passes(self, seconds: float) -> None:
        self.now += seconds

    @rule(name=st.sampled_from(IDS), call=st.sampled_from(STATIC_CALLS))
    def somebody_calls(self, name: str, call: Callable[[str], Any]) -> None:
        self.ask(call(name))

    def ask(self, op: Any) -> None:
        self.serial += 1
        self.waiting.add(self.serial)
        self.feed(Call(self.serial, op, pid_alive=True))

    @precondition(lambda self: self.serial > EARLIEST_END)
    @rule(reason=REASONS)
    def it_is_told_to_leave(self, reason: Reason) -> None:
        self.feed(StopSupervisor(reason))

    @precondition(lambda self: self.serial > EARLIEST_END)
    @rule()
    def it_is_killed(self) -> None:
        self.killed = True
        self.stopping.clear()
        self.feed(KillSupervisor())

    # ------------------------------------------------------------ what must hold

    @invariant()
    def it_waits_only_for_what_it_asked_for(self) -> None:
        busy = self.starting is not None or bool(self.stopping)
        assert self.gone or self.machine.idle != busy

    @invariant()
    def whoever_calls_an_idle_supervisor_has_been_answered(self) -> None:
        if self.gone or (self.machine.idle and not self.unready):
            assert not self.waiting

    @invariant()
    def nothing_outlives_it(self) -> None:
        if self.gone:
            assert not self.live and not self.stopping and not self.unready

    @invariant()
    def it_knows_its_processes(self) -> None:
        if self.gone or not self.machine.idle:
            return
        entries = self.answer(WhichChildren())
        keys = [entry.key for entry in entries]
        assert keys == sorted(set(keys)), "not in start order"
        assert {e.pid: e.key for e in entries if e.pid is not None} == self.live
        not_ready = {e.key for e in entries if e.state == "running" and e.pid is None}
        assert not_ready == self.unready
        counts = self.answer(CountChildren())
        assert counts.active == len(self.live) + len(self.unready)
        assert isinstance(counts, ChildCounts) and counts.workers == len(entries)
        restarting = {e.key if self.dynamic else e.id for e in entries if e.state == "restarting"}
        assert restarting <= {message.child for message in self.requeued}, "nobody will try again"

    def answer(self, op: Any) -> Any:
        (reply,) = self.machine.step(Call(0, op), self.now)
        assert isinstance(reply, Reply) and not isinstance(reply.result, RequestError)
        return reply.result

    def teardown(self) -> None:
        """Everybody can always be stopped: no state may make a shutdown hang."""
        if not hasattr(self, "machine"):
            return
        if not self.gone:
            self.feed(StopSupervisor(SHUTDOWN))
        while not self.gone:
            if self.starting is not None:
                self.a_start_ends("started")
            else:
                self.a_stop_is_obeyed()
        self.nothing_outlives_it()
        assert not self.waiting


class EverythingDynamic(Everything):
    """The same with dynamic children."""

    @initialize(
        auto=AUTO,
        limit=st.integers(0, 4),
        restart=RESTARTS,
        significant=st.booleans(),
        recycle=st.booleans(),
    )
    def begin_static(
        self, auto: Any, limit: int, restart: Any, significant: bool, recycle: bool
    ) -> None:
        recycle = recycle and restart == "permanent"
        significant = significant and auto != "never" and restart != "permanent"
        template = WireChild("t", restart=restart, significant=significant, recycle=recycle)
        spec = WireSupervisor("s", (template,), "simple_one_for_one", limit, 5.0, auto)
        self.machine = SupervisorMachine(spec)
        self.feed(Begin())

    @rule(label=st.sampled_from(IDS))
    def somebody_starts_one(self, label: str) -> None:
        self.ask(StartDynamic(label, b""))

    @precondition(lambda self: self.live)
    @rule(data=st.data())
    def somebody_terminates_one(self, data: st.DataObject) -> None:
        pid = data.draw(st.sampled_from(sorted(self.live)))
        self.ask(TerminateChild(pid))


TestEverything = Everything.TestCase
TestEverythingDynamic = EverythingDynamic.TestCase
