"""Counts the bytes of refills, gaps and fetches on slow links: each part travels about once."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from otp.replication.events import Propose
from otp.replication.local_copy import wire_bytes
from otp.replication.messages import Adopt, AnyCopyMessage, Batch, Join, PreVote, batch
from tests.simulation.costs import SECONDS_MAX
from tests.simulation.distance import NEAR, Distance
from tests.simulation.faults import kill, lose
from tests.simulation.world import CALM, Host, Shape, World

MBIT = 125_000.0
LINKS = [
    Distance(0.2, rate=10 * MBIT),
    *(
        pytest.param(distance, marks=pytest.mark.long)
        for distance in (
            Distance(0.001, rate=MBIT),
            Distance(0.06, rate=10 * MBIT),
            Distance(0.3, jitter=0.05, rate=MBIT),
            Distance(0.2, rate=MBIT / 4),
            Distance(0.3, jitter=0.05),
        )
    ),
]
BALLOT = batch([bytes(150)])


class PlainHost(Host):
    """A copy that never reads its entries, so that they can be any bytes."""

    def new_copy(self) -> Any:
        copy = super().new_copy()
        copy._fold = lambda now: None
        copy._serve = lambda: None
        copy._barrier = lambda record: BALLOT
        copy._add_proposals = lambda now: None
        copy._only_late_acks = lambda: False
        return copy


class PlainWorld(World):
    """A calm world of `PlainHost`s. It drops the messages for which `drops` is true."""

    host_class = PlainHost

    def __init__(self, distance: Distance, copies: int = 5) -> None:
        super().__init__(1, Shape(copies), distance=distance)
        self.conditions = CALM
        self.drops: Callable[[str, AnyCopyMessage], bool] = lambda to, message: False
        self.wait_for(lambda: self.writer is not None and not self.writer.copy.machine.waiting)
        self.first = self.record.writer
        self.far = [node for node in self.record.members if node[:2] != self.first[:2]][-1]

    def observe(self, host: Host, *, exited: bool = False) -> None:
        """The entries are no events."""

    def move(self, writer: Host) -> None:
        """The copies stay where they are."""

    def send(self, source: str, to: str, message: AnyCopyMessage) -> None:
        if not self.drops(to, message):
            super().send(source, to, message)

    def wait_for(self, is_done: Callable[[], bool]) -> float:
        """Returns the time that it took."""
        began_at = self.now
        assert self.run(SECONDS_MAX, until=is_done)
        return self.now - began_at

    def propose(self, events: Batch) -> None:
        if self.writer is not None and self.writer.copy.machine.capacity > 8:
            self.writer.arrive(Propose(events))

    def fill(self, size: int, entry_size: int = 20_000) -> None:
        """Adds entries while the links have no limit."""
        distance = self.network.distance
        self.network.distance = distance._replace(rate=NEAR.rate)
        events = batch([bytes(entry_size)])
        for _ in range(size // entry_size):
            self.propose(events)
            self.run(0.005)

        self.run(1.0)
        self.network.distance = distance
        self.network.reset_counters()

    def vote(self) -> None:
        """Adds 20 small entries a second from now on."""
        self.propose(BALLOT)
        self.after(0.05, self.vote)

    def size_on(self, node: str) -> int:
        return sum(map(wire_bytes, self.stores[node].entries))

    def has(self, node: str, position: int) -> bool:
        return bool(self.full_copies((node,))) and len(self.stores[node].entries) >= position

    def catch_up(self) -> float:
        """Waits until the distant copy has what the writer has now. Returns the time."""
        position = len(self.stores[self.first].entries)
        return self.wait_for(lambda: self.has(self.far, position))

    @property
    def overhead(self) -> float:
        """The bytes that the distant copy has received, for each byte of its log."""
        return self.network.bytes_to[self.far] / self.size_on(self.far)


def log_size(distance: Distance) -> int:
    return int(min(4e6, 8 * distance.rate))


@pytest.mark.parametrize("distance", LINKS, ids=str)
@pytest.mark.parametrize("loss", [0.0, 0.01])
def test_a_refill_during_voting_moves_the_log_once(distance: Distance, loss: float) -> None:
    world = PlainWorld(distance)
    world.fill(log_size(distance))
    world.conditions = CALM._replace(loss=loss)
    epoch = world.record.epoch

    world.vote()
    lose(world, world.far, zombie=False)
    seconds = world.catch_up()

    assert world.overhead < 1.2
    assert seconds < 2 * world.size_on(world.far) / distance.rate + 30 * distance.round_trip
    assert world.record.epoch == epoch


@pytest.mark.long
@pytest.mark.parametrize("distance", LINKS, ids=str)
def test_a_gap_during_voting_is_sent_once(distance: Distance) -> None:
    world = PlainWorld(distance)
    world.drops = lambda to, message: to == world.far
    world.fill(log_size(distance))

    world.drops = lambda to, message: False
    world.vote()
    world.catch_up()

    assert world.overhead < 1.2


@pytest.mark.long
@pytest.mark.parametrize("distance", [Distance(0.001), *LINKS], ids=str)
def test_a_follower_whose_last_entry_was_never_committed_catches_up(distance: Distance) -> None:
    """It first asks for what follows that entry. Only the answer shows that it needs more."""
    world = PlainWorld(distance)
    world.drops = lambda to, message: to != world.far
    position = len(world.stores[world.far].entries)
    world.propose(BALLOT)
    world.wait_for(lambda: world.has(world.far, position + 1))

    away = (world.far, world.first)
    world.drops = lambda to, message: to in away or message.node in away
    kill(world, world.writer, "killed")
    world.wait_for(lambda: world.writer is not None and world.writer.serving)
    world.fill(log_size(distance))
    world.first = world.record.writer
    assert world.stores[world.far].entries[-1] not in world.stores[world.first].entries

    world.drops = lambda to, message: to == away[1]
    world.catch_up()

    assert world.overhead < 1.5  # the refused parts weigh most on the shortest log


@pytest.mark.long
@pytest.mark.parametrize("distance", LINKS, ids=str)
def test_a_writer_whose_quorum_is_catching_up_goes_on(distance: Distance) -> None:
    world = PlainWorld(distance, copies=3)
    world.drops = lambda to, message: to == world.far
    world.fill(log_size(distance))
    writer = world.writer

    world.drops = lambda to, message: to not in (world.far, world.first)
    world.vote()
    world.catch_up()

    assert world.writer is writer


@pytest.mark.long
@pytest.mark.parametrize("distance", LINKS, ids=str)
def test_a_new_writer_fetches_the_log_once(distance: Distance) -> None:
    world = PlainWorld(distance, copies=3)
    world.drops = lambda to, message: to == world.far
    world.fill(log_size(distance))
    epoch = world.record.epoch

    # The copy with the whole log must not take over itself.
    world.drops = lambda to, message: to == world.far and isinstance(message, PreVote)
    world.start_missing = lambda node: None  # type: ignore[method-assign]
    kill(world, world.writer, "killed")
    world.wait_for(lambda: world.hosts[world.far].serving)

    assert world.overhead < 1.2
    assert world.network.messages["FetchChunk"] > 1
    assert world.record.epoch == epoch + 1


@pytest.mark.long
def test_entries_that_take_seconds_each_are_sent_once() -> None:
    world = PlainWorld(Distance(0.2, rate=MBIT))
    world.fill(3_000_000, entry_size=1_000_000)

    lose(world, world.far, zombie=False)
    world.catch_up()

    assert world.overhead < 1.1


@pytest.mark.long
def test_a_link_that_becomes_slow_gets_no_second_large_part() -> None:
    world = PlainWorld(Distance(0.02, rate=100 * MBIT))
    world.fill(4_000_000)
    world.vote()

    lose(world, world.far, zombie=False)
    world.wait_for(lambda: world.far in world.stores and world.size_on(world.far) > 1e6)
    world.network.distance = Distance(0.02, rate=MBIT)
    world.catch_up()

    assert world.overhead < 1.2


@pytest.mark.long
@pytest.mark.parametrize("kind", [Join, Adopt])
@pytest.mark.parametrize("number", [1, 3])
def test_a_lost_message_of_a_refill_is_repeated_soon(kind: type, number: int) -> None:
    world = PlainWorld(Distance(0.001))
    world.fill(2_000_000, entry_size=30_000)
    sent_at = []

    def drops(to: str, message: AnyCopyMessage) -> bool:
        if not isinstance(message, kind):
            return False
        sent_at.append(world.now)
        return len(sent_at) == number

    world.drops = drops
    lose(world, world.far, zombie=False)
    world.catch_up()

    assert sent_at[number] - sent_at[number - 1] < 1.0
