"""Random mixtures of updates, crashes and stops, under each strategy."""

from __future__ import annotations

import random
from collections import Counter
from dataclasses import dataclass

import pytest

from otp.core.messages import NORMAL, SHUTDOWN, Reason
from otp.core.requests import (
    DeleteChild,
    RestartChild,
    StartChild,
    StartDynamic,
    StopChild,
    TerminateChild,
    WhichChildren,
)
from otp.core.tree import Backoff, HealthConfig, WireChild, WireProbe, WireSupervisor
from otp.supervisor import events as e
from otp.supervisor.children import Children
from otp.supervisor.machine import SupervisorMachine
from tests.otp.supervisor.invariants import assert_invariants

CRASH = Reason("crash", "exit code 1")
STEPS = 80
STRATEGIES = ["one_for_one", "one_for_all", "rest_for_one", "simple_one_for_one"]


@dataclass
class Process:
    id: str
    blocks: bool  # its supervisor waits for its start
    pid: str = ""
    told: bool = False


class World:
    """Processes that start, exit and obey at random moments."""

    has_excuses = False

    def __init__(self, seed, strategy, *, recycle=False):
        self.now = 0.0
        self.tick = 0.4 if recycle else 0.0
        self.reasons = [CRASH, NORMAL, NORMAL, NORMAL] if recycle else [CRASH, CRASH, CRASH, NORMAL]
        self.random = r = random.Random(seed)
        self.strategy, self.uses_otp_stop = strategy, r.random() < 0.3
        parallel = strategy == "one_for_one" and r.random() < 0.4
        ids = "a" if strategy == "simple_one_for_one" else "abcd"
        self.specs = {
            id: WireChild(
                id,
                "program",
                command=("x",),
                health=r.choice([None, HealthConfig(WireProbe("log"))]),
                restart=r.choice(["permanent"] * 5 + ["transient", "never", "temporary"]),
                depends_on=tuple(o for o in ids[:place] if parallel and r.random() < 0.4),
                recycle=recycle,
            )
            for place, id in enumerate(ids)
        }
        self.spec = WireSupervisor(
            "root",
            tuple(self.specs.values()),
            strategy,
            max_restarts=r.choice([2, 1000, 1000]),
            give_up=r.choice([0.0, 0.0, 5.0]),
            backoff=r.choice([None, None, Backoff()]),
            parallel=parallel,
        )
        self.machine = SupervisorMachine(self.spec)
        self.processes: dict[int, Process] = {}
        self.calls, self.later, self.seen, self.pids = {}, [], Counter(), 0

    def feed(self, incoming):
        self.now += self.tick
        effects = self.machine.step(incoming, self.now)
        for effect in effects:
            match effect:
                case e.StartProcess(key, child, label):
                    assert key not in self.processes, "started twice"
                    self.processes[key] = Process(label or child.id, child.health is None)
                    own = [p for p in self.processes.values() if p.id == (label or child.id)]
                    assert len(own) <= 2, "three processes"
                    self.seen["two processes"] += len(own) == 2
                case e.StopProcess(key):
                    assert not self.processes[key].told, "a second signal"
                    self.processes[key].told = True
                case e.AbandonProcess(key):
                    del self.processes[key]
                case e.Reply(request_id, result):
                    del self.calls[request_id]  # exactly one reply
                    self.seen[getattr(result, "word", "ok")] += 1
                case e.Requeue() | e.Delay() | e.Trial():
                    self.later.append(effect.input)
                case e.ChildReport("child_exited", recycled=True):
                    self.seen["recycled"] += 1
                case e.SupervisorExited():
                    assert not self.processes, "an orphan"
        assert_invariants(self.machine)
        return effects

    def move(self, key, fails):
        process = self.processes[key]
        if not (process.pid or fails) and (not process.told or self.random.random() < 0.3):
            self.pids += 1
            process.pid = f"<{self.pids}>"
            return self.feed(e.ProcessStarted(key, process.pid))
        del self.processes[key]
        reason = SHUTDOWN if process.told else self.random.choice(self.reasons)
        excuse = self.random.choice(["", "with_siblings", "alone"]) if self.has_excuses else ""
        if process.pid:
            return self.feed(e.ProcessExited(key, process.pid, reason, excuse=excuse))
        return self.feed(e.StartFailed(key, reason, excuse=excuse))

    def request(self, number):
        r = self.random
        id = r.choice([*self.specs])
        if self.strategy == "simple_one_for_one":
            id = r.choice([p.pid for p in self.processes.values() if p.pid] or ["<0>"])
            choices = [StartDynamic(f"n{number}", b""), StopChild(id), WhichChildren()]
        else:
            replace = e.ReplaceChild(
                id,
                start_first=r.random() < 0.6,
                stable_for=r.choice([0.0, 1.0, 1.0]),
                if_failed=r.choice(["again", "stay", "fail", "resume"]),
                may_finish=self.specs[id].restart != "permanent" and r.random() < 0.5,
            )
            choices = [replace] * 5 + [StopChild(id), StopChild(id, returns=True)]
            choices += [RestartChild(id), StartChild(self.specs[id]), WhichChildren()]
            choices += [e.AwaitStop(id), e.Amend(self.spec), e.StartAfter("a", ("b", "c"))]
        choices += [TerminateChild(id), DeleteChild(id)] if self.uses_otp_stop else []
        self.calls[number] = r.choice(choices)
        self.feed(e.Call(number, self.calls[number]))

    def crash_or_obey(self):
        key = self.random.choice([*self.processes])
        process = self.processes[key]
        if process.told and self.random.random() < 0.6:
            return  # it finishes its job
        others = [other for other in self.processes.values() if other is not process]
        is_free = not (self.uses_otp_stop or self.machine.stopping) and self.machine.idle
        effects = self.move(key, fails=self.random.random() < 0.3)
        if is_free and key not in self.processes:
            assert any(isinstance(one, e.ChildReport) for one in effects), "the exit has to wait"
            self.seen["exit while another stops"] += any(other.told for other in others)
        for entry in self.machine.entries():
            assert entry.state != "running" or entry.key in self.processes, "dead, and running"

    def change_at_once(self):
        """Does what the cluster and a rolling restart do between two inputs."""
        r = self.random
        id = r.choice([*self.specs])
        if r.random() < 0.3:
            self.machine.set_recovering(id, r.random() < 0.6)
        elif r.random() < 0.5:
            self.machine.set_standby(id, self.machine.upcoming(id) is None and r.random() < 0.8)
        elif self.machine.is_standby(id):
            self.seen["activated"] += 1
            number = -self.seen["activated"]
            self.calls[number] = e.Activate(id)
            self.feed(e.Call(number, self.calls[number]))
        assert_invariants(self.machine)

    def run(self, *, changes_at_once=False):
        self.feed(e.Begin())
        while starting := [key for key, p in self.processes.items() if not p.pid]:
            self.move(starting[0], fails=False)
        for number in range(STEPS):
            draw = self.random.random()
            if self.machine.exited:
                break
            if changes_at_once and self.random.random() < 0.4:
                self.change_at_once()
            elif draw < 0.3:
                self.request(number)
            elif draw < 0.5 and self.later:
                self.feed(self.later.pop(self.random.randrange(len(self.later))))
            elif self.processes:
                self.crash_or_obey()
            is_alone = self.strategy in ("one_for_one", "simple_one_for_one")
            if is_alone and not (self.uses_otp_stop or self.machine.stopping):
                starts = any(p.blocks and not p.pid for p in self.processes.values())
                assert self.machine.idle or starts, "a stop blocks the supervisor"
        self.end()

    def end(self):
        how = self.random.choice(["settle", "stop", "kill"])
        if how == "kill":
            self.feed(e.KillSupervisor())
        if how == "settle":
            self.settle()
            assert not self.calls, "a request waits for nothing"
        self.feed(e.StopSupervisor(SHUTDOWN))
        self.settle()
        assert self.machine.exited and not self.calls

    def settle(self):
        for _ in range(10 * STEPS):
            if busy := [key for key, p in self.processes.items() if p.told or not p.pid]:
                self.move(self.random.choice(busy), fails=False)
            elif self.later:
                self.feed(self.later.pop(0))
            else:
                return
        raise AssertionError("it never settles")


def many(first, middle, end):
    """Returns seeds for a long test, and further ones for a very long test."""
    long, very_long = pytest.mark.long, pytest.mark.very_long
    return [
        pytest.param(range(first, middle), marks=long, id="many"),
        pytest.param(range(middle, end), marks=[long, very_long], id="more"),
    ]


@pytest.mark.parametrize("strategy", STRATEGIES)
@pytest.mark.parametrize("seeds", [pytest.param(range(60), id="few"), *many(60, 500, 1500)])
def test_one_reply_for_each_request_one_signal_for_each_process_and_no_orphan(strategy, seeds):
    seen = Counter()
    for seed in seeds:
        world = World(seed, strategy)
        try:
            world.run()
        except Exception as error:
            error.add_note(f"seed {seed}")
            raise
        seen += world.seen
    assert seen["exit while another stops"] > 0
    if strategy != "simple_one_for_one":
        assert all(seen[what] > 0 for what in ("two processes", "cancelled", "start_failed"))
        assert (seen["interrupted"] > 0) == (strategy != "one_for_one")


@pytest.mark.parametrize("strategy", STRATEGIES[:3])
@pytest.mark.parametrize("seeds", [pytest.param(range(20), id="few"), *many(20, 200, 500)])
def test_standby_and_recovery_may_change_between_any_two_inputs(strategy, seeds):
    seen = Counter()
    for seed in seeds:
        world = World(seed, strategy)
        try:
            world.run(changes_at_once=True)
        except Exception as error:
            error.add_note(f"seed {seed}")
            raise
        seen += world.seen
    assert seen["activated"] > 0


@pytest.mark.long
@pytest.mark.parametrize(
    ("owner", "method", "field", "violation"),
    [
        (Children, "clear_process", "pause", "a pause without a pending restart"),
        (Children, "clear_process", "resume_pause", "a pause without a pending restart"),
        (Children, "clear_process", "pid", "wrong index of pids|keeps an old pid"),
        (Children, "promote", "first", "three processes|wrong index of keys"),
        (SupervisorMachine, "_record_end", "stop_requested", "a stop request without a process"),
        (SupervisorMachine, "_result", "call", "a request waits for no start"),
        (SupervisorMachine, "_fail_trial", "trial", "a trial without a process"),
    ],
)
def test_the_invariants_catch_a_forgotten_reset(monkeypatch, owner, method, field, violation):
    original = getattr(owner, method)

    def forgetful(self, slot, *args, **options):
        before = getattr(slot, field)
        original(self, slot, *args, **options)
        setattr(slot, field, before)

    monkeypatch.setattr(owner, method, forgetful)
    with pytest.raises(AssertionError, match=violation):
        for seed in range(500):
            World(seed, "one_for_one").run()


@pytest.mark.parametrize("strategy", STRATEGIES)
@pytest.mark.parametrize("seeds", many(0, 150, 400))
def test_the_same_holds_while_a_deploy_excuses_some_exits(strategy, seeds):
    for seed in seeds:
        print(f"seed {seed}")
        world = World(seed, strategy)
        world.has_excuses = True
        world.run()


@pytest.mark.parametrize("strategy", STRATEGIES)
@pytest.mark.parametrize("seeds", [pytest.param(range(20), id="few"), *many(20, 300, 1500)])
def test_the_same_holds_for_children_that_recycle(strategy, seeds):
    seen = Counter()
    for seed in seeds:
        print(f"seed {seed}")
        world = World(seed, strategy, recycle=True)
        world.has_excuses = seed % 2 == 1
        world.run()
        seen += world.seen
    assert seen["recycled"] > 0
