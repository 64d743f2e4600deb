"""Counts the round trips of operations that pass through a far record store."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from otp.copies import record_queue
from otp.copies.copy_requests import ReadRecord
from otp.copies.record_queue import RecordQueue
from tests.simulation.coordinators import SLOTS, Coordinators
from tests.simulation.costs import FAR, calm_world, cost_until, open_election
from tests.simulation.distance import CENTRES
from tests.simulation.runs import Change, ballot, run
from tests.simulation.world import MEMBERS, NODES, Shape, World

WRITER, BESIDE_WRITER = MEMBERS[:2]
DISTANT = "NY-A-1"
ELECTIONS = 20


def kill_node_of_writer(world: World) -> None:
    world.start_missing = lambda node: None
    world.died(world.hosts[WRITER], restarts=False)


@pytest.mark.parametrize("leader", CENTRES)
@pytest.mark.parametrize("copies", [3, 5])
def test_the_copies_of_a_new_log_do_not_collide(leader: str, copies: int) -> None:
    world = calm_world(FAR._replace(store_leader=leader), Shape(copies))

    cost = cost_until(world, lambda: world.writer is not None)

    assert cost.round_trips < 10.5
    assert cost.store_requests["swap"] <= 4
    assert world.record.epoch == 2


def test_a_new_log_starts_although_its_first_writer_is_cut_off() -> None:
    world = calm_world()
    world.start_missing = lambda node: None
    world.died(world.hosts[WRITER], restarts=False)
    world.cut({(WRITER, node) for node in NODES})

    cost_until(world, lambda: world.writer is not None)

    assert world.counts["registration forwarded"] == 4
    assert world.record.epoch == 2


@pytest.mark.parametrize("leader", CENTRES)
@pytest.mark.parametrize("round_trip", [pytest.param(0.06, marks=pytest.mark.long), 0.3])
def test_a_take_over_costs_one_swap_and_eight_round_trips(leader: str, round_trip: float) -> None:
    world = open_election(FAR._replace(round_trip=round_trip, store_leader=leader))
    kill_node_of_writer(world)
    vote = ballot(3, "ann")
    world.after(round_trip, lambda: world.submit(vote.command_id, vote, DISTANT))

    cost = cost_until(world, lambda: has_voted(world))

    assert cost.round_trips < 8
    assert cost.store_requests["swap"] == 1
    assert cost.store_requests["read"] <= 7
    assert world.record.writer == BESIDE_WRITER


def has_voted(world: World) -> bool:
    return world.record.epoch > 2 and world.writer is not None and not world.waiting


@pytest.mark.long
@pytest.mark.parametrize("leader", CENTRES)
def test_rivals_do_not_delay_a_take_over(leader: str) -> None:
    """The first in line is lost with its data centre, so the others compete."""
    world = open_election(FAR._replace(store_leader=leader))
    world.died(world.hosts[BESIDE_WRITER], restarts=False)
    kill_node_of_writer(world)

    cost = cost_until(world, lambda: world.writer is not None)

    assert cost.round_trips < 8.5
    assert cost.messages["Prepare"] == 4  # none is repeated


@pytest.mark.parametrize(
    ("slots", "ratio"),
    [
        pytest.param(SLOTS, 1.15, id="etcd"),
        pytest.param(1, 1.6, marks=pytest.mark.long, id="Lease"),
    ],
)
def test_the_elections_of_a_lost_node_fail_over_together(slots: int, ratio: float) -> None:
    worlds = [calm_world() for _ in range(ELECTIONS)]
    for world in worlds:
        world.tracing = False
        world.run(3.0)
    shared = Coordinators(worlds[0], slots)
    for number, world in enumerate(worlds):
        world.record_key = str(number)
        world.coordinators = shared
        shared.logs[world.record_key] = world
    for node in NODES:  # as each manager does when its node starts
        shared.ask(node, ReadRecord("0"), lambda _: None)
    for world in worlds:
        world.run(1.0)

    began_at = worlds[0].now
    worlds[0].network.reset_counters()
    for number, world in enumerate(worlds):
        world.after(number * 0.003, lambda world=world: kill_node_of_writer(world))
    seconds: dict[World, float] = {}
    while len(seconds) < ELECTIONS:
        assert worlds[0].now < began_at + 10
        for world in worlds:
            world.run(0.005)
            if world.record.epoch > 2 and world.writer is not None:
                seconds.setdefault(world, world.now - began_at)

    assert max(seconds.values()) <= ratio * min(seconds.values())
    assert min(seconds.values()) < 8.5 * FAR.round_trip
    assert worlds[0].network.store_requests["swap"] < ELECTIONS / 2


def reasons_for_retry(world: World, node: str, seconds: float) -> list[str]:
    reasons: list[str] = []
    world.replied = lambda attempt, answer: reasons.append(answer.text)
    vote = ballot(3, "ann")
    world.submit(vote.command_id, vote, node)
    world.run(seconds)
    return reasons


def test_callers_learn_that_the_store_is_slow() -> None:
    world = calm_world(FAR._replace(store_seconds=3.0))
    reasons = reasons_for_retry(world, WRITER, 2.5)
    assert reasons
    assert all(reason.startswith("the record store is slow") for reason in reasons)


def test_callers_wait_for_a_take_over_that_is_only_far() -> None:
    world = open_election(FAR._replace(round_trip=0.3))
    kill_node_of_writer(world)
    assert reasons_for_retry(world, BESIDE_WRITER, 1.8) == []


# --- one mutant for each rule of the queue -----------------------------------------------------


def refuses_from_memory(original: Any) -> Any:
    def answered(self: Any, transaction: Any, outcome: Any, now: float) -> Any:
        for key in self._running[transaction].changers:
            if key in transaction.reads and key in self._remembered:
                outcome.found[key] = self._remembered[key]
        return original(self, transaction, outcome, now)

    return answered


def joins_a_running_read(original: Any) -> Any:
    def add(self: Any, request: Any, caller: Any, now: float) -> None:
        original(self, request, caller, now)
        for transaction, running in self._running.items():
            if isinstance(request, ReadRecord) and request.key in transaction.reads:
                running.readers.append(self._waiting.pop())
                return

    return add


def grants_the_first_incarnation_again(original: Any) -> Any:
    """As if a new record had the first incarnations, and an empty copy took its own."""

    def with_next_incarnation(current: Any, node: str, expected: int) -> Any:
        if current is not None and expected == 0 and current.incarnations.get(node) == 1:
            return current
        return original(current, node, expected)

    return with_next_incarnation


@pytest.mark.parametrize(
    ("owner", "name", "mutate", "problem"),
    [
        (RecordQueue, "answered", refuses_from_memory, "a refusal did not come from the store"),
        (RecordQueue, "add", joins_a_running_read, "replaced before it began"),
        (record_queue, "with_next_incarnation", grants_the_first_incarnation_again, "two lives"),
    ],
    ids=["refusal", "read", "incarnation"],
)
def test_each_broken_rule_of_the_queue_is_detected(
    owner: Any, name: str, mutate: Callable[[Any], Any], problem: str
) -> None:
    change = Change(owner, name, mutate(getattr(owner, name)))
    results = (run(seed, (change,), copies=5, far=True, lasting=False) for seed in range(50))
    assert problem in next(result.problem for result in results if result.problem)
