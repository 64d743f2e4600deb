"""A new writer folds a long log in slices, so that its process keeps answering heartbeats."""

from __future__ import annotations

from collections import Counter

import pytest
from msgspec.structs import replace

from ballot.actors import commands
from ballot.actors.commands import Commands
from ballot.actors.election_copy import ElectionCopy
from ballot.election.messages import CreateElection, EpochStarted, OpenElection, Recorded
from otp.replication.events import HandOverTo
from tests.ballot.actors.memory_writer import MemoryWriter, opened
from tests.ballot.samples import AT, KEY, definition
from tests.simulation.runs import ballot, command, run
from tests.simulation.world import CALM, Host, World

BALLOTS = 30


@pytest.mark.parametrize("limit", ["FOLD_ENTRIES_MAX", "FOLD_EVENTS_MAX", "FOLD_BYTES_MAX"])
def test_a_retry_waits_for_the_last_slice(limit: str, monkeypatch: pytest.MonkeyPatch) -> None:
    before = opened()
    ballots = [replace(ballot(n, f"v{n}"), key=KEY) for n in range(5)]
    answers = [before.done(each) for each in ballots]
    monkeypatch.setattr(commands, limit, 1)
    writer = MemoryWriter(tuple(before.entries))
    writer.extend(writer.commands.barrier(EpochStarted(2, "MI-A-1", AT)))
    writer.commit()
    retry = writer.take(ballots[4])
    writer.commands.serve(AT)
    while writer.commands.replaying:
        assert not retry.answers
        position = writer.ledger.position
        writer.commands.serve(AT)
        assert writer.ledger.position - position in (1, 2)  # a barrier has no event that counts
    assert isinstance(retry.answer, Recorded)
    assert retry.answer == answers[4]


def replaying_writer(monkeypatch: pytest.MonkeyPatch) -> tuple[World, Host]:
    """Returns a world after a cold start, at the moment when its writer begins to replay."""
    world = World(1)
    world.conditions = CALM
    requests = [command(CreateElection, 1, definition=definition()), command(OpenElection, 2)]
    for request in (*requests, *(ballot(n, f"v{n}") for n in range(3, 3 + BALLOTS))):
        world.submit(request.command_id, request)
        assert world.run(10.0, until=lambda: not world.waiting)
    monkeypatch.setattr(commands, "FOLD_ENTRIES_MAX", 1)
    for host in [*world.hosts.values()]:
        world.died(host)
    assert world.run(10.0, until=lambda: world.writer is not None)
    assert world.writer is not None and world.writer.copy.commands.replaying
    return world, world.writer


@pytest.mark.long
def test_no_step_of_a_cold_start_grows_with_the_log(monkeypatch: pytest.MonkeyPatch) -> None:
    world, writer = replaying_writer(monkeypatch)
    assert writer.copy.busy and writer.copy.tick_seconds == 0
    folded, step = [], ElectionCopy.step

    def counted(copy: ElectionCopy, now: float) -> None:
        position = copy.ledger.position
        step(copy, now)
        folded.append(copy.ledger.position - position)

    monkeypatch.setattr(ElectionCopy, "step", counted)
    world.probe("read")
    assert world.run(10.0, until=lambda: not world.waiting)
    assert max(folded) == 1
    assert writer.copy.ledger.election.version == BALLOTS + 2


@pytest.mark.long
def test_a_writer_can_hand_over_while_it_replays(monkeypatch: pytest.MonkeyPatch) -> None:
    world, writer = replaying_writer(monkeypatch)
    monkeypatch.setattr(World, "move", lambda *_: None)  # no manager moves the writer back
    writer.arrive(HandOverTo(world.record.members[1]))
    assert world.run(10.0, until=lambda: writer.copy.role == "follower")
    assert writer.copy.ledger.position < BALLOTS
    successor = world.hosts[world.record.writer]
    assert world.run(10.0, until=lambda: successor.serving)
    successor.arrive(HandOverTo(writer.node))
    assert world.run(10.0, until=lambda: writer.serving)
    last = ballot(99, "last")
    world.submit(last.command_id, last)
    assert world.run(10.0, until=lambda: not world.waiting)
    assert world.writer is writer
    assert writer.copy.ledger.election.version == BALLOTS + 3


@pytest.mark.long
def test_every_guarantee_holds_with_tiny_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    replays: Counter[bool] = Counter()
    serve = Commands.serve

    def counted(self: Commands, now_ms: int) -> None:
        serve(self, now_ms)
        replays[self.replaying] += 1

    monkeypatch.setattr(commands, "FOLD_ENTRIES_MAX", 2)
    monkeypatch.setattr(Commands, "serve", counted)
    for seed in range(30):
        assert run(seed, copies=5, trims=False, lasting=False).problem is None, seed
    assert replays[True] > 30
