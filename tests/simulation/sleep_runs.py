"""Runs one seed of an election that is declared void, sleeps and opens again, under faults."""

from __future__ import annotations

import itertools
from functools import partial

from ballot.actors import sleep_scheduler
from ballot.election import messages as m
from ballot.requests import GetOutcome
from otp.replication.messages import START
from tests.ballot import samples
from tests.simulation import faults, runs
from tests.simulation.course import Course
from tests.simulation.distance import Distance
from tests.simulation.history import Violation
from tests.simulation.runs import Change, Result, ballot, command
from tests.simulation.sleep_world import SleepWorld
from tests.simulation.world import CALM, KEY

NEXT = {
    "sealed": m.OpenElection,
    "open": m.CloseElection,
    "closed": m.InvalidateElection,
    "voided": m.OpenElection,
}
"""The command of the officer in each state."""
OFFICER_SECONDS = 0.05
CREATION = command(m.CreateElection, 1, definition=samples.definition())


def run(
    seed: int,
    changes: tuple[Change, ...] = (),
    *,
    far: bool | None = None,
    lasting: bool | None = None,
    tracing: bool = False,
    **_: object,
) -> Result:
    """Runs one seed. An election has five copies that are never trimmed."""
    short = Change(sleep_scheduler, "PAUSE_SECONDS_MIN", 0.05), Change(runs, "FAULTS_SECONDS", 8.0)
    with runs.changed(*short, *changes):
        distance = Distance.drawn(seed, far)
        course = Course.drawn(seed, lasting)
        world = SleepWorld(seed, distance=distance, course=course, tracing=tracing)
        return runs.result_of(seed, world, partial(live, world))


def live(world: SleepWorld) -> None:
    """Faults. Then the election must come to rest, be read, and outlive the loss of copies."""
    runs.run_with_faults(world, add_clients, runs.vote)
    runs.end_faults(world)
    if not world.history.election.version:  # its creator may have given up
        world.submit(CREATION.command_id, CREATION)
    record = come_to_rest(world)
    if not world.course.silent:  # that is an end of its own
        disturb_the_sleep(world, record)
    world.history.check_order()


def disturb_the_sleep(world: SleepWorld, record: object) -> None:
    """Readers come, copies and journals are lost, the ring changes, and the power fails."""
    for repeated_or_refused in (CREATION, ballot(1 << 20, "late")):
        world.submit(repeated_or_refused.command_id, repeated_or_refused)
    world.probe("read")
    runs.read_as_seen(world)
    if come_to_rest(world) != record:
        raise Violation(f"readers have changed {record} to {world.record}")
    for node in world.rng.sample(world.record.members, world.rng.randint(1, 5)):
        faults.lose(world, node, zombie=False)
    last = world.record.asleep
    come_to_rest(world)
    if world.record.asleep != last:
        raise Violation("the journals have not refilled the copies")
    for node in world.rng.sample(world.record.members, 2):
        faults.lose(world, node, zombie=False)
        del world.journals[node][world.rng.randrange(len(world.journals[node])) :]
    come_to_rest(world)
    faults.ring_change(world)
    runs.end_faults(world)
    come_to_rest(world)
    wake_after_a_power_failure(world)


def wake_after_a_power_failure(world: SleepWorld) -> None:
    """S6: a command, a move or a copy wants to wake it before the managers have refilled it."""
    members, cause = world.record.members, world.rng.choice(("command", "move", "copy"))
    for node in members:
        faults.lose(world, node, zombie=False)
    world.checks = False
    if cause == "command":
        opening = command(m.OpenElection, 1 << 21)
        world.submit(opening.command_id, opening)
    elif cause == "move":
        faults.ring_change(world)
        runs.end_faults(world)
    else:  # it has lost its journal, and cannot reach the others for a while
        del world.journals[members[0]][:]
        world.cut({(members[0], node) for node in members[1:]})
        world.start_missing(members[0])
    world.run(5.0 * world.pace)
    world.checks = True
    runs.end_faults(world)
    come_to_rest(world)


def add_clients(world: SleepWorld) -> None:
    """An officer goes through one round after the other. Voters and readers come at any time."""
    rng, numbers = world.rng, itertools.count(2)
    opens = rng.choice((0.02, 0.05, 0.2))

    def officer(last: bytes) -> None:
        status = world.history.election.status
        rests = status == "voided" and (world.conditions is CALM or rng.random() > opens)
        if last not in world.waiting and status in NEXT and not rests and not world.is_silent:
            certifies = status == "closed" and rng.random() < 0.1
            next_one = command(m.ValidateElection if certifies else NEXT[status], next(numbers))
            world.submit(last := next_one.command_id, next_one)
        world.paced(OFFICER_SECONDS, partial(officer, last))

    def read_soon(version: int) -> None:
        """Reads right after a change, when some nodes do not know of it."""
        if world.history.election.version != version and not world.is_silent:
            world.probe(object())
        if world.conditions is not CALM:
            world.paced(OFFICER_SECONDS, partial(read_soon, world.history.election.version))

    world.submit(CREATION.command_id, CREATION)
    officer(CREATION.command_id)
    read_soon(0)
    for number in range(runs.VOTERS):
        vote = ballot(1000 + number, f"voter{number}")
        times = (rng.uniform(0.0, runs.FAULTS_SECONDS) for _ in range(3))
        world.paced(next(times), partial(world.submit, vote.command_id, vote))
        world.paced(next(times), partial(world.submit, object(), GetOutcome(KEY)))
        world.paced(next(times), partial(runs.read_as_seen, world))


def come_to_rest(world: SleepWorld) -> object:
    """S4: waits until the election sleeps where it belongs, and returns its record."""

    def rests() -> bool:
        end = world.record.asleep
        if end is None or world.hosts or world.waiting:
            return False
        members = {*world.record.members}
        if not members == {*world.stores} == {*world.place(world.ring, KEY)}:
            return False
        states = [store.state() for store in world.stores.values()]
        saved = all((world.saved_to(node) or START) == end for node in members)
        return saved and all(state.voter and state.last == end for state in states)

    # A request to sleep or to wake may still be on its way to the record store.
    for _ in range(2):
        if not world.run(world.calm_seconds * world.pace, until=rests):
            raise Violation(f"does not come to rest: {runs.state_of(world)}")
        world.run(1.0 * world.pace)
    return world.record
