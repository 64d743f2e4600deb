"""The world of a shard whose keys defer jobs to an actor that crashes, and is killed and stopped.

J1  `then` runs exactly once for each job, and never after its key was deleted.
J2  Its outcome is true. A job fails only after all its attempts, or three crashes while alone.
J3  A writer never sends a job beside a run that it knows of.
J4  A run is cancelled only after its cancellation is committed, and at rest none is left.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from msgspec.msgpack import decode

import otp
from otp.core.protocol import jobs
from otp.core.protocol.frames import Failure
from otp.durable.answers import attempt_of
from otp.durable.rows import Answer, Answered, Later, State, decode_row, encode
from otp.durable.state.attempt import CRASHES_MAX, Attempt
from otp.durable.state.job_refs import jobs_with, ref_of
from otp.replication.messages import Entry, events_of
from tests.simulation.accounts import GROUP
from tests.simulation.faults import kill
from tests.simulation.history import Violation
from tests.simulation.runs import FAULTS_SECONDS, Result, calm, changed, result_of, run_with_faults
from tests.simulation.shard_history import Request, ShardHistory
from tests.simulation.shard_runs import deposit, move, surroundings
from tests.simulation.shard_world import CRASH, KEYS, ShardHost, ShardWorld
from tests.simulation.world import CALM, Shape

JOBS, CAPACITY = 20, 3
KINDS = ("returns", "returns", "raises", "crashes")
JOB_SECONDS = (0.001, 0.3, 3.0, 70.0)


class Worker(otp.Actor):
    def run(self, name: str, kind: str, seconds: float) -> str:
        raise NotImplementedError  # `JobWorld` plays this part


class Batch(otp.Durable):
    """`open` has the jobs that owe an outcome."""

    open: list[str] = []  # noqa: RUF012
    ended: dict[str, otp.Outcome[str]] = {}  # noqa: RUF012
    strays: int = 0
    deposits: int = 0

    def deposit(self, id: int, amount: int, seconds: float) -> None:
        self.deposits += amount

    def submit(self, id: int, name: str, kind: str, seconds: float, attempts: int | None) -> None:
        self.open.append(name)
        later = self.otp.later(Worker, "worker", name=name, attempts=attempts, then=self.then)
        later.run(name, kind, seconds)

    def then(self, outcome: otp.Outcome[str]) -> None:
        if outcome.name in self.open:
            self.open.remove(outcome.name)
            self.ended[outcome.name] = outcome
        else:
            self.strays += 1

    def cancel(self, id: int, name: str) -> None:
        self.otp.cancel(name)

    def close(self, id: int) -> None:
        self.otp.delete()


class JobHistory(ShardHistory):
    """Checks the committed log against what has happened to the jobs."""

    def __init__(self) -> None:
        super().__init__()
        self.calls: dict[str, Later] = {}  # all that are in the table
        self.owed: dict[str, list[str]] = {}  # by key
        self.limits: dict[str, int] = {}  # by name, as are the next three
        self.faults: Counter[str] = Counter()
        self.returned: set[str] = set()
        self.cancelled: set[str] = set()

    def _committed(self, entry: Entry) -> None:
        for row in map(decode_row, events_of(entry)):
            match row:
                case Later():
                    self._later_ids.add(row.id)
                    self.calls[row.id] = row
                    if row.to and row.failures > self.faults[row.name]:
                        raise Violation(f"{row} has counted more failures than it had")
                case Answered():
                    self.calls.pop(row.id, None)
                case State(key, fields):
                    state = decode(fields) if fields else {}
                    self.owed[key] = state.get("open", [])
                    if state.get("strays"):
                        raise Violation(f"{key} got an outcome twice, or after it was deleted")
                    for name, outcome in state.get("ended", {}).items():
                        self._check_outcome(name, otp.Outcome(**outcome))

    def _check_outcome(self, name: str, outcome: otp.Outcome[str]) -> None:
        if outcome.cancelled:
            is_true = name in self.cancelled
        elif outcome.ok:
            is_true = name in self.returned and outcome.result == name
        else:
            is_true = self.faults[name] >= self.limits[name]
        if not is_true:
            raise Violation(f"{name} has ended with {outcome} after {self.faults[name]} faults")

    def answered(self, request: Request, answer: Answer) -> None:
        if answer.failure is not None:
            raise Violation(f"{request} got {answer.failure}")

    def check_memory(self, table: object, who: str) -> None:
        """The world of accounts checks that."""

    def has_open_calls(self, until: float) -> bool:
        return any(not call.has_failed for call in self.calls.values())


@dataclass(eq=False)
class Run:
    """An attempt at the actor. `waiters` are the processes that get its answer."""

    job: Later
    ref: int
    node: str
    waiters: dict[JobHost, Later]
    has_begun: bool = False
    known_to: set[JobHost] = field(default_factory=set)


class JobHost(ShardHost):
    """Does what `otp.durable.job_runs` does, with the world as its mailrooms."""

    world: JobWorld
    durable = Batch
    _epoch = -1

    def _step(self) -> None:
        super()._step()
        world, copy = self.world, self.copy
        if copy.commands.writes and self._epoch != (epoch := self.store.state().promised):
            self._epoch = epoch
            runs = [run for run in world.runs if not world.is_cut(self.node, run.node)]
            found = jobs_with((run.ref for run in runs), copy.table, GROUP)
            for run in runs:
                run.known_to.add(self)
                if run.ref in found and copy.outbox.adopt(found[run.ref]):
                    world.count("job adopted")
                    run.waiters[self] = found[run.ref]

        for job in copy.outbox.take_withdrawn(copy.commands.commit):
            if job.id in world.history.calls:
                raise Violation(f"{self.name} cancels {job} before the commit")
            for run in [run for run in world.runs if run.job.id == job.id and self in run.waiters]:
                world.count("run cancelled")
                world.end(run, Attempt(TimeoutError("cancelled")))
        for sent in copy.outbox.sent_jobs():
            copy.outbox.set_capacity(sent[0], CAPACITY)

    def _call_later(self, later: Later) -> None:
        if not later.is_job:
            super()._call_later(later)
            return
        if later.id not in self.copy.table.sent_jobs:  # it was withdrawn during a slow step
            return
        if any(run.job.id == later.id and self in run.known_to for run in self.world.runs):
            raise Violation(f"{self.name} sends {later} beside its earlier run")
        ref = ref_of(later, GROUP, is_alone=self.copy.outbox.must_run_alone(later))
        self.world.runs.append(Run(later, ref, self.node, {self: later}, known_to={self}))
        self.world.begin_runs()


class JobWorld(ShardWorld):
    """`runs` wait or run at the one actor, in the order of their arrival."""

    host_class = JobHost
    history: JobHistory
    calm_seconds = 3600.0

    def __init__(self, seed: int, shape: Shape, *, tracing: bool = False) -> None:
        self.runs: list[Run] = []
        super().__init__(seed, shape, tracing=tracing)
        self.history = JobHistory()

    def request(self, name: object, key: str, method: str, /, **arguments: Any) -> None:
        """Some faults come with calls for an account, whose other methods a batch lacks."""
        if hasattr(Batch, method):
            super().request(name, key, method, **arguments)

    def begin_runs(self) -> None:
        for run in [run for run in self.runs if not run.has_begun]:
            begun = [other.ref for other in self.runs if other.has_begun]
            if len(begun) == CAPACITY or not jobs.may_begin(run.ref, begun):
                return
            run.has_begun = True
            self.after(decode(run.job.body)["seconds"], partial(self._finish, run))

    def _finish(self, run: Run) -> None:
        if run not in self.runs:
            return
        name = run.job.name
        match decode(run.job.body)["kind"]:
            case "returns":
                self.history.returned.add(name)
                self.end(run, Attempt(result=encode(name)))
            case "raises":
                self.history.faults[name] += 1 if run.job.attempts else CRASHES_MAX
                self.end(run, Attempt(ValueError(name), has_raised=True))
            case "crashes":
                self.lose_worker("worker crash")

    def lose_worker(self, how: str) -> None:
        self.count(how)
        runs, self.runs = self.runs, []
        begun = [run for run in runs if run.has_begun]
        for run in runs:
            failure = Failure("nodedown" if how == "node lost" else "serverdown", "", CRASH)
            if how == "worker crash" and run.has_begun:
                self.count("crash alone" if len(begun) == 1 else "shared crash")
                self.history.faults[run.job.name] += len(begun) == 1
                failure = Failure("serverdown", "", CRASH, alone=len(begun) == 1)
            self._answer(run, attempt_of(failure, "worker"))

    def end(self, run: Run, attempt: Attempt) -> None:
        self.runs.remove(run)
        self._answer(run, attempt)
        self.begin_runs()

    def _answer(self, run: Run, attempt: Attempt) -> None:
        for host, job in run.waiters.items():
            if host.alive:
                host.post(partial(host._later_ended, job, attempt))

    def is_served(self, apart: tuple[str, ...]) -> bool:
        return not self.runs and super().is_served(apart)

    def _is_done(self, copy: Any) -> bool:
        return not copy.commands.waiting and copy.table.laters == len(self.history.calls)


def run(seed: int, *, copies: int | str | None = None, tracing: bool = False, **_: Any) -> Result:
    """Runs one seed, by default with one copy or three in turn. It ignores the other options."""
    shape = Shape.drawn(seed, copies or (1, 3)[seed % 2], True)
    world = JobWorld(seed, shape, tracing=tracing)
    with changed(*surroundings(world)):
        return result_of(seed, world, partial(live, world))


def live(world: JobWorld) -> None:
    run_with_faults(world, add_jobs, deposit)
    calm(world, ())
    if any(world.history.owed.values()):
        raise Violation(f"no outcome has arrived for {world.history.owed}")


def add_jobs(world: Any) -> None:
    rng = world.rng

    def sometime(action: Any, *args: Any, **arguments: Any) -> None:
        def act() -> None:
            if world.conditions is not CALM:
                action(*args, **arguments)

        world.paced(rng.uniform(0.0, FAULTS_SECONDS), act)

    def kill_writer() -> None:
        if world.writer is not None:
            kill(world, world.writer, "killed during jobs")

    for number in range(JOBS):
        key, name, attempts = rng.choice(KEYS), f"job {number}", rng.choice((None, 1, 2))
        job = {"name": name, "kind": rng.choice(KINDS), "seconds": rng.choice(JOB_SECONDS)}
        world.history.limits[name] = attempts or CRASHES_MAX
        sometime(world.request, object(), key, "submit", has_id=True, attempts=attempts, **job)
        if rng.random() < 0.3:
            world.history.cancelled.add(name)
            sometime(world.request, object(), key, "cancel", has_id=True, name=name)
    sometime(world.request, object(), rng.choice(KEYS), "close", has_id=True)
    for how in ("worker crash", "worker stopped", "node lost"):
        sometime(world.lose_worker, how)
    sometime(kill_writer)
    sometime(move, world)
