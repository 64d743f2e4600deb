"""Counts the round trips and bytes of operations between distant data centres."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from ballot.cluster.topology import MemberList
from ballot.requests import GetOutcome
from otp.replication.events import HandOverTo, RecordRead
from otp.replication.messages import owner_for
from otp.replication.takeover import next_epoch
from tests.simulation.__main__ import USERS
from tests.simulation.costs import FAR, SECONDS_MAX, cost_until, open_election
from tests.simulation.distance import NEAR, ROUND_TRIPS, Distance, Network
from tests.simulation.runs import ballot, changed
from tests.simulation.shard_runs import surroundings
from tests.simulation.shard_world import ShardWorld
from tests.simulation.world import CALM, KEY, NODES, Shape, World

WRITER, BESIDE_WRITER, FOLLOWER, WITHOUT_COPY = "CA-B-1", "CA-A-1", "NY-A-1", "NY-B-1"
ROUND_TRIPS_FROM = [(WRITER, 1), (BESIDE_WRITER, 1), (FOLLOWER, 2), (WITHOUT_COPY, 2)]


@pytest.mark.parametrize(("node", "round_trips"), ROUND_TRIPS_FROM)
def test_a_ballot_costs_one_round_trip_and_another_from_afar(node: str, round_trips: int) -> None:
    world = open_election()
    vote = ballot(3, "ann")
    world.submit(vote.command_id, vote, node)

    cost = cost_until(world, lambda: not world.waiting)

    assert cost.round_trips == pytest.approx(round_trips, abs=0.1)
    assert 500 < cost.bytes < 4000
    assert not cost.store_requests


@pytest.mark.parametrize(("node", "round_trips"), ROUND_TRIPS_FROM)
def test_a_fresh_read_costs_as_many_round_trips(node: str, round_trips: int) -> None:
    world = open_election()
    world.submit("read", GetOutcome(KEY), node)

    cost = cost_until(world, lambda: not world.waiting)

    assert cost.round_trips == pytest.approx(round_trips, abs=0.1)
    assert 100 < cost.bytes < 2000
    assert not cost.store_requests


def test_a_hand_over_costs_one_swap_and_no_promises() -> None:
    world = open_election()
    world.move = lambda writer: None  # or the successor would hand the log back
    world.hosts[WRITER].arrive(HandOverTo(FOLLOWER))

    cost = cost_until(world, lambda: world.hosts[FOLLOWER].serving)

    assert cost.round_trips < 4
    assert cost.store_requests["swap"] == 1
    assert not cost.messages["Prepare"]
    assert cost.bytes < 10_000


def longest_ballot(world: World, is_done: Callable[[], bool]) -> float:
    """Casts one ballot after the other from a distant node. Returns the longest wait."""
    longest = 0.0
    while not is_done():
        assert world.now < SECONDS_MAX
        number = 10 + len(world.history.events)
        vote = ballot(number, f"voter{number}")
        began_at = world.now
        world.submit(vote.command_id, vote, WITHOUT_COPY)
        cost_until(world, lambda: not world.waiting)
        longest = max(longest, world.now - began_at)
    return longest


@pytest.mark.parametrize(
    ("distance", "seconds"),
    [
        pytest.param(FAR, 8 * 0.2, id="200 ms"),
        pytest.param(FAR._replace(round_trip=0.3, jitter=0.04), 8 * 0.3, id="300 ms"),
        pytest.param(FAR._replace(round_trip=0.7), 8 * 0.7, id="700 ms"),
        pytest.param(
            FAR._replace(round_trip=0.03, store_seconds=2.2),
            1.3,
            id="slow store",
            marks=pytest.mark.long,
        ),
    ],
)
def test_each_hand_over_in_a_row_takes_one_epoch(distance: Distance, seconds: float) -> None:
    """The next one begins while the copies still read the record because of the last one."""
    world = open_election(distance)
    world.move = lambda writer: None
    hosts = dict(world.hosts)

    for successor in (FOLLOWER, "MI-B-1", "TX-A-1", WRITER):
        epoch = world.record.epoch
        world.writer.arrive(HandOverTo(successor))
        assert longest_ballot(world, lambda host=hosts[successor]: host.serving) <= seconds
        assert world.record.epoch == epoch + 1

    assert world.hosts == hosts


@pytest.mark.long
def test_a_move_to_other_nodes_takes_one_epoch_for_each_step() -> None:
    world = open_election(FAR._replace(round_trip=0.3))
    epoch = world.record.epoch
    world.change_ring(MemberList(tuple(node for node in NODES if node != WRITER), 2))

    longest = longest_ballot(world, lambda: WRITER not in world.stores)

    assert longest <= 8 * 0.3
    assert world.record.epoch <= epoch + 3  # new followers, the writer, and its own follower
    assert not [line for line in world.trace if " exits: " in line]


def test_a_shard_hands_over_in_one_epoch_while_calls_arrive() -> None:
    world = ShardWorld(1, Shape(3), distance=FAR._replace(round_trip=0.3, store_seconds=2.2))
    world.conditions = CALM
    world.move = lambda writer: None

    def call_until(is_done: Callable[[], bool]) -> None:
        while not is_done():
            assert world.now < SECONDS_MAX
            world.probe(object())
            cost_until(world, lambda: not world.waiting)

    with changed(*surroundings(world)):
        call_until(lambda: len(world.history) > 2)
        epoch = world.record.epoch
        hosts = dict(world.hosts)
        world.writer.arrive(HandOverTo(FOLLOWER))
        call_until(lambda: hosts[FOLLOWER].serving)

    assert world.record.epoch == epoch + 1
    assert world.hosts == hosts


def test_a_successor_that_reads_the_record_first_waits_for_the_hand_over() -> None:
    world = open_election()
    epoch = world.record.epoch
    world.hosts[WRITER].arrive(HandOverTo(FOLLOWER))
    cost_until(world, lambda: world.record.writer == FOLLOWER)
    world.hosts[FOLLOWER].arrive(RecordRead(world.record))

    cost = cost_until(world, lambda: world.hosts[FOLLOWER].serving)

    assert world.record.epoch == epoch + 1
    assert not cost.messages["PreVote"]


def test_a_successor_takes_over_by_itself_if_no_hand_over_comes() -> None:
    world = open_election()
    owner = owner_for("a process", FOLLOWER)
    world.record = next_epoch(world.record, writer=FOLLOWER, owner=owner)
    world.hosts[FOLLOWER].arrive(RecordRead(world.record))
    epoch = world.record.epoch

    cost_until(world, lambda: world.record.epoch > epoch and world.writer is not None)


def test_a_link_is_shared_by_its_data_centres_and_keeps_the_order() -> None:
    network = Network(Distance(round_trip=0.2, jitter=0.05, rate=1000.0), seed=0)
    message = bytes(997)  # 1,000 bytes with its header

    assert network.carry("CA-A-1", "NY-A-1", message, 0.0) == pytest.approx(1.1, abs=0.05)
    assert network.carry("CA-B-1", "NY-B-1", message, 0.0) == pytest.approx(2.1, abs=0.05)
    assert network.carry("NY-A-1", "CA-A-1", message, 0.0) == pytest.approx(1.1, abs=0.05)
    assert network.carry("CA-A-1", "CA-B-1", message, 0.0) < 0.001
    assert network.bytes_to == {"NY-A-1": 1000, "NY-B-1": 1000, "CA-A-1": 1000}

    times = [network.carry("MI-A-1", "TX-A-1", None, 0.0) for _ in range(20)]
    assert times == sorted(times)


def test_a_request_to_the_store_takes_effect_at_any_time_before_its_answer() -> None:
    network = Network(FAR, seed=0)
    ways = [network.ask_store(WRITER, "read") for _ in range(50)]

    assert [sum(way) for way in ways] == pytest.approx([2 * FAR.round_trip] * 50)
    assert min(there for there, _ in ways) < FAR.round_trip / 4
    assert min(back for _, back in ways) < FAR.round_trip / 4
    assert sum(network.ask_store("TX-A-1", "read")) == pytest.approx(FAR.round_trip, abs=0.01)


def test_seeds_draw_all_distances() -> None:
    drawn = {Distance.drawn(seed, None).round_trip for seed in range(100)}
    assert drawn == {NEAR.round_trip, *ROUND_TRIPS}


@pytest.mark.parametrize("user", USERS)
def test_every_guarantee_holds_at_a_distance(user: str) -> None:
    """`make simulate` runs many more: two of five seeds are far."""
    result = USERS[user](0, far=True, lasting=False)

    assert result.problem is None, f"--user {user} --far --no-lasting: {result.problem}"
    assert {"answer Recorded", "answered deposit"} & {*result.counts}
