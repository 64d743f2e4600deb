"""The state that each copy folds from its log."""

from __future__ import annotations

from pathlib import Path

import msgspec

from ballot.actors.ledger import CommandIndex, Ledger
from ballot.election.messages import ElectionCreated, EpochStarted, definition_hash
from ballot.election.projections import Figures
from ballot.election.rules import ballots_counted
from otp.replication.messages import START, Entry, verified
from tests.ballot.actors.memory_writer import CLOSE, MemoryWriter, opened
from tests.ballot.log_events import decode_events
from tests.ballot.samples import AT, cast, ranked


def folded(writer: MemoryWriter) -> Ledger:
    ledger = Ledger()
    for entry in writer.scan():
        ledger.fold(entry)
    return ledger


def test_a_follower_gets_the_state_of_the_writer() -> None:
    writer = opened()
    for command in (cast("ann"), cast("bob"), CLOSE):
        writer.done(command)
    writer.extend(writer.commands.barrier(EpochStarted(2, "MI-B-1", AT)))
    ledger = folded(writer)
    assert ledger.election == writer.commands._ledger.election
    assert ledger.position == len(writer.entries)
    assert ledger.projections.stats() == Figures("closed", 5, 1, 2, closed_at=AT)


def test_a_command_is_found_where_it_was_added() -> None:
    index = CommandIndex()
    assert [*index.find("ann", b"id")] == []
    index.add("ann", b"id", 3, 1)
    index.add("ann", b"id", 9, 5)  # the first place counts
    assert next(index.find("ann", b"id")) == (3, 1)


def test_actors_may_use_the_same_id() -> None:
    index = CommandIndex()
    index.add("ann", b"id", 1, 0)
    index.add("bob", b"id", 2, 0)
    assert (2, 0) in [*index.find("bob", b"id")]
    assert (2, 0) not in [*index.find("ann", b"id")]


def test_a_log_of_format_1_opens_and_counts_as_before() -> None:
    """Commit 9350c9e has written it: four ballots, one of them invalid, certified."""
    stored = Path(__file__).with_name("log_format_1.msgpack").read_bytes()
    entries = msgspec.msgpack.decode(stored, type=list[Entry])
    ledger, last = Ledger(), START
    for entry in entries:
        assert verified(entry, last)
        ledger.fold(entry)
        last = entry.id
    definition = ledger.election.definition
    assert definition is not None
    created = next(event for _, event in decode_events(entries[1]))
    assert isinstance(created, ElectionCreated)
    assert definition_hash(definition) == created.definition_hash
    assert ballots_counted(ledger.election) == {ranked("a"): 1, ranked("a b"): 1, ranked("b"): 1}
    stats = ledger.projections.stats()
    assert (stats.status, stats.version, stats.casted_ballots) == ("certified", 10, 4)
