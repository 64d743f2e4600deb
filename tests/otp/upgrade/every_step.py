"""Lets each event of normal operation arrive at each step of a simulated `otp upgrade`.

    python -m tests.otp.upgrade.every_step --seed S --trees N

A seed makes a tree. The same event then happens without an upgrade, and each program must fare the
same in both runs: it keeps its process, gets a new one, or stays down. So must the node, down to
its exit code.
"""

from __future__ import annotations

import argparse
import itertools
import random
import signal
import sys
from collections.abc import Callable, Iterable, Iterator
from functools import partial

from otp.core.protocol.frames import Failure
from otp.core.requests import KillProcess, RestartChild, StopChild, TerminateChild
from otp.core.tree import HealthConfig, WireChild, WireProbe, WireSupervisor, walk
from tests.otp.upgrade.simulated import CRASHED, Machine, simulating

UPTIME_SECONDS = 7.0
SLOW_SECONDS = 8.0
APART_SECONDS = 6.0
"""More than the default of `max_seconds`."""
READY = HealthConfig(ready=WireProbe("exec", command=("probe",), timeout=0.3))
LIVE = HealthConfig(liveness=WireProbe("exec", command=("probe",), interval=5.0))
MEMORY_MAX = 1000
RUN_TIMEOUT = 1e6
LEAD_STEPS = 6
"""A probe or a limit acts by itself, so its events also come so many steps before the upgrade."""
COURSES = {
    "success": (True, ""),
    "undone, since a worker does not start": (True, "no start"),
    "undone, since a worker crashes": (True, "early crash"),
    "in place, and a worker does not start": (False, "no start"),
    "in place, and a worker crashes": (False, "early crash"),
}
"""Whether there is a way back, and the fault of a worker in the new version."""

Event = Callable[[Machine], list]
"""Returns a list that gets the answer, if the event is a request."""


def draw_tree(seed: int) -> WireSupervisor:
    dice = random.Random(seed)
    numbers = itertools.count()

    def program() -> WireChild:
        job = {"restart": "never", "run_timeout": RUN_TIMEOUT}
        fields = dice.choice([{}, {}, {"recycle": True}, {"restart": "transient"}, job]) | {
            "health": dice.choice([None, READY, LIVE]),
            "memory_max": dice.choice([0, 0, MEMORY_MAX]),
            "essential": dice.random() < 0.2,
        }
        return WireChild(f"p{next(numbers)}", kind="program", command=("p",), **fields)

    def worker() -> WireChild:
        return WireChild(f"w{next(numbers)}", kind="server")

    def supervisor(id: str, depth: int) -> WireSupervisor:
        children = [program() for _ in range(dice.randint(1, 2))]
        if depth == 0 or dice.random() < 0.4:
            children.append(worker())
        if depth == 0 or (depth == 1 and dice.random() < 0.3):
            children.append(supervisor(f"g{next(numbers)}", depth + 1))
        dice.shuffle(children)
        strategy = dice.choice(["one_for_one", "one_for_one", "rest_for_one", "one_for_all"])
        limit = dice.choice(
            [{"retries": True}, {"retries": True}, {"give_up": 2.0}, {}, {"max_restarts": 9}]
        )
        return WireSupervisor(id, tuple(children), strategy=strategy, **limit)

    return supervisor("shop", 0)


def events_of(tree: WireSupervisor) -> Iterator[tuple[str, Event]]:
    programs = {at: spec for at, spec, _ in walk(tree) if getattr(spec, "kind", "") == "program"}
    recycled = [address for address, spec in programs.items() if spec.recycle]

    def exits(addresses, status, then, machine):
        for address in addresses:
            machine.faults[address] = [*then]
            machine.exit(machine.programs()[address], status)
        return [None]

    def crash_apart(first, second, machine):
        def crash():
            if second in machine.programs():
                exits([second], CRASHED, (), machine)

        machine.import_seconds = SLOW_SECONDS
        machine.leave_seconds = SLOW_SECONDS
        machine.after(APART_SECONDS, crash)
        return exits([first], CRASHED, (), machine)

    # The next three also let the node look at once, so that its reaction begins at every step.

    def falls_sick(address, machine):
        machine.processes[machine.programs()[address]].is_sick = True
        process = machine.node and machine.node._supervisors.child(address).process
        probe = process and process.health and process.health._liveness
        if probe and probe._cancel is None:
            probe._timer.cancel()
            probe._poll()
        return [None]

    def grows(address, factor, machine):
        machine.processes[machine.programs()[address]].memory = int(factor * MEMORY_MAX)
        guard = machine.node and machine.node._supervisors._memory
        if guard and guard._timer:
            guard._timer.cancel()
            guard._measure_all()
        return [None]

    def crashes_beside_growth(first, second, machine):
        grows(second, 1.2, machine)
        return exits([first], CRASHED, (), machine)

    def runs_too_long(address, machine):
        machine.run_until(lambda: machine.node is not None)
        jobs = machine.node._supervisors.runs
        (process,) = [p for p in machine.node._spawner.processes.values() if p.address == address]
        process.started_at -= RUN_TIMEOUT
        if run := jobs._runs.get(process.serial):
            run.began -= RUN_TIMEOUT
            jobs._set_timeout(run)
        return [None]

    def asks(kind, address, machine):
        above, _, id = address.rpartition("/")
        return machine.ask(kind(id), above or "/")

    def worker_terminates(address, machine):
        above, _, id = address.rpartition("/")
        answers = []
        supervisors = machine.node._supervisors
        supervisors.request_from(None, above or "/", TerminateChild(id), answers.append)
        return answers

    def stops_node(machine):
        machine.node.stop()
        return [None]

    yield "the node is stopped", stops_node
    if len(recycled) > 1:
        yield "all runs finish", partial(exits, recycled, 0, ())
    # The exits of one handover are handled in the order of the children, so it is open whether
    # that of an essential job ends the node, or counts as a stop for its group's restart.
    unordered = [at for at, spec in programs.items() if not (spec.essential and spec.run_timeout)]
    for first, second in itertools.permutations(unordered, 2):
        if first.rpartition("/")[0] != second.rpartition("/")[0]:
            continue
        yield f"{first} and {second} crash", partial(exits, [first, second], CRASHED, ())
        if programs[second].memory_max and not programs[second].essential:
            yield (
                f"{first} crashes as {second} grows",
                partial(crashes_beside_growth, first, second),
            )
        if programs[second].restart != "never":  # a late restart of its group would run it again
            yield f"{first} and later {second} crash", partial(crash_apart, first, second)
    for at, spec in programs.items():
        if spec.health == READY:
            yield f"{at} never gets ready again", partial(exits, [at], CRASHED, ["sick"] * 2)
        if spec.health == LIVE:
            yield f"{at} violates its liveness probe", partial(falls_sick, at)
        if spec.memory_max:
            yield f"{at} violates memory_max", partial(grows, at, 1.2)
            yield f"{at} violates memory_max by far", partial(grows, at, 2)
        if spec.run_timeout:
            yield f"{at} violates run_timeout", partial(runs_too_long, at)
        yield f"{at} exits with 0", partial(exits, [at], 0, ())
        yield f"{at} crashes", partial(exits, [at], CRASHED, ())
        yield f"{at} crashes twice", partial(exits, [at], CRASHED, ["early crash"])
        yield f"{at} fails to restart", partial(exits, [at], CRASHED, ["no start"] * 2)
        yield f"{at} is killed", partial(Machine.ask, request=KillProcess(at, signal.SIGKILL))
        yield f"{at} is stopped", partial(asks, StopChild, at)
        yield f"{at} is started again", partial(asks, RestartChild, at)
        yield f"{at} is terminated", partial(asks, TerminateChild, at)
        yield f"{at} is terminated by a worker", partial(worker_terminates, at)


def outcome(machine: Machine, before: dict[str, int]) -> dict[str, str]:
    machine.settle()
    now = machine.programs()
    fates = {
        address: "down" if address not in now else "kept" if now[address] == pid else "restarted"
        for address, pid in before.items()
    }
    if not machine.has_exited:
        return fates | {"node": "runs"}
    return fates | {"node": "exited", "exit": f"{machine.exit_code} {machine.boot_error}"}


def is_no_worse(found: dict[str, str], expected: dict[str, str]) -> bool:
    """The way back resets the restart counts, so a supervisor may not give up after all."""
    return all(
        fate == expected.get(name)
        or (expected.get(name) != "kept" and fate in ("kept", "restarted", "runs"))
        for name, fate in found.items()
    )


def during_upgrade(machine: Machine, course: str, step: int, event: Event, name: str) -> bool:
    """Returns False if the upgrade has ended before this step. One below 0 precedes it."""
    if step < 0:
        event(machine)
        for _ in range(-step - 1):
            if machine.clock.next_event_at() < RUN_TIMEOUT:  # of another job
                machine.step()
        if machine.node is None:
            return True

    may_return, machine.worker_fault = COURSES[course]
    accepted = machine.upgrade(may_return=may_return)
    machine.run_until(lambda: accepted or machine.has_exited)
    if step < 0:
        return True  # a refusal is as good
    assert accepted == [None], accepted
    for _ in range(step):
        machine.step()
    if not machine.is_upgrading:
        return False

    if " is " in name:  # a request waits in the socket until a version reads it
        machine.run_until(lambda: machine.node is not None)
    answers = event(machine)
    machine.run_until(lambda: not machine.is_upgrading)
    machine.settle()
    # A client repeats a request that was refused, or whose connection was lost.
    if not machine.has_exited and (not answers or isinstance(answers[0], Failure)):
        event(machine)
    return True


def faults_of(tree: WireSupervisor, cases: Iterable[tuple[str, str]]) -> tuple[int, list[str]]:
    """Tries each case, which is an event and a course, at every step.

    Returns the number of runs, and the first wrong run of each case.
    """
    events = dict(events_of(tree))
    runs = 0
    faults = []
    with simulating() as boot:

        def booted() -> tuple[Machine, dict[str, int]]:
            machine = boot(tree)
            machine.wait(UPTIME_SECONDS)
            return machine, machine.programs()

        for name, course in cases:
            machine, before = booted()
            events[name](machine)
            expected = outcome(machine, before)
            has_given_up = machine.has_given_up

            for step in itertools.count(-LEAD_STEPS if " violates " in name else 0):
                machine, before = booted()
                try:
                    if not during_upgrade(machine, course, step, events[name], name):
                        break
                    found = outcome(machine, before)
                except AssertionError as error:
                    found = {"error": str(error)}
                runs += 1
                is_cut_short = has_given_up and machine.version == 3
                is_cut_short &= machine.was_restarting or machine.has_lost_count
                if not (found == expected or (is_cut_short and is_no_worse(found, expected))):
                    wrong = dict(found.items() - expected.items())
                    right = dict(expected.items() - found.items())
                    faults.append(f"{course}: {name} at step {step}: {wrong}, not {right}")
                    break
    return runs, faults


def run(seed: int, cases_max: int | None = None) -> tuple[int, list[str]]:
    """Tries all cases of this seed's tree, or a sample of them."""
    tree = draw_tree(seed)
    cases = [*itertools.product(dict(events_of(tree)), COURSES)]
    random.Random(seed).shuffle(cases)
    return faults_of(tree, cases[:cases_max])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--trees", type=int, default=20)
    parser.add_argument("--cases", type=int, help="try only so many events and courses per tree")
    arguments = parser.parse_args()
    total = 0
    count = 0
    for seed in range(arguments.seed, arguments.seed + arguments.trees):
        runs, faults = run(seed, arguments.cases)
        print(f"seed {seed}: {runs} runs", *faults, sep="\n    FAULT: ", flush=True)
        total += runs
        count += len(faults)
    print(f"runs: {total}; faults: {count}")
    sys.exit(count > 0)


if __name__ == "__main__":
    main()
